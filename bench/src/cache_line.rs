//! The distance between two cores. A virtual machine's cores move, and every figure of two threads moves with them.

use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use crate::report::median;

/// Nanoseconds for one cache line to travel to another core and back.
pub fn cache_line_round_trip_ns() -> f64 {
    let line = Line(AtomicU64::new(0));
    thread::scope(|scope| {
        scope.spawn(|| {
            loop {
                match line.0.load(Ordering::Acquire) {
                    END => return,
                    ping if ping % 2 == 1 => line.0.store(ping + 1, Ordering::Release),
                    _ => {}
                }
            }
        });
        let (began, mut pong, mut batches) = (Instant::now(), 0, Vec::new());
        while batches.len() < BATCHES && began.elapsed() < DURATION_MAX {
            let batch = Instant::now();
            for _ in 0..BATCH {
                line.0.store(pong + 1, Ordering::Release);
                pong += 2;
                #[expect(
                    clippy::missing_spin_loop,
                    reason = "the hint pauses for about as long as a trip takes"
                )]
                while line.0.load(Ordering::Acquire) != pong {}
            }
            batches.push(batch.elapsed().as_secs_f64() * 1e9 / f64::from(BATCH));
        }
        line.0.store(END, Ordering::Release);
        median(batches)
    })
}

#[repr(align(128))]
struct Line(AtomicU64);

const END: u64 = u64::MAX;
const DURATION_MAX: Duration = Duration::from_secs(3);
const BATCHES: usize = 1_000;
/// Short, because both threads may share a core at first, and then a trip takes two time slices.
const BATCH: u32 = 32;
