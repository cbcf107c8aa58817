//! Answers the outside readers of a stream.

use std::sync::Arc;

use netkernel::Responder;
use shards::Broken;
use shards::rows::Span;

use super::BATCH_EVENTS;
use crate::books::Cached;
use crate::error::Error;
use crate::format::rows::changes::Subject;
use crate::format::rows::streams::event;
use crate::format::rows::terms::TermId;
use crate::format::wire::{Entries, Position, Reply};
use crate::leader::reads::{self, Found};
use crate::leader::{Leader, State};

/// Replies with the events from a number on, or from the oldest.
pub(crate) async fn answer(
    leader: Arc<Leader>,
    name: String,
    (from, seen): (Option<u64>, Option<TermId>),
    waits: bool,
    responder: Responder,
) -> Result<(), Broken> {
    if Subject::of(&name).is_some() {
        let reason = format_args!("`{name}` is a feed of changes, which a program reads with `changes`");
        Reply::Failed(Error::invalid(reason)).send(responder);
        return Ok(());
    }
    let is_declared = leader.node.stream(&name).is_some();
    let reader = leader.witness(seen).await?;
    let find = |state: &State, _: &Cached<'_>| {
        let head = state.streams.head(&name);
        if head.is_none() && !is_declared {
            let cause = Error::invalid(format_args!("there is no stream `{name}`"));
            return Ok(Some(Found::Now(Reply::Retry { leader: None, cause })));
        }
        let (first, end) = head.map_or((0, 0), |head| (head.first.number, head.end.number));
        let number = from.unwrap_or(first);
        if reader.is_lost || number < first || number > end {
            return Ok(Some(Found::Now(Reply::Failed(Error::Gap { first }))));
        }
        let count = (end - number).min(BATCH_EVENTS.get() as u64);
        let reply =
            move |values| Reply::done(&(Entries { from: Position { log: 0, number }, values }, reader.term));
        let span = Span::new(event(&name, number), event(&name, number + count));
        Ok((count > 0 || !waits || from.is_none()).then(|| Found::dense(state, span, count, reply)))
    };
    let none =
        Reply::done(&Entries { from: Position { log: 0, number: from.unwrap_or(0) }, values: Vec::new() });
    let signals = leader.state().streams.signals();
    reads::await_rows(&leader, &signals.changed, find, none, responder).await
}
