//! Digests of rosters, and the differences between them.

use std::collections::BTreeMap;
use std::sync::Arc;

use netcore::NodeId;
use serde::{Deserialize, Serialize};

use super::{Context, Dot, Entry, Fact, Floor, OwnVersion, Record, Roster, Version, What};
use crate::proto::rules::Rule;

/// A summary of a roster's events, from which a peer computes the missing records.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Digest {
    /// The roster events.
    pub context: Context,
    /// The newest own record seen of each node, by id.
    pub owns: BTreeMap<NodeId, OwnVersion>,
}

impl Roster {
    pub(crate) fn digest(&self) -> Digest {
        let owns = self.iter().filter_map(|(id, entry)| Some((id.clone(), entry.own_age()?))).collect();
        Digest { context: self.context().clone(), owns }
    }

    /// Whether the fact was seen, even if something has replaced it since.
    pub(crate) fn covers(&self, fact: &Fact) -> bool {
        let ring_wide = matches!(&fact.what, What::Roster(dot) if self.seen.covers(dot));
        ring_wide || self.get(&fact.id).is_some_and(|entry| entry.covers(fact))
    }

    /// Whether a node with this digest lacks something that is here.
    pub(crate) fn has_news_for(&self, digest: &Digest) -> bool {
        !digest.context.covers(self.context())
            || self.members().any(|(_, entry)| lacks_own(digest, entry))
            || self.retired_for(&digest.context).next().is_some()
    }

    /// Whether a node with this digest has something that is missing here.
    pub(crate) fn lacks(&self, digest: &Digest) -> bool {
        let missing = |(id, age): (&NodeId, &OwnVersion)| {
            let fact = Fact { id: id.clone(), what: What::Own(*age) };
            // Of a node that is removed here no own record is missed.
            !self.get(id).is_some_and(|entry| entry.covers(&fact)) && !self.is_removed(id)
        };
        !self.has_seen(&digest.context) || digest.owns.iter().any(missing)
    }

    fn is_removed(&self, id: &NodeId) -> bool {
        match self.get(id) {
            Some(entry) => entry.membership().is_none(),
            None => self.floors.contains_key(id),
        }
    }

    /// The records of which a node with this digest has not seen everything, by id.
    pub(crate) fn records_for<'a>(&'a self, digest: &'a Digest) -> impl Iterator<Item = &'a Record> {
        let is_news = move |entry: &&Entry| {
            let unseen = move |(dot, _): (&Dot, &Version)| !digest.context.contains(dot);
            entry.versions().siblings().any(unseen) || lacks_own(digest, entry)
        };
        let entries = || self.iter().map(|(_, entry)| entry);
        let lacks_removal =
            move |entry: &&Entry| entry.replaced_removals().iter().any(|dot| !digest.context.contains(dot));
        // These stay in every answer until everything was sent, so they must not displace new records.
        let replaced = entries().filter(move |entry| !is_news(entry) && lacks_removal(entry));
        entries().filter(move |entry| is_news(entry)).chain(replaced).map(Entry::record)
    }

    /// The floors whose tombstones a node with this context has not seen.
    pub(crate) fn floors_for(&self, context: &Context) -> impl Iterator<Item = &Floor> {
        let is_told = self.rules.keep(Rule::FloorIsTold);
        let is_below = move |floor: &&Floor| floor.dots.iter().any(|dot| !context.contains(dot));
        self.floors.values().map(Arc::as_ref).filter(move |floor| is_told && is_below(floor))
    }
}

/// Whether the newest own record of this entry is newer than what the digest has.
fn lacks_own(digest: &Digest, entry: &Entry) -> bool {
    entry.own_age() > digest.owns.get(&entry.record().id).copied()
}
