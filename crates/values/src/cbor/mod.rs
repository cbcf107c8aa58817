//! Values in CBOR (RFC 8949) with their field names, for stored values and for messages that postcard cannot carry.
//!
//! Structs are maps by field name. A variant is its name, or a map from its name to its contents. `None` and `()` are null.
//!
//! `cbor4ii` writes and reads the items. The mapping to serde is our own, because stored data needs more than the usual ones
//! give: `Some(None)` stays what it is, a variant is never read as one of another shape, the fields that a type ignores are
//! reported, and no value overflows the stack.

mod decode;
mod encode;
mod equality;
mod grown;
mod marks;
mod numbers;
mod order;
pub mod outline;
pub(crate) mod parts;
pub(crate) mod refusals;
mod variants;

use std::collections::BTreeSet;
use std::fmt;

use netcore::input::quote::shortened;

pub(crate) use self::decode::{Decoder, decode_into};
pub use self::decode::{decode, decode_exact, decode_grown, field_beyond, outline_of};
#[cfg(feature = "stored")]
pub(crate) use self::encode::sorted_with_capacity;
pub(crate) use self::encode::{Encoder, sorted, unsorted};
pub use self::encode::{encode, encode_as, encode_sorted, encode_unread};
pub(crate) use self::equality::take_head;
pub use self::equality::{same_items, same_value};
#[cfg(feature = "stored")]
pub(crate) use self::marks::marked_copy;
pub use self::marks::{Marked, with_marks};
pub(crate) use self::numbers::{has_decimal, is_long_decimal};
pub(crate) use self::order::{exact_length, sort_items};
pub use self::variants::{Differ, Variants, check_variants, check_variants_in, check_variants_with};
pub(crate) use self::variants::{Symmetry, check_read_back, digest_of_kinds};
#[cfg(feature = "stored")]
pub(crate) use self::variants::{check_encoding, check_pair};

/// What a type learns when it asks whether the format is human-readable. `Uuid` and `IpAddr` are then texts, as in JSON.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Form {
    /// Any release reads it. serde cannot read some types in it from a flattened, tagged or untagged part.
    #[default]
    Compact,
    /// It begins with tag 55799, which releases before 0.1.4 reject. A value that does not ask is the same in both forms, and has no tag.
    Readable,
}

impl Form {
    /// The form of an encoded value.
    #[must_use]
    pub fn of(cbor: &[u8]) -> Self {
        if cbor.starts_with(READABLE) { Self::Readable } else { Self::Compact }
    }

    /// The bytes that begin a value in this form.
    #[must_use]
    pub fn mark(self) -> &'static [u8] {
        if self == Self::Readable { READABLE } else { &[] }
    }
}

/// Why a value cannot be encoded or decoded. It names the field, and never shows the value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Error(Box<(Vec<&'static str>, String)>);

/// What a type has ignored of the value that it was decoded from.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Ignored {
    /// The names of the fields that their structs do not have.
    pub fields: BTreeSet<String>,
    /// One of them that is neither null nor the tag of its struct.
    pub with_value: Option<String>,
    /// There may be further ones, because a part was read without its type, as for `#[serde(flatten)]`.
    pub is_partial: bool,
    /// The form in which it was read. A value from JSON has no mark, and may still need the readable one.
    pub form: Form,
    /// The type may have given a field its default.
    pub lacks_fields: bool,
    /// If `is_partial`, the text keys of all maps that were not read as structs, one after the other in CBOR.
    map_keys: Vec<u8>,
    /// It has such a key, whether or not `is_partial`.
    pub has_map_keys: bool,
    /// serde has chosen the type of a part by its contents, as for an untagged enum. So that may not be the type that was written.
    pub may_differ: bool,
    /// It has an untagged enum outside any tagged or flattened part.
    pub has_untagged: bool,
    /// The name of such an enum that has two variants for the same items.
    twins: Option<&'static str>,
    /// The type has discarded an error, as a flattened `Option` does, and an untagged enum beyond its first variant.
    pub(crate) has_recovered: bool,
    /// The texts that their writer has marked as no strings, in the parts that were read without their types.
    pub marked: BTreeSet<String>,
    /// The numbers in such a part that a float may not hold.
    buffered_numbers: BTreeSet<numbers::Number>,
    /// The texts in such a part that a `Decimal` would round.
    long_decimals: Vec<String>,
}

impl Ignored {
    /// Whether a field with a value may have been ignored.
    pub(crate) fn may_have_dropped(&self) -> bool {
        self.with_value.is_some() || !self.map_keys.is_empty()
    }

    /// Whether the type has certainly read all fields.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.fields.is_empty() && !self.is_partial
    }

    /// The names of all fields that may have been ignored, also in the parts that were read without their types.
    #[must_use]
    pub fn candidates(&self) -> BTreeSet<&str> {
        self.fields.iter().map(String::as_str).chain(decode::texts(&self.map_keys)).collect()
    }
}

impl Error {
    #[cold]
    pub(crate) fn new(reason: impl fmt::Display) -> Self {
        refusals::note_error();
        Self(Box::new((Vec::new(), shortened(&reason.to_string()))))
    }

    #[cold]
    fn other_variant(type_name: &str) -> Self {
        let name = shortened(type_name.trim_start_matches('&'));
        Self(Box::new((Vec::new(), format!("`{name}` {OTHER_VARIANT}"))))
    }

    #[cold]
    pub(crate) fn rounded(type_name: &str) -> Self {
        Self::new(format_args!(
            "a number would be rounded to a float or a `Decimal` in `{type_name}`: read it as the type that has written it"
        ))
    }

    /// Whether the value would be read as another variant than was written.
    #[must_use]
    pub fn is_other_variant(&self) -> bool {
        self.0.1.ends_with(OTHER_VARIANT)
    }

    #[cold]
    fn within(mut self, field: &'static str) -> Self {
        if self.0.0.len() < PATH_MAX {
            self.0.0.insert(0, field);
        }
        self
    }
}

impl fmt::Display for Error {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &*self.0 {
            (path, reason) if path.is_empty() => formatter.write_str(reason),
            (path, reason) => write!(formatter, "`{}`: {reason}", path.join(".")),
        }
    }
}

impl std::error::Error for Error {}

impl serde::ser::Error for Error {
    fn custom<T: fmt::Display>(reason: T) -> Self {
        Self::new(reason)
    }
}

impl serde::de::Error for Error {
    fn custom<T: fmt::Display>(reason: T) -> Self {
        Self::new(reason)
    }

    fn invalid_type(item: serde::de::Unexpected<'_>, expected: &dyn serde::de::Expected) -> Self {
        let error = Self::new(format_args!("the value has another type than {expected}"));
        refusals::note_unexpected(item, expected, false);
        error
    }

    fn invalid_value(item: serde::de::Unexpected<'_>, expected: &dyn serde::de::Expected) -> Self {
        let error = Self::new(format_args!("the value does not fit {expected}"));
        refusals::note_unexpected(item, expected, true);
        error
    }

    fn unknown_variant(variant: &str, expected: &'static [&'static str]) -> Self {
        refusals::note_unknown_variant();
        Self::new(serde::de::value::Error::unknown_variant(variant, expected))
    }

    fn duplicate_field(field: &'static str) -> Self {
        let error = Self::new(format_args!("duplicate field `{field}`"));
        refusals::note_duplicate();
        error
    }
}

pub(crate) fn unmarked(cbor: &[u8]) -> &[u8] {
    cbor.strip_prefix(READABLE).unwrap_or(cbor)
}

/// Bounds a recursion by its levels, and by the stack that it has used. A debug build needs many times more for each level.
struct Depth {
    levels: usize,
    /// An address in the frame where it began.
    base: usize,
}

impl Depth {
    fn new() -> Self {
        Self { levels: 0, base: stack_address() }
    }

    #[inline]
    fn enter(&mut self) -> Result<(), Error> {
        if self.levels >= LEVELS_MAX
            || (self.levels >= SHALLOW && stack_address().abs_diff(self.base) > STACK_BYTES_MAX)
        {
            return Err(Error::new("the value is nested too deeply"));
        }
        self.levels += 1;
        Ok(())
    }

    #[inline]
    fn leave(&mut self) {
        self.levels -= 1;
    }
}

#[inline(never)]
fn stack_address() -> usize {
    let local = 0_u8;
    std::ptr::from_ref(std::hint::black_box(&local)).addr()
}

/// Ends an error about the size of a value in CBOR. serde writes a `Vec<u8>` as a list of numbers, and most of those take two bytes.
pub const BYTES_HINT: &str =
    " (a list of bytes, such as a `Vec<u8>`, counts up to twice: use `Bytes`, or base64 in JSON)";

/// Tag 55799, which other decoders skip.
const READABLE: &[u8] = b"\xD9\xD9\xF7";
const TRUE: u8 = 0xF5;
const NULL: u8 = 0xF6;
const BREAK: u8 = 0xFF;
/// The tag before the contents of a `Some` that would otherwise be read as a `None`. No other value has it, so it is
/// recognised without a type too.
const SOME: &[u8] = b"\xDAsome";

const OTHER_VARIANT: &str = "would be read as another variant than was written: declare the narrower variant of an untagged \
    enum first, or remove `untagged` or `flatten`";

const LEVELS_MAX: usize = 8_192;
const SHALLOW: usize = 16;
/// Half the stack of a worker.
const STACK_BYTES_MAX: usize = 1 << 20;
const PATH_MAX: usize = 8;

#[cfg(test)]
mod tests;
