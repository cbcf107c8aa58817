//! Histories of grants while nodes are cut off, stopped and replaced, and lose their disks, in an order that a seed decides.
//!
//! A token names the place of its grant among all grants. So no order has to be searched for to see that a history is
//! linearizable. Whoever asks after a grant gets a higher token, and gets it when no earlier holder is left.

use std::future::pending;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use crate::common::{LEASE, Node, SECOND, VOTERS, mesh};
use lock::{Lock, Locks, Voters};
use netkernel::{MemoryNetwork, NodeId};
use sim::Random;
use tempfile::TempDir;
use tokio::task::JoinSet;

/// The voters, and one that takes the place of another.
const NODES: [&str; 4] = ["ash", "birch", "cedar", "dogwood"];
const GUESTS: [&str; 2] = ["left", "right"];

fn pick<'a>(random: &mut Random, names: &[&'a str]) -> &'a str {
    names[random.index(names.len())]
}

/// What all holders were granted.
#[derive(Default)]
struct Grants {
    last_token: u64,
    granted: u32,
    /// The locks that may still be held, and which of them are shared.
    held: Vec<(Weak<Lock>, bool)>,
}

impl Grants {
    /// `before`: the highest token that was known when somebody asked for this lock.
    fn add(&mut self, lock: &Arc<Lock>, is_shared: bool, before: u64) {
        assert!(lock.token() > before, "{lock:?} was asked for after token {before} was granted");
        self.held.retain(|(earlier, _)| earlier.strong_count() > 0);
        for (earlier, is_read) in &self.held {
            let earlier = earlier.upgrade().unwrap();
            let is_beside = earlier.name() == lock.name() && earlier.is_held() && lock.is_held();
            assert!(!is_beside || (is_shared && *is_read), "{earlier:?} and {lock:?} are held together");
        }
        self.last_token = self.last_token.max(lock.token());
        self.granted += 1;
        self.held.push((Arc::downgrade(lock), is_shared));
    }
}

/// Gets locks and holds them for a while, one after the other.
async fn hold(locks: Locks, grants: Arc<Mutex<Grants>>, mut random: Random) {
    loop {
        let (name, is_shared) = (pick(&mut random, &["billing", "reports"]), random.below(3) == 0);
        let before = grants.lock().unwrap().last_token;
        let asked = if is_shared { locks.read(name) } else { locks.write(name) };
        if let Ok(lock) = asked.within(20 * SECOND).await {
            let lock = Arc::new(lock);
            grants.lock().unwrap().add(&lock, is_shared, before);
            // Now and then longer than a lease, so that some are lost.
            let most_ms = if random.below(10) == 0 { 15_000 } else { 500 };
            tokio::time::sleep(Duration::from_millis(random.below(most_ms))).await;
            let lock = Arc::into_inner(lock).unwrap();
            if random.below(2) == 0 {
                // It may have been lost.
                let _released = lock.release().await;
            }
        }
    }
}

/// Everybody that takes part.
struct World {
    network: MemoryNetwork,
    folder: TempDir,
    nodes: Vec<Node>,
    guests: [Node; 2],
    /// Who votes, as nodes are told when they start.
    voters: Vec<String>,
    /// Sessions of the voters, which need one to be there.
    sessions: JoinSet<()>,
}

impl World {
    async fn start(&mut self, name: &str) {
        let node = Node::start(&self.network, name, Some(self.folder.path().join(name))).await;
        self.nodes.iter().chain(&self.guests).for_each(|other| node.connect(other));
        let (service, voters) = (node.service.clone(), Voters::new(&self.voters).unwrap());
        self.sessions.spawn(async move {
            // The voter goes on if the others do not answer in time.
            let _session = service.open(&voters, LEASE, 30 * SECOND).await;
            pending::<()>().await;
        });
        self.nodes.push(node);
    }

    async fn stop(&mut self, name: &str) {
        let at = self.nodes.iter().position(|node| node.id().as_str() == name).unwrap();
        self.nodes.remove(at).stop().await;
    }

    /// Waits until all voters have what the leader has.
    async fn is_whole(&self, locks: &Locks) {
        let voters_follow = async {
            while !locks.status(None).await.is_ok_and(|status| {
                status.voters.iter().all(|voter| voter.behind.is_some_and(|entries| entries < 10))
            }) {
                tokio::time::sleep(SECOND / 10).await;
            }
        };
        tokio::time::timeout(120 * SECOND, voters_follow).await.expect("all voters come back");
    }

    /// One thing goes wrong, and is mended.
    async fn fail(&mut self, locks: &Locks, random: &mut Random) {
        if let Ok(status) = locks.status(None).await {
            self.voters = status.voters.iter().map(|voter| voter.node.to_string()).collect();
        }
        let name = pick(random, &NODES);
        match random.below(5) {
            0 | 1 => {
                let name = pick(random, &[NODES.as_slice(), &GUESTS].concat());
                let others = || NODES.into_iter().chain(GUESTS).filter(|other| *other != name);
                others().for_each(|other| self.network.mute(name, other));
                tokio::time::sleep(Duration::from_secs(random.below(15))).await;
                others().for_each(|other| self.network.heal(name, other));
            }
            2 => {
                self.stop(name).await;
                tokio::time::sleep(Duration::from_secs(random.below(5))).await;
                self.start(name).await;
            }
            3 => {
                // A majority of the voters has to keep its disks.
                self.is_whole(locks).await;
                let name = &self.voters[random.index(3)].clone();
                self.stop(name).await;
                std::fs::remove_dir_all(self.folder.path().join(name)).unwrap();
                self.start(name).await;
                self.is_whole(locks).await;
            }
            _ => {
                let old = &self.voters[random.index(3)];
                let new =
                    NODES.into_iter().find(|node| !self.voters.iter().any(|voter| voter == node)).unwrap();
                let (old, new) = (NodeId::new(old).unwrap(), NodeId::new(new).unwrap());
                // It fails while the new voter is away.
                let _replaced = locks.replace(&old, &new).await;
            }
        }
    }
}

/// Gives how many locks were granted.
async fn history(seed: u64) -> u32 {
    let (network, mut random) = (MemoryNetwork::new(), Random::new(seed));
    let grants = Arc::<Mutex<Grants>>::default();
    let guests = mesh(&network, GUESTS).await;
    let mut world = World {
        network,
        folder: tempfile::tempdir().unwrap(),
        nodes: Vec::new(),
        guests,
        voters: VOTERS.map(str::to_owned).to_vec(),
        sessions: JoinSet::new(),
    };
    for name in NODES {
        world.start(name).await;
    }
    let mut holders = JoinSet::new();
    let mut locks = Vec::new();
    for (at, guest) in world.guests.iter().enumerate() {
        locks.push(guest.open(&VOTERS).await.unwrap());
        for _ in 0..3 {
            holders.spawn(hold(locks[at].clone(), Arc::clone(&grants), random.fork()));
        }
    }
    for _ in 0..FAILURES {
        world.fail(&locks[0], &mut random).await;
        tokio::time::sleep(Duration::from_secs(random.below(5))).await;
    }
    holders.abort_all();
    while let Some(ended) = holders.join_next().await {
        assert!(ended.is_err_and(|error| error.is_cancelled()), "a holder has seen what may not be");
    }
    for name in ["billing", "reports"] {
        drop(locks[1].write(name).within(60 * SECOND).await.expect("what nobody holds can be had"));
    }
    for node in world.nodes.into_iter().chain(world.guests) {
        node.stop().await;
    }
    grants.lock().unwrap().granted
}

#[tier::slow]
#[tokio::test(start_paused = true)]
async fn grants_are_linearizable_whatever_happens_to_the_voters() {
    let mut granted = 0;
    for seed in 0..SEEDS {
        eprintln!("seed {seed}");
        granted += history(seed).await;
    }
    assert!(granted > 100, "{granted} are hardly any");
}

const SEEDS: u64 = 4;
const FAILURES: usize = 8;
