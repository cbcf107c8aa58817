//! Callers that repeat an operation, and the rows that report them.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use testkit::Process;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::Failure;

/// One call of a load.
#[derive(Clone, Copy)]
pub struct Call {
    /// Which of the concurrent callers makes it.
    pub caller: usize,
    /// Counts the calls of all callers from 0.
    pub number: usize,
}

/// When a load ends.
#[derive(Clone, Copy)]
pub enum Until {
    Calls(usize),
    Elapsed(Duration),
}

/// Has `callers` repeat `work`. Returns each call's result and latency, or the first failure.
pub async fn run<T: Send + 'static, F: Future<Output = Result<T, Failure>> + Send>(
    callers: usize,
    until: Until,
    work: impl Fn(Call) -> F + Clone + Send + 'static,
) -> Result<Vec<(T, Duration)>, Failure> {
    let (next, start, mut tasks) = (Arc::new(AtomicUsize::new(0)), Instant::now(), JoinSet::new());
    for caller in 0..callers {
        let (next, work) = (Arc::clone(&next), work.clone());
        tasks.spawn(async move {
            let mut results = Vec::new();
            loop {
                let (number, began) = (next.fetch_add(1, Ordering::Relaxed), Instant::now());
                let is_over = match until {
                    Until::Calls(calls) => number >= calls,
                    Until::Elapsed(time) => began >= start + time,
                };
                if is_over {
                    return Ok::<_, Failure>(results);
                }
                results.push((work(Call { caller, number }).await?, began.elapsed()));
            }
        });
    }
    Ok(tasks.join_all().await.into_iter().collect::<Result<Vec<_>, _>>()?.into_iter().flatten().collect())
}

/// The figures of one round.
#[derive(Clone, Copy)]
pub struct Figures {
    pub per_second: f64,
    pub median: Duration,
    pub p99: Duration,
    /// Of all servers, for one call. Zero if it is not measured.
    pub cpu: Duration,
}

pub fn print_header() {
    println!("{:<42} {:>10} {:>10} {:>10} {:>10}", "", "rate", "median", "p99", "CPU each");
}

/// Measures one round of load.
pub async fn round<T: Send + 'static, F: Future<Output = Result<T, Failure>> + Send>(
    callers: usize,
    time: Duration,
    servers: &[Process],
    work: impl Fn(Call) -> F + Clone + Send + 'static,
) -> Result<Figures, Failure> {
    let cpu = || servers.iter().map(Process::cpu).sum::<Duration>();
    let (began, before) = (Instant::now(), cpu());
    let calls = run(callers, Until::Elapsed(time), work).await?;
    let (elapsed, used) = (began.elapsed(), cpu().saturating_sub(before));
    let mut latencies: Vec<_> = calls.into_iter().map(|(_, latency)| latency).collect();
    latencies.sort_unstable();
    Ok(Figures {
        per_second: latencies.len() as f64 / elapsed.as_secs_f64(),
        median: latencies[latencies.len() / 2],
        p99: latencies[latencies.len() * 99 / 100],
        cpu: used / u32::try_from(latencies.len())?,
    })
}

/// Prints the round with the median rate, and returns it.
pub fn print_median(name: &str, mut rounds: Vec<Figures>) -> Figures {
    rounds.sort_by(|a, b| a.per_second.total_cmp(&b.per_second));
    let figures @ Figures { per_second, median, p99, cpu } = rounds[rounds.len() / 2];
    let cpu = if cpu.is_zero() { String::new() } else { format!("{cpu:.2?}") };
    println!("{name:<42} {per_second:>8.0}/s {median:>10.2?} {p99:>10.2?} {cpu:>10}");
    figures
}

/// Prints the median of [`ROUNDS`] rounds.
pub async fn row<T: Send + 'static, F: Future<Output = Result<T, Failure>> + Send>(
    name: &str,
    callers: usize,
    servers: &[Process],
    work: impl Fn(Call) -> F + Clone + Send + 'static,
) -> Result<Figures, Failure> {
    let mut rounds = Vec::new();
    for _ in 0..ROUNDS {
        rounds.push(round(callers, ROUND, servers, work.clone()).await?);
    }
    Ok(print_median(name, rounds))
}

/// Prints our latency with one caller and our rate with many, as multiples of a peer's. A peer that failed gets a note instead.
pub fn compare(peer: &str, ours: [Figures; 2], theirs: Result<[Figures; 2], Failure>) {
    match theirs {
        Ok([alone, together]) => println!(
            "  beside {peer}: {:.2} × its time alone, {:.2} × its rate together",
            ours[0].median.div_duration_f64(alone.median),
            ours[1].per_second / together.per_second,
        ),
        Err(why) => println!("  {peer} is not measured: {why}"),
    }
}

/// It leaves the values sorted.
pub fn median(values: &mut [f64]) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

pub const ROUND: Duration = Duration::from_secs(2);
pub const ROUNDS: usize = 3;
