//! The conformance suite for [`FailureDetector`]: three detectors that exchange their signals in virtual time.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use netcore::{Incarnation, NodeId};

use crate::liveness::{Detector, FailureDetector, Input, Liveness, Output};

/// Checks the contract of [`FailureDetector`], through a partition, a stop, a restart and a removal. The members are `a`, `b`
/// and `c`.
///
/// A detector that detects nothing passes. If yours judges by its own signals, also call [`detects_failures`].
///
/// # Panics
///
/// Panics if the detector does not conform.
pub fn failure_detector(detector: &Detector) {
    let mut ring = Ring::healthy(detector);
    let subject = ring.subject.clone();
    ring.is_partitioned = true;
    ring.run_for(PHASE_MS);
    for node in ring.observers() {
        assert!(!node.detector.has_stopped(&subject), "a member has stopped only if it said goodbye");
    }

    ring.notify(&Input::Goodbye { id: subject.clone() });
    ring.notify(&Input::Down { id: subject.clone() });
    ring.notify(&Input::Refused { id: subject.clone() });
    ring.run_for(PHASE_MS);

    ring.notify(&Input::Member { id: subject.clone(), incarnation: Incarnation(2) });
    for node in ring.observers() {
        let is_fresh =
            node.detector.liveness(&subject) == Liveness::Alive && !node.detector.has_stopped(&subject);
        assert!(is_fresh, "a later incarnation must start as alive");
    }
    ring.run_for(PHASE_MS);

    ring.notify(&Input::Gone { id: subject.clone() });
    ring.notify(&Input::Gone { id: subject.clone() });
    ring.notify(&Input::Up { id: subject.clone() });
    ring.is_partitioned = false;
    ring.run_for(PHASE_MS);
    ring.is_partitioned = true;
    ring.notify(&Input::Down { id: subject });
    ring.run_for(PHASE_MS);
}

/// Checks that a silent member is down after `within`, although its record keeps changing and its session stays open. It must be
/// alive again within the same time after the partition has healed.
///
/// # Panics
///
/// Panics if the detector does not conform.
pub fn detects_failures(detector: &Detector, within: Duration) {
    let within_ms = u64::try_from(within.as_millis()).expect("`within` must be a finite time");
    let mut ring = Ring::healthy(detector);
    let subject = ring.subject.clone();
    ring.is_partitioned = true;
    for _ in 0..RECORD_CHANGES {
        ring.notify(&Input::Member { id: subject.clone(), incarnation: FIRST });
        ring.notify(&Input::Up { id: subject.clone() });
        ring.run_for(within_ms.div_ceil(RECORD_CHANGES));
    }
    for node in ring.observers() {
        let found = node.detector.liveness(&subject);
        assert_eq!(found, Liveness::Down, "a silent member must go down, even if `Member` and `Up` repeat");
    }
    ring.is_partitioned = false;
    ring.run_for(within_ms);
    for node in ring.observers() {
        let found = node.detector.liveness(&subject);
        assert_eq!(found, Liveness::Alive, "a member that answers again must be alive");
    }
}

struct Ring {
    nodes: BTreeMap<NodeId, Node>,
    /// The member that fails. The others observe it.
    subject: NodeId,
    /// Whether signals from and to the subject are lost.
    is_partitioned: bool,
    now_ms: u64,
}

struct Node {
    detector: Box<dyn FailureDetector>,
    /// The watched members, with their states according to the detector's outputs.
    reported: BTreeMap<NodeId, (Incarnation, Liveness)>,
    has_reported_down: bool,
}

impl Ring {
    /// A ring that has run for a while without a fault.
    fn healthy(detector: &Detector) -> Self {
        let ids = ["a", "b", "c"].map(|id| NodeId::new(id).expect("a short name"));
        let mut nodes = BTreeMap::new();
        for (seed, id) in (1..).zip(&ids) {
            let detector = detector.make(id.clone(), seed);
            nodes.insert(id.clone(), Node { detector, reported: BTreeMap::new(), has_reported_down: false });
        }
        let mut ring = Self { nodes, subject: ids[2].clone(), is_partitioned: false, now_ms: START_MS };
        for id in &ids {
            ring.call(id, Some(Input::Local { incarnation: FIRST }));
            for other in ids.iter().filter(|other| *other != id) {
                ring.call(id, Some(Input::Member { id: other.clone(), incarnation: FIRST }));
                ring.call(id, Some(Input::Up { id: other.clone() }));
            }
        }
        ring.run_for(PHASE_MS);
        assert!(
            !ring.nodes.values().any(|node| node.has_reported_down),
            "a member that answers must not go down"
        );
        ring
    }

    fn observers(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(|(id, _)| **id != self.subject).map(|(_, node)| node)
    }

    /// Gives an input to each observer.
    fn notify(&mut self, input: &Input) {
        let observers: Vec<_> = self.nodes.keys().filter(|id| **id != self.subject).cloned().collect();
        for id in observers {
            self.call(&id, Some(input.clone()));
        }
    }

    /// Lets time pass, and then repeats the subject's record.
    fn run_for(&mut self, ms: u64) {
        let end_ms = self.now_ms + ms;
        let mut wakes = 0;
        while let Some((due_ms, id)) = self.next_deadline().filter(|(due_ms, _)| *due_ms <= end_ms) {
            wakes = if due_ms > self.now_ms { 0 } else { wakes + 1 };
            assert!(wakes < AT_ONCE_MAX, "`wake` must move the deadline into the future");
            self.now_ms = self.now_ms.max(due_ms);
            self.call(&id, None);
        }
        self.now_ms = end_ms;
        let watched = self.observers().find_map(|node| node.reported.get(&self.subject).copied());
        if let Some((incarnation, _)) = watched {
            self.notify(&Input::Member { id: self.subject.clone(), incarnation });
        }
    }

    fn next_deadline(&self) -> Option<(u64, NodeId)> {
        self.nodes.iter().filter_map(|(id, node)| Some((node.detector.deadline_ms()?, id.clone()))).min()
    }

    /// Gives a detector an input, or wakes it, and delivers the signals that follow.
    fn call(&mut self, id: &NodeId, input: Option<Input>) {
        let mut calls = VecDeque::from([(id.clone(), input)]);
        for _ in 0..AT_ONCE_MAX {
            let Some((id, input)) = calls.pop_front() else { return };
            let Some(node) = self.nodes.get_mut(&id) else { continue };
            for output in node.call(input, self.now_ms) {
                if let Output::Send { to, signal } = output
                    && !(self.is_partitioned && [&id, &to].contains(&&self.subject))
                {
                    calls.push_back((to, Some(Input::Signal { from: id.clone(), signal })));
                }
            }
            for other in self.nodes.keys() {
                self.nodes[&id].check(other);
            }
        }
        panic!("signals must not answer each other endlessly");
    }
}

impl Node {
    fn call(&mut self, input: Option<Input>, now_ms: u64) -> Vec<Output> {
        let before = self.reported.clone();
        match input.clone() {
            Some(input) => self.detector.handle(input, now_ms),
            None => self.detector.wake(now_ms),
        }
        let outputs: Vec<_> = std::iter::from_fn(|| self.detector.poll()).take(AT_ONCE_MAX).collect();
        assert!(outputs.len() < AT_ONCE_MAX, "`poll` must return each output once");
        for output in &outputs {
            if let Output::Changed { id, was, now } = output {
                let (_, state) = self.reported.get_mut(id).expect("only a watched member may change");
                assert!(was == state && was != now, "`Changed` must lead from the last state to another");
                *state = *now;
                self.has_reported_down |= *now == Liveness::Down;
            }
        }
        match input {
            Some(Input::Member { id, incarnation }) => {
                let found = self.detector.liveness(&id);
                if let Some((_, state)) = before.get(&id).filter(|(known, _)| *known == incarnation) {
                    assert_eq!(found, *state, "a repeated `Member` must not change the state");
                }
                self.reported.insert(id, (incarnation, found));
            }
            Some(Input::Gone { id }) => {
                self.reported.remove(&id);
            }
            _ => {}
        }
        outputs
    }

    fn check(&self, id: &NodeId) {
        let found = self.detector.liveness(id);
        match self.reported.get(id) {
            Some((_, reported)) => assert_eq!(found, *reported, "each change must be reported as `Changed`"),
            None => assert_eq!(found, Liveness::Alive, "a node that is not watched must be alive"),
        }
    }
}

const FIRST: Incarnation = Incarnation(1);

/// The clock of a detector has an arbitrary start.
const START_MS: u64 = 86_400_000;

/// Longer than the timeouts of a practical detector.
const PHASE_MS: u64 = 300_000;

/// How often the record of a silent member changes.
const RECORD_CHANGES: u64 = 100;

/// More calls or outputs at one instant are a loop.
const AT_ONCE_MAX: usize = 10_000;
