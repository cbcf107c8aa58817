//! Creating a dropped table again. A node first syncs with a majority, because they may have done that without it.

use std::collections::BTreeSet;

use netcore::NodeId;

use super::{Catalog, Synced, locked};
use crate::definition::Definition;
use crate::proto::Copies;
use crate::settings::Settings;
use crate::store::StoreError;

impl Catalog {
    /// Creates a dropped table again, and publishes that.
    pub(crate) async fn create(
        &self,
        table: &str,
        dropped: &Definition,
        settings: Settings,
    ) -> Result<(), StoreError> {
        self.propose(self.system.node(), table, dropped.revised(settings)).await?;
        self.sync().await.map(drop)
    }

    /// Creates a dropped table now if a majority answers, and otherwise as soon as one does.
    pub(crate) async fn create_when_synced(
        &self,
        table: &str,
        dropped: &Definition,
        settings: Settings,
    ) -> Result<(), StoreError> {
        locked(&self.wanted).insert(table.to_owned(), (dropped.generation, settings));
        // This wakes `replicate`, which retries.
        self.definitions.send_modify(|_| {});
        self.create_wanted().await
    }

    pub(super) async fn create_wanted(&self) -> Result<(), StoreError> {
        let wanted = locked(&self.wanted).clone();
        if wanted.is_empty() {
            return Ok(());
        }
        let (synced, ring) = (self.sync().await?, self.members());
        // A node that has just started may be alone in its ring, so that proves nothing.
        let has_ring = self.system.net().is_none() || (ring.len() > 1 && self.is_majority(&ring, &synced));
        for (table, (generation, settings)) in wanted {
            match self.get(&table).filter(|latest| latest.version() == (generation, 0)) {
                Some(dropped) if has_ring || self.is_majority(&dropped.members, &synced) => {
                    self.create(&table, &dropped, settings).await?;
                }
                Some(_) => continue,
                None => {}
            }
            locked(&self.wanted).retain(|name, (wanted, _)| (name, *wanted) != (&table, generation));
        }
        Ok(())
    }

    /// The members of the ring that this node knows.
    pub(crate) fn members(&self) -> BTreeSet<NodeId> {
        let ring = self.placing.borrow().clone();
        ring.iter().flat_map(|ring| ring.locate(b"", u8::MAX.into()).nodes).collect()
    }

    /// The other members that have not answered.
    pub(crate) fn silent(&self, members: &BTreeSet<NodeId>, synced: &Synced) -> Vec<NodeId> {
        let has_answered =
            |node: &NodeId| node == self.system.node() || synced.get(node).is_some_and(Result::is_ok);
        members.iter().filter(|node| !has_answered(node)).cloned().collect()
    }

    /// How many members have answered, including this node.
    pub(crate) fn reached(&self, members: &BTreeSet<NodeId>, synced: &Synced) -> usize {
        members.len() - self.silent(members, synced).len()
    }

    pub(crate) fn is_majority(&self, members: &BTreeSet<NodeId>, synced: &Synced) -> bool {
        self.reached(members, synced) >= Copies::Majority.of(members.len())
    }
}
