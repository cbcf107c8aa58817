//! Protects this node's keys from definitions that were not meant for them.
//!
//! A peer's catalog may come from another cluster, or from a concurrent creation. A node with keys does not merge such an
//! entry, so it keeps serving them, also after a restart. A node without keys has nothing to lose, and merges it.

use std::collections::{BTreeMap, BTreeSet};

use netcore::NodeId;

use super::Definitions;
use crate::definition::Definition;

#[derive(Default)]
pub(crate) struct Guard {
    /// The tables that were opened since this node started.
    opened: BTreeMap<String, (Definition, Content)>,
    /// The last entry of each table that was rejected.
    pub(crate) rejected: Definitions,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Content {
    Empty,
    Keys,
    /// It was empty, and is being replaced. So it must stay empty.
    Replaced,
}

impl Guard {
    pub(super) fn open(&mut self, table: &str, definition: Definition, has_keys: bool) {
        let content = if has_keys { Content::Keys } else { Content::Empty };
        self.opened.insert(table.to_owned(), (definition, content));
    }

    /// Records whether a table has keys, before it stores any. Returns `false` if it must not store them.
    pub(crate) fn set_has_keys(&mut self, table: &str, has_keys: bool) -> bool {
        match self.opened.get_mut(table) {
            Some((_, Content::Replaced)) => return false,
            Some((_, content)) => *content = if has_keys { Content::Keys } else { Content::Empty },
            None => {}
        }
        true
    }

    pub(crate) fn is_replaced(&self, table: &str) -> bool {
        self.opened.get(table).is_some_and(|(_, content)| *content == Content::Replaced)
    }

    /// Whether a later entry may replace the known one. A table in `files` that is not open counts as having keys.
    pub(super) fn admits(
        &mut self,
        me: &NodeId,
        files: &BTreeSet<String>,
        table: &str,
        known: Option<&Definition>,
        later: &Definition,
    ) -> bool {
        let opened = self.opened.get_mut(table);
        let current = known.or(opened.as_ref().map(|(definition, _)| definition)).cloned();
        let generation = current.as_ref().map_or(0, |current| current.generation);
        let (replaces, is_tie) = match &current {
            Some(current) if current.is_dropped() => (false, false),
            _ if later.generation > generation => (!later.members.contains(me), false),
            Some(current) => (
                later.settings.tag != current.settings.tag,
                later.version() == current.version() && later.settings != current.settings,
            ),
            None => (false, false),
        };
        let has_keys = match &opened {
            Some((opened, content)) => *content == Content::Keys && opened.generation >= generation,
            None => files.contains(&format!("{table}.table")),
        };
        if has_keys && (replaces || is_tie) {
            if self.rejected.insert(table.to_owned(), later.clone()).as_ref() != Some(later) {
                let (dropped_for, settings) = (&later.members, later.settings.to_string());
                tracing::error!(
                    table,
                    ?dropped_for,
                    settings,
                    "a peer has dropped or created this table without this node, which keeps its data. \
                     Stop the nodes whose version is unwanted, and delete their catalog and their file of the table"
                );
            }
            return false;
        }
        if let Some((_, content)) = opened.filter(|_| replaces) {
            *content = Content::Replaced;
        }
        self.rejected.remove(table);
        true
    }
}
