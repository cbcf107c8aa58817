//! A signature as a graph, its bytes and its text. A recursive type is a cycle.
//!
//! ```text
//! signature  reference, then each compound node in the order of its first reference
//! reference  varint: the kind of a node without parts, or 32 + the number of a compound node
//! node       kind u8 (+ 128 if it is open), count varint, parts
//! part       a reference; in a struct or enum it follows:
//!            varint (index × 4 + 2 if optional + 1 if it has aliases), [count of aliases], each name after its length
//! ```
//!
//! These bytes are sent and stored, so they never change.

use std::ops::{Index, IndexMut};

use crate::varint;

#[derive(Debug)]
pub(crate) struct Layout<'a> {
    pub(super) nodes: Vec<Node<'a>>,
    pub(super) root: Id,
}

/// A position in [`Layout::nodes`].
pub(super) type Id = usize;

#[derive(Debug)]
pub(crate) struct Node<'a> {
    pub(super) kind: Kind,
    /// A struct ignores unknown fields, or an enum has a variant for unknown names.
    pub(super) is_open: bool,
    pub(super) parts: Vec<Part<'a>>,
}

/// An element, a field or a variant.
#[derive(Debug, Clone, Default)]
pub(super) struct Part<'a> {
    /// serde does not say which of several are aliases.
    pub(super) names: Vec<&'a str>,
    /// The number of a variant in postcard.
    pub(super) index: u32,
    /// A field has a default.
    pub(super) is_optional: bool,
    pub(super) of: Id,
}

macro_rules! kinds {
    ($($(#[$doc:meta])* $kind:ident $text:literal,)*) => {
        /// Their positions are their codes.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub(super) enum Kind {
            $($(#[$doc])* $kind,)*
        }

        impl Kind {
            pub(super) const ALL: &[Self] = &[$(Self::$kind),*];

            pub(super) fn text(self) -> &'static str {
                match self {
                    $(Self::$kind => $text,)*
                }
            }
        }
    };
}

kinds! {
    /// The value has no such part, as in an empty list, or the type does not reveal it.
    Unknown "_",
    /// The type looks at the data first, as `Decimal` and tagged enums do.
    Any "any",
    /// The contents of a unit variant.
    Bare "no contents",
    Unit "()",
    Bool "bool",
    U8 "u8", U16 "u16", U32 "u32", U64 "u64", U128 "u128",
    I8 "i8", I16 "i16", I32 "i32", I64 "i64", I128 "i128",
    F32 "f32", F64 "f64",
    Char "char", Text "String", Bytes "bytes",
    Option "Option", List "list", Map "map", Tuple "tuple", Struct "struct", Enum "enum",
    /// A value that has parts of different types in one place. Only its names and kinds are listed.
    Mixed "mixed",
    /// Like `Any`, with the names of the [variants](super::untagged) whose order counts.
    Untagged "untagged",
}

impl Kind {
    pub(super) fn is_compound(self) -> bool {
        self >= Self::Option
    }

    pub(super) fn has_names(self) -> bool {
        self >= Self::Struct
    }

    /// The number of its parts, if that is fixed.
    pub(super) fn arity(self) -> Option<usize> {
        match self {
            Self::Option | Self::List => Some(1),
            Self::Map => Some(2),
            _ => None,
        }
    }
}

impl<'a> Part<'a> {
    pub(super) fn name(&self) -> &'a str {
        self.names.first().copied().unwrap_or_default()
    }

    pub(super) fn shares_name(&self, other: &Part<'_>) -> bool {
        self.names.iter().any(|name| other.names.contains(name))
    }
}

impl Node<'_> {
    pub(super) fn new(kind: Kind) -> Self {
        Self { kind, is_open: false, parts: vec![Part::default(); kind.arity().unwrap_or(0)] }
    }
}

impl Default for Layout<'_> {
    fn default() -> Self {
        Self { nodes: vec![Node::new(Kind::Unknown)], root: UNKNOWN }
    }
}

impl<'a> Layout<'a> {
    pub(super) fn add(&mut self, kind: Kind) -> Id {
        self.nodes.push(Node::new(kind));
        self.nodes.len() - 1
    }

    pub(super) fn to_bytes(&self) -> Vec<u8> {
        let mut numbers = vec![None; self.nodes.len()];
        let mut reference = |id: Id, order: &mut Vec<Id>| {
            if !self[id].kind.is_compound() {
                return self[id].kind as u64;
            }
            *numbers[id].get_or_insert_with(|| {
                order.push(id);
                (FIRST_COMPOUND + order.len() - 1) as u64
            })
        };
        let mut bytes = Vec::new();
        let mut order = Vec::new();
        varint::put_number(&mut bytes, reference(self.root, &mut order));
        let mut next = 0;
        while let Some(&id) = order.get(next) {
            let node = &self[id];
            bytes.push(node.kind as u8 | if node.is_open { OPEN } else { 0 });
            varint::put_number(&mut bytes, node.parts.len() as u64);
            for part in &node.parts {
                if node.kind.has_names() {
                    put_names(&mut bytes, part);
                }
                varint::put_number(&mut bytes, reference(part.of, &mut order));
            }
            next += 1;
        }
        bytes
    }

    /// `None` if they are empty or malformed.
    pub(super) fn from_bytes(mut bytes: &'a [u8]) -> Option<Self> {
        if bytes.len() > BYTES_MAX {
            return None;
        }
        // The nodes without parts come first, so that a reference is an id.
        let mut nodes = Vec::from_iter(Kind::ALL[..Kind::Option as usize].iter().copied().map(Node::new));
        nodes.resize_with(FIRST_COMPOUND, || Node::new(Kind::Unknown));
        let root = take_id(&mut bytes)?;
        while let Some(head) = varint::take_byte(&mut bytes) {
            let kind = *Kind::ALL.get(usize::from(head & !OPEN)).filter(|kind| kind.is_compound())?;
            let mut parts = Vec::new();
            for _ in 0..varint::take_number(&mut bytes)? {
                let part = if kind.has_names() { take_names(&mut bytes)? } else { Part::default() };
                parts.push(Part { of: take_id(&mut bytes)?, ..part });
            }
            if kind.arity().is_some_and(|arity| arity != parts.len()) {
                return None;
            }
            nodes.push(Node { kind, is_open: head & OPEN != 0, parts });
        }
        let last = nodes.iter().flat_map(|node| &node.parts).map(|part| part.of).fold(root, Id::max);
        (last < nodes.len()).then_some(Self { nodes, root })
    }

    /// Such as `{cents: u64, tags: [String], state: Open | Closed(u8)}`.
    pub(super) fn text(&self) -> String {
        let mut text = String::new();
        self.write(self.root, &mut Vec::new(), &mut text);
        if let Some((end, _)) = text.char_indices().find(|(at, _)| *at >= TEXT_BYTES_MAX) {
            text.replace_range(end.., "…");
        }
        text
    }

    fn write(&self, id: Id, within: &mut Vec<Id>, text: &mut String) {
        if within.contains(&id) || text.len() > TEXT_BYTES_MAX {
            return text.push('…');
        }
        let node = &self[id];
        let [open, between, close] = match node.kind {
            Kind::Option => ["Option<", "", ">"],
            Kind::List => ["[", "", "]"],
            Kind::Map => ["Map<", ", ", ">"],
            Kind::Tuple => ["(", ", ", ")"],
            Kind::Struct => ["{", ", ", "}"],
            Kind::Enum => ["", " | ", ""],
            Kind::Mixed => ["mixed(", ", ", ")"],
            Kind::Untagged => ["untagged(", " | ", ")"],
            kind => return text.push_str(kind.text()),
        };
        within.push(id);
        text.push_str(open);
        for (position, part) in node.parts.iter().enumerate() {
            text.push_str(if position == 0 { "" } else { between });
            text.extend(part.names.join("/").escape_debug());
            let [before, after] = match (node.kind, self[part.of].kind) {
                (Kind::Mixed | Kind::Untagged, _) | (_, Kind::Bare) => continue,
                (Kind::Struct, _) => [": ", ""],
                (Kind::Enum, contents) if !matches!(contents, Kind::Tuple | Kind::Struct) => ["(", ")"],
                _ => ["", ""],
            };
            text.push_str(before);
            self.write(part.of, within, text);
            text.push_str(after);
        }
        text.push_str(close);
        within.pop();
    }
}

impl<'a> Index<Id> for Layout<'a> {
    type Output = Node<'a>;

    fn index(&self, id: Id) -> &Node<'a> {
        &self.nodes[id]
    }
}

impl IndexMut<Id> for Layout<'_> {
    fn index_mut(&mut self, id: Id) -> &mut Self::Output {
        &mut self.nodes[id]
    }
}

fn put_names(bytes: &mut Vec<u8>, part: &Part<'_>) {
    let aliases = part.names.len() - 1;
    varint::put_number(
        bytes,
        u64::from(part.index) << 2 | u64::from(part.is_optional) << 1 | u64::from(aliases > 0),
    );
    if aliases > 0 {
        varint::put_number(bytes, aliases as u64);
    }
    for name in &part.names {
        varint::put_bytes(bytes, name.as_bytes());
    }
}

fn take_names<'a>(bytes: &mut &'a [u8]) -> Option<Part<'a>> {
    let head = varint::take_number(bytes)?;
    let aliases = if head & 1 == 0 { 0 } else { varint::take_number(bytes)? };
    let mut names = Vec::new();
    for _ in 0..=aliases {
        names.push(str::from_utf8(varint::take_bytes(bytes)?).ok()?);
    }
    Some(Part { names, index: u32::try_from(head >> 2).ok()?, is_optional: head & 2 != 0, of: UNKNOWN })
}

fn take_id(bytes: &mut &[u8]) -> Option<Id> {
    let id = Id::try_from(varint::take_number(bytes)?).ok()?;
    (!(Kind::Option as usize..FIRST_COMPOUND).contains(&id)).then_some(id)
}

/// The first node of every layout.
pub(super) const UNKNOWN: Id = 0;
const FIRST_COMPOUND: usize = 32;
const OPEN: u8 = 0x80;
/// Some thousand fields. It bounds the memory for a peer's signature. A longer one is accepted only if it equals the reader's.
const BYTES_MAX: usize = 64 << 10;
/// Two of them and a reason fit into a refusal.
const TEXT_BYTES_MAX: usize = 300;
