//! What a stored value has in place of field names, so that another type never misreads it.

use genserver::signature::Signature;
use genserver::{System, Tagged, Wire};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

/// How the postcard of a value was written.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Layout {
    /// It has each name once, however large the value is. Another type reads the value by those names.
    Signature(Signature),
    /// The hash of a signature, where a turn has no room for more. Another type rejects the value.
    Hash(u64),
}

impl Layout {
    pub(crate) fn hash_of(signature: &Signature) -> Self {
        Self::Hash(xxh3_64(signature.as_bytes()))
    }

    /// A state or a message with this layout before its body.
    pub(crate) fn attach(&self, plain: &Tagged) -> Tagged {
        let body = [&shards::encode(self)[..], &plain.body].concat().into();
        Tagged { tag: [&plain.tag, WITH_LAYOUT].concat(), version: plain.version, body }
    }

    /// Reverses [`attach`](Self::attach). `None` if the value has no layout.
    pub(crate) fn detach(stored: &Tagged) -> Result<Option<(Self, Tagged)>, String> {
        if !super::has_layout(stored) {
            return Ok(None);
        }
        let tag = super::tag_of(stored);
        let (layout, body) =
            postcard::take_from_bytes(&stored.body).map_err(|_| "its layout is malformed")?;
        let plain =
            Tagged { tag: tag.to_owned(), version: stored.version, body: stored.body.slice_ref(body) };
        Ok(Some((layout, plain)))
    }

    /// The signature to read the value by. It is empty if only its hash is known.
    pub(crate) fn signature(&self) -> Signature {
        match self {
            Self::Signature(signature) => signature.clone(),
            Self::Hash(_) => Signature::default(),
        }
    }

    /// Checks a value that was read by [that](Self::signature). `own` is its signature in the reader's type.
    pub(crate) fn verify(&self, own: &Signature) -> Result<(), String> {
        match self {
            Self::Hash(hash) if *hash != xxh3_64(own.as_bytes()) => Err(format!(
                "it was stored without field names, by another type than `{own}`: give the new type a new version"
            )),
            _ => Ok(()),
        }
    }

    pub(crate) fn read<T: Wire>(&self, system: &System, body: &[u8]) -> Result<T, String> {
        let value = system.decode_signed(body, &self.signature()).map_err(|mismatch| mismatch.to_string())?;
        if let Self::Hash(_) = self {
            let (_, own) = system.encode_call_signed(&value).map_err(|error| error.to_string())?;
            self.verify(&own)?;
        }
        Ok(value)
    }
}

/// Ends the tag of such a value. No tag of a program has it.
pub(super) const WITH_LAYOUT: &str = "\0sig";

/// Under which number `wire.lock` keeps the shape of these.
#[expect(dead_code, reason = "read by `cargo xtask wire` from the sources")]
const FORMAT: u32 = 1;
