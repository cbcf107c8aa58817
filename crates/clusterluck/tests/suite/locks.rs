//! Locks among the members of a ring.

use clusterluck::LocksError;
use clusterluck::netkernel::MemoryNetwork;

use crate::common::{SECOND, ring_of};

const VOTERS: [&str; 3] = ["n0", "n1", "n2"];

#[tokio::test(start_paused = true)]
async fn members_hold_locks_and_their_shutdown_frees_them() {
    let nodes = ring_of(&MemoryNetwork::new(), 4).await;
    let [a, b, c, d] = &nodes[..] else { unreachable!("there are four") };
    let (a_locks, b_locks, _c, d_locks) =
        tokio::try_join!(a.locks(VOTERS), b.locks(VOTERS), c.locks(VOTERS), d.locks(VOTERS)).unwrap();
    let lock = d_locks.write("billing").await.unwrap();
    let metrics = a.metrics();
    let granted = metrics.iter().find(|metric| metric.name == "clusterluck_lock_grants").unwrap();
    assert!(granted.samples[0].value <= 1.0);
    let next = a_locks.write("billing").await;
    assert!(next.is_err(), "it is held for longer than others wait");
    drop((lock, d_locks));
    let next = b_locks.write("billing").within(SECOND).await.unwrap();
    assert_eq!(next.token(), 2);
    for node in &nodes {
        node.shutdown(10 * SECOND).await;
    }
}

#[tokio::test(start_paused = true)]
async fn voters_are_three_members() {
    let nodes = ring_of(&MemoryNetwork::new(), 3).await;
    let error = nodes[0].locks(["n0", "n1"]).await.unwrap_err();
    assert_eq!(error.to_string(), "2 voters were named: name three, or five to survive two failures");
    let error = nodes[0].locks(["n0", "n1", "oak"]).within(SECOND).await.unwrap_err();
    assert!(matches!(&error, LocksError::NotMember { voter } if voter.as_str() == "oak"), "{error}");
    let says =
        "`oak` is configured as a lock voter, but is not a member of the ring: start it, or name a member";
    assert_eq!(error.to_string(), says);
}
