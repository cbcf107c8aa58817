//! One node's member list: which of its servers are in which groups.

use std::collections::BTreeSet;

use netcore::{NodeId, ServerName};
use serde::{Deserialize, Serialize};

/// A server in a group.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Member {
    pub(crate) group: ServerName,
    /// The server's number within the node's incarnation.
    pub(crate) server: u64,
}

/// A server on any node.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Instance {
    /// `None` for this node, which is first in every order.
    pub(crate) node: Option<NodeId>,
    pub(crate) run: u64,
    pub(crate) server: u64,
}

/// An update to a node's list, as sent to other nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct News {
    /// The node's incarnation.
    pub(crate) run: u64,
    /// The number of changes to the list.
    pub(crate) count: u64,
    pub(crate) scope: Scope,
}

/// A snapshot of a list, or a delta.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Scope {
    /// All members.
    Whole(Vec<Member>),
    /// The changes after the given change count.
    Since(u64, Vec<Change>),
}

/// One change of a list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Change {
    pub(crate) member: Member,
    /// Whether the server joined or left.
    pub(crate) joined: bool,
}

/// The list of a node is full.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ListFull;

/// A list that fits into one message.
#[derive(Debug, Default)]
pub(crate) struct Members {
    members: BTreeSet<Member>,
    /// An upper bound on the encoded size.
    bytes: usize,
}

impl Members {
    /// Adds a member. Returns `false` if it was already present.
    pub(crate) fn insert(&mut self, mut member: Member) -> Result<bool, ListFull> {
        if self.members.contains(&member) {
            return Ok(false);
        }
        let bytes = self.bytes + size(&member);
        if bytes > BYTES_MAX {
            return Err(ListFull);
        }
        // All members of a group share the memory of its name.
        let name = self.range(&member.group).next().map(|other| other.group.clone());
        member.group = name.unwrap_or(member.group);
        self.bytes = bytes;
        Ok(self.members.insert(member))
    }

    /// Removes a member. Returns `false` if it was absent.
    pub(crate) fn remove(&mut self, member: &Member) -> bool {
        let removed = self.members.remove(member);
        if removed {
            self.bytes -= size(member);
        }
        removed
    }

    /// The servers in a group.
    pub(crate) fn of(&self, group: &ServerName) -> impl Iterator<Item = u64> {
        self.range(group).map(|member| member.server)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Member> {
        self.members.iter()
    }

    pub(crate) fn contains(&self, member: &Member) -> bool {
        self.members.contains(member)
    }

    pub(crate) fn len(&self) -> usize {
        self.members.len()
    }

    fn range(&self, group: &ServerName) -> impl Iterator<Item = &Member> {
        let at = |server| Member { group: group.clone(), server };
        self.members.range(at(0)..=at(u64::MAX))
    }
}

/// A length-prefixed name, and a number.
fn size(member: &Member) -> usize {
    2 + member.group.as_str().len() + 10
}

/// A list must fit in one message, and netkernel's default limit is 4 MiB. This allows 140,000 members with ten-byte group
/// names.
const BYTES_MAX: usize = 3 << 20;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_list_takes_no_more_and_fits_into_a_message() {
        let group = ServerName::new("x".repeat(255)).unwrap();
        let mut members = Members::default();
        let joined = (0..).map(|server| Member { group: group.clone(), server: u64::MAX - server });
        let joined = joined.take_while(|member| members.insert(member.clone()).is_ok()).count();
        assert_eq!(joined, BYTES_MAX / (2 + 255 + 10));
        let whole = Scope::Whole(members.iter().cloned().collect());
        let news = News { run: u64::MAX, count: u64::MAX, scope: whole };
        assert!(postcard::to_vec(&news).unwrap().len() < BYTES_MAX + 100);
        let first = Member { group: group.clone(), server: u64::MAX };
        assert!(members.remove(&first) && !members.remove(&first));
        assert_eq!(members.insert(first.clone()), Ok(true));
        assert_eq!(members.insert(first), Ok(false));
    }
}
