//! Slow networks, restarts of the leader, and voters that return.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use lock::{LockError, Locks, Voters};
use netkernel::MemoryNetwork;
use tokio::time::{Instant, sleep};

use crate::common::{LEASE, Node, SECOND, VOTERS, leader, mesh, open_all, voters};
use crate::inbox::Inbox;

/// Three voters, and a fourth node that holds the locks.
struct Cluster {
    network: MemoryNetwork,
    nodes: Vec<Node>,
    inboxes: Vec<Arc<Inbox>>,
    sessions: Vec<Locks>,
}

impl Cluster {
    async fn start(round_trip: Duration, folder: Option<&Path>) -> Self {
        let (network, mut nodes, mut inboxes) = (MemoryNetwork::new(), Vec::new(), Vec::new());
        for name in VOTERS.into_iter().chain(["guest"]) {
            let (node, inbox) = Inbox::node(&network, name, folder.map(|folder| folder.join(name))).await;
            inbox.set_round_trip(round_trip);
            nodes.iter().for_each(|other| node.connect(other));
            nodes.push(node);
            inboxes.push(inbox);
        }
        let open = |at: usize| nodes[at].open(&VOTERS);
        let sessions =
            <[Locks; 4]>::from(tokio::try_join!(open(0), open(1), open(2), open(3)).unwrap()).into();
        Self { network, nodes, inboxes, sessions }
    }

    fn set_round_trip(&self, round_trip: Duration) {
        self.inboxes.iter().for_each(|inbox| inbox.set_round_trip(round_trip));
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_restarts_at_once_takes_no_lock_with_it() {
    let folder = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(Duration::ZERO, Some(folder.path())).await;
    let guest = cluster.sessions[3].clone();
    // So many entries that the replay takes several round trips.
    for _ in 0..100 {
        guest.write("filler").await.unwrap().release().await.unwrap();
    }
    let mut held = Vec::new();
    for job in 0..8 {
        let locks =
            cluster.nodes[3].service.open(&Voters::new(VOTERS).unwrap(), LEASE, SECOND).await.unwrap();
        held.push(locks.write(format!("job{job}")).await.unwrap());
        sleep(LEASE / 24).await;
    }
    cluster.set_round_trip(SECOND / 10);
    let at = leader(&cluster.nodes, &guest).await;
    cluster.nodes.remove(at).stop().await;
    sleep(SECOND / 2).await;
    let node = Node::start(&cluster.network, VOTERS[at], Some(folder.path().join(VOTERS[at]))).await;
    cluster.nodes.iter().for_each(|other| node.connect(other));
    let (session, status) = tokio::join!(node.open(&VOTERS), guest.status(None));
    let (_session, status) = (session.unwrap(), status.unwrap());
    assert_eq!(status.last_token, 108);
    sleep(LEASE).await;
    assert_eq!(held.iter().filter(|lock| lock.is_held()).count(), held.len());
}

#[tokio::test(start_paused = true)]
async fn locks_work_and_fail_over_at_a_round_trip_of_400_ms() {
    let mut cluster = Cluster::start(Duration::from_millis(400), None).await;
    let guest = cluster.sessions[3].clone();
    let held = guest.write("billing").await.unwrap();
    guest.write("reports").await.unwrap().release().await.unwrap();
    sleep(3 * LEASE).await;
    let at = leader(&cluster.nodes, &guest).await;
    cluster.nodes.remove(at).stop().await;
    guest.write("reports").within(LEASE).await.unwrap().release().await.unwrap();
    sleep(2 * LEASE).await;
    held.release().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_lock_stays_held_when_the_round_trip_grows_to_700_ms() {
    let cluster = Cluster::start(Duration::ZERO, None).await;
    let held = cluster.sessions[3].write("billing").await.unwrap();
    cluster.set_round_trip(Duration::from_millis(700));
    sleep(3 * LEASE).await;
    held.release().await.unwrap();
}

/// Tries several phases of the heartbeat, and requests from followers and from a node that does not vote.
async fn slowest_grant_after(event: impl AsyncFn(Node)) -> Duration {
    let mut slowest = Duration::ZERO;
    for round in 0..3 {
        let mut cluster = Cluster::start(Duration::from_millis(2), None).await;
        let at = leader(&cluster.nodes, &cluster.sessions[3]).await;
        let locks = &cluster.sessions[(at + 1 + round) % 4];
        let held = locks.write("billing").await.unwrap();
        sleep(SECOND + SECOND / 15 * u32::try_from(round).unwrap()).await;
        let began = Instant::now();
        event(cluster.nodes.remove(at)).await;
        drop(locks.write("reports").await.unwrap());
        slowest = slowest.max(began.elapsed());
        held.release().await.unwrap();
    }
    slowest
}

#[tokio::test(start_paused = true)]
async fn locks_are_granted_within_100_ms_of_a_graceful_stop() {
    let slowest = slowest_grant_after(async |leader: Node| {
        leader.service.hand_over().await;
        leader.stop().await;
    })
    .await;
    assert!(slowest <= SECOND / 10, "{slowest:?}");
}

#[tokio::test(start_paused = true)]
async fn locks_are_granted_within_half_a_second_of_a_kill() {
    let slowest = slowest_grant_after(Node::stop).await;
    assert!(slowest <= SECOND / 2, "{slowest:?}");
}

#[tokio::test(start_paused = true)]
async fn a_silent_leader_is_replaced_within_a_second() {
    let network = MemoryNetwork::new();
    let (nodes, locks) = voters(&network).await;
    let at = leader(&nodes, &locks[0]).await;
    let others = [(at + 1) % 3, (at + 2) % 3];
    others.into_iter().for_each(|other| network.mute(VOTERS[at], VOTERS[other]));
    sleep(SECOND).await;
    assert!(others.into_iter().any(|other| nodes[other].service.figures().unwrap().is_leader));
}

#[tokio::test(start_paused = true)]
async fn a_voter_that_returns_does_not_depose_the_leader() {
    let network = MemoryNetwork::new();
    let (nodes, locks) = voters(&network).await;
    let at = leader(&nodes, &locks[0]).await;
    let (away, third) = (VOTERS[(at + 1) % 3], VOTERS[(at + 2) % 3]);
    [VOTERS[at], third].into_iter().for_each(|other| network.mute(away, other));
    // It reaches the other follower long before it reaches the leader.
    for other in [third, VOTERS[at]] {
        sleep(3 * SECOND).await;
        network.heal(away, other);
    }
    for _ in 0..200 {
        assert!(nodes[at].service.figures().unwrap().is_leader);
        sleep(SECOND / 20).await;
    }
}

#[tokio::test(start_paused = true)]
async fn patient_voters_keep_a_leader_that_stalls_for_longer() {
    let network = MemoryNetwork::new();
    let nodes = mesh(&network, VOTERS).await.map(|node| Node { service: node.service.patience(2.5), ..node });
    let locks = open_all(&nodes, &VOTERS).await;
    let at = leader(&nodes, &locks[0]).await;
    let others = [(at + 1) % 3, (at + 2) % 3];
    others.into_iter().for_each(|other| network.mute(VOTERS[at], VOTERS[other]));
    for is_replaced in [false, true] {
        sleep(SECOND * 3 / 2).await;
        assert_eq!(
            others.into_iter().any(|other| nodes[other].service.figures().unwrap().is_leader),
            is_replaced
        );
    }
}

#[tier::slow]
#[tokio::test(start_paused = true)]
async fn a_short_lease_outlasts_a_silent_leader_while_other_requests_wait_in_line() {
    for phase in 0..10 {
        let cluster = Cluster::start(Duration::from_millis(2), None).await;
        let guest =
            cluster.nodes[3].service.open(&Voters::new(VOTERS).unwrap(), 5 * SECOND, SECOND).await.unwrap();
        let held = guest.write("billing").await.unwrap();
        let at = leader(&cluster.nodes, &guest).await;
        let cut = async {
            sleep(SECOND * phase / 3).await;
            VOTERS.into_iter().chain(["guest"]).for_each(|other| cluster.network.mute(VOTERS[at], other));
        };
        let (second, ()) = tokio::join!(guest.write("billing").within(15 * SECOND).into_future(), cut);
        assert!(held.is_held() && matches!(second, Err(LockError::Held { .. })), "{phase}: {second:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_wait_shorter_than_a_round_trip_does_not_report_a_free_lock_as_held() {
    let cluster = Cluster::start(Duration::from_millis(50), None).await;
    for within in [Duration::ZERO, Duration::from_millis(10)] {
        cluster.sessions[3].write("billing").within(within).await.unwrap().release().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_session_that_was_idle_at_the_close_takes_no_lock_afterwards() {
    let cluster = Cluster::start(Duration::ZERO, None).await;
    cluster.nodes[3].service.close().await;
    assert!(matches!(cluster.sessions[3].write("billing").await, Err(LockError::Unavailable(_))));
}
