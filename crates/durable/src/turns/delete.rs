//! Deleting a key from outside. No handler runs, so it also works for a state that cannot be read.

use bytes::Bytes;
use netkernel::Responder;
use shards::{Broken, encode};

use super::key::Active;
use crate::books::collections;
use crate::error::Error;
use crate::format::rows::transactions::{StateFate, TurnRecord};
use crate::format::rows::turns::{Receipt, is_meaning, named_receipt, state};
use crate::format::rows::{self, Expiring};
use crate::format::wire::Reply;
use crate::leader::receipts::{Answer, RequestId};

impl Active {
    pub(super) async fn delete(&mut self, request: RequestId, responder: Responder) -> Result<(), Broken> {
        // Those messages were acknowledged. Dropping them would lose their effects, and keeping them would bring the key back.
        if self.items.has_messages().await? {
            let cause =
                Error::unavailable("messages wait for the key: if the first one fails, retry or discard it");
            Reply::Retry { leader: None, cause }.send(responder);
            return Ok(());
        }
        self.unload(Vec::new());
        self.erase_replies().await?;
        let mut record = TurnRecord { items: self.items.plan_deletion().await?, ..TurnRecord::default() };
        let row = state(self.key.as_str());
        let has_state = self.leader.read(|cached| cached.bytes(&row)).await?.is_some();
        // Without a state it may still have rows that were being put back.
        if self.leader.read(|cached| collections::may_have_rows(cached, &self.key)).await? {
            record.writes.push(collections::discard_collections(&self.leader.state().gate, &self.key));
        }
        if has_state {
            record.writes.push((row, None));
            record.fate = StateFate::Deleted;
        }
        self.commit_record(
            record,
            Some(Answer { request, responder: Some(responder), reply: Ok(encode(&has_state)) }),
        )
        .await
    }

    /// The replies under idempotency keys may hold the key's data, and backups have them. The keys themselves stay used.
    async fn erase_replies(&mut self) -> Result<(), Broken> {
        let prefix = named_receipt(&self.key, "");
        let (end, mut next) = (rows::end_of(&prefix), Some(prefix));
        while let Some(from) = next {
            self.leader.room().await;
            let (mut state, page) =
                self.leader.lock_with(|_, cached| cached.scan(&from, &end, PAGE_ROWS)).await?;
            let mut writes = Vec::new();
            for (row, value) in page.rows.into_iter().filter(|(row, _)| !is_meaning(row)) {
                let mut receipt: Expiring<Receipt> = self.leader.term.health.decode(&value)?;
                if !receipt.value.reply.as_ref().is_ok_and(Bytes::is_empty) {
                    receipt.value.reply = Err(Error::NoReply);
                    writes.push((row, Some(encode(&receipt))));
                }
            }
            self.submit(&mut state, writes, Vec::new(), Vec::new());
            next = page.next;
        }
        Ok(())
    }
}

const PAGE_ROWS: usize = 256;
