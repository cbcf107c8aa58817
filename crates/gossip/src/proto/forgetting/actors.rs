//! Retired actors.
//!
//! Each boot writes under an actor of its own, so contexts and records would grow with every restart. An actor is retired
//! when no member writes under it and no version of it is left:
//!
//! ```text
//!   used ──(replaced, floor expired)──▶ unused ──(all acknowledge)──▶ named in the own record ──▶ retired everywhere
//!    a version or floor is of it          waits                         spreads as any news        no context counts it
//! ```
//!
//! The first member decides, based on its own roster, because members that collect at different times disagree about what
//! remains. It is safe for two members to consider themselves first.
//!
//! An actor is retired up to its last event, provided that all earlier ones were seen. An actor with a gap stays, because a
//! copy of a lost disk may supply the missing event. A retired actor's events all count as seen, so an old disk cannot
//! resurrect them. If its writer is still alive, later events count normally.

use std::collections::BTreeSet;
use std::sync::Arc;

use netcore::NodeId;
use vclock::DotRange;

use crate::proto::roster::{Actor, Context, Ended, Entry, Record, Roster, Versions};
use crate::proto::rules::Rule;

impl Roster {
    /// The retired actors, with their last events.
    pub(crate) fn retired(&self) -> impl Iterator<Item = Ended> + '_ {
        self.seen.retired()
    }

    pub(crate) fn is_retired(&self, ended: Ended) -> bool {
        self.seen.is_retired(ended.actor, ended.last)
    }

    /// The actors that no node writes under, with their last events. With `only_unused`, those of which no version is left.
    pub(crate) fn abandoned(&self, only_unused: bool) -> Vec<Ended> {
        let named = self.entries.values().filter_map(|entry| entry.record().own.as_ref()?.actor);
        let mut kept: BTreeSet<_> = named.collect();
        if only_unused {
            let versions = self.entries.values().flat_map(|entry| entry.versions().siblings());
            let floors = self.floors.values().flat_map(|floor| &floor.dots);
            kept.extend(versions.map(|(dot, _)| dot.actor).chain(floors.map(|dot| dot.actor)));
        }
        let ended = self.seen.ends().filter(|ended| !kept.contains(&ended.actor));
        ended.collect()
    }

    /// Whether all of the actor's events were seen, and no node is a member by one of them.
    pub(crate) fn is_spent(&self, ended: Ended) -> bool {
        let is_of_it = |entry: &Entry| entry.versions().siblings().any(|(dot, _)| dot.actor == ended.actor);
        let all = DotRange::new(ended.actor, 1, ended.last).into_iter().collect();
        self.seen.covers_all(&all) && !self.members().any(|(_, entry)| is_of_it(entry))
    }

    /// The retired actors that a node with this context still counts.
    pub(crate) fn retired_for<'a>(&'a self, context: &'a Context) -> impl Iterator<Item = Ended> + 'a {
        let is_told = self.rules.keep(Rule::RetiredIsTold);
        self.seen.retired_in(context).filter(move |_| is_told)
    }

    /// Retires an actor: all of its events were replaced. Returns the nodes whose records lost a version by that, which happens
    /// only if this node started from an older state. Its own record stays, because it has to answer with it.
    pub(crate) fn retire(&mut self, local: &NodeId, ended: Ended) -> Vec<NodeId> {
        if !self.seen.retire(ended) {
            return Vec::new();
        }
        let mut concerned = Vec::new();
        for (id, entry) in self.entries.clone() {
            if entry.versions().context().get(&ended.actor) == 0 {
                continue;
            }
            let (past, siblings) = entry.versions().clone().into_parts();
            let count = siblings.len();
            let left: Vec<_> = siblings
                .into_iter()
                .filter(|(dot, _)| !self.seen.is_retired(dot.actor, dot.counter()))
                .collect();
            if left.is_empty() && id == *local {
                continue;
            }
            if left.len() < count {
                concerned.push(id.clone());
            }
            if left.is_empty() {
                self.take(&id);
            } else {
                let versions = Versions::from_parts(past, left).expect("some of the siblings of a valid set");
                self.put(Entry::new(Record { versions, ..entry.record().clone() }));
            }
        }
        for floor in self.floors.values_mut().filter(|floor| floor.past.get(&ended.actor) > 0) {
            Arc::make_mut(floor).forget(&self.seen);
        }
        concerned
    }

    /// Forgets that an actor was retired.
    pub(crate) fn forget_retired(&mut self, actor: Actor) {
        self.seen.forget_retired(actor);
    }
}
