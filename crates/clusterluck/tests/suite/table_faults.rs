//! Tables in the simulation of whole clusters: a frozen coordinator, a disk that fails, and changes of members.

use std::sync::Arc;

use clusterluck::control::{self, TableKey, TableRecord, TableRequest, TableValue};
use clusterluck::sim::{self, SECOND, Simulation, World, workload};
use clusterluck::table::proto::Rule;
use clusterluck::table::{Table, WatchError};
use clusterluck::{Builder, Cluster};

async fn shop(builder: Builder) -> sim::Result<Table<u64>> {
    Ok(builder.start().await?.table("stock").open().await?)
}

#[test]
fn writes_that_time_out_at_a_frozen_node_replace_nothing_when_it_resumes() {
    let simulation = Simulation::new(|world| async move {
        let nodes = world.start(4, shop).await?;
        world.run_for(2 * SECOND).await;
        world.pause("n1");
        let keys = || (0..60).map(|key| format!("k{key}"));
        let abandon = move |stock: Arc<Table<u64>>| async move {
            let writes = keys().map(|key| tokio::time::timeout(SECOND, stock.set(key, 1).into_future()));
            let outcomes = writes.collect::<tokio::task::JoinSet<_>>().join_all().await;
            outcomes.iter().filter(|outcome| outcome.is_err()).count()
        };
        assert!(nodes.on("n4", abandon).await? > 0, "n1 coordinates no key");
        for key in keys() {
            nodes.on("n4", |stock| async move { stock.set(key, 2).timeout(SECOND).await }).await??;
        }
        world.resume("n1");
        world.run_for(2 * SECOND).await;
        for key in keys() {
            assert_eq!(nodes.on("n4", |stock| async move { stock.read(key).await }).await??.values(), [2]);
        }
        Ok(())
    });
    simulation.self_check(0).run(0..1);
}

/// The commands wait in the socket of a paused node, and their cancellations are held back by a partition.
#[test]
fn commands_whose_operator_has_given_up_replace_nothing() {
    async fn give_up(operator: &Cluster, command: &impl control::Command) {
        let asked = control::ask(operator.kernel(), &"n1".parse().unwrap(), command, SECOND / 5).await;
        assert!(asked.is_err());
    }

    let simulation = Simulation::new(|world| async move {
        let node = |builder: Builder| async { Ok(builder.table::<u64>("stock").start().await?) };
        let nodes = world.start(4, node).await?;
        world.run_for(2 * SECOND).await;
        world.pause("n1");
        let commands = nodes.on("n4", |operator| async move {
            let key = |row: &str| TableKey { row: row.into(), field: None };
            let asked = |request| control::Table { name: "stock".into(), request, wait_ms: 200 };
            let set = asked(TableRequest::Set { key: key("set"), value: "1".into(), expires_ms: None });
            let remove = asked(TableRequest::Remove { key: key("remove") });
            let record = TableRecord::new(key("import"), vec![TableValue::new("1".into(), None)]);
            let import = control::LoadTable::new("stock", true, false, vec![record]);
            let clear = control::ClearTable::new("stock");
            tokio::join!(
                give_up(&operator, &set),
                give_up(&operator, &remove),
                give_up(&operator, &import),
                give_up(&operator, &clear)
            );
        });
        let cut = async {
            world.run_for(SECOND / 10).await;
            world.partition_partly(["n1", "n4"]);
        };
        tokio::join!(commands, cut).0?;

        let stock = nodes.on("n2", |node| async move { node.table::<u64>("stock").open().await }).await??;
        let keys = ["set", "remove", "import", "clear"];
        for key in keys {
            let stock = stock.clone();
            nodes.on("n2", move |_| async move { stock.set(key, 2).timeout(SECOND).await }).await??;
        }
        world.resume("n1");
        world.run_for(SECOND / 10).await;
        world.heal();
        world.run_for(2 * SECOND).await;
        for key in keys {
            let stock = stock.clone();
            let read = nodes.on("n2", move |_| async move { stock.read(key).await }).await??;
            assert_eq!(read.values(), [2], "{key}");
        }
        Ok(())
    });
    simulation.self_check(0).run(0..1);
}

#[test]
fn a_write_that_is_acknowledged_after_a_failed_fsync_survives_a_power_loss() {
    let simulation = Simulation::new(|world| async move {
        let nodes = world.start(1, shop).await?;
        let set =
            async |key, value| nodes.on("n1", move |stock| async move { stock.set(key, value).await }).await;
        set("tea", 1).await??;
        let mut watch = nodes.on("n1", |stock| async move { stock.watch("").await }).await??;
        world.fail_syncs("n1");
        assert!(set("tea", 2).await?.is_err());
        world.repair_disk("n1");
        world.run_for(2 * SECOND).await;
        set("rum", 3).await??;
        let reported = nodes.on("n1", |_| async move { watch.next().await.map(drop) }).await?;
        assert_eq!(reported, Err(WatchError::Missed), "the outcome of the failed write is unknown");

        let read = async || {
            nodes.on("n1", |stock| async move { (stock.get("tea").await, stock.get("rum").await) }).await
        };
        let before = read().await?;
        assert!(matches!(before, (Ok(Some(1 | 2)), Ok(Some(3)))), "{before:?}");
        world.crash("n1");
        world.restart("n1");
        assert_eq!(read().await?, before);
        Ok(())
    });
    simulation.self_check(0).run(0..4);
}

#[tier::slow]
#[test]
fn new_nodes_that_reach_only_each_other_serve_no_empty_table() {
    let simulation = Simulation::new(|world| async move {
        let node = |builder: Builder| async { Ok(builder.table::<u64>("stock").start().await?) };
        let nodes = world.start(3, node).await?;
        let stock = |node: Arc<Cluster>| async move { node.table::<u64>("stock").open().await.unwrap() };
        nodes.on("n1", move |node| async move { stock(node).await.set("tea", 1).await }).await??;
        world.partition(["n1", "n2", "n3"]);
        let joined = [world.join(), world.join()];
        world.run_for(10 * SECOND).await;
        let get = async || {
            nodes.on(&joined[1], move |node| async move { stock(node).await.get("tea").await }).await
        };
        assert!(get().await?.is_err());
        let health = nodes.on(&joined[1], |node| async move { node.health().await }).await?;
        assert!(health.findings.iter().any(|finding| finding.code == "too-few-members"), "{health:?}");

        world.heal();
        world.run_for(10 * SECOND).await;
        assert_eq!(get().await??, Some(1));
        Ok(())
    });
    simulation.self_check(0).run(0..1);
}

#[test]
fn a_table_that_exists_is_served_however_many_members_are_expected() {
    let simulation = Simulation::new(|world| async move {
        // From its second second on, each node that starts expects a far larger cluster.
        let node = |builder: Builder| async {
            let is_later = World::current().unwrap().elapsed() > SECOND;
            shop(if is_later { builder.expect(99) } else { builder }).await
        };
        let nodes = world.start(2, node).await?;
        nodes.on("n1", |stock| async move { stock.set("tea", 1).await }).await??;
        world.run_for(2 * SECOND).await;
        for name in ["n1", "n2"] {
            world.crash(name);
        }
        for name in ["n1", "n2"] {
            world.restart(name);
        }
        let joined = world.join();
        world.run_for(10 * SECOND).await;
        world.crash("n1");
        assert_eq!(nodes.on(&joined, |stock| async move { stock.get("tea").await }).await??, Some(1));
        Ok(())
    });
    simulation.self_check(0).run(0..1);
}

/// Three members are under load. Returns what the checkers report for the first seed that fails without the rule.
/// With the rule that seed must pass.
fn failure_without<F>(rule: Rule, story: fn(World) -> F) -> String
where
    F: Future<Output = sim::Result> + Send + 'static,
{
    let simulation = |without: Option<Rule>| {
        let simulation = Simulation::new(move |world| async move {
            without.into_iter().for_each(::sim::disable_rule);
            world.start(3, shop).await?.each(|stock| workload::table(Table::clone(&stock)));
            story(world).await
        });
        simulation.self_check(0)
    };
    let failure = (0..SEEDS).find_map(|seed| simulation(Some(rule)).survey(seed..seed + 1).1.pop());
    let failure = failure.expect("a seed fails");
    simulation(None).run(failure.seed..failure.seed + 1);
    failure.message
}

#[tier::slow]
#[test]
fn two_quorums_after_nodes_join_in_a_partition_are_found() {
    let failure = failure_without(Rule::FormerHoldersCount, |world| async move {
        world.run_for(SECOND).await;
        world.partition(["n1", "n2"]);
        let _joined = [world.join(), world.join()];
        world.run_for(10 * SECOND).await;
        Ok(())
    });
    assert!(failure.contains("lost write") || failure.contains("replaced value returned"), "{failure}");
}

#[tier::slow]
#[test]
fn unreadable_keys_after_three_leaves_are_found() {
    let failure = failure_without(Rule::SilentAreLeftOut, |world| async move {
        let _joined = [world.join(), world.join(), world.join()];
        let mut leaves = Vec::new();
        for old in ["n1", "n2", "n3"] {
            world.run_for(2 * SECOND).await;
            leaves.push(world.leave(old).await);
        }
        // Replicas that wait in vain also hold up the later leaves.
        world.settle(2 * SECOND).await?;
        leaves.into_iter().collect()
    });
    assert!(failure.contains("although the cluster has settled"), "{failure}");
}

const SEEDS: u64 = 4;
