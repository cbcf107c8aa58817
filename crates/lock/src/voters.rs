//! The set of voters.

use std::collections::BTreeSet;

use netcore::{NameError, NodeId};
use thiserror::Error;

/// The nodes that vote on locks: three or five, or one for a single node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Voters(BTreeSet<NodeId>);

/// Why these nodes cannot be the voters.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum VotersError {
    /// There are two, four or too many.
    #[error("{voters} voters were named: name three, or five to survive two failures")]
    Count {
        /// The number of nodes named.
        voters: usize,
    },
    /// A node was named twice.
    #[error("`{voter}` was named twice: name three or five different nodes")]
    Twice {
        /// That node.
        voter: NodeId,
    },
    /// An id is invalid.
    #[error("`{voter}` cannot be a node's id: {source}")]
    Id {
        /// That id.
        voter: String,
        /// The cause.
        source: NameError,
    },
}

impl Voters {
    /// Validates the list of voters, which must match on all nodes.
    ///
    /// # Errors
    ///
    /// [`VotersError`]
    pub fn new<I: AsRef<str>>(ids: impl IntoIterator<Item = I>) -> Result<Self, VotersError> {
        let mut voters = BTreeSet::new();
        for id in ids {
            let id = id.as_ref();
            let voter = NodeId::new(id).map_err(|source| VotersError::Id { voter: id.to_owned(), source })?;
            if let Some(voter) = voters.replace(voter) {
                return Err(VotersError::Twice { voter });
            }
        }
        match voters.len() {
            1 | 3 | 5 => Ok(Self(voters)),
            voters => Err(VotersError::Count { voters }),
        }
    }

    /// Their ids, in order.
    #[must_use]
    pub fn ids(&self) -> &BTreeSet<NodeId> {
        &self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn voters_are_three_or_five_different_nodes() {
        for good in [&["a"][..], &["c", "a", "b"], &["a", "b", "c", "d", "e"]] {
            assert_eq!(Voters::new(good).unwrap().ids().len(), good.len());
        }
        let text = |ids: &[&str]| Voters::new(ids).unwrap_err().to_string();
        for (ids, says) in [
            (&[][..], "0 voters were named: name three"),
            (&["a", "b"], "2 voters were named: name three"),
            (&["a", "b", "c", "d"], "4 voters were named: name three"),
            (&["a", "b", "a"], "`a` was named twice"),
            (&["a", "", "b"], "cannot be a node's id"),
        ] {
            assert!(text(ids).contains(says), "{}", text(ids));
        }
    }
}
