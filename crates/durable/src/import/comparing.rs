//! Compares the rows of an import with what the store has for their keys.

use std::collections::BTreeMap;

use bytes::Bytes;
use genserver::Tagged;
use keyed::Key;
use values::cbor::Form;
use values::stored::{self, Tree};

use super::reading::{Element, Imported};
use super::{Comparison, Existing, ImportRow, Outcome, Rejection, Shard, Stop};
use crate::format::encoding::ordered;
use crate::format::rows::Expiring;
use crate::format::rows::collections::{Header, elements};
use crate::format::rows::turns;
use crate::server::contain;

impl Shard<'_> {
    /// The outcomes of a dry run of insertions.
    pub(super) async fn compare_all(
        &self,
        keys: &[Key],
        rows: &[ImportRow],
        states: Vec<Result<Imported, Rejection>>,
    ) -> Result<Vec<Outcome>, Stop> {
        self.prefetch(keys, rows).await?;
        let mut outcomes = Vec::with_capacity(keys.len());
        for ((key, row), state) in keys.iter().zip(rows).zip(states) {
            tokio::task::coop::consume_budget().await;
            outcomes.push(match state {
                Err(rejection) => Outcome::Rejected(rejection),
                // The command line of 0.1.6 gives an insertion no id, and reads no comparison.
                Ok(_) if row.id.is_empty() => Outcome::Valid,
                Ok(state) => {
                    let existing = self.existing(key, row, &state).await?;
                    Outcome::Compared(Comparison { existing, was_applied: self.was_applied(key, row).await? })
                }
            });
        }
        Ok(outcomes)
    }

    /// Loads the states and the receipts of some rows.
    pub(super) async fn prefetch(&self, keys: &[Key], rows: &[ImportRow]) -> Result<(), Stop> {
        let receipts = keys.iter().zip(rows).map(|(key, row)| turns::named_receipt(key, &row.id));
        let states = keys.iter().map(|key| turns::state(key.as_str()));
        Ok(self.leader.prefetch(receipts.chain(states).collect()).await?)
    }

    /// What an insertion reports for a key that has a state.
    pub(super) async fn kept(&self, key: &Key, row: &ImportRow, state: &Imported) -> Result<Outcome, Stop> {
        let is_equal = !row.id.is_empty() && !row.is_partial && row.staging.is_none();
        Ok(match is_equal && self.existing(key, row, state).await? == Existing::Equal {
            true => Outcome::Compared(Comparison { existing: Existing::Equal, was_applied: false }),
            false => Outcome::Kept,
        })
    }

    /// Of a partial row it compares only the elements.
    async fn existing(&self, key: &Key, row: &ImportRow, imported: &Imported) -> Result<Existing, Stop> {
        let Some(stored) = self.leader.get::<Expiring<Tagged>>(&turns::state(key.as_str())).await? else {
            return Ok(Existing::Absent);
        };
        if !imported.has_rows && stored.value == imported.state {
            return Ok(Existing::Equal);
        }
        let (Some((old, old_ids)), Some((new, new_ids))) =
            (self.without_ids(&stored.value), self.without_ids(&imported.state))
        else {
            return Ok(Existing::Different);
        };
        if old != new && !row.is_partial {
            return Ok(Existing::Different);
        }
        for element in &imported.elements {
            let path = new_ids.iter().find(|(_, id)| **id == element.id).map(|(path, _)| path);
            let Some(id) = path.and_then(|path| old_ids.get(path)) else { return Ok(Existing::Different) };
            let place = ordered::joined(&elements(key, *id), &element.key);
            let value = self.leader.read(|cached| cached.bytes(&place)).await?;
            if !value.is_some_and(|value| self.is_same_element(&value, element)) {
                return Ok(Existing::Different);
            }
        }
        Ok(Existing::Equal)
    }

    /// A state as this build writes it, and apart from that the id of each collection by its path.
    fn without_ids(&self, state: &Tagged) -> Option<(Tree, BTreeMap<String, u64>)> {
        let mut tree = stored::decode(&self.current(state).ok()?).ok()?;
        let ids = Header::all_in(&tree).into_iter().map(|(path, header)| (path, header.id())).collect();
        Header::renumber(&mut tree, &|_| 0);
        Some((sorted(tree), ids))
    }

    fn is_same_element(&self, stored: &Bytes, element: &Element) -> bool {
        let current = |value: &[u8]| {
            let written = contain(|| {
                self.leader
                    .node
                    .system
                    .scope(|| Ok::<_, String>((element.of.rewrite)(value, Form::Readable)?.0))
            });
            stored::decode(&written.ok()?.ok()?).ok().map(sorted)
        };
        *stored == element.value || current(stored).is_some_and(|old| Some(old) == current(&element.value))
    }
}

/// No encoder can sort the entries of a flattened hash map.
pub(super) fn sorted(tree: Tree) -> Tree {
    match tree {
        Tree::List(items) => Tree::List(items.into_iter().map(sorted).collect()),
        Tree::Map(entries) => {
            let mut entries = Vec::from_iter(entries.into_iter().map(|(key, value)| (key, sorted(value))));
            entries.sort_by_cached_key(|(key, _)| key.encode());
            Tree::Map(entries)
        }
        other => other,
    }
}
