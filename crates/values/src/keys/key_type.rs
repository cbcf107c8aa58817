//! Finds a query whose keys have another type than those of its index. Keys sort by their types first, so its bounds would select
//! all entries or none.
//!
//! It takes two signs, because each alone may be harmless. The keys of an untagged enum have different types, and a key that the
//! caller cannot read may only be a new variant.

use std::mem::discriminant;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::ordered;
use crate::stored::Tree;

/// The type of a caller's keys. Use it in the scope of a system.
#[derive(Debug, Clone, Copy)]
pub struct KeyType {
    holds: fn(&[u8]) -> bool,
}

impl KeyType {
    /// For a type that may not be `Serialize`.
    pub fn reading<K: DeserializeOwned>() -> Self {
        Self { holds: |key| ordered::decode::<K>(key).is_ok() }
    }

    /// It also notices a key that `K` only converts, as a float does with an integer.
    pub fn exactly<K: Serialize + DeserializeOwned>() -> Self {
        let holds = |key: &[u8]| {
            let again = ordered::decode::<K>(key).and_then(|(key, _)| ordered::encode(&key));
            again.is_ok_and(|again| is_like(&again, key))
        };
        Self { holds }
    }

    /// Whether the bounds of a range can select keys like `example`, which is any key of the index.
    pub fn bounds_fit(self, [from, until]: [&[u8]; 2], example: &[u8]) -> bool {
        let bound = if from.is_empty() { until } else { from };
        is_like(bound, example) || (self.holds)(example)
    }

    /// Like [`bounds_fit`](Self::bounds_fit), for the key after which a page begins.
    pub fn cursor_fits(self, cursor: &[u8], example: &[u8]) -> bool {
        is_like(cursor, example) || (self.holds)(cursor)
    }
}

/// Whether a key, or a prefix of one, has the types of the example's elements. An open bound has.
fn is_like(bound: &[u8], example: &[u8]) -> bool {
    let Some((example, _)) = ordered::split(example) else { return true };
    if let Some((key, _)) = ordered::split(bound) {
        return key.len() == example.len() && are_alike(&key, &example);
    }
    ordered::split(&ordered::joined(bound, &[0]))
        .is_none_or(|(prefix, _)| prefix.len() <= example.len() && are_alike(&prefix, &example))
}

fn are_alike(these: &[Tree], those: &[Tree]) -> bool {
    these.iter().zip(those).all(|pair| match pair {
        (Tree::Null, _)
        | (_, Tree::Null)
        | (Tree::Unsigned(_) | Tree::Negative(_), Tree::Unsigned(_) | Tree::Negative(_)) => true,
        (Tree::List(these), Tree::List(those)) => are_alike(these, those),
        // The variants of an enum are texts and maps.
        (this @ (Tree::Text(_) | Tree::Map(_)), that @ (Tree::Text(_) | Tree::Map(_))) => {
            wrapper(this) == wrapper(that)
        }
        (this, that) => discriminant(this) == discriminant(that),
    })
}

/// The name that marks a wrapper, a time or a duration.
fn wrapper(element: &Tree) -> Option<&str> {
    let Tree::Map(entries) = element else { return None };
    let (Tree::Text(name), _) = entries.first()? else { return None };
    (name.starts_with('$') || entries.len() > 1).then_some(name)
}
