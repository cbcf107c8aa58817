//! A failure detector written with public items only, and the conformance suite of detectors.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use gossip::liveness::{Detector, FailureDetector, Input, Liveness, Output, Pace, Signal, Talk};
use gossip::{Config, MemoryStore, testing};
use netkernel::{Incarnation, MemoryNetwork, NodeId};

use super::common::{SECOND, id, ring, start_with};

/// Sends a heartbeat every second. A member is down after three silent seconds.
#[derive(Debug, Default)]
struct Heartbeats {
    members: BTreeMap<NodeId, Watched>,
    outputs: VecDeque<Output>,
    next_ms: u64,
    flaw: Option<Flaw>,
}

#[derive(Debug)]
struct Watched {
    incarnation: Incarnation,
    heard_ms: u64,
    liveness: Liveness,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Flaw {
    ResetsOnEveryRecord,
    TakesUpForHeartbeat,
    IgnoresRestarts,
    IgnoresRemovals,
    IgnoresSignals,
    ReportsNothing,
    GuessesStops,
    KeepsDeadline,
    AbandonsDownMembers,
}

impl Heartbeats {
    fn has(&self, flaw: Flaw) -> bool {
        self.flaw == Some(flaw)
    }

    fn heard(&mut self, id: &NodeId, now_ms: u64) {
        if let Some(member) = self.members.get_mut(id) {
            member.heard_ms = now_ms;
        }
    }
}

impl FailureDetector for Heartbeats {
    fn handle(&mut self, input: Input, now_ms: u64) {
        match input {
            Input::Member { id, incarnation } => {
                let has_restarted =
                    |known: &Watched| known.incarnation < incarnation && !self.has(Flaw::IgnoresRestarts);
                if self.members.get(&id).is_none_or(has_restarted) || self.has(Flaw::ResetsOnEveryRecord) {
                    self.members
                        .insert(id, Watched { incarnation, heard_ms: now_ms, liveness: Liveness::Alive });
                }
            }
            Input::Gone { id } if !self.has(Flaw::IgnoresRemovals) => {
                self.members.remove(&id);
            }
            Input::Signal { from, .. } if !self.has(Flaw::IgnoresSignals) => self.heard(&from, now_ms),
            Input::Up { id } if self.has(Flaw::TakesUpForHeartbeat) => self.heard(&id, now_ms),
            _ => {}
        }
    }

    fn wake(&mut self, now_ms: u64) {
        if !self.has(Flaw::KeepsDeadline) {
            self.next_ms = now_ms + 1_000;
        }
        for (id, member) in &mut self.members {
            let now = if now_ms - member.heard_ms > 3_000 { Liveness::Down } else { Liveness::Alive };
            let was = std::mem::replace(&mut member.liveness, now);
            if was != now && self.flaw != Some(Flaw::ReportsNothing) {
                self.outputs.push_back(Output::Changed { id: id.clone(), was, now });
            }
            if now == Liveness::Alive || self.flaw != Some(Flaw::AbandonsDownMembers) {
                let signal = Signal { talk: Talk::Tell, news: Vec::new() };
                self.outputs.push_back(Output::Send { to: id.clone(), signal });
            }
        }
    }

    fn deadline_ms(&self) -> Option<u64> {
        Some(self.next_ms)
    }

    fn poll(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    fn liveness(&self, id: &NodeId) -> Liveness {
        self.members.get(id).map_or(Liveness::Alive, |member| member.liveness)
    }

    fn has_stopped(&self, id: &NodeId) -> bool {
        self.has(Flaw::GuessesStops) && self.liveness(id) == Liveness::Down
    }
}

fn heartbeats(flaw: Option<Flaw>) -> Detector {
    Detector::new(move |_, _| Box::new(Heartbeats { flaw, ..Heartbeats::default() }))
}

fn check(detector: &Detector) {
    testing::failure_detector(detector);
    testing::detects_failures(detector, 120 * SECOND);
}

#[test]
fn all_detectors_conform() {
    for pace in [Pace::lan(), Pace::wan(), Pace::busy()] {
        check(&Detector::swim(pace));
    }
    check(&heartbeats(None));
    testing::failure_detector(&Detector::none());
}

#[test]
fn the_suite_rejects_flawed_detectors() {
    for (flaw, rule) in [
        (Flaw::ResetsOnEveryRecord, "a repeated `Member`"),
        (Flaw::TakesUpForHeartbeat, "a silent member"),
        (Flaw::IgnoresRestarts, "a later incarnation"),
        (Flaw::IgnoresRemovals, "not watched"),
        (Flaw::IgnoresSignals, "must not go down"),
        (Flaw::ReportsNothing, "must be reported"),
        (Flaw::GuessesStops, "said goodbye"),
        (Flaw::KeepsDeadline, "move the deadline"),
        (Flaw::AbandonsDownMembers, "answers again"),
    ] {
        let panic = std::panic::catch_unwind(|| check(&heartbeats(Some(flaw)))).unwrap_err();
        let formatted = panic.downcast_ref::<String>().map(String::as_str);
        let message = formatted.or(panic.downcast_ref::<&str>().copied()).unwrap();
        assert!(message.contains(rule), "{flaw:?}: {message}");
    }
}

#[tokio::test(start_paused = true)]
async fn gossip_runs_on_a_custom_detector() {
    let network = MemoryNetwork::new();
    let config = Config::builder().ring(ring("ring")).detector(heartbeats(None)).build().unwrap();
    let store = Arc::new(MemoryStore::new());
    let a = start_with(&network, "a", config.clone(), Arc::new(MemoryStore::new())).await;
    let b = start_with(&network, "b", config.clone(), store.clone()).await;
    a.gossip.meet(&b.address()).await.unwrap();
    tokio::time::sleep(10 * SECOND).await;
    assert!(a.gossip.view().member(&id("b")).unwrap().is_up());

    b.stop().await;
    a.until(|view| !view.member(&id("b")).unwrap().is_up()).await;
    let _b = start_with(&network, "b", config, store).await;
    a.until(|view| view.member(&id("b")).unwrap().is_up()).await;
}
