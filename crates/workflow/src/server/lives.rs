//! The nonce of a run that a caller or a handler starts. It is the same in a restored store, and another in each *life* of its key.
//!
//! A life ends when its key is freed, and leaves the number of the next in a tombstone. A kind with a retention of its own must
//! leave nothing for good. So it counts the lives of each *period* apart, and such a tombstone ends with its period.

use std::time::Duration;

use durable::seams::hosting::{leave_tombstone, read_tombstone};
use genserver::Cx;
use serde::{Deserialize, Serialize};

use super::{Server, definition, now_ms, own_key};
use crate::format::journal::{Nonce, derived, milliseconds};
use crate::format::mark::is_default;

#[derive(Clone, Copy, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Life {
    /// How many lives of its period have preceded it.
    #[serde(skip_serializing_if = "is_default")]
    number: u64,
    /// Its start and its end, in milliseconds since 1970. It is as long as the retention, so a run that expires has outlived it.
    #[serde(skip_serializing_if = "Option::is_none")]
    period: Option<(u64, u64)>,
}

impl Life {
    /// That of a run which starts now.
    pub(super) async fn begin(cx: &mut Cx<Server>) -> Self {
        let now_ms = now_ms(cx);
        let period = definition(cx).retention.map(|retention| {
            let length_ms = milliseconds(retention).max(1);
            let start_ms = now_ms - now_ms % length_ms;
            (start_ms, start_ms.saturating_add(length_ms))
        });
        let first = Self { number: 0, period };
        Self { number: read_tombstone(cx, first.scope()).await.unwrap_or(0), period }
    }

    /// `digest` is that of the input. A change of this function would repeat the effects of the starts that follow a restore.
    pub(super) fn nonce(self, digest: u64, cx: &mut Cx<Server>) -> Nonce {
        derived([self.scope(), digest], &own_key(cx), self.number)
    }

    /// This turn frees the key.
    pub(super) fn end(self, cx: &mut Cx<Server>) {
        let ttl = self.period.map(|(_, end_ms)| Duration::from_millis(end_ms.saturating_sub(now_ms(cx))));
        if ttl != Some(Duration::ZERO) {
            leave_tombstone(cx, self.scope(), self.number + 1, ttl);
        }
    }

    fn scope(self) -> u64 {
        self.period.map_or(0, |(start_ms, end_ms)| derived([start_ms, end_ms], "period", 0)[0])
    }
}
