//! The writing half of a session: takes all that waits, seals it, writes it, and repeats.

use std::sync::Arc;
use std::time::Duration;

use netcore::internal::Patience;
use tokio::time::Instant;

use super::REST_AFTER;
use super::encoder::{Encoder, WriteError};
use crate::link::{Batch, Link, Take};
use crate::proto::frame::{Flags, Kind};
use crate::proto::hello;

/// How a writer ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum WriterEnd {
    /// It has sent its GOAWAY.
    Goaway,
    /// The connection broke.
    Lost,
    /// The peer took nothing for too long.
    Stalled,
}

pub(super) async fn run(link: Arc<Link>, encoder: Encoder, stall: Duration) -> WriterEnd {
    match write(&link, encoder, stall).await {
        Ok(()) => WriterEnd::Goaway,
        Err(WriteError::Stalled) => WriterEnd::Stalled,
        Err(WriteError::Io(_) | WriteError::Record(_)) => WriterEnd::Lost,
    }
}

async fn write(link: &Link, mut encoder: Encoder, stall: Duration) -> Result<(), WriteError> {
    let mut batch = Batch::default();
    let (mut came_together, mut patience) = (false, Patience::default());
    loop {
        let now = Instant::now();
        let take = link.take(&mut batch, now);
        if let Take::Nothing { gather } = take {
            rest(link, &mut encoder, &mut patience).await;
            if gather || came_together {
                // Tasks that are ready to run are likely to queue more: one turn for them costs less than a system call for
                // each of their messages.
                tokio::task::yield_now().await;
            }
            continue;
        }
        came_together = batch.messages.len() > 1;
        link.counters.messages_sent.add(encoder.batch(&mut batch, now)? as u64);
        if let Take::Last { all_answered } = take {
            encoder.frame(Kind::Goaway, Flags::default(), 0, None, &hello::goaway(all_answered))?;
        }
        let bytes = encoder.write(stall).await?;
        link.counters.bytes_sent.add(bytes as u64);
        if matches!(take, Take::Last { .. }) {
            // A transport may wait for the peer here, as TLS does on a connection that is full.
            let _closed = tokio::time::timeout(stall, encoder.shutdown()).await;
            return Ok(());
        }
        if bytes >= TURN_BYTES {
            // Let other tasks queue their messages before the rest of a large one.
            tokio::task::yield_now().await;
        }
    }
}

/// Waits for work. The room that a large batch needed is given back while none comes.
async fn rest(link: &Link, encoder: &mut Encoder, patience: &mut Patience) {
    if encoder.is_roomy() {
        if patience.within(REST_AFTER, link.has_work()).await.is_some() {
            return;
        }
        encoder.shrink();
    }
    link.has_work().await;
}

/// A write of this size is worth a turn of all other tasks.
const TURN_BYTES: usize = 64 * 1_024;
