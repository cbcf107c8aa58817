//! A change that has failed has no effect, neither later nor after a restart.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use gossip::{Config, Gossip, LeaveError, MemoryStore, Store, StoreError};
use netkernel::MemoryNetwork;
use tokio::time::sleep;

use super::common::{SECOND, TestNode, id, ring, start, start_with};

#[derive(Debug, Clone, Copy)]
enum Fault {
    BeforeWriting,
    AfterWriting,
    LatePanic,
}

/// A store whose next saves fail.
#[derive(Debug, Default)]
struct Faulty {
    inner: MemoryStore,
    faults: Mutex<VecDeque<Fault>>,
}

impl Faulty {
    fn fail(&self, faults: &[Fault]) {
        self.faults.lock().unwrap().extend(faults);
    }

    /// The node that would start after a crash at this moment.
    async fn restarted(&self) -> TestNode {
        let copy = MemoryStore::new();
        copy.save(&self.load().unwrap().unwrap()).unwrap();
        start_with(&MemoryNetwork::new(), "a", config(), Arc::new(copy)).await
    }
}

impl Store for Faulty {
    fn load(&self) -> Result<Option<Vec<u8>>, StoreError> {
        self.inner.load()
    }

    fn save(&self, state: &[u8]) -> Result<(), StoreError> {
        let Some(fault) = self.faults.lock().unwrap().pop_front() else { return self.inner.save(state) };
        if !matches!(fault, Fault::BeforeWriting) {
            self.inner.save(state)?;
        }
        assert!(!matches!(fault, Fault::LatePanic), "a planned panic");
        Err(StoreError::InUse { path: "state".into() })
    }
}

fn config() -> Config {
    Config::builder().ring(ring("ring")).tag("role", "replica").build().unwrap()
}

async fn pair() -> (TestNode, TestNode, Arc<Faulty>) {
    let network = MemoryNetwork::new();
    let store = Arc::new(Faulty::default());
    let a = start_with(&network, "a", config(), store.clone()).await;
    let b = start(&network, "b", "ring").await;
    a.gossip.meet(&b.address()).await.unwrap();
    sleep(5 * SECOND).await;
    (a, b, store)
}

fn roster(node: &TestNode) -> Vec<String> {
    let view = node.gossip.view();
    let members = view.members().iter();
    members.map(|member| format!("{:?}", (&member.id, member.weight, member.status, &member.tags))).collect()
}

async fn assert_no_effect<T, E>(change: impl AsyncFn(&Gossip) -> Result<T, E>) {
    for fault in [Fault::BeforeWriting, Fault::AfterWriting, Fault::LatePanic] {
        let (a, b, store) = pair().await;
        let before = roster(&a);
        store.fail(&[fault]);
        assert!(change(&a.gossip).await.is_err());
        assert_eq!(roster(&store.restarted().await), before, "after a restart, {fault:?}");

        a.gossip.update(&id("b"), hashring::WEIGHT_DEFAULT).await.unwrap();
        sleep(5 * SECOND).await;
        assert_eq!(roster(&b), before, "after the next change, {fault:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn failed_tags_have_no_effect() {
    assert_no_effect(async |gossip| gossip.set_tags([("role".into(), "primary".into())].into()).await).await;
    assert_no_effect(async |gossip| gossip.set_tag("role", "primary").await).await;
    assert_no_effect(async |gossip| gossip.remove_tag("role").await).await;
}

#[tokio::test(start_paused = true)]
async fn a_failed_drain_has_no_effect() {
    assert_no_effect(async |gossip| gossip.set_draining(true).await).await;
}

#[tokio::test(start_paused = true)]
async fn a_failed_change_of_the_roster_has_no_effect() {
    assert_no_effect(async |gossip| gossip.update(&id("a"), 7).await).await;
    assert_no_effect(async |gossip| gossip.insert(id("c"), "c:1".parse().unwrap(), None, false).await).await;
    assert_no_effect(async |gossip| gossip.remove(&id("b"), true).await).await;
    assert_no_effect(async |gossip| gossip.leave(false).await).await;
}

#[tokio::test(start_paused = true)]
async fn a_failed_join_has_no_effect() {
    let (a, _b, store) = pair().await;
    a.gossip.leave(false).await.unwrap();
    sleep(5 * SECOND).await;
    store.fail(&[Fault::AfterWriting]);
    a.gossip.join(ring("ring")).await.unwrap_err();
    assert_eq!(store.restarted().await.gossip.view().ring_name(), None);
}

#[tokio::test(start_paused = true)]
async fn a_failed_rollback_is_reported_and_retried() {
    let (a, _b, store) = pair().await;
    for (first, may_remain) in [(Fault::BeforeWriting, false), (Fault::AfterWriting, true)] {
        store.fail(&[first, Fault::BeforeWriting]);
        let error = a.gossip.update(&id("a"), 7).await.unwrap_err();
        assert_eq!(error.to_string().contains("the rollback failed"), may_remain, "{error}");
        sleep(5 * SECOND).await;
        assert_eq!(roster(&store.restarted().await), roster(&a));
    }
}

#[tokio::test(start_paused = true)]
async fn an_unacknowledged_leave_keeps_the_weight() {
    let (a, b, _store) = pair().await;
    a.gossip.update(&id("a"), 7).await.unwrap();
    let before = roster(&a);
    b.door.shut();
    assert!(matches!(a.gossip.leave(false).await, Err(LeaveError::NotAcknowledged { .. })));
    assert_eq!(roster(&a), before);
}

#[tokio::test(start_paused = true)]
async fn a_leave_that_a_shutdown_interrupts_says_that_it_is_stored() {
    let (a, b, _store) = pair().await;
    b.door.shut();
    let shutdown = async {
        sleep(SECOND).await;
        a.gossip.shutdown(SECOND).await.unwrap();
    };
    let (left, ()) = tokio::join!(a.gossip.leave(false), shutdown);
    assert!(left.unwrap_err().to_string().contains("the change was stored"));
}
