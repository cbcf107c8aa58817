//! 64 holders of one lock count up a key that is guarded by its tokens, while the voters fail in every way.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use clusterluck::Cluster;
use clusterluck::lock::{Lock, Locks, Status};
use clusterluck::netkernel::NodeId;
use clusterluck::table::{Json, Table};
use rustix::process::Signal;
use serde_json::json;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Interval;

use crate::proxy::Proxied;
use crate::support::{Place, in_time, pace, poll_pause};
use crate::{disk, mounts};

const VOTERS: [&str; 3] = ["ash", "birch", "cedar"];
/// Takes the place of a voter in the end.
const SPARE: &str = "dogwood";

/// What the holders have done, as the test sees it.
#[derive(Default)]
struct Record {
    /// By token: the value that its holder has read, and whether it has surely written the next one.
    increments: Mutex<BTreeMap<u64, (u64, bool)>>,
    /// The lock that was granted last, until its holder lets go.
    last: Mutex<(u64, Weak<Lock>)>,
    /// How many increments were confirmed.
    confirmed: watch::Sender<usize>,
}

impl Record {
    /// Somebody has got the lock, which nobody else may hold at this moment.
    fn granted(&self, lock: Lock) -> Arc<Lock> {
        let lock = Arc::new(lock);
        let mut last = self.last.lock().unwrap();
        let (earlier_token, earlier) = std::mem::replace(&mut *last, (lock.token(), Arc::downgrade(&lock)));
        assert!(lock.token() > earlier_token, "token {} after {earlier_token}", lock.token());
        let is_held_twice = earlier.upgrade().is_some_and(|earlier| earlier.is_held());
        assert!(
            !is_held_twice,
            "the holder with token {earlier_token} has not learnt in time that it lost the lock"
        );
        lock
    }

    fn counted(&self, token: u64, read: u64, is_confirmed: bool) {
        self.increments.lock().unwrap().insert(token, (read, is_confirmed));
        self.confirmed.send_modify(|confirmed| *confirmed += usize::from(is_confirmed));
    }

    /// Waits until the holders have gone on for a while.
    #[track_caller]
    fn goes_on(&self) -> impl Future<Output = ()> {
        let mut confirmed = self.confirmed.subscribe();
        let wanted = *confirmed.borrow() + INCREMENTS;
        in_time(async move { drop(confirmed.wait_for(|confirmed| *confirmed >= wanted).await.unwrap()) })
    }

    /// Each holder has read at least what those before it have surely written.
    fn check(&self) {
        let mut written = 0;
        for (token, (read, is_confirmed)) in &*self.increments.lock().unwrap() {
            assert!(
                *read >= written,
                "the holder with token {token} read {read}, and {written} was written before"
            );
            written = if *is_confirmed { read + 1 } else { written };
        }
    }
}

async fn count_up(
    locks: Locks,
    counter: Table<Json>,
    record: Arc<Record>,
    turns: Arc<tokio::sync::Mutex<Interval>>,
) {
    loop {
        // While the voters are away there is none.
        let Ok(lock) = locks.write("counter").await else { continue };
        let lock = record.granted(lock);
        // Holding the lock until the next tick paces all holders, and a fault finds the lock held.
        turns.lock().await.tick().await;
        // The table may be out of reach as well, or have seen the next holder.
        if let Ok(mut claim) = counter.claim("counter", lock.token()).await {
            let read: u64 = claim.value().map_or(0, |value| value.as_str().parse().unwrap());
            let written = claim.set((read + 1).to_string().parse().unwrap()).await;
            record.counted(lock.token(), read, written.is_ok());
        }
        if let Some(lock) = Arc::into_inner(lock) {
            // One that was lost is no failure.
            let _released = lock.release().await;
        }
    }
}

/// The locks as their leader sees them, once there is one and this holds.
async fn status(locks: &Locks, holds: impl Fn(&Status) -> bool) -> Status {
    let began = tokio::time::Instant::now();
    in_time(async {
        loop {
            if let Ok(status) = locks.status(None).await
                && holds(&status)
            {
                return status;
            }
            tokio::time::sleep(poll_pause(began.elapsed())).await;
        }
    })
    .await
}

async fn leader(locks: &Locks) -> usize {
    let leader = status(locks, |_| true).await.leader;
    VOTERS.iter().position(|id| leader.as_str() == *id).unwrap()
}

#[tier::slow]
#[tokio::test(flavor = "multi_thread")]
async fn sixty_four_holders_lose_no_increment_whatever_happens_to_the_voters() {
    let place = Place::new();
    let ids: Vec<String> =
        [&VOTERS[..], &[SPARE, "left", "right"]].concat().into_iter().map(str::to_owned).collect();
    let mut network = Proxied::between(&place, &ids).await;
    let folder = |id: &str| place.path().join(id).display().to_string();
    let voters = VOTERS.join(",");
    for id in &ids[..4] {
        network
            .add(&place, id, &["--locks", &voters, "--table", "counters", "--data-dir", &folder(id)])
            .await;
    }
    let (record, mut holders, mut clusters) = (Arc::new(Record::default()), JoinSet::new(), Vec::new());
    let turns = Arc::new(tokio::sync::Mutex::new(pace(100)));
    for (at, id) in [(4, "left"), (5, "right")] {
        let builder =
            Cluster::builder(id).cookie_file(place.cookie()).advertise(network.front(at)).in_memory();
        let cluster = builder.meet(network.front(0)).start().await.unwrap();
        network.order(&format!("{id}={}", cluster.listens_at().unwrap())).await;
        let counter = cluster.table::<Json>("counters").open().await.unwrap();
        let locks = cluster.locks(VOTERS).lease(LEASE).within(Duration::from_secs(100)).await.unwrap();
        for _ in 0..32 {
            holders.spawn(count_up(locks.clone(), counter.clone(), Arc::clone(&record), Arc::clone(&turns)));
        }
        clusters.push((cluster, locks));
    }
    let locks = &clusters[1].1;
    record.goes_on().await;

    // Frozen, and thawed while another one leads.
    let at = leader(locks).await;
    network.nodes[at].signal(Signal::STOP);
    record.goes_on().await;
    network.nodes[at].signal(Signal::CONT);
    record.goes_on().await;

    // Cut off from everyone.
    let at = leader(locks).await;
    let rest: Vec<&str> = ids.iter().map(String::as_str).filter(|id| *id != VOTERS[at]).collect();
    network.order(&format!("cut {} | {}", VOTERS[at], rest.join(" "))).await;
    record.goes_on().await;
    network.order("heal").await;

    // Half of the holders cut off: they lose the lock before the other half goes on.
    network.order("cut left | ash birch cedar").await;
    record.goes_on().await;
    network.order("heal").await;
    record.goes_on().await;

    // Killed, and its disk is gone when it comes back.
    let at = leader(locks).await;
    let id = VOTERS[at];
    network.nodes[at].process.kill();
    record.goes_on().await;
    std::fs::remove_dir_all(folder(id)).unwrap();
    let (own, meet) = (network.front(at), network.front((at + 1) % 3));
    let more = ["--advertise", &own, "--meet", &meet, "--locks", &voters, "--table", "counters"];
    let node = place.node(id, &[&more[..], &["--data-dir", &folder(id)]].concat()).await;
    network.order(&format!("{id}={}", node.ready["data"]["listens_at"].as_str().unwrap())).await;
    status(locks, |status| {
        status.voters.iter().all(|voter| voter.behind.is_some_and(|entries| entries < 10))
    })
    .await;
    record.goes_on().await;

    // Replaced one after the other, the last two by those that were replaced before them.
    for (old, new) in [("cedar", SPARE), ("birch", "cedar"), ("ash", "birch")] {
        in_time(locks.replace(&NodeId::new(old).unwrap(), &NodeId::new(new).unwrap())).await.unwrap();
        record.goes_on().await;
    }

    holders.abort_all();
    while let Some(ended) = holders.join_next().await {
        assert!(ended.is_err_and(|error| error.is_cancelled()), "a holder has seen what may not be");
    }
    record.check();
}

/// It votes no more, and says so. The others go on.
#[tier::slow]
#[tokio::test]
async fn a_voter_whose_disk_is_full_holds_nobody_up() {
    if !mounts::are_allowed("a voter on a full disk").await {
        return;
    }
    let (place, voters) = (Place::new(), VOTERS.join(","));
    let mut full = disk::node_on_a_disk(&place, "ash", "size=8m", &["--locks", &voters]).await;
    let meet = format!("127.0.0.1:{}", full.port);
    let birch = place.node("birch", &["--locks", &voters, "--meet", &meet]).await;
    let _cedar = place.node("cedar", &["--locks", &voters, "--meet", &meet]).await;
    let holder = Cluster::builder("holder").cookie_file(place.cookie()).meet(&meet);
    let holder = holder.start_joined(Duration::from_secs(60)).await.unwrap();
    let locks = holder.locks(VOTERS).within(Duration::from_secs(60)).await.unwrap();

    disk::fill(&place, &full);
    let fills_up = async {
        while let Ok(lock) = locks.write("counter").await {
            drop(lock);
        }
    };
    tokio::select! {
        () = full.says("this node has stopped voting on locks; repair its disk or free space, and it resumes") => {}
        () = fills_up => panic!("the other two have to go on"),
    }
    drop(in_time(locks.write("counter").into_future()).await.unwrap());
    let shown = birch.data(&["locks"]).await;
    assert_ne!(shown["leader"], "ash");
    assert_eq!((&shown["voters"][0]["id"], &shown["voters"][0]["behind"]), (&json!("ash"), &json!(null)));
}

/// Between two failures.
const INCREMENTS: usize = 8;
/// The shortest in which a new leader is surely elected.
const LEASE: Duration = Duration::from_secs(5);
