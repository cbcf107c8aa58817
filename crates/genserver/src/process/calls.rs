//! The statistics of the calls that a server receives.

use std::any::type_name;
use std::sync::Arc;

use netcore::statistics::{Series, Subject, Timer};

use super::Process;
use crate::introspect::short_name;
use crate::json::JsonRequest;
use crate::message::Wire;
use crate::server::GenServer;

impl<S: GenServer> Process<S> {
    /// The series of one of its messages.
    #[inline]
    pub(crate) fn series(&self, message: &'static str) -> &Series {
        self.subject().series(message)
    }

    /// Begins to count a message that arrived encoded, as all messages to keys do. `is_queued` says that it waits in this mailbox.
    pub(crate) fn start_timer(&self, message: &'static str, is_queued: bool) -> Timer {
        self.start_series(self.series(message), is_queued)
    }

    /// The same for a call. A server in another language takes all calls as one type, so these count under their own tags.
    #[inline]
    pub(crate) fn start_call<M: Wire>(&self, body: &[u8], is_queued: bool) -> Timer {
        if !M::IS_COUNTED {
            return self.system.statistics().subject(INTERNAL, "").series(M::TAG).start();
        }
        self.start_message((M::TAG, type_name::<M>()), body, is_queued)
    }

    /// The same for a message with this tag and this name of its type.
    #[inline]
    pub(crate) fn start_message(
        &self,
        (tag, name): (&str, &'static str),
        body: &[u8],
        is_queued: bool,
    ) -> Timer {
        match tag_in_json(tag, body) {
            Some(tag) => self.start_series(self.subject().series_named(tag), is_queued),
            None => self.start_timer(name, is_queued),
        }
    }

    fn start_series(&self, series: &Series, is_queued: bool) -> Timer {
        let (subject, timer) = (self.subject(), series.start());
        if let Some((sample, role)) = timer.sample().zip(self.role.as_ref())
            && subject.layer() != PLAIN
        {
            let backlog = is_queued.then(|| self.mailbox.depth(self.options.mailbox_messages));
            let role = role.to_string();
            let key = role.strip_prefix(subject.name()).and_then(|rest| rest.strip_prefix('/'));
            subject.count_key(sample, key.unwrap_or(&role), backlog);
        }
        timer
    }

    /// A server that nobody calls has none.
    #[inline]
    fn subject(&self) -> &Subject {
        self.subject.get_or_init(|| self.own_subject())
    }

    /// A program may name a server after each session. So most names are replaced by the server's type.
    fn own_subject(&self) -> Arc<Subject> {
        let statistics = self.system.statistics();
        if !self.options.listed {
            return statistics.subject(INTERNAL, "");
        }
        let named =
            self.pid.name().and_then(|name| statistics.subject_below(NAMES_MAX, PLAIN, name.as_str()));
        named.unwrap_or_else(|| statistics.subject(PLAIN, &short_name(type_name::<S>())))
    }
}

/// The tag of the message that a [`JsonRequest`] stands for.
#[inline]
fn tag_in_json<'a>(tag: &str, body: &'a [u8]) -> Option<&'a str> {
    if tag == JsonRequest::TAG { postcard::from_bytes(body).ok() } else { None }
}

/// The layer of servers that belong to no kind.
const PLAIN: &str = "server";
/// The layer of servers that other layers run for themselves. Operators are not shown it.
const INTERNAL: &str = "internal";
const NAMES_MAX: usize = 64;
/// What casts to keys are counted as. They end when they are accepted.
pub(crate) const CAST: &str = "(cast)";
