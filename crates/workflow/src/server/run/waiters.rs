//! The callers that wait for a run's end.

use genserver::{Cx, ReplyTo, Timer};

use crate::format::error::Error;
use crate::format::payload::{self, Payload, Recorded};
use crate::server::{AWAIT_MAX, Server};

#[derive(Default)]
pub(super) struct Waiters {
    replies: Vec<ReplyTo<Result<Option<Recorded>, Error>>>,
    timer: Option<Timer>,
}

/// The waiters must ask again, before their calls time out.
pub(super) struct Dismiss;

impl Waiters {
    pub(super) fn add(&mut self, reply: ReplyTo<Result<Option<Recorded>, Error>>, cx: &mut Cx<Server>) {
        if self.replies.len() >= WAITERS_MAX {
            self.replies.retain(|reply| !reply.is_cancelled());
        }
        if self.replies.len() >= WAITERS_MAX {
            reply.send(Err(durable::Error::Overloaded.into()));
            return;
        }
        self.replies.push(reply);
        self.timer.get_or_insert_with(|| cx.cast_after(AWAIT_MAX, Dismiss));
    }

    /// Each reply is stored in this turn, as its call's receipt. If those would not fit, the callers ask again.
    pub(super) fn end(&mut self, outcome: &Recorded) {
        let bytes = outcome.as_ref().map_or_else(|failure| failure.message().len(), Payload::len);
        self.answer((bytes * self.replies.len() <= payload::BYTES_MAX / 2).then_some(outcome));
    }

    /// With `None` they ask again.
    pub(super) fn answer(&mut self, outcome: Option<&Recorded>) {
        self.timer.take().iter().for_each(Timer::cancel);
        for reply in self.replies.drain(..) {
            reply.send(Ok(outcome.cloned()));
        }
    }
}

/// Their receipts must fit into one turn.
const WAITERS_MAX: usize = 1_024;
