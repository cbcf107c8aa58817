//! What a [`Disk`] does about its space: it measures the volume, counts its free pages, and returns them.

use std::sync::atomic::Ordering;

use netkernel::host::Limit;

use super::open::STATE;
use super::state_file::Rewrite;
use super::{Broken, Disk, aside, state, tables};
use crate::sync::locked;

impl Disk {
    /// Measures the volume, and gives up damaged files if space is low. It keeps no file locked, so it may outlast the node.
    pub(crate) async fn measure(&self) -> Result<(), Broken> {
        let folder = self.path.clone();
        let space = self.health.blocking(move || Ok(storage::free_space(&folder).ok())).await?;
        self.room.measured(space, self.unsaved.load(Ordering::Relaxed) as u64);
        if self.room.is_low() && self.may_have_aside.swap(false, Ordering::Relaxed) {
            let folder = self.path.clone();
            let remove = move || aside::remove(&folder);
            netkernel::host::blocking(remove).await.map_err(|error| self.health.fail(error))?;
            self.room.changed.notify_one();
        }
        Ok(())
    }

    /// The numbers of all tables of rows.
    pub(crate) fn tables(&self) -> Result<Vec<u64>, Broken> {
        locked(&self.contents).file.read(state::tables)
    }

    /// The size of a table's pages. It reads all of them, and holds no lock meanwhile.
    pub(crate) fn count_pages(&self, table: u64) -> Result<u64, Broken> {
        let read = locked(&self.contents).file.begin_read()?;
        state::page_bytes(&read, table)
            .map_err(|error| self.health.fail(format_args!("cannot read {STATE}: {error}")))
    }

    /// The space that deleting a table frees. It may read as much as [`count_pages`](Self::count_pages).
    pub(crate) fn table_bytes(&self, table: u64) -> Result<u64, Broken> {
        let file_bytes =
            locked(&self.contents).tables.find(table).map_or(0, |listed| tables::size(listed.stack.files()));
        Ok(file_bytes + self.count_pages(table)?)
    }

    /// Deletes some rows of `state.redb` that a sorted file has taken over. Returns false if none were left. No rewrite may be running.
    pub(crate) fn delete_merged_rows(&self) -> Result<bool, Broken> {
        let contents = &mut *locked(&self.contents);
        self.health.check()?;
        let Some(&(table, _)) = contents.merged_bases.last() else { return Ok(false) };
        contents.file.commit(|write| state::delete_first_rows(write, table, DELETION_BYTES.get()))?;
        if contents.file.read(|read| state::read_rows(read, table))?.is_none() {
            contents.merged_bases.pop();
        }
        self.follow_commit(contents).map(|()| true)
    }

    /// Replaces both files of the journal, which keep old entries in their free space. False if a lagging replica has prevented that.
    pub(crate) fn renew_journal(&self) -> Result<bool, Broken> {
        let Some(scrubber) = self.journal.renew()? else { return Ok(false) };
        self.scrub.follow_journal(scrubber);
        Ok(true)
    }

    pub(crate) fn counted(&self, live_bytes: u64) -> Result<(), Broken> {
        self.room.counted(locked(&self.contents).file.used_bytes()?, live_bytes);
        Ok(())
    }

    /// One step of rewriting `state.redb`.
    pub(crate) fn rewrite(&self, is_first_step: bool) -> Result<Rewrite, Broken> {
        let mut contents = locked(&self.contents);
        self.health.check()?;
        let step = contents.file.rewrite(is_first_step)?;
        if step == Rewrite::Done {
            self.follow_commit(&mut contents)?;
            self.scrub.follow(contents.file.scrubber()?);
        }
        Ok(step)
    }

    /// Frees the file that a rewrite has replaced. False while a snapshot still reads it.
    pub(crate) fn close_replaced(&self) -> bool {
        locked(&self.contents).file.close_replaced()
    }
}

const DELETION_BYTES: Limit = Limit::new("bytes of a step that empties a table of state.redb", 4 << 20, 256);
