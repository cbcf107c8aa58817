//! Members are lost at any moment of several splits, the others recover the store by force, and the lost ones return with their files.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use netkernel::Net;
use shards::{KeyHash, Settings, StoreInfo};
use sim::{MeshNode, Random, SECOND, Simulation, World};

use super::site::{Site, caller, in_a_world, register};
use crate::store::{Node, Operation};

/// It only calls the store, and never restarts.
const CALLER: &str = "n1";
const DELETED: &str = "the child of an undone split is deleted";
const KEYS: u64 = 40;
const MS: Duration = Duration::from_millis(1);

struct Cluster {
    site: Site,
    /// The list that a member gets when it starts.
    members: Arc<Mutex<Vec<String>>>,
    random: Random,
}

async fn start(node: MeshNode, members: Vec<String>) -> sim::Result<Node> {
    let (kernel, mut all) = (node.bind().await?, node.members());
    let opened = if kernel.local().id.as_str() == CALLER {
        caller(&kernel, &all)?
    } else {
        all.retain(|(id, _)| members.contains(&id.to_string()));
        Node::open(&kernel, &all, "/data".as_ref(), Settings::default().shards(1)).await?
    };
    register(node, kernel);
    Ok(opened)
}

impl Cluster {
    async fn start(world: &World, count: usize) -> sim::Result<Self> {
        world.set_limit("rows of a page of a split", 4);
        let members = Arc::new(Mutex::new(Vec::from_iter((2..2 + count).map(|number| format!("n{number}")))));
        let list = Arc::clone(&members);
        let nodes = world.start(1 + count, move |node| start(node, list.lock().unwrap().clone())).await?;
        Ok(Self { site: Site::new(world, nodes), members, random: world.random() })
    }

    fn members(&self) -> Vec<String> {
        self.members.lock().unwrap().clone()
    }

    async fn wait_up_to(&mut self, ms: u64) {
        self.site.world.run_for(MS * u32::try_from(self.random.below(ms)).unwrap()).await;
    }

    /// Stops all members, and starts these in any order.
    async fn restart_with(&mut self, members: &[String]) {
        self.members().iter().for_each(|member| self.site.world.kill(member));
        self.site.world.heal();
        *self.members.lock().unwrap() = members.to_vec();
        for member in self.random.sample(members.to_vec(), members.len()) {
            self.site.world.restart(&member);
            self.wait_up_to(1_000).await;
        }
    }

    /// Shards split, while the members that will survive fall behind.
    async fn split_unseen_by(&mut self, survivors: &[String], asker: &str) {
        for _ in 0..=self.random.below(6) {
            let depths = Vec::from_iter(self.site.depths(asker).await);
            let (shard, depth) = *self.random.pick(&depths).unwrap();
            let _it_may_be_refused = self.site.split(asker, shard, depth).await;
            let longest = if self.random.one_in(2) { 20 } else { 400 };
            self.wait_up_to(longest).await;
            for survivor in survivors {
                match self.random.below(3) {
                    0 => self.site.world.kill(survivor),
                    1 => self.site.world.close_link(survivor, asker),
                    _ => {}
                }
            }
            self.wait_up_to(400).await;
        }
    }

    /// Repeats the command until no shard needs it. Returns the keys of the shards that it has reported as lost.
    async fn recover(&mut self, on: &str) -> BTreeSet<u64> {
        let mut lost = BTreeSet::new();
        self.site.world.run_for(SECOND).await;
        for _ in 0..4 {
            self.wait_up_to(3_000).await;
            let recover = |node: Arc<Node>| async move { node.host.recover_accepting_loss().await };
            let Ok(Ok(recovered)) = self.site.nodes.on(on, recover).await else { continue };
            self.site.world.note(format_args!("recovered {recovered:?}"));
            for recovery in recovered.iter().filter(|recovery| recovery.survivor.is_none()) {
                let route = StoreInfo { id: 0, shards: 1, copies: 3 }.birth(recovery.shard);
                lost.extend((0..KEYS).filter(|key| route.owns(KeyHash::of(&key.to_string()))));
            }
        }
        self.site.world.run_for(10 * SECOND).await;
        lost
    }

    /// The version of each key, as a node reads it.
    async fn versions(&self, node: &str) -> sim::Result<Vec<u64>> {
        let read = |node: Arc<Node>| async move {
            let mut versions = Vec::new();
            for key in 0..KEYS {
                versions.push(node.get(&key.to_string()).await?.version);
            }
            Ok::<_, shards::Error>(versions)
        };
        Ok(self.site.nodes.on(node, read).await??)
    }

    /// Writes each key once more, and returns the new versions.
    async fn write(&self) -> sim::Result<Vec<u64>> {
        let next = Vec::from_iter(self.versions(CALLER).await?.iter().map(|version| version + 1));
        let versions = next.clone();
        let write = |node: Arc<Node>| async move {
            for (key, version) in versions.into_iter().enumerate() {
                node.put(&key.to_string(), version, "a value").await?;
            }
            Ok::<_, shards::Error>(())
        };
        self.site.nodes.on(CALLER, write).await??;
        Ok(next)
    }

    async fn check(&self, expected: &[u64]) -> sim::Result {
        for node in self.members().iter().map(String::as_str).chain([CALLER]) {
            assert_eq!(self.versions(node).await?, expected, "as `{node}` reads them");
        }
        Ok(())
    }
}

async fn lose_recover_and_return(world: World) -> sim::Result {
    let (count, kept) = *world.random().pick(&[(3, 1), (4, 2), (5, 2), (5, 3)]).unwrap();
    let mut cluster = Cluster::start(&world, count).await?;
    cluster.write().await?;
    world.run_for(10 * SECOND).await;

    let all = cluster.members();
    let mut survivors = cluster.random.sample(all.clone(), kept);
    survivors.sort();
    let asker = all.iter().find(|member| !survivors.contains(member)).unwrap();
    cluster.split_unseen_by(&survivors, asker).await;
    let shards_before = cluster.site.depths(asker).await.len();
    let _it_learns_of_the_splits = tokio::time::timeout(SECOND / 10, cluster.versions(CALLER)).await;

    cluster.restart_with(&survivors).await;
    let lost = cluster.recover(&survivors[0]).await;
    for (key, version) in (0..).zip(cluster.versions(CALLER).await?) {
        assert!(
            version == 1 || lost.contains(&key),
            "key {key} is gone, but its shard was not reported as lost"
        );
    }
    world.sometimes(cluster.site.depths(&survivors[0]).await.len() < shards_before, "a split is undone");
    let splits_before_return = cluster.random.one_in(3);
    if splits_before_return {
        let depth = cluster.site.depths(&survivors[0]).await[&0];
        cluster.site.split_fully(&survivors[0], 0, depth).await;
    }
    let (written, depths) = (cluster.write().await?, cluster.site.depths(&survivors[0]).await);

    cluster.restart_with(&all).await;
    world.run_for(20 * SECOND).await;
    cluster.check(&written).await?;
    let deleters = world.reached_by(DELETED);
    world.sometimes(!deleters.is_empty(), "a member deletes an undone child");
    for member in &all {
        assert_eq!(cluster.site.depths(member).await, depths, "as `{member}` knows them");
    }
    if !splits_before_return {
        cluster.site.split_fully(asker, 0, depths[&0]).await;
    }
    cluster.check(&cluster.write().await?).await
}

#[tier::slow]
#[test]
fn removed_members_that_return_revive_no_split() {
    Simulation::new(lose_recover_and_return).run(0..24);
}

#[tier::slow]
#[test]
fn an_undone_child_serves_nobody_and_keeps_its_rows_until_all_members_answer() {
    in_a_world(|world| async move {
        let mut cluster = Cluster::start(&world, 4).await?;
        cluster.write().await?;
        world.run_for(10 * SECOND).await;
        let (all, survivor) = (cluster.members(), "n3".to_owned());
        world.kill(&survivor);
        cluster.site.split_fully("n4", 0, 0).await;
        let child_serves = |node: Arc<Node>| async move {
            let deadline = (tokio::time::Instant::now() + 5 * SECOND).into_std();
            let (store, read) =
                (node.router.store(deadline).await.unwrap(), Operation { key: "0".to_owned(), write: None });
            node.router.send::<_, shards::Error>(store.id, 1, &|_| &read, deadline).await.is_ok()
        };
        cluster.write().await?;
        assert!(cluster.site.nodes.on(CALLER, child_serves).await?);

        cluster.restart_with(std::slice::from_ref(&survivor)).await;
        cluster.recover(&survivor).await;
        world.kill(&survivor);
        *cluster.members.lock().unwrap() = all;
        ["n3", "n4", "n5"].into_iter().for_each(|member| world.restart(member));
        world.run_for(10 * SECOND).await;
        assert!(!cluster.site.nodes.on(CALLER, child_serves).await?);
        assert_eq!(world.reached_by(DELETED), [""; 0]);
        world.restart("n2");
        world.run_for(5 * SECOND).await;
        assert!(world.reached_by(DELETED).len() >= 2);
        assert_eq!(cluster.site.depths("n4").await, [(0, 0)].into());
        cluster.check(&cluster.write().await?).await
    });
}

#[tier::slow]
#[test]
fn the_old_quorum_of_a_recovered_shard_serves_nobody_while_the_new_one_has_no_leader() {
    in_a_world(|world| async move {
        let mut cluster = Cluster::start(&world, 4).await?;
        cluster.write().await?;
        let (all, survivors) = (cluster.members(), ["n4", "n5"].map(str::to_owned));
        cluster.restart_with(&survivors).await;
        cluster.recover("n4").await;
        let written = cluster.write().await?;

        survivors.iter().for_each(|member| world.kill(member));
        *cluster.members.lock().unwrap() = all;
        ["n2", "n3", "n5"].into_iter().for_each(|member| world.restart(member));
        world.run_for(10 * SECOND).await;
        assert!(cluster.versions("n2").await.is_err());
        world.restart("n4");
        world.run_for(10 * SECOND).await;
        cluster.check(&written).await
    });
}
