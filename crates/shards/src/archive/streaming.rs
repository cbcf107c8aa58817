//! Reading any number of rows from an archive, as the writes that have made them.

use std::ops::ControlFlow;
use std::time::SystemTime;

use super::history::History;
use super::layout::Object;
use super::reading::Wanted;
use super::replay::{RESTORE_BYTES, ReadFailure, Replay};
use super::{ArchiveError, Transfer};
use crate::format::Route;
use crate::format::rows::{Span, Write};

/// What [`History::replay`] has read.
#[derive(Debug)]
pub enum Replayed {
    /// An object is damaged. The replay begins again with other objects, and all earlier writes are void.
    Restart,
    /// The next writes of a shard, and how much has been read. They may include rows that it had given away in a split.
    Writes(Route, Vec<Write>, Transfer),
}

type Reader<'a> = &'a mut (dyn FnMut(Replayed) -> ControlFlow<()> + Send);

impl History {
    /// Gives `reader` the writes within some spans up to a time, or up to the latest point. The last write of a row is its value.
    ///
    /// Unlike [`rows`](Self::rows), it keeps none of them. Returns the point, also if `reader` has ended it early.
    ///
    /// # Errors
    ///
    /// [`ArchiveError`]
    pub async fn replay(
        &self,
        time: Option<SystemTime>,
        spans: Vec<Span>,
        reader: Reader<'_>,
    ) -> Result<SystemTime, ArchiveError> {
        let wanted = Wanted::new(spans);
        let mut history = self.around(time).await?;
        let mut stamp = history.find(time)?;
        loop {
            match history.replay_once(stamp, &wanted, reader).await {
                Ok(()) => return Ok(history.time_of(stamp)),
                Err(failure) => stamp = history.skip_damaged(failure, time, stamp).await?,
            }
            if reader(Replayed::Restart).is_break() {
                return Ok(history.time_of(stamp));
            }
        }
    }

    async fn replay_once(&self, stamp: u64, wanted: &Wanted, reader: Reader<'_>) -> Result<(), ReadFailure> {
        let mut replays = Vec::new();
        for source in self.sources(stamp).expect("the stamp can be restored") {
            let firsts = self.archive.require(source.group, Object::Image(source.chain.image)).await?;
            let replay = Replay::begin(self, (source, stamp), wanted.parts(firsts), RESTORE_BYTES).await?;
            replays.push((source.route, replay));
        }
        let bytes_total = replays.iter().map(|(_, replay)| replay.bytes_total).fold(0, u64::saturating_add);
        let mut transfer = Transfer { bytes: 0, bytes_total };
        for (route, mut replay) in replays {
            let end = transfer.bytes.saturating_add(replay.bytes_total);
            while let Some((mut writes, bytes)) = replay.next().await? {
                writes.retain(|(row, _)| wanted.has(row));
                transfer.bytes = end.min(transfer.bytes.saturating_add(bytes));
                if reader(Replayed::Writes(route, writes, transfer)).is_break() {
                    return Ok(());
                }
            }
            // It has skipped the parts of the image that have no wanted rows.
            transfer.bytes = end;
        }
        Ok(())
    }
}
