//! The layout of a value: what its `Serialize` writes. It has only the variants that occur, and it exists for every type.

use std::any::type_name;
use std::collections::{BTreeMap, BTreeSet};

use serde::ser::{self, Serialize, Serializer};

use super::layout::{Id, Kind, Layout, Node, Part, UNKNOWN};
use crate::assumptions::is_derived_wrapper;
use crate::cbor::Error;

#[inline(never)]
pub(crate) fn layout_of<T: Serialize>(value: &T) -> Result<Layout<'static>, Error> {
    let mut recorder = Recorder::default();
    let id = recorder.layout.add(Kind::Unknown);
    recorder.layout.root = id;
    recorder.within.push((type_name::<T>(), id));
    value.serialize(Place { recorder: &mut recorder, id, next: 0 })?;
    Ok(recorder.finish())
}

type Name = &'static str;

#[derive(Default)]
struct Recorder {
    layout: Layout<'static>,
    /// The types that are being written. A type within itself has the same node.
    within: Vec<(Name, Id)>,
    /// How many fields each struct and tuple had the first time.
    lengths: BTreeMap<Id, usize>,
    /// Two values in one place had different types, which only a `Serialize` that is not derived can cause.
    is_mixed: bool,
}

impl Recorder {
    fn finish(mut self) -> Layout<'static> {
        if self.is_mixed {
            let mut words = BTreeSet::new();
            for node in &self.layout.nodes {
                words.insert(node.kind.text());
                words.extend(node.parts.iter().flat_map(|part| part.names.iter().copied()));
            }
            let root = self.layout.add(Kind::Mixed);
            self.layout.root = root;
            self.layout[root].parts =
                words.into_iter().map(|word| Part { names: vec![word], ..Part::default() }).collect();
        }
        // The order in which a hash map has revealed the variants must not count.
        for node in &mut self.layout.nodes {
            node.parts.sort_by_key(|part| part.index);
        }
        self.layout
    }
}

/// The node that a value is recorded in. All elements of a list share one.
struct Place<'a> {
    recorder: &'a mut Recorder,
    id: Id,
    /// The position of the next field.
    next: usize,
}

impl Place<'_> {
    fn holds(mut self, kind: Kind) -> Self {
        let layout = &mut self.recorder.layout;
        if layout[self.id].kind == Kind::Unknown {
            layout[self.id] = Node::new(kind);
        } else if layout[self.id].kind != kind {
            self.id = layout.add(kind);
            self.recorder.is_mixed = true;
        }
        self
    }

    /// The node of a part whose type has this name.
    fn node_of(&mut self, position: usize, of: Option<Name>) -> Id {
        let Recorder { layout, within, .. } = &mut *self.recorder;
        if layout[self.id].parts[position].of == UNKNOWN {
            // The wrappers that serde derives for `with` all have one name.
            let outer = within.iter().find(|(name, _)| Some(*name) == of && !is_derived_wrapper(name));
            layout[self.id].parts[position].of =
                outer.map_or_else(|| layout.add(Kind::Unknown), |(_, id)| *id);
        }
        layout[self.id].parts[position].of
    }

    fn record<T: Serialize + ?Sized>(&mut self, position: usize, value: &T) -> Result<(), Error> {
        let id = self.node_of(position, Some(type_name::<T>()));
        self.recorder.within.push((type_name::<T>(), id));
        let recorded = value.serialize(Place { recorder: self.recorder, id, next: 0 });
        self.recorder.within.pop();
        recorded
    }

    /// The position of the next field.
    fn field(&mut self, name: Option<Name>) -> usize {
        let parts = &mut self.recorder.layout[self.id].parts;
        let position = self.next;
        self.next += 1;
        match parts.get(position) {
            Some(part) if part.names.first().copied() == name => return position,
            Some(_) => self.recorder.is_mixed = true,
            None => {}
        }
        parts.push(Part { names: Vec::from_iter(name), ..Part::default() });
        parts.len() - 1
    }

    /// The position of a variant.
    fn variant(&mut self, index: u32, name: Name) -> usize {
        let parts = &mut self.recorder.layout[self.id].parts;
        if let Some(position) = parts.iter().position(|part| part.index == index && part.name() == name) {
            return position;
        }
        self.recorder.is_mixed |= parts.iter().any(|part| part.index == index);
        parts.push(Part { names: vec![name], index, ..Part::default() });
        parts.len() - 1
    }

    fn contents(self, index: u32, name: Name, kind: Kind) -> Self {
        let mut place = self.holds(Kind::Enum);
        let position = place.variant(index, name);
        place.id = place.node_of(position, None);
        place.holds(kind)
    }

    fn end_fields(self) {
        self.recorder.is_mixed |= *self.recorder.lengths.entry(self.id).or_insert(self.next) != self.next;
    }
}

macro_rules! leaves {
    ($($method:ident($($type:ty)?) $kind:ident;)*) => {
        $(fn $method(self $(, _: $type)?) -> Result<(), Error> {
            self.holds(Kind::$kind);
            Ok(())
        })*
    };
}

macro_rules! compounds {
    ($($method:ident($($type:ty),*) $kind:ident;)*) => {
        $(fn $method(self $(, _: $type)*) -> Result<Self, Error> {
            Ok(self.holds(Kind::$kind))
        })*
    };
}

impl Serializer for Place<'_> {
    type Ok = ();
    type Error = Error;
    type SerializeSeq = Self;
    type SerializeMap = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeStruct = Self;
    type SerializeStructVariant = Self;

    leaves! {
        serialize_bool(bool) Bool; serialize_char(char) Char; serialize_str(&str) Text; serialize_bytes(&[u8]) Bytes;
        serialize_i8(i8) I8; serialize_i16(i16) I16; serialize_i32(i32) I32; serialize_i64(i64) I64; serialize_i128(i128) I128;
        serialize_u8(u8) U8; serialize_u16(u16) U16; serialize_u32(u32) U32; serialize_u64(u64) U64; serialize_u128(u128) U128;
        serialize_f32(f32) F32; serialize_f64(f64) F64;
        serialize_unit() Unit; serialize_unit_struct(Name) Unit; serialize_none() Option;
    }

    compounds! {
        serialize_seq(Option<usize>) List;
        serialize_map(Option<usize>) Map;
        serialize_tuple(usize) Tuple;
        serialize_tuple_struct(Name, usize) Tuple;
        serialize_struct(Name, usize) Struct;
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<(), Error> {
        self.holds(Kind::Option).record(0, value)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: Name, value: &T) -> Result<(), Error> {
        value.serialize(self)
    }

    fn serialize_unit_variant(self, _: Name, index: u32, name: Name) -> Result<(), Error> {
        self.contents(index, name, Kind::Bare);
        Ok(())
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: Name,
        index: u32,
        name: Name,
        value: &T,
    ) -> Result<(), Error> {
        let mut place = self.holds(Kind::Enum);
        let position = place.variant(index, name);
        place.record(position, value)
    }

    fn serialize_tuple_variant(self, _: Name, index: u32, name: Name, _: usize) -> Result<Self, Error> {
        Ok(self.contents(index, name, Kind::Tuple))
    }

    fn serialize_struct_variant(self, _: Name, index: u32, name: Name, _: usize) -> Result<Self, Error> {
        Ok(self.contents(index, name, Kind::Struct))
    }

    fn is_human_readable(&self) -> bool {
        false
    }
}

impl ser::SerializeSeq for Place<'_> {
    type Ok = ();
    type Error = Error;

    fn serialize_element<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
        self.record(0, value)
    }

    fn end(self) -> Result<(), Error> {
        Ok(())
    }
}

impl ser::SerializeMap for Place<'_> {
    type Ok = ();
    type Error = Error;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<(), Error> {
        self.record(0, key)
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
        self.record(1, value)
    }

    fn end(self) -> Result<(), Error> {
        Ok(())
    }
}

macro_rules! fields {
    ($($compound:ident: $method:ident($($argument:ident)?) $name:expr;)*) => {
        $(impl ser::$compound for Place<'_> {
            type Ok = ();
            type Error = Error;

            fn $method<T: Serialize + ?Sized>(&mut self, $($argument: Name,)? value: &T) -> Result<(), Error> {
                let position = self.field($name);
                self.record(position, value)
            }

            fn end(self) -> Result<(), Error> {
                self.end_fields();
                Ok(())
            }
        })*
    };
}

fields! {
    SerializeTuple: serialize_element() None;
    SerializeTupleStruct: serialize_field() None;
    SerializeTupleVariant: serialize_field() None;
    SerializeStruct: serialize_field(name) Some(name);
    SerializeStructVariant: serialize_field(name) Some(name);
}
