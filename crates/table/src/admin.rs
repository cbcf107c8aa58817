//! Administration of a table: drop it, change its replication factor, and repair a claimed key.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use netcore::{CallError, NodeId};
use tokio::task::JoinSet;

use crate::catalog::{BYTES_MAX, ENTRIES_MAX, Synced, lacks_catalog};
use crate::definition::Definition;
use crate::error::{AdminError, TableError};
use crate::proto::{Answer, Copies, Failure, Request, Select, Stage};
use crate::raw::{Client, Raw};
use crate::settings::Settings;
use crate::table::{IntoKey, Table};
use crate::wire::{Call, Progress, encode};

/// The progress of a change of the replication factor, from [`Table::set_copies`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Resize {
    /// The replication factor that is in effect.
    pub copies: usize,
    /// Replicas of partitions that have yet to sync or hand off under that factor, on all members together.
    pub unsynced: usize,
    /// Whether the requested factor is in effect, and all replicas have synced.
    pub is_done: bool,
}

impl<T: Send + 'static> Table<T> {
    /// Deletes the table with all its keys and claims, on all members. Returns the members that have not acknowledged that:
    /// they delete their data when they next reach another member. A member that has not opened the table keeps its file until it
    /// does. A node that is not a member now never deletes keys because of this drop.
    ///
    /// Operations then fail with [`TableError::Dropped`], until any node [opens](crate::Open::open) or
    /// [recreates](Self::recreate) the table. Dropping a dropped table changes nothing.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let tables = table::Tables::new(genserver::System::local(), None);
    /// let people = tables.table::<String>("people").open().await?;
    /// people.set("ada", "countess".into()).await?;
    /// people.drop_table().await?;
    ///
    /// let people = tables.table::<u64>("people").open().await?; // a new table, of any type
    /// assert_eq!(people.get("ada").await?, None);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// [`AdminError`]. It needs more than half of the members, and no reachable member may run a program without tables.
    /// After [`AdminError::Unconfirmed`] or [`AdminError::Store`] the drop may still take effect, at any later time: stop
    /// writing, and repeat it. If a node has opened the table again meanwhile, the repeated drop deletes that new table.
    ///
    /// # Cancel safety
    ///
    /// If it is dropped before it completes, the outcome is unknown, as after [`AdminError::Unconfirmed`].
    pub async fn drop_table(&self) -> Result<Vec<NodeId>, AdminError> {
        let raw = self.raw();
        let (members, synced) = raw.survey().await?;
        if !raw.is_dropped() {
            raw.check_majority(&members, &synced)?;
            let mut dropped = Definition { members: members.clone(), ..raw.latest().dropped() };
            // It also drops a version of the table that this node has rejected.
            if let Some(rejected) = raw.catalog.guard().rejected.get(&raw.name) {
                dropped.generation = dropped.generation.max(rejected.dropped().generation);
            }
            let mut all = raw.catalog.definitions.borrow().clone();
            all.insert(raw.name.clone(), dropped.clone());
            if all.len() > ENTRIES_MAX || encode(&all).len() > BYTES_MAX {
                return Err(AdminError::CatalogFull);
            }
            raw.catalog.insert(&raw.name, dropped).await?;
        }
        let synced = raw.catalog.sync().await?;
        let _deleted = tokio::time::timeout(WITHIN, raw.until_dropped()).await;
        if !raw.catalog.is_majority(&members, &synced) {
            let reached = raw.catalog.reached(&members, &synced);
            return Err(AdminError::Unconfirmed { reached, members: members.len() });
        }
        Ok(raw.catalog.silent(&members, &synced))
    }

    /// Creates a dropped table again: empty, with the same type and replication factor. The handles of all nodes work again.
    ///
    /// # Errors
    ///
    /// [`AdminError::Exists`] if the table is not dropped, and [`AdminError::NoQuorum`] unless more than half of the members
    /// answer.
    pub async fn recreate(&self) -> Result<(), AdminError> {
        let Raw { catalog, name, settings, .. } = &**self.raw();
        let synced = catalog.sync().await?;
        let dropped = catalog.get(name).filter(Definition::is_dropped).ok_or(AdminError::Exists)?;
        self.raw().check_majority(&catalog.members(), &synced)?;
        let settings = Settings { tag: settings.tag.clone(), copies: dropped.settings.copies };
        Ok(catalog.create(name, &dropped, settings).await?)
    }

    /// Changes the replication factor while the table is in use, and reports its progress a few times a second.
    ///
    /// The factor changes by one at a time, so that every new quorum overlaps every old one. Each step waits until all replicas
    /// have synced. Reads see all acknowledged writes throughout, as long as no member joins or leaves. A write that is in flight
    /// during a step may fail with an unknown outcome.
    ///
    /// The new factor is stored, and overrides [`Open::copies`](crate::Open::copies) from then on.
    ///
    /// # Errors
    ///
    /// [`AdminError`] if a member does not answer, or has not opened the table. The table keeps working
    /// with the factor that it has reached. Call this again to continue.
    ///
    /// # Cancel safety
    ///
    /// If it is dropped before it completes, the table keeps the factor that it has reached.
    pub async fn set_copies(
        &self,
        copies: usize,
        mut progress: impl FnMut(Resize),
    ) -> Result<(), AdminError> {
        loop {
            let resize = self.advance_copies(copies).await?;
            progress(resize);
            if resize.is_done {
                return Ok(());
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// One round of [`set_copies`](Self::set_copies), which does not wait: it takes the next step if all replicas have synced.
    ///
    /// # Errors
    ///
    /// The same as for `set_copies`.
    pub async fn advance_copies(&self, copies: usize) -> Result<Resize, AdminError> {
        let target =
            u8::try_from(copies).ok().filter(|copies| *copies > 0).ok_or(AdminError::Copies { copies })?;
        let raw = self.raw();
        let (members, synced) = raw.survey().await?;
        raw.check_exists()?;
        let arbiter = &members.first().cloned().ok_or(TableError::NoHolder)?;
        if let Some(node) = raw.catalog.silent(&members, &synced).into_iter().next() {
            return Err(AdminError::Unreachable { node });
        }
        let (current, layout) = (raw.latest(), raw.replica_sets.borrow().layout);
        if raw.members() != members {
            return Ok(Resize { copies: current.settings.copies.into(), unsynced: 1, is_done: false });
        }
        let unsynced = unsynced(raw, &members, (current.revision, layout)).await?;
        let Settings { tag, copies } = current.settings.clone();
        let is_done = unsynced == 0 && copies == target;
        if unsynced == 0 && !is_done {
            let copies = match current.revision {
                // All members must have an entry first. It makes them accept messages from the next step.
                0 => copies,
                _ => target.clamp(copies - 1, copies.saturating_add(1)),
            };
            let proposed = raw.catalog.propose(arbiter, &raw.name, current.revised(Settings { tag, copies }));
            if proposed.await?.values().any(Result::is_err) {
                return Err(AdminError::Unreachable { node: arbiter.clone() });
            }
            raw.catalog.sync().await?;
        }
        Ok(Resize { copies: copies.into(), unsynced, is_done })
    }

    /// Sets or removes the value of a claimed key without holding its lock. Returns the lowest token that can claim it next.
    ///
    /// That is one more than the key's token, so the current holder's next write is rejected, and none is lost unnoticed. The
    /// old value is not decoded. The key stays claimed.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let tables = table::Tables::new(genserver::System::local(), None);
    /// # let runs = tables.table::<u64>("runs").open().await?;
    /// let mut holder = runs.claim("billing", 7).await?;
    /// holder.set(999).await?;
    ///
    /// assert_eq!(runs.repair_claim("billing", Some(41)).await?, 8);
    /// assert!(holder.set(1_000).await.is_err());
    /// assert_eq!(runs.claim("billing", 8).await?.value(), Some(&41));
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// [`AdminError::NotClaimed`] for a key that `set` can write. [`Failure::Fenced`] if the key was claimed again meanwhile, or
    /// has the highest token of all. A repair is safe to retry.
    pub async fn repair_claim(&self, key: impl IntoKey, value: Option<T>) -> Result<u64, AdminError> {
        let (raw, key) = (self.raw(), key.into_key().map_err(TableError::Key)?);
        let value = value.map(|value| self.encode(&value)).transpose()?;
        raw.survey().await?;
        let fenced = |token| TableError::Failed {
            node: raw.system.node().clone(),
            failure: Failure::Fenced { token },
        };
        let read = Request::Read { what: Select::Key(key.clone()), copies: Copies::Majority };
        let token = match raw.request_with(read.clone(), Stage::Token, None, WITHIN).await {
            Err(TableError::Failed { failure: Failure::Fenced { token }, .. }) => token,
            other => return Err(other.map_or_else(Into::into, |_| AdminError::NotClaimed)),
        };
        let token = token.checked_add(1).ok_or_else(|| fenced(token))?;
        Client::confirm(self.client.as_ref()).await?;
        // Every claim counts from above 0. So the next holder's writes replace this one, even if it has the same token.
        // A replica that has seen a claim with this token rejects it, because that claim may write the old value back.
        raw.request(Request::Put { key, token, count: 0, value: value.clone() }, WITHIN).await?;
        // That write-back may also have replaced this write in the coordinator's batch.
        let stored =
            raw.request(read, WITHIN).await.map_err(|error| TableError::Partly { rest: error.into() })?;
        let Answer::Found(found) = stored else { return Err(TableError::Missing.into()) };
        let values = found.entries.iter().flat_map(|entry| &entry.values).map(|timed| &timed.value);
        if values.eq(&value) {
            Ok(token)
        } else {
            Err(TableError::Partly { rest: fenced(token).into() }.into())
        }
    }
}

impl Raw {
    /// Exchanges catalogs with all connected nodes, and returns the members and the answers. It fails if a member has no catalog.
    async fn survey(&self) -> Result<(BTreeSet<NodeId>, Synced), AdminError> {
        if !self.is_dropped() {
            // A table that has just been opened is placed a moment later.
            let mut replica_sets = self.replica_sets.subscribe();
            drop(tokio::time::timeout(WITHIN, replica_sets.wait_for(|sets| sets.ring.is_some())).await);
        }
        let (members, synced) = (self.members(), self.catalog.sync().await?);
        let error = |node: &NodeId| -> Option<&CallError> { synced.get(node)?.as_ref().err() };
        match members.iter().find(|node| error(node).is_some_and(lacks_catalog)) {
            Some(node) => Err(AdminError::NoTables { node: node.clone() }),
            None => Ok((members, synced)),
        }
    }

    fn latest(&self) -> Definition {
        self.catalog.get(&self.name).unwrap_or_else(|| self.definition())
    }

    fn check_majority(&self, members: &BTreeSet<NodeId>, synced: &Synced) -> Result<(), AdminError> {
        if self.catalog.is_majority(members, synced) {
            return Ok(());
        }
        Err(AdminError::NoQuorum { reached: self.catalog.reached(members, synced), members: members.len() })
    }
}

/// Counts the replicas that have not synced under this revision and ring. A member that has yet to apply them counts, too.
async fn unsynced(
    raw: &Arc<Raw>,
    members: &BTreeSet<NodeId>,
    expected: (u64, [u8; 32]),
) -> Result<usize, TableError> {
    let mut asked = JoinSet::new();
    for node in members {
        let (raw, node) = (Arc::clone(raw), node.clone());
        asked.spawn(async move { raw.call::<Progress>(&node, &Call::Progress, WITHIN).await });
    }
    let mut total = 0;
    while let Some(answer) = asked.join_next().await {
        let Progress { revision, layout, unsynced } = answer.unwrap_or(Err(TableError::Closed))?;
        total += usize::from(unsynced).max(usize::from((revision, layout) != expected));
    }
    Ok(total)
}

/// The same as for any operation.
const WITHIN: Duration = Duration::from_secs(5);
/// Each round visits every partition on every member.
const POLL: Duration = Duration::from_millis(200);
