//! The definition of a table that was dropped, or whose replication factor was changed.

use std::collections::BTreeSet;

use netcore::{NodeId, ServerName};
use serde::{Deserialize, Serialize};

use crate::settings::Settings;

/// A version of a table's settings. All members converge on the latest one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Definition {
    /// How often a table of this name was dropped. Data never passes from one generation to another.
    pub(crate) generation: u64,
    /// Counts the changes within a generation. After a drop it is 0, until the table is created again.
    pub(crate) revision: u64,
    pub(crate) settings: Settings,
    /// The members for which the last drop was made. No other node deletes keys because of it.
    pub(crate) members: BTreeSet<NodeId>,
}

impl Definition {
    /// A table that was never dropped or changed. It has no entry in the catalog.
    pub(crate) fn first(settings: Settings) -> Self {
        Self { generation: 0, revision: 0, settings, members: BTreeSet::new() }
    }

    pub(crate) fn dropped(&self) -> Self {
        Self { generation: self.generation.saturating_add(1), revision: 0, ..self.clone() }
    }

    pub(crate) fn revised(&self, settings: Settings) -> Self {
        Self { revision: self.revision.saturating_add(1), settings, ..self.clone() }
    }

    pub(crate) fn is_dropped(&self) -> bool {
        self.generation > 0 && self.revision == 0
    }

    pub(crate) fn version(&self) -> (u64, u64) {
        (self.generation, self.revision)
    }

    /// A total order. The settings decide between tables that were created concurrently, unless the loser has keys.
    pub(crate) fn supersedes(&self, other: &Self) -> bool {
        let (mine, theirs) = (&self.settings, &other.settings);
        (self.version(), mine.copies, &mine.tag, &self.members)
            > (other.version(), theirs.copies, &theirs.tag, &other.members)
    }

    /// Whether it can be an entry of the catalog.
    pub(crate) fn is_valid(&self) -> bool {
        let Settings { tag, copies } = &self.settings;
        self.version() > (0, 0)
            && *copies > 0
            && tag.len() <= TAG_BYTES_MAX
            && !tag.contains(char::is_control)
    }

    /// The server that receives the table's messages. A node with another generation or other settings has no such server.
    pub(crate) fn server_name(&self, table: &str) -> ServerName {
        self.server_name_with(table, self.settings.copies)
    }

    /// Whether a message is from a member that is one step away in a change of the replication factor. Its replicas reject
    /// such requests at once, so the sender retries instead of timing out.
    pub(crate) fn is_adjacent(&self, table: &str, server: &ServerName) -> bool {
        let adjacent = [self.settings.copies.saturating_sub(1), self.settings.copies.saturating_add(1)];
        self.revision > 0 && adjacent.iter().any(|copies| self.server_name_with(table, *copies) == *server)
    }

    fn server_name_with(&self, table: &str, copies: u8) -> ServerName {
        let name = match (self.generation, &self.settings.tag) {
            (0, tag) => format!("table/{table}/{copies}/{tag}"),
            (generation, tag) => format!("table/{table}/{copies}#{generation}/{tag}"),
        };
        ServerName::system(&name).expect("the name and the tag are short")
    }
}

/// With a table's name and the numbers, it fits into a server's name.
const TAG_BYTES_MAX: usize = 150;
