//! Guarded keys: one value, which only the holder of the latest fencing token can change.
//!
//! A claim sends its token to a quorum. Each of these replicas rejects lower tokens from then on, and returns its value. The
//! latest value is written back with the new token, because a quorum may not have it yet. A lock holder that was paused past
//! the next claim finds a quorum that rejects its writes. A replica that has lost its disk has forgotten the tokens, so it
//! does not count until it has synced.
//!
//! A claim is repeated with the same token after an unknown outcome. Its writes must then replace those of all earlier attempts,
//! even those that only a minority has. So the writes of a token have *rounds*, and a round begins only when a quorum has the one
//! before. If a quorum's latest round is r, no replica has one after r + 1. A claim writes back in r, r + 1 and r + 2, and its holder
//! continues in r + 2.
//!
//! The source of the tokens, such as a lock, orders them. See Kleppmann, *How to do distributed locking* (2016), and for the two
//! phases Lamport, *The Part-Time Parliament* (1998).

use std::collections::BTreeMap;

use netcore::NodeId;

use super::machine::Machine;
use super::messages::Message;
use super::ports::{Answer, Claimed, Failure, Select, Stage};
use super::requests::Running;
use super::rules::Rule;
use super::siblings::{Clock, Order, Siblings, Value};
use crate::key::Key;

impl<R> Machine<R> {
    /// This replica has stored the fence of a claim, or knows a higher token.
    pub(super) fn fenced(&mut self, to: &NodeId, request: u64, key: Key, later: Option<u64>) {
        let page =
            self.replicas.get(&key.partition()).filter(|replica| replica.answers_reads() && later.is_none());
        let page = page.map(|replica| replica.container.page(&Select::Key(key), self.limits, self.now_ms()));
        let message = match (page, later) {
            (Some(page), _) => Message::Found { request, page },
            (None, Some(token)) => Message::Fenced { request, token },
            (None, None) => Message::Refused { request },
        };
        self.send(to, message);
    }

    /// A quorum rejects lower tokens from now on, and has returned its values.
    pub(super) fn have_claimed(&mut self, running: Running<R>, key: Key, token: u64, siblings: Siblings) {
        let values = siblings.values.len();
        if siblings.order().is_none() && values > 1 {
            return self.reply(running, Err(Failure::Concurrent { values }));
        }
        let known = siblings.order();
        let value = siblings.values.into_iter().next().map(|sibling| sibling.value);
        let known_count = known.filter(|known| known.token == token).map_or(0, |known| known.count);
        let count = (known_count / CLAIM_COUNTS + 2).saturating_mul(CLAIM_COUNTS);
        let value = value.filter(|value| value.is_present(self.now_ms())).map(Value::into_signed);
        let claimed = Claimed { value, count };
        if running.stage != Stage::Whole || !self.rules.keep(Rule::ClaimsWriteBack) {
            return self.reply(running, Ok(Answer::Claimed(claimed)));
        }
        self.write_back(running, key, token, claimed);
    }

    /// Begins the next write-back of a claim, or answers the claim after its last.
    pub(super) fn write_back(&mut self, mut running: Running<R>, key: Key, token: u64, claimed: Claimed) {
        let Some(count) = claimed.write_backs().find(|count| *count > running.written_back) else {
            return self.reply(running, Ok(Answer::Claimed(claimed)));
        };
        // The caller of an abandoned claim may have retried it, and the retry must end in a later round.
        if (self.is_awaited)(&running.reply) {
            running.written_back = count;
            let (read, value) = claimed_write(key, token, count, claimed.value.clone());
            self.write(running, read, Some(&value), Answer::Claimed(claimed));
        }
    }
}

impl Claimed {
    /// The counts under which the value is written back. Each must be at a quorum before the next is written.
    pub(crate) fn write_backs(&self) -> impl Iterator<Item = u64> + use<> {
        let last = self.count;
        [2, 1, 0]
            .map(|rounds| last.saturating_sub(rounds * CLAIM_COUNTS))
            .into_iter()
            .filter(|count| *count > 0)
    }
}

impl Order {
    /// The highest token that a replica may have seen, and still store this write.
    ///
    /// A repair has count 0, and needs a token that is unused. A claim with the same token may have read the old value already,
    /// and would write it back over the repair.
    pub(super) fn highest_admitted(self) -> u64 {
        if self.count == 0 { self.token.saturating_sub(1) } else { self.token }
    }
}

impl Siblings {
    /// Checks whether a write with this token may be stored. 0 stands for a write without a token.
    ///
    /// # Errors
    ///
    /// The highest known token, if it is higher.
    pub(super) fn admit(&self, token: u64) -> Result<(), u64> {
        let latest = self.latest_token();
        if latest > token { Err(latest) } else { Ok(()) }
    }

    /// Rejects lower tokens from now on.
    ///
    /// # Errors
    ///
    /// The highest known token, if it is higher.
    pub(super) fn raise_fence(&mut self, token: u64) -> Result<(), u64> {
        self.admit(token)?;
        self.fence = self.fence.max(token);
        Ok(())
    }

    /// The highest known token of the key; 0 if it is not guarded.
    pub(super) fn latest_token(&self) -> u64 {
        self.fence.max(self.order().map_or(0, |order| order.token))
    }
}

/// The write of a lock holder under a claim: a value, or a marker for its removal.
pub(super) fn claimed_write(
    key: Key,
    token: u64,
    count: u64,
    value: Option<bytes::Bytes>,
) -> (BTreeMap<Key, Clock>, Value) {
    let order = Some(Order { token, count, is_removed: value.is_none() });
    // Its order decides what it replaces.
    (BTreeMap::from([(key, Clock::new())]), Value::of_signed(value.unwrap_or_default(), 0, order))
}

/// How many writes a holder can make between two claims.
const CLAIM_COUNTS: u64 = 1 << 32;
