//! Everything that this crate assumes of other crates and of the compiler, beyond their documented interfaces.
//!
//! Users do not have our lock file, so any of it may change under them. [`verify`] tests the rows of the first table when a store or
//! a table is opened, and a failure keeps it closed.
//!
//! | of | it is assumed that | a change would alter |
//! |---|---|---|
//! | serde | its buffer for untagged, tagged and flattened parts is named `Content` | signatures, marks, outlines |
//! | serde | it derives types named `__Visitor` and `__Field`, and wrappers that begin with `__` | signatures, the aliases of keys |
//! | serde | the visitor of an adjacent tag has `AdjacentlyTagged` in its name | outlines |
//! | serde | it writes a struct with a flattened part as a map without a length | which fields count as lost |
//! | serde | its own visitors are in `serde::` or `serde_core::` | signatures |
//! | serde | the errors of compound types begin with the words in `WORDINGS` | signatures |
//! | serde, `rust_decimal` | a string, a number, a `Decimal` and a name each report what they expect, in any words | signatures |
//! | serde | it writes an IPv6 socket address as `SocketAddr::V6` | the choice of the encoding |
//! | postcard | it answers `deserialize_any` with `UnsupportedDeserAny` | the choice of the encoding |
//! | `serde_json` | it writes a `RawValue` as a struct with a private name | the bytes of such a value |
//! | `rust_decimal` | it calls `serialize_str` itself, in another file than a `String` does. Its types are in `rust_decimal::`, and it has 96 bits and 28 places | marks, the checks of rounding |
//! | the compiler | `type_name` gives the paths of the standard library's types, such as `HashMap`, and a tuple its parentheses | the order of hash maps, signatures, the hashes of a workflow's calls |
//!
//! `vclock` reads a `RawValue` by the same private name, so that row covers it too.
//!
//! This crate does not link the libraries of the second table, so only its tests check them. The nightly gate runs those with the
//! newest versions. No change there alters the value that is read: a reader would only lack a check, or a range would be an error.
//!
//! | of | it is assumed that | a change would alter |
//! |---|---|---|
//! | chrono, jiff | they write a time with `collect_str`, through a type of their own | marks |
//! | uuid | it asks for the form, and then writes a text with hyphens | marks |
//! | bytes, chrono, uuid | their visitors reject a sample without a panic, and accept those of `sample_text` | which fields a signature calls optional |
//! | chrono, jiff, uuid | their types have the paths in `key_text` and `is_id_or_time_zone` | the order of dates beyond the years 0 to 9999, and whether a hand-written `impl SortKey` is checked |
//! | chrono, jiff | their types have the paths in `time_kind` | whether an import reads other spellings of their times |
//! | bytes, chrono, jiff, time, uuid | their types have the paths in `is_immutable_path` | whether a read encodes its state |
//! | the compiler | `type_name` has ` for ` in the path of a type within the `impl` of a trait | whether a read encodes its state |
//! | jiff, uuid | their errors have the words in `expects_id_or_time` | how long the search for rounded numbers takes |
//! | hash maps of other crates | they end in `HashMap` or `HashSet`, and a fixed hasher has a name in `needs_sorting` | the order of their entries |
//!
//! Workflow journals that began below version 6 of the store hash the JSON text of their inputs. They assume that each build prints
//! the text that their writer printed. No journal records which text that was, so only tests check the third table, for the versions in
//! our lock file. A change pauses such a run at the operation with that input. Later journals hash trees, and assume only the last row.
//!
//! | of | it is assumed that | a change would alter |
//! |---|---|---|
//! | `serde_json` | it prints a float with its shortest digits, and `1e16` as `1e+16`. Versions before 1.0.147 print `1e16` | the hashes of inputs with floats |
//! | `serde_json` | it reads an integer of more than 64 bits as a float. With `arbitrary_precision` it keeps the digits | the hashes of inputs with such integers |
//! | `serde_json` | it escapes only quotes, backslashes and control characters | the hashes of inputs with texts |
//! | `serde_json` | with `arbitrary_precision`, it writes a number as a struct with the name [`JSON_NUMBER`] | the hashes of inputs with a `serde_json::Value`, in such a build |

mod checks;

pub use self::checks::{Changed, verify};
use crate::cbor::Form;
use crate::signature::TimeKind;

/// Whether a type is serde's buffer. The compiler folds this where the name is a constant.
#[inline]
pub(crate) fn is_buffer(name: &str) -> bool {
    name.starts_with("serde") && (name.ends_with("Content") || name.ends_with("Content<'_>"))
}

/// Whether serde has derived this visitor for a type of the program.
pub(crate) fn is_derived_visitor(visitor: &str) -> bool {
    visitor.contains("::__Visitor") && !is_library_visitor(visitor)
}

/// Whether serde has derived it in an `impl Deserialize for` its value. With `remote` it reads the fields of another type.
pub(crate) fn is_own_derived_visitor(visitor: &str) -> bool {
    is_derived_visitor(visitor) && visitor.contains(" for ")
}

/// Whether this is the enum that serde derives for the names of fields or variants. A name and its aliases are one variant of it.
pub(crate) fn is_derived_name(type_name: &str) -> bool {
    type_name.ends_with("::__Field")
}

/// Whether serde has derived this type for an attribute such as `with`.
pub(crate) fn is_derived_wrapper(type_name: &str) -> bool {
    type_name.contains("::__")
}

/// Whether this visitor reads the tag of an enum with `tag` and `content`.
pub(crate) fn reads_adjacent_tag(visitor: &str) -> bool {
    visitor.contains("AdjacentlyTagged")
}

/// Whether this visitor rejects an unfit sample without a panic or another effect.
pub(crate) fn is_library_visitor(visitor: &str) -> bool {
    ["serde::", "serde_core::", "serde_json::", "bytes::", "chrono::", "rust_decimal::", "uuid::"]
        .iter()
        .any(|library| visitor.starts_with(library))
}

/// A text that this visitor is likely to accept. Signatures have the compact form, so its samples never change.
pub(crate) fn sample_text(visitor: &str, form: Form) -> &'static str {
    let of_readable_form = [
        ("SocketAddrV6", "[::1]:1"),
        ("SocketAddr", "127.0.0.1:1"),
        ("Ipv6Addr", "::1"),
        ("ip_addr", "127.0.0.1"),
        ("uuid::", "00000000-0000-0000-0000-000000000000"),
    ];
    match visitor.rsplit("::").next() {
        Some("DateTimeVisitor") => "2000-01-01T00:00:00Z",
        Some("NaiveDateVisitor") => "2000-01-01",
        _ if form == Form::Compact => "1",
        _ => of_readable_form.iter().find(|(name, _)| visitor.contains(name)).map_or("1", |(_, text)| text),
    }
}

/// What a compound type is, by the first words of what it expects. The rest has its name or its length.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Wording {
    Boolean,
    /// Or an array.
    List,
    Map,
    Tuple,
    Unit,
    Struct,
    /// One that is externally tagged, within serde's buffer.
    Enum,
}

const WORDINGS: [(&str, Wording); 9] = [
    ("a boolean", Wording::Boolean),
    ("a sequence", Wording::List),
    ("an array", Wording::List),
    ("a map", Wording::Map),
    ("a tuple", Wording::Tuple),
    ("tuple", Wording::Tuple),
    ("unit", Wording::Unit),
    ("struct", Wording::Struct),
    ("string or map", Wording::Enum),
];

impl Wording {
    pub(crate) fn of(expected: &str) -> Option<Self> {
        WORDINGS.iter().find(|(words, _)| expected.starts_with(words)).map(|(_, wording)| *wording)
    }

    pub(crate) fn is_collection(self) -> bool {
        matches!(self, Self::List | Self::Map)
    }

    pub(crate) fn rejects_numbers(self) -> bool {
        self != Self::Enum
    }

    /// Whether it reads no map, no number and no text.
    pub(crate) fn rejects_maps_and_scalars(self) -> bool {
        matches!(self, Self::Boolean | Self::List | Self::Tuple | Self::Unit)
    }
}

/// Whether a type that expects this is a UUID, or a time of jiff. Both parse bytes, unlike a `String` or a time of chrono.
pub(crate) fn expects_id_or_time(expected: &str) -> bool {
    let of_jiff = [
        "a date string",
        "a datetime string",
        "a signed duration string",
        "a span duration string",
        "a time string",
        "a timestamp string",
        "a zoned datetime string",
        "an ISO 8601 week date string",
        "an unsigned duration string",
    ];
    expected.contains("UUID string") || of_jiff.contains(&expected)
}

/// What a variant of an untagged enum expects, without the name that a unit or tuple variant adds.
pub(crate) fn without_variant(expected: &str) -> &str {
    expected.split_once(" variant ").map_or(expected, |(kind, _)| kind)
}

/// The names of the enum and the variant. Its scope is lost in the compact form.
pub(crate) const SOCKET_V6: (&str, &str) = ("SocketAddr", "V6");

/// The name of the struct, and of its field, as which `serde_json` writes a `RawValue`.
pub const RAW_JSON: &str = "$serde_json::private::RawValue";

/// The name of the struct, and of its field, as which `serde_json` writes the digits of a number with `arbitrary_precision`.
pub const JSON_NUMBER: &str = "$serde_json::private::Number";

/// Whether this visitor reads a `Decimal`. The compiler folds this where the name is a constant.
#[inline]
pub(crate) fn reads_decimal(visitor: &str) -> bool {
    visitor.starts_with("rust_decimal")
}

/// What the text of this type consists of, if it is a date or a time.
pub(crate) fn time_kind(type_name: &str) -> Option<TimeKind> {
    let path = type_name.split('<').next()?;
    match (path.split("::").next()?, path.rsplit("::").next()?) {
        ("chrono", "NaiveDate") | ("jiff", "Date") => Some(TimeKind::Date),
        ("chrono", "NaiveDateTime") | ("jiff", "DateTime") => Some(TimeKind::Local),
        ("chrono", "DateTime") | ("jiff", "Timestamp") => Some(TimeKind::Instant),
        _ => None,
    }
}

/// Whether this type is a `Decimal`, or has one among its parameters.
pub(crate) fn names_decimal(type_name: &str) -> bool {
    type_name.contains("rust_decimal::")
}

pub(crate) const DECIMAL_PLACES_MAX: usize = 28;
pub(crate) const DECIMAL_MAX: u128 = (1 << 96) - 1;

/// Whether the `Display` of this type writes a date or a time.
pub(crate) fn displays_time(type_name: &str) -> bool {
    type_name.contains("chrono::") || type_name.contains("jiff::")
}

/// Whether this type is itself an id, an address, a number or a time, and so no untagged enum.
pub(crate) fn is_parsed_type(type_name: &str) -> bool {
    ["uuid::", "core::net::", "rust_decimal::", "chrono::", "jiff::"]
        .iter()
        .any(|library| type_name.trim_start_matches('&').starts_with(library))
}

/// Whether this type may be a reference, a `Box` or an `Arc`, whose size says nothing about its contents.
#[inline]
pub(crate) fn may_be_pointer(type_name: &str) -> bool {
    type_name.starts_with('&') || type_name.starts_with("alloc::")
}

/// Whether this path names a type that a shared reference cannot change, apart from its parameters.
pub(crate) fn is_immutable_path(path: &str) -> bool {
    let known = [
        "alloc::borrow::Cow",
        "alloc::boxed::",
        "alloc::collections::",
        "alloc::string::",
        "alloc::sync::Arc",
        "alloc::vec::",
        "bytes::bytes::",
        "chrono::",
        "core::marker::",
        "core::net::",
        "core::num::",
        "core::ops::range::",
        "core::option::",
        "core::result::",
        "core::time::",
        "jiff::",
        "rust_decimal::",
        "serde_json::",
        "std::collections::",
        "std::path::",
        "std::time::",
        "time::",
        "uuid::",
    ];
    // Only scalars, lifetimes and the lengths of arrays have no module.
    !path.contains("::") || known.iter().any(|module| path.starts_with(module))
}

/// The type behind any number of `Box`es and `Arc`s.
pub(crate) fn without_pointers(type_name: &str) -> &str {
    let contents = ["alloc::boxed::Box<", "alloc::sync::Arc<"]
        .iter()
        .find_map(|pointer| type_name.strip_prefix(pointer)?.strip_suffix('>'));
    contents.map_or(type_name, without_pointers)
}

pub(crate) fn contents_of_option(type_name: &str) -> Option<&str> {
    type_name.strip_prefix("core::option::Option<")?.strip_suffix('>')
}

/// Its variants are one value.
pub(crate) fn is_cow(type_name: &str) -> bool {
    type_name.starts_with("alloc::borrow::Cow")
}

/// Whether the order of this collection may differ between equal values.
fn is_hashed(type_name: &str) -> bool {
    let path = type_name.split('<').next().unwrap_or_default();
    (path.ends_with("HashMap") || path.ends_with("HashSet")) && !path.contains("Linked")
}

/// A collection with a fixed hasher is not sorted, because the receipts of earlier releases have its own order.
///
/// The compiler folds this for a `Vec` or a `BTreeMap`, of which each element of a long list may have its own.
#[inline]
pub(crate) fn needs_sorting(type_name: &str) -> bool {
    !type_name.starts_with("&alloc::")
        && is_hashed(type_name)
        && !["BuildHasherDefault<", "FxBuildHasher", "FixedState"]
            .iter()
            .any(|fixed| type_name.contains(fixed))
}

/// How the texts of a library's type sort as a key.
#[cfg(feature = "stored")]
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum KeyText {
    /// A date, or a time that has no offset or is always in UTC.
    Calendar { has_long_years: bool },
    /// As its values do.
    Sorted,
}

/// `Ulid` and `Url` are known by their public names, and document their order.
#[cfg(feature = "stored")]
pub(crate) fn key_text(type_name: &str) -> Option<KeyText> {
    let known: [(&str, &[&str], KeyText); 7] = [
        (
            "chrono::",
            &["::Utc>", "::NaiveDate", "::NaiveDateTime"],
            KeyText::Calendar { has_long_years: true },
        ),
        ("jiff::", &["::Timestamp", "::Date", "::DateTime"], KeyText::Calendar { has_long_years: false }),
        ("chrono::", &["::NaiveTime"], KeyText::Sorted),
        ("jiff::", &["::Time"], KeyText::Sorted),
        ("ulid::", &["::Ulid"], KeyText::Sorted),
        ("url::", &["::Url"], KeyText::Sorted),
        ("uuid::", &[""], KeyText::Sorted),
    ];
    let is = |library, ends: &[&str]| {
        type_name.starts_with(library) && ends.iter().any(|end| type_name.ends_with(end))
    };
    known.into_iter().find(|(library, ends, _)| is(*library, ends)).map(|(_, _, text)| text)
}

/// Whether this part of a key's type adds no order of its own.
#[cfg(feature = "stored")]
pub(crate) fn is_id_or_time_zone(type_name: &str) -> bool {
    type_name == "uuid::Uuid" || type_name.starts_with("chrono::offset::")
}
