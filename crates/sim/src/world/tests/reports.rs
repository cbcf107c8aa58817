use std::collections::HashMap;
use std::future::{pending, ready};
use std::io::Write;
use std::sync::{Arc, Barrier};

use netkernel::{Executed, host};
use tokio::time::sleep;

use super::{assert_says, failure, idle};
use crate::history::{Access, Values};
use crate::{Fault, Faults, Machine, Report, Result, SECOND, Seam, Simulation, World};

/// A simulation in which c1 runs `work`.
fn on_c1<F>(work: impl Fn(World) -> F + Send + Sync + 'static) -> Simulation
where
    F: Future<Output = ()> + Send + 'static,
{
    let work = Arc::new(work);
    Simulation::new(move |world| {
        let work = Arc::clone(&work);
        async move { Ok(idle(&world, 1).await?.on("c1", move |_| work(world)).await?) }
    })
}

fn report(simulation: &Simulation) -> Box<Report> {
    simulation.try_run(7..8).expect_err("the test has to fail")
}

#[test]
fn a_panic_in_a_detached_task_fails_the_run() {
    let simulation = on_c1(|_| async {
        tokio::spawn(async { panic!("boom") });
        sleep(SECOND).await;
    });
    assert_says(&report(&simulation), &["seed 7: panic at ", "reports.rs", "c1 at 0.", "boom"]);
}

#[test]
fn a_panic_fails_the_run_although_the_program_has_set_its_own_hook() {
    let simulation = on_c1(|_| async {
        // It stays the hook of the other tests.
        std::panic::set_hook(Box::new(|info| drop(writeln!(std::io::stderr(), "{info}"))));
        tokio::spawn(async { panic!("boom") });
        sleep(SECOND).await;
    });
    assert_says(&report(&simulation), &["seed 7: panic at ", "boom"]);
}

#[test]
#[should_panic = "has no seed"]
fn an_empty_range_of_seeds_is_rejected() {
    crate::run(5..5, |_| ready(Ok(())));
}

#[test]
fn a_mistake_of_the_test_fails_the_run() {
    assert_says(&failure(|_| ready(Err("no luck".into()))), &["seed 7: error: test at 0.000 s: no luck"]);
    assert_says(&failure(|_| pending()), &["time limit", "600s"]);
    let unknown = failure(|world| async move { idle(&world, 1).await.map(|_| world.crash("c9")) });
    assert_says(&unknown, &["reports.rs", "no machine is named `c9`; there are [\"c1\"]"]);
    let kept = failure(|world| async move {
        world.nemesis(Faults::all().keep(["node1"]), SECOND).await;
        Ok(())
    });
    assert_says(&kept, &["no machine is named `node1`"]);
}

#[test]
fn a_program_that_never_returns_or_fails_is_named() {
    let start = |result: Option<&'static str>| {
        failure(move |world| async move {
            let program = move |_: Machine| async move {
                Result::<()>::Err(if let Some(error) = result { error.into() } else { pending().await })
            };
            world.start(1, program).await.map(drop)
        })
    };
    assert_says(&start(None), &["seed 7: start: c1 at 60.", "has not returned"]);
    assert_says(&start(Some("no licence")), &["seed 7: start: c1 at 0.", "no licence"]);
}

#[test]
fn a_task_that_blocks_its_thread_is_named() {
    let barrier = Arc::new(Barrier::new(2));
    let blocked = Arc::clone(&barrier);
    let simulation = on_c1(move |_| {
        blocked.wait();
        ready(())
    });
    assert_says(&report(&simulation.watchdog(SECOND)), &["seed 7: hung: c1"]);
    barrier.wait();
}

#[test]
fn a_task_that_spins_is_named() {
    let simulation = on_c1(|_| async {
        loop {
            tokio::task::yield_now().await;
        }
    });
    assert_says(&report(&simulation.watchdog(SECOND)), &["seed 7: hung: c1"]);
}

#[test]
fn a_task_that_records_without_ever_waiting_is_named_and_stopped() {
    let (sender, receiver) = std::sync::mpsc::sync_channel(1);
    let simulation = on_c1(move |world| {
        sender.send(world.clone()).unwrap();
        async move {
            loop {
                world.note("again");
            }
        }
    });
    assert_says(&report(&simulation.watchdog(SECOND)), &["seed 7: hung: c1"]);
    assert!(receiver.recv().unwrap().state().timeline.entries.is_empty());
}

async fn choose(world: World) {
    for _ in 0..64 {
        host::select! {
            () = ready(()) => world.note("left"),
            () = ready(()) => world.note("right"),
        }
    }
}

async fn walk(world: World) {
    let map: HashMap<u8, u8> = (0..64).map(|key| (key, key)).collect();
    world.note(format_args!("{:?}", host::values(map).collect::<Vec<_>>()));
}

async fn watch(world: World) {
    let (sender, receiver) = host::watch::channel(());
    for number in 0..64 {
        let (world, mut receiver) = (world.clone(), receiver.clone());
        tokio::spawn(async move { receiver.changed().await.map(|()| world.note(number)) });
    }
    sleep(SECOND).await;
    sender.send_replace(());
    sleep(SECOND).await;
}

/// An open seam is what a program gets from tokio or `std` directly.
#[test]
fn each_open_seam_is_found_and_its_machine_is_named() {
    let threads = |world: World| async move {
        let thread = host::blocking(|| std::thread::current().id()).await.unwrap();
        world.note(format_args!("{:?}", (thread != std::thread::current().id()).then_some(thread)));
    };
    for (seam, simulation) in [
        (Seam::Select, on_c1(choose)),
        (Seam::MapOrder, on_c1(walk)),
        (Seam::Watch, on_c1(watch)),
        (Seam::Random, on_c1(|world| async move { world.note(host::random()) })),
        (Seam::Clock, on_c1(|world| async move { world.note(format_args!("{:?}", host::time_of_day())) })),
        (Seam::Blocking, on_c1(threads)),
    ] {
        simulation.clone().self_check(4).run(0..4);
        assert_says(
            &report(&simulation.open_seam(seam)),
            &["seed 7: nondeterminism: ", "c1 adds to the timeline", "host::select!"],
        );
    }
}

#[tier::slow]
#[test]
fn shrinking_leaves_the_one_fault_that_matters() {
    let simulation = Simulation::new(|world| async move {
        let nodes = idle(&world, 3).await?;
        nodes.each(|machine| async move {
            let world = World::current().unwrap();
            world.always(machine.name() != "c2" || world.elapsed() < SECOND / 10, "c2 never restarts");
        });
        world
            .nemesis(Faults::only([Fault::Kill, Fault::Pause, Fault::Reset, Fault::Partition]), 60 * SECOND)
            .await;
        Ok(())
    });
    let report = simulation.try_run(0..20).unwrap_err();
    assert_eq!(report.rule(), "c2 never restarts");
    assert!(
        matches!(&report.faults()[..], [fault] if fault.starts_with("Kill of") && fault.contains("c2")),
        "{report}"
    );
    assert!(simulation.shrinking_runs(0).try_run(0..20).unwrap_err().faults().len() > 5);
}

#[test]
fn shrinking_does_not_drift_to_another_error() {
    let simulation = Simulation::new(|world| async move {
        idle(&world, 3).await?;
        world.nemesis(Faults::only([Fault::Kill]), 30 * SECOND).await;
        let has_restarted = world.state().machines.iter().any(|machine| machine.life > 0);
        Err(if has_restarted { "a restart" } else { "no restart" }.into())
    });
    assert_says(&report(&simulation), &[": a restart", "Faults that matter (1 of "]);
}

#[test]
fn a_claim_has_to_hold_in_some_seed() {
    let simulation = on_c1(|world| async move { world.sometimes(world.seed() == 3, "the seed is 3") });
    assert_eq!(simulation.run(0..5).claims["the seed is 3"], 1);
    assert_says(&report(&simulation), &["`the seed is 3` held in none of 1 seeds"]);
}

#[test]
fn after_settling_no_operation_may_fail_or_be_stuck() {
    let settle = |fails_after: u32| {
        failure(move |world| async move {
            let history = world.history::<Values>();
            idle(&world, 1).await?.each(move |_| {
                let history = history.clone();
                async move {
                    loop {
                        let read = history.begin("k", Access::Read);
                        sleep(fails_after * SECOND).await;
                        read.failed(Executed::No, "no quorum");
                    }
                }
            });
            world.settle(10 * SECOND).await
        })
    };
    assert_says(&settle(1), &["unavailable: c1 at 1", "k: Read → refused: no quorum"]);
    assert_says(&settle(7), &["unavailable: c1 at 21."]);
    assert_says(&settle(100), &["stuck: c1 at 25.", "k: Read → no answer"]);
}

#[test]
fn after_settling_an_operation_that_is_cancelled_has_failed() {
    let report = failure(|world| async move {
        idle(&world, 1).await?.each(|_| async {
            loop {
                let _read = World::current().unwrap().history::<Values>().begin("k", Access::Read);
                sleep(SECOND).await;
            }
        });
        world.settle(SECOND).await
    });
    assert_says(&report, &["unavailable: c1", "k: Read → unknown: cancelled"]);
}

#[test]
fn a_violation_is_reported_with_the_operations_on_its_key() {
    let report = report(&on_c1(|world| async move {
        let history = world.history::<Values>();
        history.begin("<tea>", Access::Set(1)).done(Vec::new());
        history.begin("milk", Access::Set(2)).done(Vec::new());
        history.begin("<tea>", Access::Read).done(Vec::new());
    }));
    assert_says(&report, &["seed 7: lost write: c1", "<tea>: Set(1) → []", "> 0.0", "<tea>: Read → []"]);
    assert!(!report.to_string().contains("milk"));
    let page = report.to_html();
    assert!(
        page.contains("<b>c1</b><div class=lane>") && page.contains("&lt;tea&gt;") && !page.contains("<tea>")
    );
    assert!(report.publish().contains("CLUSTERLUCK_SEED=7 cargo test world::tests::reports::a_violation"));
}
