//! A replica whose log has lost what it acknowledged.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use consensus::{
    BoxFuture, Entry, Flushed, Log, LogState, LogWrite, ReplicaId, Request, Response, Term, Vote,
};

use crate::group::{A, B, C, Group, position, settle, state_at};

struct Doubted(Arc<dyn Log>);

impl Log for Doubted {
    fn state(&self) -> LogState {
        self.0.state()
    }

    fn entries(&self, indexes: Range<u64>) -> BoxFuture<'_, io::Result<Vec<Entry>>> {
        self.0.entries(indexes)
    }

    fn write(&self, write: LogWrite, flushed: Option<Flushed>) {
        self.0.write(write, flushed);
    }

    fn is_in_doubt(&self) -> bool {
        true
    }
}

/// A and B have committed an entry that C lacks. A is cut off, and B has restarted without the entry.
async fn after_a_loss() -> Group {
    let group = Group::led_by_first(&[A, B, C]).await;
    group.network().cut = [C].into();
    let lost = group.write(A, "acknowledged").await;
    group.network().cut = [A].into();
    let member = group.member(B);
    member.replica.shutdown().await;
    member.log.write(LogWrite::Truncate { from: lost.index }, None);
    let stored = state_at(position(0, ReplicaId(0), 0), &[A, B, C]);
    group.start(B, Arc::new(Doubted(member.log)), Some(stored)).await.expect("it restarts");
    group
}

async fn wins(group: &Group, id: ReplicaId) -> bool {
    settle().await;
    group.replica(id).campaign().await;
    settle().await;
    group.replica(id).leading().is_some()
}

#[tokio::test(start_paused = true)]
async fn it_elects_no_leader_that_lacks_the_lost_entry() {
    let group = after_a_loss().await;
    assert!(!wins(&group, C).await && !wins(&group, B).await);
    let known = group.member(A).log.state();
    group.replica(B).bound_doubt(known.vote.map(|vote| vote.term), known.last).await.unwrap();
    assert!(!wins(&group, C).await && !wins(&group, B).await && group.replica(B).is_in_doubt());

    group.restart(A).await;
    group.network().cut = [C].into();
    assert!(wins(&group, A).await && !group.replica(B).is_in_doubt());
    assert_eq!(group.commands(B), ["acknowledged"]);
}

#[tokio::test(start_paused = true)]
async fn a_bound_that_is_too_low_loses_the_entry() {
    let group = after_a_loss().await;
    group.replica(B).bound_doubt(None, group.member(C).log.state().last).await.unwrap();
    assert!(wins(&group, C).await && group.commands(C).is_empty());
}

#[tokio::test(start_paused = true)]
async fn it_acknowledges_nothing_to_a_leader_that_a_lost_vote_may_have_deposed() {
    for candidate in [C, B] {
        let group = after_a_loss().await;
        let LogState { vote, last, .. } = group.member(B).log.state();
        let append =
            Request::Append { vote: vote.unwrap(), previous: last, entries: Vec::new(), committed: None };
        assert!(group.replica(B).handle(append.clone()).await.is_err());
        let forgotten = Term { number: 7, leader: candidate };
        group.replica(B).bound_doubt(Some(forgotten), last).await.unwrap();
        let answer = group.replica(B).handle(append).await.unwrap();
        assert!(matches!(answer, Response::Higher(Vote { term, .. }) if term >= forgotten), "{answer:?}");
    }
}
