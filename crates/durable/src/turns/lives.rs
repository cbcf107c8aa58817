//! Idempotency keys that belong to one *life* of a key: from its first state until its deletion.
//!
//! The receipts may be too many for the turn that deletes the key. So those of a key without a state are void. They are removed after
//! that turn, and again before the next life begins, in case a change of leader has come between.
//!
//! The call that has left a receipt may still be retried. So the receipt moves to that caller's slot, where only such a retry finds it.

use bytes::Bytes;
use shards::Broken;
use shards::rows::Span;

use super::key::Active;
use crate::error::Error;
use crate::format::rows::turns::{Origin, StoredReceipt, named_receipt};
use crate::format::rows::{self, Expiring};
use crate::leader::receipts::{Answer, LastCall, RequestId, write_receipt};

impl Active {
    pub(super) fn has_receipts_per_life(&self) -> bool {
        self.leader.node.kind(self.key.kind()).is_ok_and(|kind| kind.options().has_receipts_per_life)
    }

    /// The answer to a call with an idempotency key that must get no turn, because an earlier life has had it. If there is none, only
    /// the receipts that count are left.
    pub(super) async fn replay_earlier_life(
        &mut self,
        request: &RequestId,
    ) -> Result<Option<Result<Bytes, Error>>, Broken> {
        // That removes the void receipts. A server that cannot be loaded may still have one that answers.
        let _may_fail = self.load(false).await?;
        let Origin::Slot(call) = request.origin else { return Ok(None) };
        let in_slot = RequestId::in_slot(call);
        let receipt = self.leader.get::<Expiring<StoredReceipt>>(&in_slot.row).await?;
        Ok(receipt.and_then(|receipt| in_slot.replay(receipt.value)))
    }

    /// The key has no state.
    pub(super) async fn remove_void_receipts(&mut self) -> Result<(), Broken> {
        if self.leader.term.is_read_only {
            return Ok(());
        }
        let prefix = named_receipt(&self.key, "");
        let mut span = Span::new(prefix.clone(), rows::end_of(&prefix));
        while !span.is_empty() {
            let page = self.leader.read(|cached| cached.scan(&span.from, &span.until, PAGE_ROWS)).await?;
            for (row, value) in page.rows {
                self.leader.room().await;
                self.remove_receipt(row, &value).await?;
            }
            span.advance(page.next);
        }
        Ok(())
    }

    async fn remove_receipt(&mut self, row: Bytes, value: &[u8]) -> Result<(), Broken> {
        let leader = &self.leader;
        let Expiring { expires_ms, value: StoredReceipt { receipt, origin, types } } =
            leader.term.health.decode(value)?;
        let mut writes = Vec::from_iter(expires_ms.map(|time_ms| (rows::expiry(time_ms, &row), None)));
        writes.push((row, None));
        match origin.unwrap_or(Origin::Unknown) {
            Origin::Deletion => {}
            Origin::Unknown => leader.submit(&mut leader.state(), writes, []),
            Origin::Slot(call) => {
                let request = RequestId::in_slot(call);
                let reply = receipt.reply.map(|reply| request.sign(reply, types));
                let moved = Answer { request, responder: None, reply };
                let row = &moved.request.row;
                let (mut state, last) = leader.lock_with(|_, cached| LastCall::read(cached, row)).await?;
                write_receipt(&state, &moved, last, &mut writes);
                leader.submit(&mut state, writes, []);
            }
        }
        Ok(())
    }
}

const PAGE_ROWS: usize = 256;
