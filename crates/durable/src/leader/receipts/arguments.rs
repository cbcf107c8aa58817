//! Whether two builds have sent the same arguments under one idempotency key.
//!
//! The bytes cannot tell: 90 as a `u32` has those of 45 as an `i64`. The hashes are stored, so none may change.

use genserver::Tagged;
use genserver::signature::Signature;
use keyed::Key;
use values::body::in_body;
use values::stored::{self, Tree};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::hash;
use crate::format::registers::value_of_put;
use crate::format::rows::turns::Arguments;

impl Arguments {
    /// Those of no message yet.
    pub(super) fn new(is_transaction: bool) -> Self {
        Self { signatures: 0, values: Some(is_transaction.into()) }
    }

    /// Adds a call's message, or the next one of a transaction.
    pub(super) fn and(self, (key, is_cast): (&Key, bool), message: &Tagged, signature: &Signature) -> Self {
        let put = value_of_put(message);
        let (message, expected) =
            put.as_ref().map_or((message, None), |(value, expected)| (value, *expected));
        let values = self.values.and_then(|earlier| {
            let value = hash_value(&message.body, signature)?;
            Some(hash(&(earlier, key, is_cast, &message.tag, message.version, expected, value)))
        });
        Self { signatures: xxh3_64_with_seed(signature.as_bytes(), self.signatures), values }
    }

    /// In doubt they differ.
    pub(super) fn are_same(self, other: Self, have_same_bytes: bool) -> bool {
        if self.signatures == other.signatures {
            return have_same_bytes;
        }
        self.values.is_some() && self.values == other.values
    }
}

fn hash_value(body: &[u8], signature: &Signature) -> Option<u64> {
    if body.len() > COMPARED_BYTES_MAX {
        return None;
    }
    let tree = match in_body(body) {
        Some(named) => stored::decode(named).ok()?,
        None if signature.is_empty() => Tree::Bytes(body.to_vec()),
        None => stored::decode(&signature.to_cbor(body)?).ok()?,
    };
    Some(hash_tree(&tree))
}

/// Neither the order of fields nor the width of a number counts.
fn hash_tree(tree: &Tree) -> u64 {
    let chain = |earlier: u64, next: u64| xxh3_64_with_seed(&next.to_le_bytes(), earlier);
    match tree {
        Tree::Null => chain(0, 0),
        Tree::Some(contents) => chain(1, hash_tree(contents)),
        Tree::Bool(value) => chain(2, (*value).into()),
        Tree::Unsigned(number) => xxh3_64_with_seed(&number.to_le_bytes(), 3),
        Tree::Negative(number) => xxh3_64_with_seed(&number.to_le_bytes(), 4),
        Tree::F32(bits) => chain(5, f64::from(f32::from_bits(*bits)).to_bits()),
        Tree::F64(bits) => chain(5, *bits),
        Tree::Bytes(bytes) => xxh3_64_with_seed(bytes, 6),
        Tree::Text(text) => xxh3_64_with_seed(text.as_bytes(), 7),
        Tree::List(items) => items.iter().map(hash_tree).fold(chain(8, 0), chain),
        Tree::Map(entries) => {
            let entries = entries.iter().map(|(key, value)| chain(hash_tree(key), hash_tree(value)));
            chain(9, entries.fold(0, u64::wrapping_add))
        }
    }
}

/// Every call with an idempotency key pays for the hash, and only a retry across a deploy needs it.
const COMPARED_BYTES_MAX: usize = 8 << 10;
