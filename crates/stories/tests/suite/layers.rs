//! Whole clusters in the simulation. `cargo xtask deep world` runs the same stories for longer.

use std::process::Command;
use std::sync::Arc;

use clusterluck::lock::Locks;
use clusterluck::sim::history::{Access, Values};
use clusterluck::sim::{self, Fault, Faults, SECOND, Seam, Simulation};
use clusterluck::table::Table;
use clusterluck::{Builder, Cluster, control, lock, table};
use stories::layers::{Story, keep_lock};

async fn node(builder: Builder) -> sim::Result<Cluster> {
    Ok(builder.start().await?)
}

async fn shop(builder: Builder) -> sim::Result<Table<u64>> {
    Ok(builder.start().await?.table("stock").open().await?)
}

#[tier::slow]
#[test]
fn a_cluster_with_everything_keeps_its_promises_and_repeats_in_another_process() {
    let faults = Faults::only([Fault::Crash, Fault::Partition]);
    let summary = Story::Everything.simulation(faults, 3 * SECOND, 8 * SECOND, None).self_check(0).run(0..1);
    assert!(summary.operations > 500 && !summary.faults.is_empty(), "{summary}");
    assert_repeats_in_another_process(summary.digest);
}

/// `cargo xtask deep world` runs a thousand seeds twice.
#[tier::slow]
#[test]
fn seeds_repeat_on_another_thread_and_in_another_process() {
    let simulation = Simulation::new(|world| async move {
        Story::Table.start(&world).await?;
        world.nemesis(Faults::all(), SECOND).await;
        Ok(())
    });
    // The digest of the other process covers all seeds, so only the first ones run a third time.
    let repeated = if std::env::var_os(CHILD).is_some() { 0 } else { 2 };
    let summary = simulation.self_check(repeated).run(0..8);
    assert!(summary.faults.len() > 3, "{summary}");
    assert_repeats_in_another_process(summary.digest);
}

const CHILD: &str = "CLUSTERLUCK_TEST_PRINTS_DIGEST";

/// Runs the calling test again, in a process that prints its digest.
fn assert_repeats_in_another_process(digest: u64) {
    let digest = format!("digest {digest:016x}");
    if std::env::var_os(CHILD).is_some() {
        return println!("{digest}");
    }
    let name = std::thread::current().name().unwrap().to_owned();
    let mut child = Command::new(std::env::current_exe().unwrap());
    let output = child.args([&name, "--exact", "--nocapture"]).env(CHILD, "1").output().unwrap();
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(printed.contains(&digest), "{digest} is not in: {printed}");
}

#[tier::slow]
#[test]
fn locks_keep_their_promises_while_the_voters_change_under_faults() {
    let faults = Faults::only([Fault::Kill, Fault::LostDisk, Fault::Partition]);
    Story::Voters.simulation(faults, 8 * SECOND, 20 * SECOND, None).self_check(0).run(0..2);
}

#[test]
fn a_lock_that_is_lost_although_its_holder_reaches_a_quorum_is_found() {
    let simulation = Simulation::new(|world| async move {
        let service = |builder: Builder| async { Ok(builder.start().await?.locks(["n1"]).await?) };
        let nodes = world.start(1, service).await?;
        nodes.each(|locks| keep_lock(Locks::clone(&locks)));
        world.run_for(6 * SECOND).await;
        nodes.on("n1", |locks| async move { locks.release("shared", 1).await }).await??;
        world.run_for(6 * SECOND).await;
        Ok(())
    });
    let report = simulation.self_check(0).try_run(0..1).unwrap_err();
    assert_eq!(report.rule(), "a holder that reaches a quorum keeps its lock");
}

#[tier::slow]
#[test]
fn recovered_tokens_continue_after_the_loss_of_two_disks_and_a_power_loss() {
    const VOTERS: [&str; 3] = ["n1", "n2", "n3"];
    let simulation = Simulation::new(|world| async move {
        let nodes = world.start(3, |builder: Builder| node(builder.locks(VOTERS))).await?;
        let token = |node: Arc<Cluster>| async move {
            sim::Result::Ok(node.locks(VOTERS).await?.write("a").await?.token())
        };
        let before = nodes.on("n1", token).await??;
        for name in ["n2", "n3"] {
            world.lose_disk(name);
        }
        VOTERS[1..].iter().for_each(|name| world.restart(name));
        world.run_for(5 * SECOND).await;
        let recover = |node: Arc<Cluster>| async move {
            let command = control::RecoverLocks { voters: VOTERS.map(String::from).to_vec(), above: 0 };
            control::ask(node.kernel(), &node.id(), &command, 60 * SECOND).await
        };
        let floor = nodes.on("n2", recover).await??;
        VOTERS.iter().for_each(|name| world.crash(name));
        VOTERS.iter().for_each(|name| world.restart(name));
        assert_eq!((before, nodes.on("n3", token).await??), (1, floor + 1));
        assert!(floor > before);
        Ok(())
    });
    simulation.self_check(0).run(0..1);
}

#[test]
fn members_shut_down_join_leave_and_are_removed() {
    sim::run(0..1, |world| async move {
        let nodes = world.start(4, node).await?;
        world.shutdown("n1").await;
        assert!(nodes.on("n1", |_| async {}).await.is_err());
        world.restart("n1");
        assert_eq!(world.join(), "n5");
        world.run_for(3 * SECOND).await;
        world.leave("n2").await?;
        world.remove("n3").await?;
        world.settle(5 * SECOND).await?;
        let members = nodes.on("n5", |node| async move { node.view().ring().len() }).await?;
        assert_eq!((nodes.names(), members), (["n1", "n4", "n5"].map(String::from).to_vec(), 3));
        Ok(())
    });
}

#[test]
fn a_cluster_that_does_not_agree_on_its_members_has_not_settled() {
    let simulation = Simulation::new(|world| async move {
        world.start(2, node).await?.on("n2", |node| async move { node.leave(true).await }).await??;
        world.settle(SECOND).await
    });
    assert_eq!(simulation.try_run(0..1).unwrap_err().rule(), "no common ring");
}

#[test]
fn a_power_loss_loses_no_write_unless_the_disks_lie() {
    let outage = |disks_lie: bool| {
        Simulation::new(move |world| async move {
            let nodes = world.start(1, shop).await?;
            let history = world.history::<Values>();
            if disks_lie {
                world.ignore_syncs("n1");
            }
            let write = history.begin("tea", Access::Set(4));
            write.done(
                nodes
                    .on("n1", |stock| async move { stock.set("tea", 4).await })
                    .await?
                    .map(|()| Vec::new())?,
            );
            world.crash("n1");
            world.restart("n1");
            let read = history.begin("tea", Access::Read);
            read.done(nodes.on("n1", |stock| async move { stock.read("tea").await }).await??.into_values());
            Ok(())
        })
    };
    outage(false).run(0..4);
    assert_eq!(outage(true).try_run(0..20).unwrap_err().rule(), "lost write");
}

#[tier::slow]
#[test]
fn real_nodes_repeat_unless_they_read_the_real_clock_or_real_random_numbers() {
    let simulation = Simulation::new(|world| async move {
        Story::Table.start(&world).await?;
        world.run_for(SECOND / 2).await;
        Ok(())
    });
    for seam in [Seam::Random, Seam::Clock] {
        let report = simulation.clone().open_seam(seam).try_run(0..1).unwrap_err();
        assert_eq!(report.rule(), "nondeterminism", "{seam:?}");
    }
}

/// The rule that the nemesis breaks first.
fn found(story: Story, faults: &[Fault], sabotage: fn()) -> String {
    let storm = if faults.is_empty() { SECOND } else { 15 * SECOND };
    let faults = Faults::only(faults.iter().copied());
    let simulation = Simulation::new(move |world| {
        let faults = faults.clone();
        async move {
            sabotage();
            story.start(&world).await?;
            world.nemesis(faults, storm).await;
            world.run_for(2 * SECOND).await;
            Ok(())
        }
    });
    // One seed at a time, because `try_run` would start further seeds beside the failing one, and repeat that.
    let simulation = simulation.self_check(0);
    let failure = (0..200).find_map(|seed| simulation.survey(seed..seed + 1).1.pop()).expect("a seed fails");
    failure.message.split_once(':').unwrap().0.to_owned()
}

#[test]
fn the_nemesis_finds_that_a_keyed_server_with_its_state_in_a_table_rolls_back() {
    assert_eq!(found(Story::Sessions, &[Fault::Pause], || ()), "not linearizable");
}

#[tier::slow]
#[test]
fn the_nemesis_finds_a_table_whose_writes_do_not_read_first() {
    let sabotage = || ::sim::disable_rule(table::proto::Rule::WritesReadFirst);
    assert_eq!(found(Story::Table, &[Fault::Kill, Fault::Reset], sabotage), "replaced value returned");
}

#[test]
fn the_workload_finds_locks_whose_tokens_restart() {
    let sabotage = || ::sim::disable_rule(lock::proto::Rule::TokensFence);
    assert_eq!(found(Story::Voters, &[], sabotage), "token did not rise");
}
