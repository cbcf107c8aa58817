//! Replicas whose rows differ, although every checksum is right.

use std::path::Path;
use std::sync::Arc;

use clusterluck::Builder;
use clusterluck::app::App;
use clusterluck::durable::{Problem, Store};
use clusterluck::sim::{self, Nodes, SECOND, World};
use redb::{ReadableTable, TableDefinition};
use sorted::{Folder, Limits, Order, Stack};
use storage::DatabaseFile;
use stories::harness::open;
use stories::health::{REBUILD, check_healing, check_rebuilds};

use super::one_seed::in_a_world;

/// Three replicas with the register `n` = `right`, which restart after each node of `wrong` has got its own wrong value.
async fn diverge(world: &World, wrong: fn(leader: &str, node: &str) -> bool) -> sim::Result<Nodes<Store>> {
    let service = |builder: Builder| async move {
        if let Ok(value) = storage::read(Path::new(WRONG_VALUE)) {
            overwrite_register(value[0])?;
            storage::remove(Path::new(WRONG_VALUE))?;
        }
        open(App::new().shards(1).settings(|store| store.audit_period(2 * SECOND)), builder).await
    };
    let nodes = world.start(3, service).await?;
    nodes
        .on("n1", |store| async move { store.registers("words").set("n", "right".to_owned()).await })
        .await??;
    world.run_for(2 * SECOND).await;
    let inspected = nodes.on("n1", |store| async move { store.kind::<()>("any").key("key").inspect().await });
    let leader = inspected.await??.leader.to_string();
    for (value, node) in (b'a'..).zip(world.members()) {
        if wrong(&leader, &node) {
            nodes
                .on(&node, move |_| async move { storage::replace(Path::new(WRONG_VALUE), &[value]) })
                .await??;
        }
    }
    // A shutdown stores the rows, so no entry is applied again.
    for node in world.members() {
        world.shutdown(&node).await;
    }
    world.members().iter().for_each(|node| world.restart(node));
    Ok(nodes)
}

/// Changes the first letter of the register, which is the only state, in a further sorted file of its replica.
fn overwrite_register(value: u8) -> sim::Result {
    let folder = Folder::new(Path::new("/data/durable"), Limits::default());
    let (_file, database) = DatabaseFile::open(Path::new("/data/durable/state.redb"), 1 << 20, |_| Ok(()))?;
    let write = database.begin_write()?;
    let mut lists = write.open_table(TableDefinition::<u64, &[u8]>::new("files"))?;
    let (table, list) = lists.first()?.map(|(table, list)| (table.value(), list.value().to_vec())).unwrap();
    let (mut ids, unmerged_since_ms): (Vec<u64>, Option<u64>) = postcard::from_bytes(&list)?;
    let stack = Stack::new(ids.iter().map(|id| folder.open(*id)).collect::<Result<_, _>>()?);
    let row = stack.scan(b"S", b"T", Order::Ascending)?.next().ok_or("no state")??;
    let mut state = row.value()?.to_vec();
    let start = state.windows(5).position(|bytes| bytes == b"right").ok_or("no value")?;
    state[start] = value;
    stack.with_changes(folder.create(1), [(row.key(), Some(&state[..]))])?;
    folder.sync()?;
    ids.insert(0, 1);
    lists.insert(table, &postcard::to_vec(&(ids, unmerged_since_ms))?[..])?;
    drop(lists);
    Ok(write.commit()?)
}

#[test]
fn a_follower_or_leader_whose_rows_differ_from_a_quorum_is_rebuilt() {
    let leader: fn(&str, &str) -> bool = |leader, node| node == leader;
    let follower: fn(&str, &str) -> bool = |leader, node| node == if leader == "n1" { "n2" } else { "n1" };
    for wrong in [leader, follower] {
        in_a_world(move |world| async move {
            let nodes = diverge(&world, wrong).await?;
            world.run_for(20 * SECOND).await;
            let [node] = &world.reached_by(REBUILD)[..] else {
                return Err("not one node was rebuilt".into());
            };
            let found = check_rebuilds(&world).unwrap_err().to_string();
            assert_eq!(
                found,
                format!("differs from its quorum: [{node:?}]; rebuilt without damage: [{node:?}]")
            );
            check_healing(&world, &nodes, SECOND).await?;
            // The quorum now needs the rebuilt replica.
            world.kill(if node == "n3" { "n2" } else { "n3" });
            let read =
                nodes.on(node, |store| async move { store.registers::<String>("words").get("n").await });
            assert_eq!(read.await??.into_value().as_deref(), Some("right"));
            world.run_for(5 * SECOND).await;
            assert_eq!(nodes.on(node, differences).await?, 0);
            let found = check_healing(&world, &nodes, SECOND).await.unwrap_err().to_string();
            assert!(found.contains("behind: None"), "{found}");
            Ok(())
        });
    }
}

#[test]
fn a_restart_does_not_forget_that_the_rows_differ() {
    in_a_world(|world| async move {
        let nodes = diverge(&world, |_, node| node == "n3").await?;
        let is_damaged = async || {
            let status = nodes.on("n3", |store| async move { store.status() }).await.ok().flatten();
            status.is_some_and(|status| matches!(status.problems[..], [Problem::Damaged { .. }]))
        };
        while !is_damaged().await {
            assert!(world.elapsed() < 60 * SECOND, "no audit has found it");
            world.run_for(SECOND / 1_000).await;
        }
        // Its rebuild has to wait, and no audit finds a quorum against it.
        world.kill("n2");
        world.run_for(SECOND).await;
        world.crash("n3");
        world.restart("n3");
        world.run_for(8 * SECOND).await;
        assert!(is_damaged().await);

        world.restart("n2");
        world.run_for(10 * SECOND).await;
        assert_eq!(world.reached_by(REBUILD), ["n3"]);
        world.crash("n3");
        world.restart("n3");
        world.run_for(5 * SECOND).await;
        let status = nodes.on("n3", |store| async move { store.status().unwrap() }).await?;
        assert!(status.problems.is_empty() && status.disk.rebuilds == 0, "{status:?}");
        Ok(())
    });
}

#[test]
fn replicas_without_an_agreeing_quorum_are_reported_and_kept() {
    in_a_world(|world| async move {
        let nodes = diverge(&world, |_, node| node != "n1").await?;
        world.run_for(10 * SECOND).await;
        let mut reports = 0;
        for node in nodes.names() {
            reports += nodes.on(&node, differences).await?;
        }
        assert_eq!((reports, world.reached_by(REBUILD)), (1, Vec::new()));
        let found = check_healing(&world, &nodes, SECOND).await.unwrap_err().to_string();
        assert!(found.contains("ReplicasDiffer"), "{found}");
        Ok(())
    });
}

async fn differences(store: Arc<Store>) -> usize {
    let problems = store.status().into_iter().flat_map(|status| status.problems);
    problems.filter(|problem| *problem == Problem::ReplicasDiffer { shards: vec![0] }).count()
}

const WRONG_VALUE: &str = "/wrong-value";
