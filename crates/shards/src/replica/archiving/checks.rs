//! Whether the archive still has a shard's newest image, and the segments since. If not, a new image is due.
//!
//! The checks run beside the uploads. A wrong verdict costs an image, and never a gap.

use std::time::Duration;

use netkernel::host::{self, Limit};
use tokio::time::sleep;

use super::{Cursor, IDLE_PERIOD, PAUSE_MAX, Uploader};
use crate::archive::ArchiveError;
use crate::archive::layout::{Image, Object};

pub(super) async fn run(uploader: Uploader<'_>, cursor: &Cursor<'_>) -> ! {
    // One small request finds an archive that was emptied or replaced.
    let has_image =
        |image| async move { uploader.archive.has(&uploader.group.name(Object::Image(image))).await };
    let has_chain = |image| has_chain(uploader, cursor, image);
    host::select! {
        biased;
        never = repeat(uploader, cursor, IDLE_PERIOD, has_image) => never,
        never = repeat(uploader, cursor, LISTING_PERIOD.millis(), has_chain) => never,
    }
}

async fn repeat<F: Future<Output = Result<bool, ArchiveError>>>(
    uploader: Uploader<'_>,
    cursor: &Cursor<'_>,
    period: Duration,
    is_whole: impl Fn(Image) -> F,
) -> ! {
    let shard = uploader.shard.number;
    loop {
        let mut pause = PAUSE_MAX;
        while let Some(image) = cursor.tail().image {
            match is_whole(image).await {
                Ok(false) if cursor.tail().image == Some(image) => {
                    tracing::warn!(shard, "the archive lacks objects, and gets a new image");
                    uploader.node.archiving.search.repeat();
                    cursor.advance(|tail| tail.image = None);
                }
                Ok(_) => break,
                // The uploads and the survey report an archive that fails.
                Err(error) => {
                    tracing::debug!(shard, error = error.to_string(), "a check of the archive is retried");
                    sleep(pause).await;
                    pause = (pause * 2).min(period);
                }
            }
        }
        sleep(period).await;
    }
}

async fn has_chain(uploader: Uploader<'_>, cursor: &Cursor<'_>, image: Image) -> Result<bool, ArchiveError> {
    let Uploader { node, archive, group, .. } = uploader;
    let _alone = node.archiving.listing.lock().await;
    let end = cursor.tail().end.index;
    let (mut reached, mut misses) = (image.base, 0);
    while reached < end {
        match archive.tail_from(group, reached).await? {
            Some(listed) if listed.end.index > reached => {
                (reached, misses) = (listed.end.index, 0);
                // A leader that has resumed from a listing has counted only the last segments.
                cursor.advance(|tail| {
                    if tail.image == Some(image) {
                        tail.segments = tail.segments.max(listed.segments);
                        tail.bytes = tail.bytes.max(listed.bytes);
                    }
                });
            }
            _ if misses + 1 < MISSES_MAX => misses += 1,
            _ => return Ok(false),
        }
    }
    archive.has_parts(group, image).await
}

const LISTING_PERIOD: Limit = Limit::new("ms between the checks of an archived log", 3_600_000, 5_000);
/// A merged segment exists before its parts are deleted. So the listing after one that has missed both finds it, unless it is merged again.
const MISSES_MAX: u32 = 3;
