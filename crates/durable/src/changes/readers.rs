//! Answers the outside readers of a feed. Each keeps its own positions, and coordinates its own scan.

use std::sync::Arc;

use bytes::Bytes;
use netkernel::{Responder, host};
use shards::Broken;
use shards::rows::Span;

use super::epochs::version_after_loss;
use super::{backfill, check_floor, not_begun, scan};
use crate::books::Cached;
use crate::error::Error;
use crate::format::rows::changes::{ScanPosition, Subject};
use crate::format::rows::streams::{Head, event};
use crate::format::rows::terms::TermId;
use crate::format::wire::{FeedPage, FeedRead, Position, Reply};
use crate::leader::reads::{self, Found};
use crate::leader::terms::Witnessed;
use crate::leader::{Leader, State};
use crate::streams::{BATCH_EVENTS, store};

pub(crate) async fn answer(
    leader: Arc<Leader>,
    name: String,
    (read, seen): (FeedRead, Option<TermId>),
    responder: Responder,
) -> Result<(), Broken> {
    let epoch = leader.state().streams.head(&name).and_then(Head::epoch);
    let (subject, epoch) = match Subject::of(&name).zip(epoch) {
        _ if leader.term.is_read_only => {
            Reply::Failed(Error::read_only()).send(responder);
            return Ok(());
        }
        Some(found) => found,
        None => {
            // The next leader may have it.
            Reply::Retry { leader: None, cause: not_begun(&leader, &name) }.send(responder);
            return Ok(());
        }
    };
    let Witnessed { is_lost, term } = leader.witness(seen).await?;
    match read {
        _ if is_lost => {
            let state = &mut *leader.state();
            let head = state.streams.head(&name).expect("a stream stays");
            let reply = restart(head, (epoch, version_after_loss(&leader, head.feed().version)), term);
            leader.reply(state, responder, reply);
            Ok(())
        }
        FeedRead::Events { from, waits } => events(&leader, &name, (from, term), waits, responder).await,
        FeedRead::Scan { floor, from } => {
            page(&leader, (&name, subject), floor, (&from, term), responder).await
        }
    }
}

async fn events(
    leader: &Arc<Leader>,
    name: &str,
    (from, term): (Option<Position>, Option<TermId>),
    waits: bool,
    responder: Responder,
) -> Result<(), Broken> {
    let find = |state: &State, cached: &Cached<'_>| {
        let head = state.streams.head(name).expect("a stream stays");
        let Some(epoch) = head.epoch() else {
            return Ok(Some(Found::Now(Reply::retry("a build without the feed has turned it off"))));
        };
        let is_kept = |from: &Position| (head.first.number..=head.end.number).contains(&from.number);
        let Some(Position { number, .. }) = from.filter(|from| from.log == epoch && is_kept(from)) else {
            // A deletion that the reader has missed has a higher version than the state that it still has.
            return Ok(Some(Found::Now(restart(head, (epoch, head.feed().version), term))));
        };
        let count = (head.end.number - number).min(BATCH_EVENTS.get() as u64);
        if count == 0 && (waits || backfill::is_pending(cached, name)?) {
            return Ok(None);
        }
        let span = Span::new(event(name, number), event(name, number + count));
        let (leader, name, backlog) = (Arc::clone(leader), name.to_owned(), head.end.number - number);
        Ok(Some(Found::dense(state, span, count, move |values| {
            reply_with(&leader, &name, &values, backlog, term)
        })))
    };
    let none = Reply::done(&FeedPage::Events { events: Vec::new(), backlog: 0, is_last: false });
    let signals = leader.state().streams.signals();
    reads::await_rows(leader, &signals.changed, find, none, responder).await
}

fn restart(head: &Head, (epoch, floor): (u64, u64), term: Option<TermId>) -> Reply {
    host::reached("a reader of a feed begins a scan");
    let position = Position { log: epoch, number: head.end.number };
    Reply::done(&(FeedPage::Restart { position, floor }, term))
}

fn reply_with(leader: &Leader, name: &str, values: &[Bytes], backlog: u64, term: Option<TermId>) -> Reply {
    let events: Result<Vec<_>, _> = values.iter().map(|value| leader.term.health.decode(value)).collect();
    let (Ok(mut events), Some(subject)) = (events, Subject::of(name)) else {
        return Reply::retry("the files of the shard's leader are damaged");
    };
    scan::upgrade(leader, subject, &mut events);
    Reply::done(&(
        FeedPage::Events { backlog: backlog - events.len() as u64, events, is_last: backlog == 0 },
        term,
    ))
}

async fn page(
    leader: &Leader,
    (name, subject): (&str, Subject<'_>),
    floor: u64,
    (from, term): (&ScanPosition, Option<TermId>),
    responder: Responder,
) -> Result<(), Broken> {
    if let Err(error) = check_floor(floor) {
        Reply::Failed(error).send(responder);
        return Ok(());
    }
    let _place = leader.running_reads.acquire().await;
    leader.room().await;
    let version = raise(leader, name, floor);
    let (mut events, next) =
        scan::page(leader, subject, (from, None), (version, BATCH_EVENTS.get()), false).await?;
    scan::upgrade(leader, subject, &mut events);
    let upgraded = scan::upgrade_foreign(leader, subject.kind, &mut events);
    let reply = match tokio::time::timeout(responder.remaining(), upgraded).await {
        Ok(Ok(())) => Reply::done(&(FeedPage::Scan { events, next }, term)),
        _ => Reply::retry("the kind's class has not upgraded its states"),
    };
    leader.reply(&mut leader.state(), responder, reply);
    Ok(())
}

/// The version of a feed, which is at least `floor` from now on.
fn raise(leader: &Leader, name: &str, floor: u64) -> u64 {
    let state = &mut *leader.state();
    let head = state.streams.head(name).expect("a stream stays");
    let version = head.feed().version;
    if version < floor {
        let mut head = head.clone();
        head.feed_mut().version = floor;
        store(leader, state, name, head, Vec::new());
    }
    version.max(floor)
}
