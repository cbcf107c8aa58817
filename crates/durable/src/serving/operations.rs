//! Passes each operation to the feature that executes it.

use std::sync::Arc;

use netkernel::Responder;

use super::{backups, catalog, queries};
use crate::changes::{consumers, readers};
use crate::elements::pages as collections;
use crate::error::Error;
use crate::format::wire::{Operation, Reply, declared_tags};
use crate::leader::Leader;
use crate::leader::mailbox::{self, Job};
use crate::leader::reads::{self, Extent};
use crate::messages::{flush, inbox, search};
use crate::registers::{feed, merging};
use crate::reminders::failing;
use crate::streams::readers as stream_readers;
use crate::transactions::{home, locks};
use crate::{consumers as consumer, import, lists, migration, schemas};

pub(super) fn admit(leader: &Arc<Leader>, operation: Operation, trailer: &[u8], responder: Responder) {
    // Calls wait in their mailboxes. All else would pile up at the gate of a leader that has lost its quorum.
    let prepared = match &operation {
        Operation::Call(_) | Operation::Transact { .. } => Vec::new(),
        _ if leader.state().gate.is_full() => {
            return Reply::retry("the shard's leader has a backlog of uncommitted writes").send(responder);
        }
        Operation::Prepare { .. } | Operation::Finish { .. } | Operation::FinishAll(_) => Vec::new(),
        other => leader.state().locks.read_by(other),
    };
    let Some((first, _)) = prepared.first().cloned() else {
        return execute(leader, operation, trailer, responder);
    };
    let waiting = Arc::clone(leader);
    let trailer = trailer.to_vec();
    leader.spawn(async move {
        let (place, patience) = (waiting.waiting_reads.try_acquire(), responder.remaining() / 2);
        if place.is_ok()
            && tokio::time::timeout(patience, reads::await_free(&waiting, prepared)).await.is_ok()
        {
            execute(&waiting, operation, &trailer, responder);
        } else {
            let cause = Error::unavailable(format_args!("`{first}` waits for the outcome of a transaction"));
            Reply::Retry { leader: None, cause }.send(responder);
        }
        Ok(())
    });
}

fn check_types(leader: &Leader, operation: &Operation, trailer: &[u8]) -> Result<(), Error> {
    match operation {
        Operation::Call(call) => leader.node.check_type(&call.key, declared_tags(trailer).pop().flatten()),
        Operation::Transact { parts, .. } => {
            let mut keys = parts.iter().zip(declared_tags(trailer));
            keys.try_for_each(|(part, tag)| leader.node.check_type(&part.key, tag))
        }
        _ => Ok(()),
    }
}

fn execute(leader: &Arc<Leader>, operation: Operation, trailer: &[u8], responder: Responder) {
    if let Err(error) = check_types(leader, &operation, trailer) {
        return Reply::Failed(error).send(responder);
    }
    if leader.term.is_read_only && operation.is_change() {
        return Reply::Failed(Error::read_only()).send(responder);
    }
    // A failed disk drops the responder, so the caller retries.
    let owned = || Arc::clone(leader);
    let seen = || postcard::from_bytes(trailer).unwrap_or_default();
    match operation {
        Operation::Call(call) => mailbox::admit(leader, Job::new(call, trailer, responder)),
        Operation::Deliver { source, generation, messages } => {
            leader.spawn(inbox::receive(owned(), (source, generation), messages, responder));
        }
        Operation::Scan { prefix, from, limit, with_states } => {
            queries::scan(leader, (&prefix, &from), limit, with_states, responder);
        }
        Operation::Inspect(key) => leader.spawn(queries::inspect(owned(), key, responder)),
        Operation::Changes { prefix, cursor } => feed::changes(leader, &prefix, cursor, responder),
        Operation::Backup(id, step) => backups::step(leader, (id, trailer), step, responder),
        Operation::Inbox(key) => leader.spawn(inbox::check(owned(), key, responder)),
        Operation::Retry { kind, key, from } => {
            leader.spawn(failing::retry(owned(), (kind, key), from, responder));
        }
        Operation::EndTurn(key) => queries::end_turn(leader, &key, responder),
        Operation::Page { table, span, limit } => {
            lists::answer(leader, (table, span, Extent::rows(limit)), trailer, responder);
        }
        Operation::Count { table, span, limit } => {
            lists::answer(leader, (table.without_states(), span, Extent::count(limit)), trailer, responder);
        }
        Operation::Follow { key, field, from } => {
            collections::follow(leader, key, field, (from, seen()), responder);
        }
        Operation::Events { stream, from, waits } => {
            leader.spawn(stream_readers::answer(owned(), stream, (from, seen()), waits, responder));
        }
        Operation::ReadFeed { feed, read } => {
            leader.spawn(readers::answer(owned(), feed, (read, seen()), responder));
        }
        Operation::ScanFeed { feed, consumer, floor } => {
            consumers::answer(leader, (&feed, &consumer), floor, responder);
        }
        Operation::RemoveConsumer { stream, consumer } => {
            consumer::remove_consumer(leader, &stream, &consumer, responder);
        }
        Operation::SkipEvent { stream, consumer, event } => {
            leader.spawn(consumer::skip_event(owned(), (stream, consumer), event, responder));
        }
        Operation::HasMessages { prefix, place } => {
            leader.spawn(search::answer(owned(), prefix, place, responder));
        }
        Operation::HasMessage { to, tags, place } => {
            leader.spawn(search::answer_for_key(owned(), (to, tags), place, responder));
        }
        Operation::HasReceipt { key, name } => {
            queries::answer_whether_used(leader, &key, &name, responder);
        }
        Operation::Flush(messages) => leader.spawn(flush::answer(owned(), messages, responder)),
        Operation::MergeRegister { writer, register, put } => {
            merging::answer(&leader.node, writer, &register, &put).send(responder);
        }
        Operation::DescribeImport { key, method } => {
            leader.spawn(import::describe(owned(), (key, method), responder));
        }
        Operation::Import(batch) => leader.spawn(import::execute(owned(), batch, responder)),
        Operation::Schemas(request) => leader.spawn(schemas::answer(owned(), request, responder)),
        Operation::Migrate(migrate) => leader.spawn(migration::answer(owned(), migrate, responder)),
        Operation::Catalog => leader.spawn(catalog::answer(owned(), responder)),
        Operation::Transact { parts, identity } => {
            home::begin(leader, (parts, &identity), trailer, responder);
        }
        Operation::Prepare { attempt, keys } => {
            let state = &mut *leader.state();
            let is_prepared = locks::prepare(leader, state, attempt, &keys);
            leader.reply(state, responder, Reply::done(&is_prepared));
        }
        Operation::Finish { attempt, keys, commits } => {
            leader.spawn(locks::finish_all(owned(), vec![(attempt, keys)], commits, responder));
        }
        Operation::FinishAll(attempts) => {
            leader.spawn(locks::finish_all(owned(), attempts, true, responder));
        }
        Operation::Resolve(attempt) => leader.spawn(home::resolve(owned(), attempt, responder)),
        Operation::Settle { key, commits } => {
            leader.spawn(locks::settle(owned(), key, commits, responder));
        }
    }
}
