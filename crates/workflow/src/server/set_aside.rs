//! The starts and signals that a key has rejected and whose senders cannot learn that. They wait for an operator.

use std::time::SystemTime;

use durable::seams::messaging::MessagingCx;
use durable::{DurableCx, Log};
use genserver::{Cx, HandleCast, Outcome};
use serde::{Deserialize, Serialize};
use values::cbor::Form;

use super::{Server, definition};
use crate::format::failure::shortened;
use crate::format::journal::time;
use crate::format::payload::Payload;
use crate::format::set_aside::{KeepAside, SetAside};

#[derive(Default, Serialize, Deserialize)]
#[serde(transparent)]
pub(super) struct SetAsideMessages(Option<Kept>);

#[derive(Default, Serialize, Deserialize)]
struct Kept {
    messages: Log<SetAside>,
    bytes: usize,
    /// How many have found no room.
    lost: u64,
    latest_ms: u64,
    /// That of the first message.
    reason: String,
}

impl SetAsideMessages {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// `signal` is `None` for a start.
    pub(super) fn add(&mut self, signal: Option<&str>, value: &Payload, reason: &str, at_ms: u64) {
        match value.decode() {
            Ok(value) => self.keep(SetAside {
                at_ms,
                signal: signal.map(|name| shortened(name, TEXT_BYTES_MAX)),
                value,
                reason: shortened(reason, TEXT_BYTES_MAX),
            }),
            // Only a faulty sender has bytes that are no value.
            Err(_) => self.0.get_or_insert_default().lost += 1,
        }
    }

    fn keep(&mut self, message: SetAside) {
        let kept = self.0.get_or_insert_default();
        kept.latest_ms = kept.latest_ms.max(message.at_ms);
        if kept.reason.is_empty() {
            kept.reason.clone_from(&message.reason);
        }
        let bytes = Payload::unlimited(&message, Form::Readable).map_or(usize::MAX, |encoded| encoded.len());
        if kept.messages.len() >= MESSAGES_MAX || bytes > BYTES_MAX - kept.bytes {
            kept.lost += 1;
            return;
        }
        kept.bytes += bytes;
        kept.messages.push(message);
    }

    /// Its value in the index.
    pub(super) fn report(&self) -> Option<(SystemTime, String)> {
        let Kept { messages, lost, latest_ms, reason, .. } = self.0.as_ref()?;
        let text = match (messages.len().saturating_sub(1), lost) {
            (0, 0) => reason.clone(),
            (more, 0) => format!("{reason}; and {more} more"),
            (more, lost) => format!("{reason}; and {more} more; and {lost} that found no room, and are lost"),
        };
        Some((time(*latest_ms), text))
    }

    /// This turn deletes the key, because its run has expired. Only that ends its receipts, so the messages return to a new state.
    pub(super) async fn outlast_key(&self, cx: &mut Cx<Server>) {
        let Some(Kept { messages, lost, .. }) = &self.0 else { return };
        let messages =
            messages.range(..).take(usize::MAX).await.into_iter().map(|(_, message)| message).collect();
        let own = definition(cx).run::<Server>(cx.key());
        cx.send_unlimited(&own, KeepAside { messages, lost: *lost });
    }
}

impl HandleCast<KeepAside> for Server {
    async fn cast(&mut self, KeepAside { messages, lost }: KeepAside, _: &mut Cx<Self>) -> Outcome {
        for message in messages {
            self.set_aside.keep(message);
        }
        self.set_aside.0.get_or_insert_default().lost += lost;
        Outcome::Continue
    }
}

/// All must fit into one turn.
const MESSAGES_MAX: u64 = 256;
const BYTES_MAX: usize = 512 << 10;
/// A reason is part of a key of an index, in which a zero byte may take two.
const TEXT_BYTES_MAX: usize = 380;
