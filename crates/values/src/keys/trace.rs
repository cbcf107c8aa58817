//! Reads a stored key as its type, and notes what the type makes of each part.
//!
//! The bytes do not tell a variant or a `Decimal` from a text, and have no sign of a `Reverse`.

use std::any::type_name;
use std::cell::{Cell, RefCell};
use std::fmt::Display;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::marker::PhantomData;
use std::ops::Range;

use bytes::Bytes;
use serde::de::value::StrDeserializer;
use serde::de::{self, DeserializeOwned, DeserializeSeed, Deserializer, Expected, Unexpected, Visitor};

use super::contents_of;
use super::ordered;
use super::sorting::{AsStored, Descending, Wrapped, inverted};
use crate::assumptions::{is_derived_name, is_derived_visitor};
use crate::stored::Tree;

/// The parts of a key, as far as its type has read it.
#[derive(Default)]
pub(super) struct Trace {
    /// In the order of their ends.
    pub(super) parts: Vec<Part>,
    /// The end of the last element that its type has accepted.
    pub(super) accepted: usize,
    pub(super) failure: Option<Failure>,
}

pub(super) struct Part {
    /// Where it lies in the key.
    pub(super) bytes: Range<usize>,
    /// How many `Descending` are around it.
    inversions: usize,
    pub(super) role: Role,
}

pub(super) enum Role {
    /// A number, a boolean or bytes.
    Scalar(Tree),
    Text(Text),
    Name(Name),
    /// The contents of a `Reverse`.
    Reversed,
}

pub(super) struct Text {
    pub(super) text: String,
    /// The type of the element, and the type from which that is converted.
    pub(super) types: [&'static str; 2],
    /// The element has the layout of a string, so it is one or wraps one.
    pub(super) is_kept: bool,
}

/// The name of a variant or a field.
pub(super) struct Name {
    pub(super) text: String,
    pub(super) owner: &'static str,
    /// All that its owner reads, in the order of declaration and with aliases.
    pub(super) known: &'static [&'static str],
    /// It is equal for a name and its aliases. `None` unless serde has derived the owner.
    pub(super) identity: Option<u64>,
    /// Where its variant begins in the key. `None` for a field.
    pub(super) variant: Option<usize>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum Failure {
    #[error("the key has another structure")]
    Structure,
    /// Such as a number that is too large, or a variant of a later build.
    #[error("the type does not have this value")]
    Value,
}

/// Call it in the scope of a system. Any bytes may follow the key.
pub(super) fn trace<K: DeserializeOwned>(key: &[u8]) -> Trace {
    let Some((elements, _)) = ordered::split(key) else { return Trace::default() };
    let trace = RefCell::default();
    let reader = Reader { is_whole: true, ..Reader::new(&trace, Tree::List(elements), 0, 0) };
    // The offsets of parts hold only for bytes that `ordered` has written.
    if !key.starts_with(&ordered::element(&reader.tree)[1..]) {
        return Trace::default();
    }
    let failure = reader.read(PhantomData::<K>).err();
    Trace { failure, ..trace.into_inner() }
}

impl Part {
    /// If it is a float that is zero, that float with a plus and with a minus.
    pub(super) fn zeros(&self) -> Option<[Tree; 2]> {
        match self.role {
            Role::Scalar(Tree::F32(bits)) if bits << 1 == 0 => Some([0, 1 << 31].map(Tree::F32)),
            Role::Scalar(Tree::F64(bits)) if bits << 1 == 0 => Some([0, 1 << 63].map(Tree::F64)),
            _ => None,
        }
    }

    /// These bytes as they would be stored at its place.
    pub(super) fn stored(&self, bytes: &[u8]) -> Vec<u8> {
        stored(bytes.to_vec(), self.inversions)
    }

    /// The key with another element at its place.
    pub(super) fn replaced(&self, key: &[u8], element: &Tree) -> Bytes {
        let element = self.stored(&ordered::element(element));
        [&key[..self.bytes.start], &element, &key[self.bytes.end..]].concat().into()
    }
}

fn stored(bytes: Vec<u8>, inversions: usize) -> Vec<u8> {
    (0..inversions).fold(bytes, |bytes, _| ordered::escaped(&inverted(&bytes)).collect())
}

struct Reader<'a> {
    trace: &'a RefCell<Trace>,
    tree: Tree,
    start: usize,
    inversions: usize,
    /// `tree` lists the elements of the key, which may stand for a tuple or for the only one.
    is_whole: bool,
    type_name: &'static str,
    is_like_string: bool,
    /// How many `Descending` have yet to ask for the form. In the readable one they pass the reader on to their contents.
    unwrapped: Cell<usize>,
}

impl<'a> Reader<'a> {
    fn new(trace: &'a RefCell<Trace>, tree: Tree, start: usize, inversions: usize) -> Self {
        let unwrapped = Cell::new(0);
        Self {
            trace,
            tree,
            start,
            inversions,
            is_whole: false,
            type_name: "",
            is_like_string: false,
            unwrapped,
        }
    }

    fn bytes(&self) -> Range<usize> {
        let length = stored(ordered::element(&self.tree), self.inversions).len();
        self.start..self.start + length - if self.is_whole { 2 } else { 0 }
    }

    fn note(&self, role: Role) {
        self.trace.borrow_mut().parts.push(Part { bytes: self.bytes(), inversions: self.inversions, role });
    }

    fn read<'de, T: DeserializeSeed<'de>>(mut self, seed: T) -> Result<T::Value, Failure> {
        self.is_like_string = std::mem::needs_drop::<T::Value>()
            && [size_of::<String>(), size_of::<Box<str>>()].contains(&size_of::<T::Value>());
        let trace = self.trace;
        let end = self.bytes().end;
        let value = self.enter(type_name::<T::Value>(), |reader| seed.deserialize(reader))?;
        trace.borrow_mut().accepted = end;
        Ok(value)
    }

    /// Passes the wrappers that only the name of a type shows.
    fn enter<T>(
        mut self,
        name: &'static str,
        read: impl FnOnce(Self) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        if let Some(contents) = contents_of::<std::cmp::Reverse<()>>(name) {
            let trace = self.trace;
            let part = Part { bytes: self.bytes(), inversions: self.inversions, role: Role::Reversed };
            let value = self.enter(contents, read);
            trace.borrow_mut().parts.push(part);
            return value;
        }
        if let Some(contents) = contents_of::<Descending<()>>(name) {
            return self.descend().ok_or(Failure::Structure)?.enter(contents, read);
        }
        if let Some(contents) = contents_of::<Box<()>>(name).or_else(|| contents_of::<AsStored<()>>(name)) {
            return self.enter(contents, read);
        }
        self.type_name = name;
        read(self)
    }

    /// The contents of a `Descending`.
    fn descend(self) -> Option<Self> {
        let is_like_string = self.is_like_string;
        let unwrapped = Cell::new(self.unwrapped.get() + 1);
        let outer = self.single().ok()?.children().readers.nth(1)?;
        let Tree::Bytes(bytes) = &outer.tree else { return None };
        let contents = inverted(bytes);
        let tree = ordered::split(&contents)?
            .0
            .pop()
            .filter(|tree| contents.starts_with(&ordered::element(tree)))?;
        let inner = Self::new(outer.trace, tree, outer.start + 1, outer.inversions + 1);
        Some(Self { is_like_string, unwrapped, ..inner })
    }

    /// For a type that is no tuple or list.
    fn single(mut self) -> Result<Self, Failure> {
        if let (true, Tree::List(elements)) = (self.is_whole, &mut self.tree) {
            self.tree = elements.pop().filter(|_| elements.is_empty()).ok_or(Failure::Structure)?;
            self.is_whole = false;
        }
        Ok(self)
    }

    fn elements<'de, V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Failure> {
        let Tree::List(_) = self.tree else { return Err(self.mismatch()) };
        let mut children = self.children();
        let value = visitor.visit_seq(&mut children)?;
        if children.readers.next().is_some() { Err(Failure::Structure) } else { Ok(value) }
    }

    /// The elements of a list, or the names and values of a map in turn.
    fn children(self) -> Children<'a> {
        let mut start = self.start + usize::from(!self.is_whole);
        let is_time = matches!(&self.tree, Tree::Map(entries) if ordered::time(entries).is_some());
        let trees = match self.tree {
            Tree::List(items) => items,
            Tree::Map(entries) => entries.into_iter().flat_map(<[Tree; 2]>::from).collect(),
            _ => Vec::new(),
        };
        let mut readers = Vec::new();
        for tree in trees {
            let reader = Self::new(self.trace, tree, start, self.inversions);
            // The names of a time's fields are not stored.
            if !(is_time && matches!(reader.tree, Tree::Text(_))) {
                start = reader.bytes().end;
            }
            readers.push(reader);
        }
        Children::new(readers)
    }

    /// A null comes from a build in which the element is optional, and a huge number from one in which it is wider.
    fn mismatch(&self) -> Failure {
        match self.tree {
            Tree::Null => Failure::Value,
            Tree::Unsigned(number) if u64::try_from(number).is_err() => Failure::Value,
            Tree::Negative(number) if i64::try_from(number).is_err() => Failure::Value,
            _ => Failure::Structure,
        }
    }
}

impl<'de> Deserializer<'de> for Reader<'_> {
    type Error = Failure;

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char bytes byte_buf unit unit_struct map identifier ignored_any
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Failure> {
        let mismatch = self.mismatch();
        if let Tree::Bool(_)
        | Tree::Unsigned(_)
        | Tree::Negative(_)
        | Tree::F32(_)
        | Tree::F64(_)
        | Tree::Bytes(_) = self.tree
        {
            self.note(Role::Scalar(self.tree.clone()));
        }
        let value = match &self.tree {
            Tree::List(elements) => match &elements[..] {
                [only] if self.is_whole && !matches!(only, Tree::List(_)) => {
                    self.single()?.deserialize_any(visitor)
                }
                _ => self.elements(visitor),
            },
            Tree::Map(entries) if entries.iter().any(|(name, _)| WRAPPERS.contains(&&*name.name())) => {
                visitor.visit_map(self.children()).map_err(|_| Failure::Structure)
            }
            Tree::Map(_) => visitor.visit_map(self.children()),
            Tree::Null => visitor.visit_unit(),
            Tree::Some(_) => self.deserialize_option(visitor),
            Tree::Bool(value) => visitor.visit_bool(*value),
            Tree::Unsigned(number) => match u64::try_from(*number) {
                Ok(number) => visitor.visit_u64(number),
                Err(_) => visitor.visit_u128(*number),
            },
            Tree::Negative(number) => match i64::try_from(*number) {
                Ok(number) => visitor.visit_i64(number),
                Err(_) => visitor.visit_i128(*number),
            },
            Tree::F32(bits) => visitor.visit_f32(f32::from_bits(*bits)),
            Tree::F64(bits) => visitor.visit_f64(f64::from_bits(*bits)),
            Tree::Bytes(bytes) => visitor.visit_bytes(bytes),
            Tree::Text(text) => {
                let types = [self.type_name, type_name::<V::Value>()];
                self.note(Role::Text(Text { text: text.clone(), types, is_kept: self.is_like_string }));
                visitor.visit_str(text)
            }
        };
        value.map_err(|failure| if failure == Failure::Structure { mismatch } else { failure })
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Failure> {
        let reader = self.single()?;
        let Tree::Text(_) = reader.tree else { return Err(reader.mismatch()) };
        reader.deserialize_any(visitor)
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Failure> {
        self.deserialize_str(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(mut self, visitor: V) -> Result<V::Value, Failure> {
        if matches!(&self.tree, Tree::List(elements) if matches!(elements[..], [Tree::Null | Tree::Some(_)]))
        {
            self = self.single()?;
        }
        match self.tree {
            Tree::Null => return visitor.visit_none(),
            Tree::Some(contents) => self.tree = *contents,
            _ => {}
        }
        let contents = contents_of::<Option<()>>(type_name::<V::Value>()).unwrap_or(self.type_name);
        self.enter(contents, |reader| visitor.visit_some(reader))
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &str, visitor: V) -> Result<V::Value, Failure> {
        // A derived visitor also takes its field from a list, which shows the field's type.
        match is_derived_visitor(type_name::<V>()) {
            true => visitor.visit_seq(Children::new(vec![self])),
            false => visitor.visit_newtype_struct(self),
        }
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Failure> {
        self.elements(visitor)
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value, Failure> {
        self.elements(visitor)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &str,
        _: usize,
        visitor: V,
    ) -> Result<V::Value, Failure> {
        self.elements(visitor)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Failure> {
        let reader = self.single()?;
        let Tree::Map(entries) = &reader.tree else { return Err(reader.mismatch()) };
        let known = if entries.len() == 1 { fields } else { &[] };
        visitor.visit_map(Children { known, ..reader.children() })
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Failure> {
        let reader = self.single()?;
        let variant = Some(reader.start);
        let is_wrapper = type_name::<V::Value>() == type_name::<Wrapped>();
        // The contents of a wrapper sort rightly, so they are not noted.
        let unnoted = RefCell::default();
        let reader = Reader { trace: if is_wrapper { &unnoted } else { reader.trace }, ..reader };
        let children = match &reader.tree {
            Tree::Text(_) if !is_wrapper => Children::new(vec![reader]),
            Tree::Map(entries) if entries.len() == 1 => reader.children(),
            _ => return Err(reader.mismatch()),
        };
        visitor.visit_enum(Children { known: variants, variant, ..children })
    }

    fn is_human_readable(&self) -> bool {
        self.unwrapped.replace(self.unwrapped.get().saturating_sub(1)) > 0
    }
}

struct Children<'a> {
    readers: std::vec::IntoIter<Reader<'a>>,
    /// As in [`Name`].
    known: &'static [&'static str],
    variant: Option<usize>,
}

impl<'a> Children<'a> {
    fn new(readers: Vec<Reader<'a>>) -> Self {
        Self { readers: readers.into_iter(), known: &[], variant: None }
    }

    fn expect(&mut self) -> Result<Reader<'a>, Failure> {
        self.readers.next().ok_or(Failure::Structure)
    }

    fn name<'de, T: DeserializeSeed<'de>>(&self, reader: Reader<'_>, seed: T) -> Result<T::Value, Failure> {
        let Tree::Text(text) = &reader.tree else { return reader.read(seed) };
        let value = seed.deserialize(StrDeserializer::new(text));
        if !self.known.is_empty() {
            let owner = type_name::<T::Value>();
            let derived = value.as_ref().ok().filter(|_| is_derived_name(owner));
            let hasher = BuildHasherDefault::<DefaultHasher>::new();
            let identity = derived.map(|name| hasher.hash_one(std::mem::discriminant(name)));
            let name = Name { text: text.clone(), owner, known: self.known, identity, variant: self.variant };
            reader.note(Role::Name(name));
        }
        value
    }
}

impl<'de> de::SeqAccess<'de> for Children<'_> {
    type Error = Failure;

    fn next_element_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>, Failure> {
        self.readers.next().map(|reader| reader.read(seed)).transpose()
    }
}

impl<'de> de::MapAccess<'de> for Children<'_> {
    type Error = Failure;

    fn next_key_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>, Failure> {
        self.readers.next().map(|reader| self.name(reader, seed)).transpose()
    }

    fn next_value_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<T::Value, Failure> {
        self.expect()?.read(seed)
    }
}

impl<'de> de::EnumAccess<'de> for Children<'_> {
    type Error = Failure;
    type Variant = Self;

    fn variant_seed<T: DeserializeSeed<'de>>(mut self, seed: T) -> Result<(T::Value, Self), Failure> {
        let reader = self.expect()?;
        Ok((self.name(reader, seed)?, self))
    }
}

impl<'de> de::VariantAccess<'de> for Children<'_> {
    type Error = Failure;

    fn unit_variant(mut self) -> Result<(), Failure> {
        if self.readers.next().is_some() { Err(Failure::Structure) } else { Ok(()) }
    }

    fn newtype_variant_seed<T: DeserializeSeed<'de>>(mut self, seed: T) -> Result<T::Value, Failure> {
        self.expect()?.read(seed)
    }

    fn tuple_variant<V: Visitor<'de>>(mut self, _: usize, visitor: V) -> Result<V::Value, Failure> {
        self.expect()?.elements(visitor)
    }

    fn struct_variant<V: Visitor<'de>>(
        mut self,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Failure> {
        self.expect()?.deserialize_struct("", fields, visitor)
    }
}

impl de::Error for Failure {
    fn custom<T: Display>(_: T) -> Self {
        Self::Value
    }

    fn invalid_type(_: Unexpected<'_>, _: &dyn Expected) -> Self {
        Self::Structure
    }

    fn invalid_length(_: usize, _: &dyn Expected) -> Self {
        Self::Structure
    }

    fn missing_field(_: &'static str) -> Self {
        Self::Structure
    }

    fn unknown_field(_: &str, _: &'static [&'static str]) -> Self {
        Self::Structure
    }
}

/// The variants of [`Wrapped`].
const WRAPPERS: [&str; 3] = ["$decimal", "$time", "$descending"];
