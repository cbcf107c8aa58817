//! Writes a value in postcard, and notes what decides whether it can be read back.
//!
//! postcard writes the scalars. Compound values are written here, because its serializer does not report what it omits.

use std::cell::Cell;

use serde::ser::{self, Serialize, Serializer};

use crate::assumptions;
use crate::cbor::{self, Error};
use crate::hash::{hash, mix};

/// What writing a value has found.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Written {
    /// A hash of its names, variants, options and kinds of element, without its data. It is never stored or sent.
    pub(super) shape: u64,
    /// A hash of how often each kind of element occurs, in the collections that have several kinds.
    pub(super) counts: u64,
    /// A field was skipped, or a length was unknown. So the bytes are of no use.
    pub(super) needs_names: bool,
    /// A part has another form for people, which may say more.
    pub(super) has_readable_form: bool,
    /// It has an IPv6 socket address, whose scope may be lost whatever its shape.
    pub(super) may_lose_data: bool,
    pub(super) depth: usize,
    /// Its hash maps and hash sets are sorted.
    pub(super) is_sorted: bool,
}

impl Written {
    /// Whether two values have the same shape, and as many elements of each kind.
    pub(super) fn is_like(&self, other: &Self) -> bool {
        (self.shape, self.counts) == (other.shape, other.counts)
    }
}

/// Appends a value. With `sorts`, equal hash maps and hash sets have equal bytes.
pub(crate) fn append<T: Serialize + ?Sized>(
    bytes: &mut Vec<u8>,
    value: &T,
    sorts: bool,
) -> Result<Written, Error> {
    let mut writer = Writer {
        bytes,
        sorts,
        level: 0,
        was_asked: Cell::new(false),
        found: Written::default(),
        kinds: Vec::new(),
    };
    let shape = value.serialize(&mut writer)?;
    Ok(Written { shape, has_readable_form: writer.was_asked.get(), is_sorted: sorts, ..writer.found })
}

/// The shape of a scalar, from the name of the method that writes it.
const fn scalar(method: &str) -> u64 {
    u64::from_le_bytes(*method.as_bytes().last_chunk().expect("it begins with `serialize_`"))
}

struct Writer<'a> {
    bytes: &'a mut Vec<u8>,
    sorts: bool,
    level: usize,
    was_asked: Cell<bool>,
    found: Written,
    /// The different shapes in each open collection, the outermost first. Each leaves out that of its first element.
    kinds: Vec<u64>,
}

/// The shape of the value that was written.
type Shape = Result<u64, Error>;
type Name = &'static str;

impl<'a> Writer<'a> {
    #[inline]
    fn postcard(&mut self) -> postcard::Serializer<&mut Vec<u8>> {
        postcard::Serializer::from_flavor(self.bytes)
    }

    #[inline]
    fn inner<T: Serialize + ?Sized>(&mut self, value: &T) -> Shape {
        self.level += 1;
        self.found.depth = self.found.depth.max(self.level);
        let shape = value.serialize(&mut *self);
        self.level -= 1;
        shape
    }

    #[inline]
    fn variant(&mut self, index: u32, name: Name) -> Shape {
        self.serialize_u32(index).map(|_| mix(VARIANT ^ hash(name.as_bytes()), index.into()))
    }

    #[inline]
    fn items(&mut self, length: Option<usize>) -> Result<Items<'_, 'a>, Error> {
        self.found.needs_names |= length.is_none();
        self.serialize_u64(length.unwrap_or_default() as u64)?;
        Ok(Items { kinds_start: self.kinds.len(), writer: self, first: None, sum: 0, key: 0 })
    }

    /// A map has the bytes of a list of its entries.
    fn collect<I: IntoIterator<Item: Serialize>>(&mut self, collection: I) -> Shape {
        let sorts = self.sorts && assumptions::needs_sorting(std::any::type_name::<I>());
        let (elements, mut starts) = (collection.into_iter(), Vec::new());
        let mut items = self.items(cbor::exact_length(&elements))?;
        for element in elements {
            if sorts {
                starts.push(items.writer.bytes.len());
            }
            items.add(&element)?;
        }
        cbor::sort_items(items.writer.bytes, &starts);
        Ok(items.shape())
    }

    /// Notes a shape in the collection whose `kinds` begin at `start`.
    fn add_kind(&mut self, start: usize, shape: u64) {
        let kinds = &self.kinds[start..];
        if kinds.len() < KINDS_MAX && !kinds.contains(&shape) {
            self.kinds.push(shape);
        }
    }

    /// The shape of that collection. With too many kinds it is the `sum` of all, in which their numbers count too.
    fn end_mixed(&mut self, start: usize, first: u64, sum: u64) -> u64 {
        let counted = mix(COUNTED, sum);
        self.found.counts = self.found.counts.wrapping_add(counted);
        let kinds = self.kinds.drain(start..);
        if kinds.len() < KINDS_MAX { mix(MIXED, kinds.fold(first, u64::wrapping_add)) } else { counted }
    }
}

macro_rules! scalars {
    ($($method:ident($type:ty))*) => {
        $(#[inline]
        fn $method(self, value: $type) -> Shape {
            self.postcard().$method(value).map(|()| const { scalar(stringify!($method)) }).map_err(ser::Error::custom)
        })*
    };
}

impl<'w, 'a> Serializer for &'w mut Writer<'a> {
    type Ok = u64;
    type Error = Error;
    type SerializeSeq = Items<'w, 'a>;
    type SerializeMap = Items<'w, 'a>;
    type SerializeTuple = Fields<'w, 'a>;
    type SerializeTupleStruct = Fields<'w, 'a>;
    type SerializeTupleVariant = Fields<'w, 'a>;
    type SerializeStruct = Fields<'w, 'a>;
    type SerializeStructVariant = Fields<'w, 'a>;

    scalars! {
        serialize_bool(bool) serialize_char(char) serialize_str(&str) serialize_bytes(&[u8])
        serialize_i8(i8) serialize_i16(i16) serialize_i32(i32) serialize_i64(i64) serialize_i128(i128)
        serialize_u8(u8) serialize_u16(u16) serialize_u32(u32) serialize_u64(u64) serialize_u128(u128)
        serialize_f32(f32) serialize_f64(f64) serialize_unit_struct(Name)
    }

    fn collect_str<T: std::fmt::Display + ?Sized>(self, value: &T) -> Shape {
        self.postcard().collect_str(value).map(|()| scalar("serialize_str")).map_err(ser::Error::custom)
    }

    #[inline]
    fn serialize_unit(self) -> Shape {
        Ok(UNIT)
    }

    #[inline]
    fn serialize_none(self) -> Shape {
        self.variant(0, "")
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Shape {
        Ok(mix(self.variant(1, "")?, self.inner(value)?))
    }

    #[inline]
    fn serialize_unit_variant(self, _: Name, index: u32, variant: Name) -> Shape {
        self.variant(index, variant)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: Name, value: &T) -> Shape {
        self.inner(value)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        name: Name,
        index: u32,
        variant: Name,
        value: &T,
    ) -> Shape {
        self.found.may_lose_data |= (name, variant) == assumptions::SOCKET_V6;
        Ok(mix(self.variant(index, variant)?, self.inner(value)?))
    }

    #[inline]
    fn serialize_seq(self, length: Option<usize>) -> Result<Items<'w, 'a>, Error> {
        self.items(length)
    }

    #[inline]
    fn serialize_map(self, length: Option<usize>) -> Result<Items<'w, 'a>, Error> {
        self.items(length)
    }

    fn collect_seq<I: IntoIterator<Item: Serialize>>(self, elements: I) -> Shape {
        self.collect(elements)
    }

    fn collect_map<K: Serialize, V: Serialize, I: IntoIterator<Item = (K, V)>>(self, entries: I) -> Shape {
        self.collect(entries)
    }

    #[inline]
    fn serialize_tuple(self, _: usize) -> Result<Fields<'w, 'a>, Error> {
        Ok(Fields { writer: self, shape: FIELDS })
    }

    #[inline]
    fn serialize_tuple_struct(self, _: Name, length: usize) -> Result<Fields<'w, 'a>, Error> {
        self.serialize_tuple(length)
    }

    #[inline]
    fn serialize_struct(self, _: Name, length: usize) -> Result<Fields<'w, 'a>, Error> {
        self.serialize_tuple(length)
    }

    #[inline]
    fn serialize_tuple_variant(
        self,
        _: Name,
        index: u32,
        variant: Name,
        _: usize,
    ) -> Result<Fields<'w, 'a>, Error> {
        Ok(Fields { shape: self.variant(index, variant)?, writer: self })
    }

    #[inline]
    fn serialize_struct_variant(
        self,
        _: Name,
        index: u32,
        variant: Name,
        _: usize,
    ) -> Result<Fields<'w, 'a>, Error> {
        Ok(Fields { shape: self.variant(index, variant)?, writer: self })
    }

    #[inline]
    fn is_human_readable(&self) -> bool {
        self.was_asked.set(true);
        false
    }
}

/// The elements of a list or the entries of a map. Their shape is the set of their shapes, so neither their order nor their number counts.
struct Items<'w, 'a> {
    writer: &'w mut Writer<'a>,
    /// The shape of the first one. Most collections have no other, and need no allocation.
    first: Option<u64>,
    /// Where the others begin in [`Writer::kinds`].
    kinds_start: usize,
    /// That of all their shapes.
    sum: u64,
    /// The shape of the last key.
    key: u64,
}

impl Items<'_, '_> {
    #[inline]
    fn add<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
        let shape = mix(self.key, self.writer.inner(value)?);
        if *self.first.get_or_insert(shape) != shape {
            self.writer.add_kind(self.kinds_start, shape);
        }
        self.sum = self.sum.wrapping_add(shape);
        Ok(())
    }

    #[inline]
    fn shape(self) -> u64 {
        let first = self.first.unwrap_or_default();
        if self.writer.kinds.len() == self.kinds_start {
            return mix(ALIKE, first);
        }
        self.writer.end_mixed(self.kinds_start, first, self.sum)
    }
}

impl ser::SerializeSeq for Items<'_, '_> {
    type Ok = u64;
    type Error = Error;

    fn serialize_element<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
        self.add(value)
    }

    fn end(self) -> Shape {
        Ok(self.shape())
    }
}

impl ser::SerializeMap for Items<'_, '_> {
    type Ok = u64;
    type Error = Error;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<(), Error> {
        self.key = self.writer.inner(key)?;
        Ok(())
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
        self.add(value)
    }

    fn end(self) -> Shape {
        Ok(self.shape())
    }
}

struct Fields<'w, 'a> {
    writer: &'w mut Writer<'a>,
    shape: u64,
}

macro_rules! fields {
    ($($compound:ident: $method:ident($($name:ident)?);)*) => {
        $(impl ser::$compound for Fields<'_, '_> {
            type Ok = u64;
            type Error = Error;

            // The hash of a name is folded only in the code that has the constant.
            #[inline(always)]
            fn $method<T: Serialize + ?Sized>(&mut self, $($name: Name,)? value: &T) -> Result<(), Error> {
                $(self.shape ^= hash($name.as_bytes());)?
                self.shape = mix(self.shape, self.writer.inner(value)?);
                Ok(())
            }

            $(fn skip_field(&mut self, $name: Name) -> Result<(), Error> {
                self.shape ^= hash($name.as_bytes());
                self.writer.found.needs_names = true;
                Ok(())
            })?

            #[inline]
            fn end(self) -> Shape {
                Ok(self.shape)
            }
        })*
    };
}

fields! {
    SerializeTuple: serialize_element();
    SerializeTupleStruct: serialize_field();
    SerializeTupleVariant: serialize_field();
    SerializeStruct: serialize_field(name);
    SerializeStructVariant: serialize_field(name);
}

/// The seeds of shapes.
const UNIT: u64 = 1;
const VARIANT: u64 = 2;
const FIELDS: u64 = 3;
const ALIKE: u64 = 4;
const MIXED: u64 = 5;
const COUNTED: u64 = 6;

/// Each element is compared with this many shapes at most. A struct with six options has no more.
const KINDS_MAX: usize = 64;

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, HashMap, HashSet};

    use proptest::prelude::*;

    use super::*;

    #[derive(Debug, serde::Serialize)]
    enum Part {
        Unit,
        Newtype(char),
        Tuple(i128, f32),
        Struct { text: String, list: Vec<Option<i8>> },
    }

    fn written(value: &impl Serialize, sorts: bool) -> (Vec<u8>, u64) {
        let mut bytes = Vec::new();
        let shape = append(&mut bytes, value, sorts).unwrap().shape;
        (bytes, shape)
    }

    proptest! {
        #[tier::slow]
        #[test]
        fn the_bytes_are_those_of_postcard(
            scalars: (bool, u8, u16, i32, u64, u128, f64, ()),
            map: BTreeMap<i16, Result<String, u32>>,
            fields: (char, i128, f32, String, Vec<Option<i8>>),
            address: std::net::SocketAddr,
        ) {
            let (letter, long, float, text, list) = fields;
            let parts = [Part::Unit, Part::Newtype(letter), Part::Tuple(long, float), Part::Struct { text, list }];
            let value = (scalars, map, parts, address, vec![7_u8; 300], format_args!("{long}"));
            prop_assert_eq!(written(&value, true).0, postcard::to_vec(&value).unwrap());
        }
    }

    #[test]
    fn equal_hash_maps_and_sets_have_equal_bytes_and_shapes() {
        let fresh =
            || (0..50_u8).map(|key| (key, (0..key).collect::<HashSet<_>>())).collect::<HashMap<_, _>>();
        assert_eq!(written(&fresh(), true), written(&fresh(), true));
        assert_eq!(postcard::from_bytes(&written(&fresh(), true).0), Ok(fresh()));
        assert_eq!(written(&vec![2_u8, 1], true).0, [2, 2, 1]);
    }

    #[test]
    fn a_shape_has_variants_and_no_data() {
        let shape = |items: &[Option<u8>]| written(&items, false).1;
        assert_eq!(shape(&[Some(1)]), shape(&[Some(2), Some(3)]));
        let different = [shape(&[]), shape(&[None]), shape(&[Some(1)]), shape(&[None, Some(1)])];
        assert_eq!(HashSet::from(different).len(), 4);
    }

    #[test]
    fn lists_with_the_same_kinds_have_one_shape_and_are_alike_only_in_the_same_numbers() {
        let lists = [[None, Some(1), Some(2)], [Some(3), None, Some(4)], [None, None, Some(5)]];
        let [one, shuffled, other] = lists.map(|list| append(&mut Vec::new(), &list[..], false).unwrap());
        assert_eq!(one.shape, other.shape);
        assert!(one.is_like(&shuffled) && !one.is_like(&other));
    }

    proptest! {
        /// Seven options have more kinds than a set holds.
        #[test]
        fn a_further_kind_changes_a_shape_and_the_order_does_not(
            kinds in prop::sample::subsequence(Vec::from_iter(0..128_u8), 1..100).prop_shuffle(),
        ) {
            let row = |kind: &u8| [0, 1, 2, 3, 4, 5, 6].map(|bit| (kind >> bit & 1 == 1).then(|| vec![None, Some(())]));
            let mut rows = Vec::from_iter(kinds.iter().map(row));
            let shape = written(&rows, false).1;
            prop_assert_ne!(written(&&rows[..rows.len() - 1], false).1, shape);
            rows.reverse();
            prop_assert_eq!(written(&rows, false).1, shape);
        }
    }
}
