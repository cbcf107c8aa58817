use std::collections::BTreeSet;
use std::future::pending;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use netkernel::{Address, Transport, host};
use tokio::io::{AsyncReadExt, AsyncWrite};
use tokio::time::{Instant, sleep, timeout};

use super::idle;
use crate::history::AtMostOnce;
use crate::{Fault, Faults, Machine, Result, SECOND, Simulation, World, run};

/// Writes to a peer and to the disk when it is dropped.
struct LastWords(Box<dyn AsyncWrite + Send + Unpin>, Arc<AtomicU64>);

impl Drop for LastWords {
    fn drop(&mut self) {
        let mut context = std::task::Context::from_waker(std::task::Waker::noop());
        let _unheard = std::pin::Pin::new(&mut self.0).poll_write(&mut context, b"bye");
        let _unheard = storage::replace(Path::new("/bye"), b"bye");
        World::current().unwrap().always(false, "an ended process is not heard");
        self.1.fetch_add(1, Ordering::Relaxed);
    }
}

#[test]
fn an_ended_process_leaves_no_task_and_its_destructors_are_not_heard() {
    run(0..2, |world| async move {
        let (nodes, address) = (idle(&world, 2).await?, Address::new("c2", 80)?);
        let c2 = nodes.on("c2", |machine| async move { machine.transport() }).await?;
        let (mut listener, drops) = (c2.bind(&address).await?, Arc::new(AtomicU64::new(0)));
        let counted = Arc::clone(&drops);
        let connecting = nodes.on("c1", |machine| async move {
            let last_words = LastWords(machine.transport().connect(&address).await?.write, counted);
            tokio::spawn(async move {
                pending::<()>().await;
                drop(last_words);
            });
            Result::Ok(())
        });
        connecting.await??;
        let mut far = listener.accept().await?;
        if world.seed() == 0 {
            world.crash("c1");
        } else {
            world.kill("c1");
        }
        world.restart("c1");
        assert!(!matches!(timeout(10 * SECOND, far.read.read_u8()).await, Ok(Ok(_))));
        assert!(nodes.on("c1", |_| async { storage::read(Path::new("/bye")).is_err() }).await?);
        assert_eq!((drops.load(Ordering::Relaxed), Arc::strong_count(&drops)), (1, 1));
        Ok(())
    });
}

#[test]
fn a_process_that_has_just_crashed_gets_unique_numbers_and_shifts_no_others() {
    run(0..1, |world| async move {
        let (nodes, history) = (idle(&world, 1).await?, world.history::<AtMostOnce>());
        let (before, (sender, late)) = (history.unique(), std::sync::mpsc::channel());
        let (own, crashing) = (history.clone(), world.clone());
        let last_moment = nodes.on("c1", |_| async move {
            crashing.crash("c1");
            sender.send([own.unique(), own.unique()]).unwrap();
        });
        let _ended = last_moment.await;
        let ([first, second], after) = (late.try_recv()?, history.unique());
        assert_eq!((BTreeSet::from([before, first, second, after]).len(), after), (4, before + 1));
        Ok(())
    });
}

#[test]
fn work_on_a_machine_fails_if_its_process_ends_first() {
    run(0..2, |world| async move {
        let nodes = idle(&world, 1).await?;
        let crash = async {
            world.run_for(SECOND).await;
            world.crash("c1");
        };
        let (slow, ()) = tokio::join!(nodes.on("c1", |_| sleep(2 * SECOND)), crash);
        assert_eq!(slow.unwrap_err().name, "c1");
        assert!(nodes.on("c1", |_| async {}).await.is_err());
        world.restart("c1");
        Ok(nodes.on("c1", |_| async {}).await?)
    });
}

#[test]
fn disk_faults_reach_the_program_and_only_a_lost_disk_loses_a_synced_file() {
    run(0..8, |world| async move {
        let nodes = idle(&world, 1).await?;
        let write = |bytes: &'static [u8]| {
            nodes.on("c1", move |_| async move { storage::replace(Path::new("/a"), bytes).is_ok() })
        };
        let read = || nodes.on("c1", |_| async { storage::read(Path::new("/a")).ok() });
        assert!(write(b"old").await?);
        for fault in [World::fill_disk, World::fail_syncs] {
            fault(&world, "c1");
            assert!(!write(b"longer").await?);
            world.repair_disk("c1");
        }
        world.crash_after_disk_steps("c1", 2);
        assert!(write(b"new").await.is_err());
        world.restart("c1");
        assert_eq!(read().await?.as_deref(), Some(&b"old"[..]));
        world.lose_disk("c1");
        world.restart("c1");
        assert_eq!(read().await?, None);
        Ok(())
    });
}

#[test]
fn timers_are_exact_and_a_paused_process_finds_that_time_has_passed() {
    run(0..2, |world| async move {
        let nodes = idle(&world, 1).await?;
        let nap = |duration| {
            nodes.on("c1", move |_| async move {
                let began = Instant::now();
                sleep(duration).await;
                began.elapsed()
            })
        };
        assert_eq!(nap(Duration::from_millis(3)).await?, Duration::from_millis(3));
        let pause = async {
            world.run_for(SECOND / 2).await;
            world.pause("c1");
            world.run_for(5 * SECOND).await;
            world.resume("c1");
        };
        let (slept, ()) = tokio::join!(nap(SECOND), pause);
        assert!(slept?.abs_diff(SECOND * 11 / 2) < TOLERANCE);
        Ok(())
    });
}

#[test]
fn clocks_can_be_wrong_and_can_run_at_another_rate() {
    run(0..2, |world| async move {
        let nodes = idle(&world, 2).await?;
        world.set_clock_behind("c1", 60 * SECOND);
        let now = |name| nodes.on(name, |_| async { host::time_of_day() });
        let (c1, c2) = (now("c1").await?, now("c2").await?);
        assert!(c2.duration_since(c1)?.abs_diff(60 * SECOND) < TOLERANCE);
        for (rate, takes) in [(2.0, 5 * SECOND), (0.5, 20 * SECOND), (1.0, 10 * SECOND)] {
            world.set_clock_rate("c1", rate);
            let began = world.elapsed();
            nodes.on("c1", |_| sleep(10 * SECOND)).await?;
            assert!((world.elapsed() - began).abs_diff(takes) < TOLERANCE, "at rate {rate}");
        }
        Ok(())
    });
}

#[test]
fn a_program_that_fails_at_a_restart_is_restarted_with_its_load() {
    run(0..2, |world| async move {
        let (starts, loads) = (Arc::new(AtomicU64::new(0)), Arc::new(AtomicU64::new(0)));
        let program = move |_: Machine| {
            let start = starts.fetch_add(1, Ordering::Relaxed);
            async move { if start == 1 { Err("not now".into()) } else { Ok(start) } }
        };
        let (nodes, counted) = (world.start(1, program).await?, Arc::clone(&loads));
        nodes.each(move |_| {
            counted.fetch_add(1, Ordering::Relaxed);
            pending()
        });
        world.run_for(SECOND).await;
        world.kill("c1");
        world.settle(2 * SECOND).await?;
        assert_eq!(
            (nodes.on("c1", |start| async move { *start }).await?, loads.load(Ordering::Relaxed)),
            (2, 2)
        );
        Ok(())
    });
}

/// A few turns.
const TOLERANCE: Duration = Duration::from_millis(30);

#[test]
fn some_handlers_of_one_machine_hang_until_they_are_released() {
    run(0..2, |world| async move {
        let nodes = idle(&world, 2).await?;
        let hung = |name| {
            nodes.on(name, |_| async {
                let (world, mut hung) = (World::current().unwrap(), 0);
                for _ in 0..20 {
                    hung += u32::from(timeout(SECOND, world.may_hang()).await.is_err());
                }
                hung
            })
        };
        world.hang_handlers("c1");
        assert!((1..20).contains(&hung("c1").await?));
        assert_eq!(hung("c2").await?, 0);
        world.release_handlers("c1");
        assert_eq!(hung("c1").await?, 0);
        Ok(())
    });
}

#[test]
fn a_wall_clock_leaps_by_seconds_or_months_in_both_directions_and_returns() {
    let simulation = Simulation::new(|world| async move {
        let nodes = idle(&world, 1).await?;
        nodes.each(|_| async {
            let (world, mut before) = (World::current().unwrap(), host::time_of_day());
            loop {
                sleep(SECOND / 10).await;
                let now = host::time_of_day();
                let leap = now.duration_since(before).unwrap_or_else(|back| back.duration());
                world.sometimes(leap > SECOND && leap < 60 * SECOND, "seconds");
                world.sometimes(leap > 30 * 86_400 * SECOND, "months");
                before = now;
            }
        });
        let clock = || nodes.on("c1", |_| async { host::time_of_day() });
        let (began, mut seen) = (clock().await?, Vec::new());
        let sample = async {
            for _ in 0..100 {
                world.run_for(SECOND / 5).await;
                seen.extend(clock().await);
            }
        };
        tokio::join!(world.nemesis(Faults::only([Fault::ClockLeap]), 20 * SECOND), sample);
        world.sometimes(seen.iter().any(|time| *time < began), "behind");
        world.sometimes(seen.iter().any(|time| *time > began + 60 * SECOND), "ahead");
        assert!(clock().await?.duration_since(began)? < 30 * SECOND);
        Ok(())
    });
    simulation.self_check(0).run(0..8);
}
