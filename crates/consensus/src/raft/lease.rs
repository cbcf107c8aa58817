//! A follower's record of its leader's lease, during which it supports no candidate.
//!
//! openraft keeps such a record too, with two differences. After a restart it assumes a lease, for reads that rely on one. No
//! read here does, so that would only delay an election. And once a lease was ended early, it grants no other in that term.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

pub(super) struct Lease {
    length: Duration,
    state: Mutex<State>,
}

#[derive(Clone, Copy)]
enum State {
    /// The replica has not heard from a leader since its start.
    Assumed {
        until: Instant,
    },
    Granted {
        until: Instant,
    },
    /// The leader is suspected, or hands over.
    Ended,
}

impl Lease {
    pub(super) fn at_start(length: Duration) -> Self {
        Self { length, state: Mutex::new(State::Assumed { until: Instant::now() + length }) }
    }

    /// The replica has accepted a message that it received from its leader at `received`.
    pub(super) fn renew(&self, received: Instant) {
        *self.state() = State::Granted { until: received + self.length };
    }

    pub(super) fn end(&self) {
        *self.state() = State::Ended;
    }

    pub(super) fn is_assumed(&self) -> bool {
        matches!(*self.state(), State::Assumed { until } if Instant::now() <= until)
    }

    pub(super) fn is_granted(&self) -> bool {
        matches!(*self.state(), State::Granted { until } if Instant::now() <= until)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
