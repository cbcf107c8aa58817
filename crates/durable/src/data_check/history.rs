//! Decides whether a stored field that a type lacks was removed, or may have been renamed.

use std::collections::BTreeSet;

use genserver::Tagged;
use values::signature::Structure;
use values::stored::{self, Tree, losses};

use super::report::{Finding, Loss};
use crate::format::schema::{Accepted, Encoded};
use crate::later_names::{self, LaterNames};
use crate::verdict::ShardSchemas;

/// The type of one name in the new build, and what the accepted builds say about its fields.
pub(super) struct History {
    own: Structure,
    /// The fields of the accepted builds. The check at the start has decided whether one of those was renamed.
    described: BTreeSet<String>,
    later_names: Option<LaterNames>,
}

impl History {
    pub(super) fn of(name: &str, own: &Encoded, shards: &[ShardSchemas]) -> Option<Self> {
        let mut known = Accepted::default();
        shards.iter().filter_map(|shard| shard.get(name)).for_each(|(shard, _)| known.merge(shard.clone()));
        let mut described = BTreeSet::new();
        for schema in known.writers().chain(&known.with_leftovers).filter_map(Encoded::decode) {
            let members = schema.current.structure.members();
            described.extend(members.into_iter().flat_map(|member| member.names.clone()));
        }
        let later_names = LaterNames::of(own, &known);
        Some(Self { own: own.decode()?.current.structure, described, later_names })
    }

    pub(super) fn of_state(&self, finding: Finding, state: &Tagged) -> Finding {
        self.judge(finding, || Some((&self.own, later_names::tree_of(state)?)))
    }

    /// For a row of the collection with this id in a state.
    pub(super) fn of_row(&self, finding: Finding, (state, id): (&Tagged, u64), row: &[u8]) -> Finding {
        self.judge(finding, || later_names::row_type(&self.own, state, id).zip(stored::decode(row).ok()))
    }

    fn judge<'a>(&self, finding: Finding, value: impl FnOnce() -> Option<(&'a Structure, Tree)>) -> Finding {
        let mut losses = match finding {
            Finding::Read(losses) if !losses.is_empty() => losses,
            other => return other,
        };
        let Some((of, value)) = value() else { return Finding::Read(losses) };
        if let Some(Err(reason)) = self.later_names.as_ref().map(|names| names.check(of, &value)) {
            return Finding::Unreadable(reason);
        }
        let visible = losses::unknown_fields(of, &value);
        for Loss { field, may_be_renamed } in &mut losses {
            // Where no description reaches, a new field that is empty may not even be written.
            let is_hidden = visible.iter().all(|(name, _)| name != field);
            *may_be_renamed = is_hidden || (*may_be_renamed && !self.described.contains(field));
        }
        Finding::Read(losses)
    }
}
