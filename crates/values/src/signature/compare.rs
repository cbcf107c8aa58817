//! Compares the layout of a writer with that of a reader, for both ways to read a value.

use std::collections::BTreeSet;

use netcore::input::quote::shortened;

use super::layout::{Id, Kind, Layout, Node, Part};
use super::untagged::are_reordered;

/// The reader gives the writer's postcard the same meaning, as far as both are known.
#[derive(Debug, Default)]
pub(super) struct Agreement {
    /// The writer has a part that the reader does not reveal.
    pub(super) is_reader_unknown: bool,
    pub(super) is_writer_unknown: bool,
    /// The writer has this variant after the reader's last one.
    pub(super) appended: Option<String>,
}

/// What speaks against reading by names. Each is a reason for an error.
#[derive(Debug, Default)]
pub(super) struct Objections {
    /// Some values would fail.
    pub(super) unfit: Option<String>,
    /// As in an [`Agreement`].
    pub(super) appended: Option<String>,
    /// A default could replace a value.
    pub(super) renamed: Option<String>,
    /// The variants that `#[serde(other)]` would take, although they were not appended.
    pub(super) caught: Vec<String>,
    /// Elements or variants without names could change places.
    pub(super) swapped: Option<String>,
}

pub(super) fn by_position(written: &Layout<'_>, read: &Layout<'_>) -> Option<Agreement> {
    Walk::new(written, read, (written.root, read.root)).by_position()
}

pub(super) fn by_names(written: &Layout<'_>, read: &Layout<'_>) -> Objections {
    Walk::new(written, read, (written.root, read.root)).by_names()
}

pub(super) fn differ_only_in_names(written: &Layout<'_>, read: &Layout<'_>) -> bool {
    let walk = Walk { ignores_names: true, ..Walk::new(written, read, (written.root, read.root)) };
    walk.by_position().is_some_and(|agreement| agreement.appended.is_none())
}

/// Visits each pair of nodes once, so that it ends for recursive types.
struct Walk<'a> {
    written: &'a Layout<'a>,
    read: &'a Layout<'a>,
    pending: Vec<(Id, Id)>,
    seen: BTreeSet<(Id, Id)>,
    ignores_names: bool,
}

impl<'a> Walk<'a> {
    fn new(written: &'a Layout<'a>, read: &'a Layout<'a>, first: (Id, Id)) -> Self {
        Self { written, read, pending: vec![first], seen: BTreeSet::from([first]), ignores_names: false }
    }

    fn push(&mut self, written: Id, read: Id) {
        if self.seen.insert((written, read)) {
            self.pending.push((written, read));
        }
    }

    fn push_parts(&mut self, written: &Node<'_>, read: &Node<'_>) {
        for (written, read) in written.parts.iter().zip(&read.parts) {
            self.push(written.of, read.of);
        }
    }

    fn by_position(mut self) -> Option<Agreement> {
        let mut agreement = Agreement::default();
        while let Some((written_id, read_id)) = self.pending.pop() {
            let (written, read) = (&self.written[written_id], &self.read[read_id]);
            match (written.kind, read.kind) {
                _ if are_reordered(written, read) => return None,
                (Kind::Unknown, _) | (Kind::Any | Kind::Untagged, Kind::Any | Kind::Untagged) => {
                    agreement.is_writer_unknown = true;
                }
                (_, Kind::Unknown) => agreement.is_reader_unknown = true,
                (Kind::Bytes, Kind::List) if self.read[read.parts[0].of].kind == Kind::U8 => {}
                (Kind::List, Kind::Bytes) if self.written[written.parts[0].of].kind == Kind::U8 => {}
                (Kind::Enum, Kind::Enum) => {
                    for variant in &written.parts {
                        match read.parts.iter().find(|other| self.is_same_part(variant, other)) {
                            Some(other) if other.index == variant.index => self.push(variant.of, other.of),
                            None if is_appended(variant, read) => {
                                agreement.appended = Some(lacks_variant(variant));
                            }
                            _ => return None,
                        }
                    }
                }
                _ if self.have_same_parts(written, read) => self.push_parts(written, read),
                // A struct of one field has the bytes of a newtype. With equally many on both sides, the field was renamed.
                _ => match wrappers(self.written, written_id).cmp(&wrappers(self.read, read_id)) {
                    std::cmp::Ordering::Greater => self.push(written.parts[0].of, read_id),
                    std::cmp::Ordering::Less => self.push(written_id, read.parts[0].of),
                    std::cmp::Ordering::Equal => return None,
                },
            }
        }
        Some(agreement)
    }

    fn by_names(mut self) -> Objections {
        let mut objections = Objections::default();
        let mut further = None;
        let mut missing = None;
        while let Some((written_id, read_id)) = self.pending.pop() {
            let (written, read) = (&self.written[written_id], &self.read[read_id]);
            match (written.kind, read.kind) {
                _ if are_reordered(written, read) => {
                    objections.swapped =
                        Some("the variants of an untagged enum have changed places".to_owned());
                }
                (Kind::Unknown, _) | (_, Kind::Unknown | Kind::Any | Kind::Untagged) => {}
                (Kind::Enum, Kind::Enum) => self.variants(written, read, &mut objections),
                (Kind::Struct, Kind::Struct) => {
                    for field in &written.parts {
                        match read.parts.iter().find(|other| knows(other, field)) {
                            Some(other) => self.push(field.of, other.of),
                            None if read.is_open => further = Some(field),
                            None => {
                                objections.unfit =
                                    Some(format!("the reader has no field `{}`", shown(field)));
                            }
                        }
                    }
                    for field in read
                        .parts
                        .iter()
                        .filter(|field| !written.parts.iter().any(|other| knows(field, other)))
                    {
                        missing = Some(field);
                        if !field.is_optional {
                            objections.unfit = Some(format!("the writer has no field `{}`", shown(field)));
                        }
                    }
                }
                (one, other) if one == other && written.parts.len() == read.parts.len() => {
                    if one == Kind::Tuple && self.are_swapped(&written.parts, &read.parts) {
                        objections.swapped =
                            Some("the elements of a tuple may have changed places".to_owned());
                    }
                    self.push_parts(written, read);
                }
                (one, Kind::Option) if one != Kind::Bare => self.push(written_id, read.parts[0].of),
                (one, other) if always_fits(one, other) => {}
                (one, other) => {
                    objections.unfit = Some(format!(
                        "the writer's `{}` may not fit the reader's `{}`",
                        one.text(),
                        other.text()
                    ));
                }
            }
        }
        if let Some((further, missing)) = further.zip(missing) {
            objections.renamed =
                Some(format!("`{}` and `{}` may be one field", shown(further), shown(missing)));
        }
        objections
    }

    fn variants(&mut self, written: &Node<'_>, read: &Node<'_>, objections: &mut Objections) {
        for variant in &written.parts {
            match read.parts.iter().find(|other| knows(other, variant)) {
                Some(other) => self.push(variant.of, other.of),
                // The variant for unknown names is the last one, and has no contents.
                None if read.is_open
                    && variant.index as usize + 1 >= read.parts.len()
                    && self.written[variant.of].kind == Kind::Bare => {}
                None if is_appended(variant, read) => objections.appended = Some(lacks_variant(variant)),
                None => {
                    objections.renamed = Some(lacks_variant(variant));
                    if read.is_open {
                        let is_unknown =
                            |name: &&str| !read.parts.iter().any(|other| other.names.contains(name));
                        objections
                            .caught
                            .extend(variant.names.iter().copied().filter(is_unknown).map(str::to_owned));
                    }
                }
            }
        }
    }

    /// Whether an element that has changed its type would fit in the place of another.
    fn are_swapped(&self, written: &[Part<'_>], read: &[Part<'_>]) -> bool {
        let agree = |from: usize, to: usize| {
            Walk::new(self.written, self.read, (written[from].of, read[to].of)).by_position().is_some()
        };
        let has_moved =
            |from| (0..read.len()).any(|to| agree(from, to) && (agree(to, from) || !agree(to, to)));
        (0..written.len()).any(|from| !agree(from, from) && has_moved(from))
    }

    /// Names count only if both sides have them.
    fn have_same_parts(&self, written: &Node<'_>, read: &Node<'_>) -> bool {
        let is_record = |kind| matches!(kind, Kind::Bare | Kind::Unit | Kind::Tuple | Kind::Struct);
        let have_names = written.kind.has_names() && read.kind.has_names();
        (written.kind == read.kind || (is_record(written.kind) && is_record(read.kind)))
            && written.parts.len() == read.parts.len()
            && (!have_names
                || written.parts.iter().zip(&read.parts).all(|(one, other)| self.is_same_part(one, other)))
    }

    fn is_same_part(&self, one: &Part<'_>, other: &Part<'_>) -> bool {
        if self.ignores_names { one.index == other.index } else { one.shares_name(other) }
    }
}

/// How many structs or tuples of one field are nested here.
fn wrappers(layout: &Layout<'_>, id: Id) -> usize {
    let inner = |id: &Id| match &layout[*id] {
        Node { kind: Kind::Tuple | Kind::Struct, parts, .. } if parts.len() == 1 => Some(parts[0].of),
        _ => None,
    };
    std::iter::successors(inner(&id), inner).take(WRAPPERS_MAX).count()
}

/// The writer may use any of its names.
fn knows(read: &Part<'_>, written: &Part<'_>) -> bool {
    written.names.iter().all(|name| read.names.contains(name))
}

fn is_appended(variant: &Part<'_>, read: &Node<'_>) -> bool {
    read.parts.iter().all(|other| other.index < variant.index)
}

fn always_fits(written: Kind, read: Kind) -> bool {
    match (range(written), range(read)) {
        (Some((is_signed, bits)), Some((takes_sign, room))) => bits <= room && (takes_sign || !is_signed),
        (Some((_, bits)), None) => read == Kind::F64 && bits <= f64::MANTISSA_DIGITS,
        // A tagged enum or a flattened struct may well fit a compound type, and a `Decimal` is a text.
        _ if matches!(written, Kind::Any | Kind::Untagged) => read >= Kind::Text,
        _ => matches!((written, read), (Kind::F32, Kind::F64) | (Kind::Char, Kind::Text)),
    }
}

/// Whether an integer is signed, and its bits without the sign.
fn range(kind: Kind) -> Option<(bool, u32)> {
    let bits = |first: Kind| 8 << (kind as u32 - first as u32);
    match kind {
        Kind::U8 | Kind::U16 | Kind::U32 | Kind::U64 | Kind::U128 => Some((false, bits(Kind::U8))),
        Kind::I8 | Kind::I16 | Kind::I32 | Kind::I64 | Kind::I128 => Some((true, bits(Kind::I8) - 1)),
        _ => None,
    }
}

fn lacks_variant(variant: &Part<'_>) -> String {
    format!("the reader has no variant `{}`", shown(variant))
}

fn shown(part: &Part<'_>) -> String {
    shortened(&part.names.join("/"))
}

/// A peer's signature may have a cycle of them.
const WRAPPERS_MAX: usize = 16;
