//! How a leader's tasks read rows. None waits for the disk while it has the leader's lock, which [`Locked`] checks.

use bytes::Bytes;
use serde::de::DeserializeOwned;
use shards::{Broken, Loader, Locked, Unread};

use super::{Leader, State};
use crate::books::Cached;

impl Leader {
    /// Takes the lock, and reads rows under it. The result is current until the guard is dropped.
    ///
    /// If `read` misses a row, that is loaded without the lock, and `read` runs again. So it should read one page or a few rows.
    pub(crate) async fn lock_with<T>(
        &self,
        read: impl Fn(&State, &Cached<'_>) -> Result<T, Unread>,
    ) -> Result<(Locked<'_, State>, T), Broken> {
        let mut loader = Loader::default();
        loop {
            let unread = {
                let state = self.state();
                match read(&state, &state.gate.cached(&loader)) {
                    Ok(value) => return Ok((state, value)),
                    Err(unread) => unread,
                }
            };
            Box::pin(loader.load(unread)).await?;
        }
    }

    /// Reads rows at one moment.
    pub(crate) async fn read<T>(&self, read: impl Fn(&Cached<'_>) -> Result<T, Unread>) -> Result<T, Broken> {
        Ok(self.lock_with(move |_, cached| read(cached)).await?.1)
    }

    pub(crate) async fn get<T: DeserializeOwned>(&self, row: &[u8]) -> Result<Option<T>, Broken> {
        self.read(|cached| cached.get(row)).await
    }

    /// The first row of `from..until`. It passes over deleted rows a page at a time, and may miss a row that is written meanwhile.
    pub(crate) async fn first(
        &self,
        mut from: Bytes,
        until: &[u8],
    ) -> Result<Option<(Bytes, Bytes)>, Broken> {
        let mut limit = 1;
        loop {
            let page = self.read(|cached| cached.scan(&from, until, limit)).await?;
            match (page.rows.into_iter().next(), page.next) {
                (None, Some(next)) => from = next,
                (first, _) => return Ok(first),
            }
            limit = (limit * 4).min(PAGE_ROWS_MAX);
        }
    }

    /// Saves the reads of many rows from going to the disk one by one.
    pub(crate) fn prefetch(&self, rows: Vec<Bytes>) -> impl Future<Output = Result<(), Broken>> + use<> {
        self.state().gate.prefetch(rows)
    }
}

const PAGE_ROWS_MAX: usize = 1_024;

#[cfg(test)]
mod tests {
    use crate::serving::testing::with_leader;

    #[test]
    #[should_panic = "no row is read from disk under a shard's lock"]
    fn a_blocking_read_under_the_leaders_lock_is_found() {
        with_leader(async |leader, _| drop(leader.state().gate.bytes(b"N")));
    }
}
