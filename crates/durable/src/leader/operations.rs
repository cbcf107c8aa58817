//! Passes each operation to the feature that executes it.

use std::sync::Arc;

use netkernel::Responder;

use super::mailbox::{self, Job};
use super::{Cached, Leader, State, backups, catalog, queries, reads};
use crate::changes::{consumers, readers};
use crate::collections::leader as collections;
use crate::error::Error;
use crate::format::wire::{Operation, Reply, Table, declared_tags};
use crate::messages::{flush, inbox, search};
use crate::registers::{feed, merging};
use crate::reminders::failing;
use crate::streams::{consumer, leader as streams, readers as stream_readers};
use crate::transactions::{home, locks};
use crate::turns::{receipts, running};
use crate::{import, indexes};

impl Leader {
    pub(super) fn admit(self: &Arc<Self>, operation: Operation, trailer: &[u8], responder: Responder) {
        // Calls wait in their mailboxes. All else would pile up at the gate of a leader that has lost its quorum.
        let prepared = match &operation {
            Operation::Call(_) | Operation::Transact { .. } => Vec::new(),
            _ if self.state().gate.is_full() => {
                return Reply::retry("the shard's leader has a backlog of uncommitted writes")
                    .send(responder);
            }
            Operation::Prepare { .. } | Operation::Finish { .. } | Operation::FinishAll(_) => Vec::new(),
            other => self.state().locks.read_by(other),
        };
        let Some((first, _)) = prepared.first().cloned() else {
            return self.execute(operation, trailer, responder);
        };
        let leader = Arc::clone(self);
        let trailer = trailer.to_vec();
        self.spawn(async move {
            let (place, patience) = (leader.waiting_reads.try_acquire(), responder.remaining() / 2);
            if place.is_ok()
                && tokio::time::timeout(patience, locks::await_free(&leader, prepared)).await.is_ok()
            {
                leader.execute(operation, &trailer, responder);
            } else {
                let cause =
                    Error::unavailable(format_args!("`{first}` waits for the outcome of a transaction"));
                Reply::Retry { leader: None, cause }.send(responder);
            }
            Ok(())
        });
    }

    fn check_types(&self, operation: &Operation, trailer: &[u8]) -> Result<(), Error> {
        match operation {
            Operation::Call(call) => self.node.check_type(&call.key, declared_tags(trailer).pop().flatten()),
            Operation::Transact { parts, .. } => {
                let mut keys = parts.iter().zip(declared_tags(trailer));
                keys.try_for_each(|(part, tag)| self.node.check_type(&part.key, tag))
            }
            _ => Ok(()),
        }
    }

    fn execute(self: &Arc<Self>, operation: Operation, trailer: &[u8], responder: Responder) {
        if let Err(error) = self.check_types(&operation, trailer) {
            return Reply::Failed(error).send(responder);
        }
        if self.term.is_read_only && operation.is_change() {
            return Reply::Failed(Error::read_only()).send(responder);
        }
        // A failed disk drops the responder, so the caller retries.
        let leader = || Arc::clone(self);
        let seen = || postcard::from_bytes(trailer).unwrap_or_default();
        match operation {
            Operation::Call(call) => mailbox::admit(self, Job::new(call, trailer, responder)),
            Operation::Deliver { source, generation, messages } => {
                self.spawn(inbox::receive(leader(), (source, generation), messages, responder));
            }
            Operation::Scan { prefix, from, limit, with_states } => {
                queries::scan(self, (&prefix, &from), limit, with_states, responder);
            }
            Operation::Inspect(key) => self.spawn(queries::inspect(leader(), key, responder)),
            Operation::Changes { prefix, cursor } => feed::changes(self, &prefix, cursor, responder),
            Operation::Backup(id, step) => backups::step(self, (id, trailer), step, responder),
            Operation::Inbox(key) => self.spawn(inbox::check(leader(), key, responder)),
            Operation::Retry { kind, key, from } => {
                self.spawn(failing::retry(leader(), (kind, key), from, responder));
            }
            Operation::EndTurn(key) => running::end_turn(self, &key, responder),
            Operation::Page { table, span, limit } => {
                let (leader, limit) = (leader(), usize::try_from(limit).unwrap_or(usize::MAX));
                let expected = postcard::from_bytes(trailer).unwrap_or(None);
                let find = move |state: &State, cached: &Cached<'_>| match &table {
                    Table::Collection { key, field } => {
                        collections::page(&leader, (state, cached), key, field, span.clone(), limit)
                    }
                    Table::Index { kind, name } => {
                        indexes::page(&leader, (state, cached), (kind, name), expected, &span, limit)
                    }
                };
                reads::answer(self, find, responder);
            }
            Operation::Follow { key, field, from } => {
                collections::follow(self, key, field, (from, seen()), responder);
            }
            Operation::Events { stream, from, waits } => {
                self.spawn(stream_readers::answer(leader(), stream, (from, seen()), waits, responder));
            }
            Operation::ReadFeed { feed, read } => {
                self.spawn(readers::answer(leader(), feed, (read, seen()), responder));
            }
            Operation::ScanFeed { feed, consumer, floor } => {
                consumers::answer(self, (&feed, &consumer), floor, responder);
            }
            Operation::RemoveConsumer { stream, consumer } => {
                streams::remove_consumer(self, &stream, &consumer, responder);
            }
            Operation::SkipEvent { stream, consumer, event } => {
                self.spawn(consumer::skip_event(leader(), (stream, consumer), event, responder));
            }
            Operation::HasMessages { prefix, place } => {
                self.spawn(search::answer(leader(), prefix, place, responder));
            }
            Operation::HasMessage { to, tags, place } => {
                self.spawn(search::answer_for_key(leader(), (to, tags), place, responder));
            }
            Operation::HasReceipt { key, name } => {
                receipts::answer_whether_used(self, &key, &name, responder);
            }
            Operation::Flush(messages) => self.spawn(flush::answer(leader(), messages, responder)),
            Operation::MergeRegister { writer, register, put } => {
                merging::answer(&self.node, writer, &register, &put).send(responder);
            }
            Operation::DescribeImport { key, method } => {
                self.spawn(import::describe(leader(), (key, method), responder));
            }
            Operation::Import(batch) => self.spawn(import::execute(leader(), batch, responder)),
            Operation::Catalog => self.spawn(catalog::answer(leader(), responder)),
            Operation::Transact { parts, identity } => {
                home::begin(self, (parts, &identity), trailer, responder);
            }
            Operation::Prepare { attempt, keys } => {
                let state = &mut *self.state();
                let is_prepared = locks::prepare(self, state, attempt, &keys);
                self.reply(state, responder, Reply::done(&is_prepared));
            }
            Operation::Finish { attempt, keys, commits } => {
                self.spawn(locks::finish_all(leader(), vec![(attempt, keys)], commits, responder));
            }
            Operation::FinishAll(attempts) => {
                self.spawn(locks::finish_all(leader(), attempts, true, responder));
            }
            Operation::Resolve(attempt) => self.spawn(home::resolve(leader(), attempt, responder)),
            Operation::Settle { key, commits } => {
                self.spawn(locks::settle(leader(), key, commits, responder));
            }
        }
    }
}
