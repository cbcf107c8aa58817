//! The settings that must match on all nodes.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A table's type and replication factor. They are stored with its data, and must match on all nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings {
    /// The [tag](genserver::Wire::TAG) of its values' type.
    pub tag: String,
    /// The replication factor.
    pub copies: u8,
}

impl fmt::Display for Settings {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "values of type `{}` on {} replicas", self.tag, self.copies)
    }
}

/// Whether this is a valid table name. The name is part of a file name.
pub(crate) fn is_name(name: &str) -> bool {
    let is_fine = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"-_".contains(&byte);
    (1..=NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_fine)
}

pub(crate) const NAME_BYTES_MAX: usize = 64;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_part_of_a_files_name_everywhere() {
        for name in ["people", "user-carts_2", &"a".repeat(64)] {
            assert!(is_name(name), "{name}");
        }
        for name in ["", "People", "../people", "a/b", "a.b", "ä", &"a".repeat(65)] {
            assert!(!is_name(name), "{name}");
        }
    }
}
