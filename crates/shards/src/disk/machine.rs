//! The state machine of one replica: it applies writes in memory, until a checkpoint takes them to disk.

use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use consensus::{Applied, BoxFuture, Entry, Payload, Pressure, Snapshot, StateMachine};
use tokio::time::Instant;

use super::cache::{Attempt, Loader, Loaders};
use super::layers::{Layer, Table, View};
use super::log::ReplicaLog;
use super::state::Head;
use super::{Broken, Disk, Health};
use crate::format::ShardId;
use crate::format::rows::{AUDIT_MARKER, PIN, Write};
use crate::sync::{Locked, locked};

/// The rows of one replica.
pub(crate) struct Rows(Mutex<Current>);

struct Current {
    view: View,
    applied: Applied,
    /// What the last checkpoint has stored.
    stored: Head,
    /// The index of the last marker of an audit and the rows at that entry, until they are hashed.
    marked: Option<(u64, View)>,
    /// While a split copies the rows, what was applied since it last asked, and the size of those entries.
    changes: Option<(Layer, usize)>,
    pins: Vec<Pin>,
    loaders: Loaders,
}

/// The rows at one entry, for a backup.
struct Pin {
    id: u64,
    view: Arc<View>,
    used: Instant,
}

/// Collects the changes of a replica's rows until it is dropped.
pub(crate) struct Changes(Arc<Rows>);

impl Changes {
    pub(crate) fn follow(rows: &Arc<Rows>) -> Self {
        locked(&rows.0).changes = Some(Default::default());
        Self(Arc::clone(rows))
    }

    /// Those since the last call. `None` if they were too many to keep, or a snapshot has replaced the rows.
    pub(crate) fn take(&self) -> Option<Layer> {
        locked(&self.0.0).changes.as_mut().map(|changes| std::mem::take(changes).0)
    }
}

impl Drop for Changes {
    fn drop(&mut self) {
        locked(&self.0.0).changes = None;
    }
}

impl Rows {
    pub(super) fn new(stored: Head, table: Table, health: Health) -> Self {
        Self(Mutex::new(Current {
            view: View::new(table, health),
            applied: stored.applied.clone(),
            stored,
            marked: None,
            changes: None,
            pins: Vec::new(),
            loaders: Loaders::default(),
        }))
    }

    /// Reads the applied rows. Nothing is applied meanwhile, so `read` must not wait for the disk.
    pub(crate) fn read<T>(&self, read: impl FnOnce(&View) -> T) -> T {
        read(&Locked::new(&self.0).view)
    }

    /// Reads one applied row on this thread.
    pub(crate) fn get(&self, row: &[u8]) -> Result<Option<Bytes>, Broken> {
        self.read(|view| view.look_up([], Bytes::copy_from_slice(row))).finish()
    }

    /// Reads the applied rows that are in memory.
    pub(crate) fn attempt<T>(&self, loader: &Loader, read: impl FnOnce(Attempt<'_>) -> T) -> T {
        let Current { view, loaders, .. } = &mut *Locked::new(&self.0);
        read(Attempt::new(view, loaders, loader))
    }

    pub(crate) fn applied_index(&self) -> Option<u64> {
        locked(&self.0).applied.position.map(|position| position.index)
    }

    /// The index of the last applied entry, and some rows as of that entry.
    pub(crate) fn get_with_index(&self, rows: [&[u8]; 2]) -> Result<(u64, [Option<Bytes>; 2]), Broken> {
        let current = Locked::new(&self.0);
        let index = current.applied.position.map_or(0, |position| position.index);
        let [one, other] = rows.map(|row| current.view.look_up([], Bytes::copy_from_slice(row)));
        drop(current);
        Ok((index, [one.finish()?, other.finish()?]))
    }

    /// Renews a pin, and returns its rows.
    pub(crate) fn pinned(&self, id: u64) -> Option<Arc<View>> {
        let pins = &mut locked(&self.0).pins;
        let pin = pins.iter_mut().find(|pin| pin.id == id)?;
        pin.used = Instant::now();
        Some(Arc::clone(&pin.view))
    }

    /// Drops this pin, and those whose reader has vanished. They keep replaced rows on the disk.
    pub(crate) fn unpin(&self, id: Option<u64>) {
        locked(&self.0).pins.retain(|pin| Some(pin.id) != id && pin.used.elapsed() < PIN_LIFE);
    }

    pub(crate) fn stored(&self) -> Head {
        locked(&self.0).stored.clone()
    }

    pub(crate) fn has_changes(&self) -> bool {
        let current = locked(&self.0);
        current.applied.position != current.stored.applied.position
    }

    pub(crate) fn take_marked(&self) -> Option<(u64, View)> {
        locked(&self.0).marked.take()
    }

    /// Applies writes outside the log. Only the disk may do that, under its lock: a checkpoint would store them as committed.
    pub(super) fn overwrite(&self, writes: Vec<Write>) {
        locked(&self.0).view.fresh.extend(writes);
    }

    #[cfg(test)]
    pub(crate) fn apply_without_log(&self, writes: Vec<Write>) {
        self.overwrite(writes);
    }

    /// Begins a checkpoint: the head that it will store, and the changes that lead there.
    pub(super) fn freeze(&self) -> (Head, Arc<Layer>) {
        let Current { view, applied, stored, .. } = &mut *locked(&self.0);
        assert!(view.frozen.is_empty(), "checkpoints run one at a time, and none follows a failed one");
        view.frozen = Arc::new(std::mem::take(&mut view.fresh));
        (Head { applied: applied.clone(), ..stored.clone() }, Arc::clone(&view.frozen))
    }

    /// Gives up a checkpoint. Its changes wait for the next.
    pub(super) fn unfreeze(&self) {
        let view = &mut locked(&self.0).view;
        let later = std::mem::take(&mut view.fresh);
        view.fresh = Arc::unwrap_or_clone(std::mem::take(&mut view.frozen));
        view.fresh.extend(later);
    }

    /// Ends a checkpoint, or moves to a newer commit with the same rows.
    pub(super) fn thaw(&self, stored: Head, table: Table) {
        let mut current = locked(&self.0);
        (current.view.table, current.stored) = (table, stored);
        let frozen = std::mem::take(&mut current.view.frozen);
        if !frozen.is_empty() {
            current.loaders.stored(&frozen);
            let outdated = std::mem::take(&mut current.view.cache);
            drop(current);
            drop((frozen, outdated));
        }
    }

    /// Continues from an installed snapshot.
    pub(super) fn replace(&self, stored: Head, table: Table) {
        let mut current = locked(&self.0);
        let view = View::new(table, current.view.health.clone());
        current.loaders.restart();
        *current = Current {
            view,
            applied: stored.applied.clone(),
            stored,
            marked: None,
            changes: None,
            pins: Vec::new(),
            loaders: Loaders::default(),
        };
    }
}

/// The rows of a snapshot.
pub(crate) enum Image {
    /// On the sender: the rows at the last checkpoint.
    Stored(View),
    /// On the receiver: the number of the table that they were written to.
    Staged(u64),
}

/// A replica's rows, as Raft uses them.
pub(crate) struct Machine {
    pub(crate) shard: ShardId,
    pub(crate) rows: Arc<Rows>,
    pub(crate) log: Arc<ReplicaLog>,
    pub(crate) disk: Arc<Disk>,
}

impl Machine {
    /// The writes of the entries that it does not know to be committed, and what `read` finds in the rows beneath them at that moment.
    pub(crate) fn unapplied<T>(&self, read: impl FnOnce(&View) -> T) -> Result<(Layer, T), Broken> {
        let current = Locked::new(&self.rows.0);
        let (applied, entries, beneath) = (current.applied.position, self.log.recent(), read(&current.view));
        drop(current);
        let mut layer = Layer::new();
        for entry in entries {
            if let Payload::Command(command) = entry.payload
                && Some(entry.position.index) > applied.map(|position| position.index)
            {
                layer.extend(self.disk.health.decode::<Vec<Write>>(&command)?);
            }
        }
        Ok((layer, beneath))
    }
}

impl StateMachine for Machine {
    type Snapshot = Image;

    fn applied(&self) -> Applied {
        locked(&self.rows.0).applied.clone()
    }

    fn apply(&self, entry: &Entry) -> Bytes {
        let mut current = locked(&self.rows.0);
        if let Payload::Command(command) = &entry.payload {
            // After a failure nothing is stored or acknowledged, so the gap that this leaves is never seen.
            let writes = postcard::from_bytes::<Vec<(&[u8], Option<&[u8]>)>>(command)
                .map_err(|_| self.disk.health.fail(format_args!("an entry of the log is damaged")));
            // The log keeps the entry until the next checkpoint anyway, so the rows are slices of it.
            let (Current { view, changes, pins, .. }, mut pinned) = (&mut *current, Vec::new());
            for (row, value) in writes.unwrap_or_default() {
                pinned
                    .extend(row.strip_prefix(PIN).and_then(|id| id.try_into().ok()).map(u64::from_be_bytes));
                let (row, value) = (command.slice_ref(row), value.map(|value| command.slice_ref(value)));
                if let Some((changes, _)) = changes {
                    changes.insert(row.clone(), value.clone());
                }
                view.fresh.insert(row, value);
            }
            changes.take_if(|(_, bytes)| {
                *bytes += command.len();
                *bytes > CHANGES_BYTES_MAX
            });
            for id in pinned {
                pins.sort_by_key(|pin| std::cmp::Reverse(pin.used));
                pins.truncate(PINS_MAX - 1);
                pins.push(Pin { id, view: Arc::new(view.clone()), used: Instant::now() });
            }
            self.disk.applied(command.len());
        }
        current.applied.advance(entry);
        if matches!(&entry.payload, Payload::Command(command) if *command == AUDIT_MARKER) {
            current.marked = Some((entry.position.index, current.view.clone()));
        }
        Bytes::new()
    }

    fn pressure(&self) -> Pressure {
        self.disk.pressure()
    }

    fn stored(&self) -> BoxFuture<'_, io::Result<Option<Snapshot<Image>>>> {
        let current = locked(&self.rows.0);
        let data = Image::Stored(View::new(Arc::clone(&current.view.table), self.disk.health.clone()));
        let applied = current.stored.applied.clone();
        Box::pin(std::future::ready(Ok(applied.position.map(|_| Snapshot { applied, data }))))
    }

    fn install(&self, Snapshot { applied, data }: Snapshot<Image>) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(async move {
            let Image::Staged(table) = data else {
                unreachable!("a replica installs only what it has staged")
            };
            self.log.accept(&applied)?;
            let (disk, shard, rows) = (Arc::clone(&self.disk), self.shard, Arc::clone(&self.rows));
            Ok(self.disk.health.blocking(move || disk.install(shard, &rows, table, applied)).await?)
        })
    }
}

const CHANGES_BYTES_MAX: usize = 64 << 20;
const PINS_MAX: usize = 4;
const PIN_LIFE: Duration = Duration::from_secs(120);
