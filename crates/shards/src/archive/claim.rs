//! The objects by which a node recognises the archive of its store under any path, and an archive that is ahead of its store.

use bytes::Bytes;

use super::layout::{GroupId, Identity, seal, unseal};
use super::{Archive, ArchiveError};
use crate::format::{ArchiveRecord, StoreInfo};

/// A leader of a group that has begun to upload.
pub(crate) struct Leader {
    pub(crate) number: u64,
    /// `None` if its object is damaged.
    pub(crate) token: Option<u64>,
}

impl Archive {
    /// Fails if the archive has another store. Otherwise it belongs to this one from now on.
    pub(crate) async fn claim(&self, store: StoreInfo) -> Result<(), ArchiveError> {
        match self.identify(&self.list_top().await?)? {
            Some(owner) if owner.id == store.id => Ok(()),
            Some(owner) => Err(self.of_other_store(owner.id)),
            None => self.put(&Identity::name(store), Bytes::from_static(Identity::CONTENT)).await,
        }
    }

    /// Distinguishes it from all earlier archives of its store.
    pub(crate) async fn put_marker(&self, record: ArchiveRecord) -> Result<(), ArchiveError> {
        match marker(record) {
            Some(name) => self.put(&name, Bytes::from_static(MARKER)).await,
            None => Ok(()),
        }
    }

    /// Whether it belongs to a store, and is the archive that its record names, if any.
    pub(crate) async fn is_of(
        &self,
        store: StoreInfo,
        record: Option<ArchiveRecord>,
    ) -> Result<bool, ArchiveError> {
        for name in record.and_then(marker).into_iter().chain([Identity::name(store)]) {
            if !self.has(&name).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    pub(crate) async fn put_leader(
        &self,
        group: GroupId,
        number: u64,
        token: u64,
    ) -> Result<(), ArchiveError> {
        let name = group.name_of_leader(number);
        self.put(&name, seal(&name, &token)).await
    }

    /// The one with the highest number up to `limit`, or else number 0. Numbers have no gaps, so this takes no listing.
    pub(crate) async fn newest_leader(&self, group: GroupId, limit: u64) -> Result<Leader, ArchiveError> {
        let (mut newest, mut missing) = (Leader { number: 0, token: None }, limit.saturating_add(1));
        while missing - newest.number > 1 {
            // It is nearly always one of the last two.
            let number = if missing >= limit { missing - 1 } else { newest.number.midpoint(missing) };
            let name = group.name_of_leader(number);
            match self.get(&name).await? {
                Some(content) => newest = Leader { number, token: unseal(&name, &content) },
                None => missing = number,
            }
        }
        Ok(newest)
    }

    pub(crate) fn is_ahead(&self) -> ArchiveError {
        ArchiveError::Unusable { location: self.to_string(), reason: AHEAD.to_owned() }
    }
}

fn marker(ArchiveRecord { store, serial, id }: ArchiveRecord) -> Option<String> {
    id.map(|id| format!("archive-{store:016x}-{serial:x}-{id:016x}"))
}

const AHEAD: &str = "it has another history of this store, whose data directories were cloned or put back from a copy, so nothing is uploaded; \
    restart the nodes of each copy with a new location, and run `clusterluck durable switch-archive`";
const MARKER: &[u8] = b"The nodes of a Clusterluck store upload only where they find this object.\n";
