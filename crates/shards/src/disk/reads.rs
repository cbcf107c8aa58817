//! Which thread reads a table.
//!
//! Changing threads costs several times as much as reading a block from the page cache. So a short read is first attempted on its
//! caller's thread, where it gives up instead of waiting. Only then is it repeated on a thread that may block.

use std::cell::Cell;

use netkernel::host;
use sorted::{Access, Error};
use tokio::task::coop;

use super::health::{Broken, Health};
use crate::sync::assert_unlocked;

/// How much a read asks for.
#[derive(Clone, Copy)]
pub(super) enum Extent {
    /// A few single rows.
    Rows,
    /// Many single rows, or a page that is short enough for a worker.
    Short,
    /// A longer page.
    Long,
}

impl Extent {
    pub(super) fn of_page(rows: usize) -> Self {
        match rows {
            ..=1 => Self::Rows,
            2..=SHORT_PAGE_ROWS_MAX => Self::Short,
            _ => Self::Long,
        }
    }
}

/// Reads rows that a caller may be waiting for. No worker of the runtime waits for the disk, and a loop of reads yields.
///
/// After an error, `attempt` may run once more. It can keep what it has read.
pub(super) async fn read<T: Send + 'static>(
    health: &Health,
    extent: Extent,
    mut attempt: impl FnMut(Access<'_>) -> Result<T, Error> + Send + 'static,
) -> Result<T, Broken> {
    assert_unlocked();
    if !matches!(extent, Extent::Long) && health.reads.count() < WAITING_READS_MAX {
        let (outcome, bytes) = {
            let bytes_left = Cell::new(CACHED_BYTES_MAX);
            (attempt(Access::Cached(&bytes_left)).ok(), CACHED_BYTES_MAX - bytes_left.get())
        };
        if let Some(outcome) = outcome {
            host::reached("a read needs no other thread");
            for _ in 0..=bytes / BYTES_PER_BUDGET {
                coop::consume_budget().await;
            }
            return Ok(outcome);
        }
        host::reached("a read is repeated on another thread");
    }
    let reporter = health.clone();
    let work =
        health.reads.track(move || attempt(Access::Blocking).map_err(|error| reporter.fail_rows(&error)));
    match extent {
        Extent::Rows => {
            health.readers.run(work).await.map_err(|_| health.fail("a read of a row was aborted"))?
        }
        Extent::Short | Extent::Long => host::blocking(work).await.map_err(|error| health.fail(error))?,
    }
}

/// A page that gives up is read again from its start, and the longer ones seldom have a caller that waits.
const SHORT_PAGE_ROWS_MAX: usize = 128;
/// What one attempt may take from the page cache: 64 blocks, or a large state.
const CACHED_BYTES_MAX: usize = 256 << 10;
/// A task has 128 units of tokio's budget, so it yields after 128 lookups or 2 MiB.
const BYTES_PER_BUDGET: usize = 16 << 10;
/// A miss makes Linux read ahead, and that would wait once the queue of a stalled disk is full. So attempts pause well before.
pub(super) const WAITING_READS_MAX: usize = 16;
