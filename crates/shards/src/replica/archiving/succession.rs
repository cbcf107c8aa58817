//! Keeps a store whose data directories were put back from a copy out of the archive that has its later history.
//!
//! Its log gives the same indexes to other entries, and a restore would mix both. So the leaders of a shard count themselves: each commits
//! the next number, and then names it in the archive. Only a copy finds a number there that its log lacks.

use consensus::Term;
use tokio::time::sleep;

use super::progress::Stage;
use super::{POLL, Uploader};
use crate::disk::Broken;
use crate::format::{encode, rows};
use crate::replica::shard::{RETRY, Shard};

/// Returns when this leader may upload, and has applied all that its predecessors have committed.
pub(super) async fn take_over(uploader: Uploader<'_>) -> Result<(), Broken> {
    let Uploader { shard, archive, group, .. } = uploader;
    loop {
        shard.uploads.enter(Stage::Comparing);
        let term = confirmed_term(shard).await;
        let last: u64 = shard.read_row(&rows::LEADERS)?.unwrap_or(0);
        let own = last.saturating_add(1);
        let is_unused = || async move {
            if !archive.has_leader(group, own).await? {
                return Ok(());
            }
            // A deposed leader finds the number of its successor.
            confirmed_term(shard).await;
            Err(archive.is_ahead())
        };
        uploader.retry_forever(is_unused).await;
        shard.uploads.enter(Stage::Resuming);
        if !may_count(shard)? {
            return Ok(());
        }
        put_earlier(uploader, last).await;
        let entry = encode(&[(rows::LEADERS, Some(encode(&own)))].as_slice());
        if shard.replica.propose(term, entry).await.is_ok() {
            uploader.retry_forever(|| archive.put_leader(group, own)).await;
            return Ok(());
        }
        sleep(RETRY).await;
    }
}

/// Returns when the shard reaches the version that has the count, and never if it has that already. The child of a split begins below it.
pub(super) async fn until_counting_begins(shard: &Shard) -> Result<(), Broken> {
    if may_count(shard)? {
        return std::future::pending().await;
    }
    while !may_count(shard)? {
        sleep(POLL).await;
    }
    Ok(())
}

fn may_count(shard: &Shard) -> Result<bool, Broken> {
    Ok(shard.read_row(&rows::VERSION)? >= Some(COUNT_VERSION))
}

/// A copy looks for one number only, so none may be missing. The last leader may have died before its object, and a new archive has none.
async fn put_earlier(uploader: Uploader<'_>, last: u64) {
    let Uploader { archive, group, .. } = uploader;
    let has_others = last > 1 && uploader.retry_forever(|| archive.has_leader(group, last - 1)).await;
    let first = if has_others { last } else { 1 };
    for number in first..=last {
        uploader.retry_forever(|| archive.put_leader(group, number)).await;
    }
}

/// It never returns on a replica that was deposed.
async fn confirmed_term(shard: &Shard) -> Term {
    loop {
        if let Some(term) = shard.replica.leading()
            && shard.replica.confirm(term).await.is_ok()
        {
            return term;
        }
        sleep(RETRY).await;
    }
}

const COUNT_VERSION: u32 = 5;
