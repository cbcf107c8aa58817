//! The failure detector trait, and a no-op implementation.

use std::fmt;
use std::sync::Arc;

use netcore::{Incarnation, NodeId};

use super::pace::Pace;
use super::signal::{Report, Signal};
use super::swim::Swim;

/// The state of a member, as this node sees it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Liveness {
    /// It answers, or there was no reason to probe it.
    #[default]
    Alive,
    /// It did not answer. It has time to refute that, and still counts as up.
    Suspect,
    /// It answered no probe, or stopped gracefully. It stays a member, and keeps its place on the ring.
    Down,
}

impl fmt::Display for Liveness {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(match self {
            Self::Alive => "alive",
            Self::Suspect => "suspect",
            Self::Down => "down",
        })
    }
}

/// An event for a detector.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Input {
    /// Sets this node's incarnation.
    Local {
        /// The incarnation.
        incarnation: Incarnation,
    },
    /// Starts monitoring a member that was heard from with this incarnation. It is repeated whenever the member's record changes,
    /// even if another node changed it, so only a higher incarnation is a sign of life.
    Member {
        /// The node.
        id: NodeId,
        /// Its incarnation.
        incarnation: Incarnation,
    },
    /// The node is not a member. It may never have been watched.
    Gone {
        /// The node.
        id: NodeId,
    },
    /// A session to the node is up. It is repeated after each [`Member`](Self::Member), so it is no sign of life.
    Up {
        /// The node.
        id: NodeId,
    },
    /// The node has no session any more.
    Down {
        /// The node.
        id: NodeId,
    },
    /// The node's address refused a connection.
    Refused {
        /// The node.
        id: NodeId,
    },
    /// A message arrived from a member.
    Signal {
        /// The member.
        from: NodeId,
        /// The message.
        signal: Signal,
    },
    /// The node is stopping gracefully.
    Goodbye {
        /// The node.
        id: NodeId,
    },
    /// This node stops: it answers nothing from now on.
    Stopping,
}

/// An action or a finding of a detector.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Output {
    /// Send this to a member, if there is a session to it.
    Send {
        /// The destination.
        to: NodeId,
        /// The message.
        signal: Signal,
    },
    /// The state of a member has changed.
    Changed {
        /// The member.
        id: NodeId,
        /// The state before.
        was: Liveness,
        /// The state now.
        now: Liveness,
    },
    /// A member is alive, but only others hear it. The session with it, if there is one, may be dead.
    Unheard {
        /// The member.
        id: NodeId,
    },
}

/// Decides which members are alive. It is pure: events and the time go in, messages and changes come out. Its driver calls
/// [`wake`](Self::wake) when the deadline has come, and takes all outputs after each call.
///
/// # Contract
///
/// - A detector never decides who is a member. It watches a node from [`Input::Member`] until [`Input::Gone`]. Other inputs can
///   name nodes that are not watched, and those stay [`Liveness::Alive`].
/// - **`Input::Member` arrives again whenever the member's record changes**, followed by [`Input::Up`] if there is a session.
///   With the same incarnation, they must reset neither the state nor a timeout.
/// - A higher incarnation is a restart. It starts as alive, and has not stopped.
/// - Each other change of a watched member's [`liveness`](Self::liveness) is reported once, as [`Output::Changed`].
/// - Signals can be lost. Keep probing down members, because a partition may heal.
/// - [`has_stopped`](Self::has_stopped) needs that incarnation's goodbye. A stopped member is left out of the majority for
///   removals, so a guess lets a minority remove members.
/// - No method blocks, and `wake` moves the deadline into the future. The clock has an arbitrary start, and never goes back.
///
/// The feature `test-util` has the conformance suites `testing::failure_detector` and `testing::detects_failures`.
pub trait FailureDetector: fmt::Debug + Send {
    /// Handles an input.
    fn handle(&mut self, input: Input, now_ms: u64);

    /// Runs the timers that are due.
    fn wake(&mut self, now_ms: u64);

    /// Returns when `wake` must be called next, on the same clock.
    fn deadline_ms(&self) -> Option<u64>;

    /// The next output.
    fn poll(&mut self) -> Option<Output>;

    /// The state of a node. Nodes that are not watched are [`Liveness::Alive`].
    fn liveness(&self, id: &NodeId) -> Liveness;

    /// Returns whether a down node stopped gracefully, or `false` if that is unknown.
    fn has_stopped(&self, _id: &NodeId) -> bool {
        false
    }

    /// Returns a report for each member that is down. They travel with the list of members, and the detector of a node that has just
    /// started gets them as an [`Input::Signal`]. Without them, that node has to find each failure itself.
    fn down_reports(&self) -> Vec<Report> {
        Vec::new()
    }

    /// Returns the milliseconds between detecting the first and the last of many simultaneous failures, in a ring of size
    /// `members`.
    fn settled_ms(&self, _members: usize) -> u64 {
        0
    }
}

/// A detector that considers every member alive. Use it in tests, or if your platform detects failures.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct NoDetector;

impl FailureDetector for NoDetector {
    fn handle(&mut self, _: Input, _: u64) {}

    fn wake(&mut self, _: u64) {}

    fn deadline_ms(&self) -> Option<u64> {
        None
    }

    fn poll(&mut self) -> Option<Output> {
        None
    }

    fn liveness(&self, _: &NodeId) -> Liveness {
        Liveness::Alive
    }
}

/// Which detector a node runs. All nodes of a ring should run the same kind.
#[derive(Clone)]
pub struct Detector(Kind);

#[derive(Clone)]
enum Kind {
    Swim(Pace),
    None,
    Other(Arc<Make>),
}

/// Creates a node's detector from its id and a random seed.
type Make = dyn Fn(NodeId, u64) -> Box<dyn FailureDetector> + Send + Sync;

impl Detector {
    /// [`Swim`] at this pace.
    #[must_use]
    pub fn swim(pace: Pace) -> Self {
        Self(Kind::Swim(pace))
    }

    /// [`NoDetector`].
    #[must_use]
    pub fn none() -> Self {
        Self(Kind::None)
    }

    /// Uses a custom detector. `make` receives the node's id and a random seed.
    pub fn new(make: impl Fn(NodeId, u64) -> Box<dyn FailureDetector> + Send + Sync + 'static) -> Self {
        Self(Kind::Other(Arc::new(make)))
    }

    /// The pace, if it is [`Swim`].
    #[must_use]
    pub fn pace(&self) -> Option<&Pace> {
        match &self.0 {
            Kind::Swim(pace) => Some(pace),
            _ => None,
        }
    }

    pub(crate) fn make(&self, id: NodeId, seed: u64) -> Box<dyn FailureDetector> {
        match &self.0 {
            Kind::Swim(pace) => Box::new(Swim::new(id, pace.clone(), seed)),
            Kind::None => Box::new(NoDetector),
            Kind::Other(make) => make(id, seed),
        }
    }
}

impl Default for Detector {
    fn default() -> Self {
        Self::swim(Pace::default())
    }
}

impl fmt::Debug for Detector {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Kind::Swim(pace) => formatter.debug_tuple("Swim").field(pace).finish(),
            Kind::None => formatter.write_str("None"),
            Kind::Other(_) => formatter.write_str("Other"),
        }
    }
}
