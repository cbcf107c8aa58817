//! Reads that may wait for the disk, or for rows that are yet to be written.
//!
//! They see the rows through the gate at one moment, and their replies wait there. So they are linearizable, as calls are.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use keyed::Key;
use netkernel::Responder;
use netkernel::host::{self, Limit};
use serde::Serialize;
use shards::rows::Span;
use shards::{Broken, Reading, Unread};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::{Leader, State};
use crate::books::Cached;
use crate::error::Error;
use crate::format::encoding::ordered;
use crate::format::rows::{self, Page};
use crate::format::wire::{Counted, Reply};

/// What a read has found under the leader's lock.
pub(crate) enum Found {
    Now(Reply),
    /// A reply to make of a page, in whose span only this many rows can exist.
    Later(Box<Reading>, usize, Box<dyn FnOnce(Page) -> Reply + Send>),
}

/// How many rows of a page a caller wants, and whether it only counts them.
#[derive(Clone, Copy)]
pub(crate) struct Extent {
    pub(crate) limit: usize,
    pub(crate) only_counts: bool,
}

impl Extent {
    pub(crate) fn rows(limit: u32) -> Self {
        Self { limit: ROWS_MAX.min(limit as usize), only_counts: false }
    }

    pub(crate) fn count(limit: u32) -> Self {
        Self { limit: COUNTED_MAX.get().min(limit as usize), only_counts: true }
    }

    pub(crate) fn reply(self, page: Page, trailer: impl Serialize) -> Reply {
        match self.only_counts {
            true => Reply::done(&(Counted { rows: page.rows.len() as u64, next: page.next }, trailer)),
            false => Reply::done(&(page, trailer)),
        }
    }
}

/// `None` if there is nothing to reply yet.
pub(crate) type Ready = Option<Found>;

impl Found {
    /// A page of the rows under a prefix, without that prefix. The trailer follows it.
    pub(crate) fn page_with(
        state: &State,
        prefix: Bytes,
        span: &Span,
        extent: Extent,
        trailer: impl Serialize + Send + 'static,
    ) -> Self {
        let reading = state.gate.read(ordered::under(&prefix, span), extent.limit);
        Self::Later(
            Box::new(reading),
            usize::MAX,
            Box::new(move |page| extent.reply(rows::without_prefix(page, &prefix), trailer)),
        )
    }

    /// Fails the read if `check` rejects one of its values.
    pub(crate) fn checking(self, check: impl Fn(&[u8]) -> Result<(), String> + Send + 'static) -> Self {
        let Self::Later(reading, keys, reply) = self else { return self };
        let checked = move |page: Page| match page.rows.iter().try_for_each(|(_, value)| check(value)) {
            Ok(()) => reply(page),
            Err(reason) => Reply::Failed(Error::invalid(reason)),
        };
        Self::Later(reading, keys, Box::new(checked))
    }

    /// The first values of a span that has `count` rows.
    pub(crate) fn dense(
        state: &State,
        span: Span,
        count: u64,
        reply: impl FnOnce(Vec<Bytes>) -> Reply + Send + 'static,
    ) -> Self {
        let count = usize::try_from(count).unwrap_or(ROWS_MAX);
        let reply = |page: Page| reply(page.rows.into_iter().map(|(_, value)| value).collect());
        Self::Later(Box::new(state.gate.read(span, count)), count, Box::new(reply))
    }
}

pub(crate) fn answer(
    leader: &Arc<Leader>,
    find: impl Fn(&State, &Cached<'_>) -> Result<Found, Unread> + Send + Sync + 'static,
    responder: Responder,
) {
    let reading = Arc::clone(leader);
    leader.spawn(async move {
        attempt(&reading, &|state, cached| find(state, cached).map(Some), responder).await.map(drop)
    });
}

/// Replies as soon as something is found. It looks again whenever `changed` notifies. After a while it replies `none`.
pub(crate) async fn await_rows(
    leader: &Leader,
    changed: &Notify,
    find: impl Fn(&State, &Cached<'_>) -> Result<Ready, Unread> + Sync,
    none: Reply,
    mut responder: Responder,
) -> Result<(), Broken> {
    let Ok(_place) = leader.waiting_reads.try_acquire() else {
        Reply::Failed(Error::Overloaded).send(responder);
        return Ok(());
    };
    let until = Instant::now() + (responder.remaining() / 2).min(WAIT_MAX);
    loop {
        let notified = changed.notified();
        let Some(waiting) = attempt(leader, &find, responder).await? else { return Ok(()) };
        responder = waiting;
        host::select! {
            biased;
            () = notified => {}
            () = tokio::time::sleep_until(until) => break,
        }
    }
    // It tells nothing, so it need not pass the gate.
    none.send(responder);
    Ok(())
}

/// Returns the responder if there is nothing to reply yet.
async fn attempt(
    leader: &Leader,
    find: &(impl Fn(&State, &Cached<'_>) -> Result<Ready, Unread> + Sync),
    responder: Responder,
) -> Result<Option<Responder>, Broken> {
    let _place = leader.running_reads.acquire().await;
    leader.room().await;
    if responder.is_cancelled() {
        return Ok(None);
    }
    let found = leader.lock_with(find).await?.1;
    let reply = match found {
        None => return Ok(Some(responder)),
        Some(Found::Now(reply)) => reply,
        Some(Found::Later(reading, keys, reply)) => reply(reading.dense_page(keys).await?),
    };
    leader.reply(&mut leader.state(), responder, reply);
    Ok(None)
}

/// Waits until these turns are finished.
pub(crate) async fn await_free(leader: &Leader, mut turns: Vec<(Key, u64)>) {
    let signals = leader.state().locks.signals();
    loop {
        let unlocked = signals.freed.notified();
        turns.retain(|(key, attempt)| leader.state().locks.held(key, *attempt).is_some());
        if turns.is_empty() {
            return;
        }
        unlocked.await;
    }
}

/// The pages that one leader reads at a time. Each has up to a few MiB.
pub(super) const RUNNING_MAX: usize = 8;
/// The followers and readers that may wait at one leader.
pub(super) const WAITING_MAX: usize = 16_384;
const ROWS_MAX: usize = 1_024;
/// Those that are in memory are copied under the leader's lock.
const COUNTED_MAX: Limit = Limit::new("rows of a page of a count", 4_096, 1);
const WAIT_MAX: Duration = Duration::from_secs(30);
