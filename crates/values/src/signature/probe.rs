//! A deserialiser without data. It leads a type to one of its parts, notes what that part asks for, and fails.
//!
//! Fields and variants are reached by their names, so a type that validates its values hides nothing. Only the earlier elements of
//! a tuple, and the question which fields have defaults, need samples. For a signature, a program's own `Deserialize` never gets one.
//! It does in the readable form, which is traced only for a description: when a person asks, and once for each stored type.

use std::any::type_name;
use std::cell::Cell;
use std::fmt;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::panic::Location;

use serde::de::value::{BorrowedStrDeserializer, MapDeserializer};
use serde::de::{self, DeserializeSeed, Deserializer, Visitor};

use super::layout::Kind;
use super::untagged;
use crate::assumptions::{self, is_buffer, is_derived_name, is_derived_visitor, is_library_visitor};
use crate::cbor::Form;

pub(super) type Name = &'static str;
pub(super) type Origin = &'static Location<'static>;

#[derive(Debug, Clone)]
pub(super) enum Step {
    /// To an element, or to the key or the value of a map.
    Position(usize),
    /// To a field or a variant.
    Name(Name),
    /// Gives a struct samples of these fields, and no others.
    Fill(Vec<Name>),
}

/// What the last step has found.
#[derive(Default)]
pub(super) struct Findings {
    /// The answer to a type that asks for it.
    pub(super) form: Form,
    /// The position of the variant that the sample of an enum has.
    pub(super) sample_variant: usize,
    /// A newtype counts as a tuple of one. Otherwise it stands for its contents.
    pub(super) stops_at_newtypes: bool,
    /// The name of the type that its parent declares for it. Within an `Option` it has none.
    pub(super) declared: Cell<Option<Name>>,
    /// The name that serde has for the outermost type there, if it is a struct or an enum.
    pub(super) name: Cell<Option<Name>>,
    /// The place in the source code that has given that name.
    pub(super) origin: Cell<Option<Origin>>,
    pub(super) asked: Cell<Option<Asked>>,
    pub(super) is_name_accepted: Cell<bool>,
    /// Equal for a name and its aliases.
    pub(super) member: Cell<Option<u64>>,
    pub(super) filled: Cell<Option<Result<(), Stop>>>,
    /// The [variants](untagged) of an untagged enum.
    pub(super) variants: Vec<Name>,
    pub(super) collection: Cell<Option<Collection>>,
}

/// The name of a collection's type, and whether it is a log.
pub(super) type Collection = (Name, bool);

thread_local!(static COLLECTION: Cell<Option<Collection>> = const { Cell::new(None) });

/// Says that the next thing to be deserialised is the header of a collection, whose rows are stored elsewhere.
#[inline]
pub fn note_collection(type_name: &'static str, is_log: bool) {
    COLLECTION.set(Some((type_name, is_log)));
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Asked {
    pub(super) kind: Kind,
    /// Of a tuple.
    pub(super) length: usize,
    /// Of the fields or variants, with their aliases.
    pub(super) names: &'static [Name],
    /// The types of the visitor and its value. `None` for the contents of a variant, which are no type.
    pub(super) by: Option<(Name, Name)>,
}

#[derive(Debug, Clone, Copy, thiserror::Error)]
#[error("the type was only probed")]
pub(super) enum Stop {
    Missing(Name),
    Other,
}

impl de::Error for Stop {
    fn custom<T: fmt::Display>(_: T) -> Self {
        Self::Other
    }

    fn invalid_type(item: de::Unexpected<'_>, expected: &dyn de::Expected) -> Self {
        untagged::note(item, expected);
        Self::Other
    }

    fn missing_field(name: Name) -> Self {
        Self::Missing(name)
    }
}

#[derive(Clone, Copy)]
pub(super) struct Probe<'a> {
    findings: &'a Findings,
    task: Task<'a>,
    is_variant: bool,
}

#[derive(Clone, Copy)]
enum Task<'a> {
    Follow(&'a [Step]),
    /// Gives a small value of this type.
    Sample {
        of: Name,
        depth: usize,
    },
}

impl<'a> Probe<'a> {
    pub(super) fn new(path: &'a [Step], findings: &'a Findings) -> Self {
        COLLECTION.set(None);
        Self { findings, task: Task::Follow(path), is_variant: false }
    }

    #[track_caller]
    fn note_name(self, name: Name) {
        if matches!(self.task, Task::Follow([])) && self.findings.name.get().is_none() && !name.is_empty() {
            self.findings.name.set(Some(name));
            self.findings.origin.set(Some(Location::caller()));
        }
    }

    fn enter<'de, V: Visitor<'de>>(
        self,
        kind: Kind,
        length: usize,
        names: &'static [Name],
    ) -> Result<Parts<'a>, Stop> {
        self.enter_as(Asked { kind, length, names, by: Some((type_name::<V>(), type_name::<V::Value>())) })
    }

    /// Fails at the end of the path, and where no sample is allowed.
    fn enter_as(self, asked: Asked) -> Result<Parts<'a>, Stop> {
        let (visitor, value) = asked.by.unwrap_or_default();
        let is_for_people = self.findings.form == Form::Readable;
        let is_known = is_for_people || is_derived_visitor(visitor) || is_library_visitor(visitor);
        let parts = Parts { findings: self.findings, step: None, rest: &[], asked, next: 0, depth: 0 };
        match self.task {
            Task::Follow([]) => {
                let asked = Asked { by: asked.by.filter(|_| !self.is_variant), ..asked };
                self.findings.collection.set(COLLECTION.get());
                self.findings.asked.set(self.findings.asked.get().or(Some(asked)));
                Err(Stop::Other)
            }
            Task::Follow([step, rest @ ..]) => {
                let needs_samples =
                    matches!((step, asked.kind), (Step::Fill(_), _) | (Step::Position(1..), Kind::Tuple));
                let may_go_on = asked.kind.is_compound() && (is_known || !needs_samples);
                may_go_on.then_some(Parts { step: Some(step), rest, ..parts }).ok_or(Stop::Other)
            }
            // If the value has another type than the one that is wanted, other code converts it.
            Task::Sample { of, depth }
                if is_known && (is_for_people || of == value) && depth < SAMPLE_DEPTH_MAX =>
            {
                Ok(Parts { depth, ..parts })
            }
            Task::Sample { .. } => Err(Stop::Other),
        }
    }
}

macro_rules! leaves {
    ($($method:ident($($type:ty)?) $kind:ident $visit:ident($($sample:expr)?);)*) => {
        $(fn $method<V: Visitor<'de>>(self, $(_: $type,)? visitor: V) -> Result<V::Value, Stop> {
            self.enter::<V>(Kind::$kind, 0, &[])?;
            visitor.$visit($($sample)?)
        })*
    };
}

impl<'de> Deserializer<'de> for Probe<'_> {
    type Error = Stop;

    leaves! {
        deserialize_bool() Bool visit_bool(false); deserialize_char() Char visit_char('1');
        deserialize_i8() I8 visit_i8(1); deserialize_i16() I16 visit_i16(1); deserialize_i32() I32 visit_i32(1);
        deserialize_i64() I64 visit_i64(1); deserialize_i128() I128 visit_i128(1);
        deserialize_u8() U8 visit_u8(1); deserialize_u16() U16 visit_u16(1); deserialize_u32() U32 visit_u32(1);
        deserialize_u64() U64 visit_u64(1); deserialize_u128() U128 visit_u128(1);
        deserialize_f32() F32 visit_f32(1.0); deserialize_f64() F64 visit_f64(1.0);
        deserialize_string() Text visit_str("1");
        deserialize_bytes() Bytes visit_bytes(&[1; 16]); deserialize_byte_buf() Bytes visit_bytes(&[1; 16]);
        deserialize_unit() Unit visit_unit(); deserialize_unit_struct(Name) Unit visit_unit();
        deserialize_identifier() Any visit_str("1"); deserialize_ignored_any() Any visit_unit();
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Stop> {
        self.enter::<V>(Kind::Text, 0, &[])?;
        visitor.visit_str(assumptions::sample_text(type_name::<V>(), self.findings.form))
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Stop> {
        let entered = self.enter::<V>(Kind::Any, 0, &[]);
        if matches!(self.task, Task::Follow([])) && is_buffer(type_name::<V::Value>()) {
            // Each variant of an untagged enum rejects this, and says what it expects.
            return visitor.visit_map(MapDeserializer::new([((), ())].into_iter()));
        }
        entered.and_then(|_| visitor.visit_str("1"))
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Stop> {
        let parts = self.enter::<V>(Kind::Option, 0, &[])?;
        if parts.step.is_some() { visitor.visit_some(parts.onwards()) } else { visitor.visit_none() }
    }

    #[track_caller]
    fn deserialize_newtype_struct<V: Visitor<'de>>(self, name: Name, visitor: V) -> Result<V::Value, Stop> {
        self.note_name(name);
        match self.task {
            Task::Follow(_) if !self.findings.stops_at_newtypes => visitor.visit_newtype_struct(self),
            // Only an element reveals the type that is wanted.
            Task::Follow(_) | Task::Sample { .. } => self.deserialize_tuple(1, visitor),
        }
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Stop> {
        visitor.visit_seq(self.enter::<V>(Kind::List, 0, &[])?)
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value, Stop> {
        visitor.visit_seq(self.enter::<V>(Kind::Tuple, length, &[])?)
    }

    #[track_caller]
    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        name: Name,
        length: usize,
        visitor: V,
    ) -> Result<V::Value, Stop> {
        self.note_name(name);
        self.deserialize_tuple(length, visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Stop> {
        // A struct with a flattened field does not list its fields.
        let kind = if is_derived_visitor(type_name::<V>()) { Kind::Any } else { Kind::Map };
        visitor.visit_map(self.enter::<V>(kind, 0, &[])?).map_err(|_| Stop::Other)
    }

    #[track_caller]
    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: Name,
        names: &'static [Name],
        visitor: V,
    ) -> Result<V::Value, Stop> {
        self.note_name(name);
        let parts = self.enter::<V>(Kind::Struct, names.len(), names)?;
        let Some(step) = parts.step else { return visitor.visit_seq(parts) };
        let outcome = visitor.visit_map(parts).map(drop);
        if matches!(step, Step::Fill(_)) {
            self.findings.filled.set(Some(outcome));
        }
        Err(Stop::Other)
    }

    #[track_caller]
    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: Name,
        names: &'static [Name],
        visitor: V,
    ) -> Result<V::Value, Stop> {
        self.note_name(name);
        visitor.visit_enum(self.enter::<V>(Kind::Enum, 0, names)?)
    }

    fn is_human_readable(&self) -> bool {
        self.findings.form == Form::Readable
    }
}

/// The parts of a compound value.
struct Parts<'a> {
    findings: &'a Findings,
    /// `None` in a sample.
    step: Option<&'a Step>,
    rest: &'a [Step],
    asked: Asked,
    next: usize,
    depth: usize,
}

impl<'a> Parts<'a> {
    fn onwards(&self) -> Probe<'a> {
        Probe::new(self.rest, self.findings)
    }

    fn onwards_to<T>(&self) -> Probe<'a> {
        self.findings.declared.set(self.rest.is_empty().then_some(type_name::<T>()));
        self.onwards()
    }

    fn sample<T>(&self) -> Probe<'a> {
        Probe { task: Task::Sample { of: type_name::<T>(), depth: self.depth + 1 }, ..self.onwards() }
    }

    /// For the value of a field or variant.
    fn member<T>(&self) -> Probe<'a> {
        if matches!(self.step, Some(Step::Name(_))) { self.onwards_to::<T>() } else { self.sample::<T>() }
    }

    fn name<'de, K: DeserializeSeed<'de>>(&self, seed: K, name: Name) -> Result<K::Value, Stop> {
        let key = seed.deserialize(BorrowedStrDeserializer::<Stop>::new(name))?;
        if matches!(self.step, Some(Step::Name(_))) && self.rest.is_empty() {
            self.findings.is_name_accepted.set(true);
            // serde derives an enum with one variant for each member.
            if is_derived_name(type_name::<K::Value>()) {
                let member =
                    BuildHasherDefault::<DefaultHasher>::new().hash_one(std::mem::discriminant(&key));
                self.findings.member.set(Some(member));
            }
        }
        Ok(key)
    }
}

impl<'de> de::SeqAccess<'de> for Parts<'_> {
    type Error = Stop;

    fn next_element_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>, Stop> {
        let position = self.next;
        self.next += 1;
        match self.step {
            Some(Step::Position(wanted)) if *wanted == position => {
                seed.deserialize(self.onwards_to::<T::Value>()).and(Err(Stop::Other))
            }
            _ if position < self.asked.length => seed.deserialize(self.sample::<T::Value>()).map(Some),
            _ => Ok(None),
        }
    }
}

impl<'de> de::MapAccess<'de> for Parts<'_> {
    type Error = Stop;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, Stop> {
        let position = self.next;
        self.next += 1;
        match self.step {
            Some(Step::Name(name)) if position == 0 => self.name(seed, name).map(Some),
            Some(Step::Fill(names)) => names.get(position).map(|name| self.name(seed, name)).transpose(),
            Some(Step::Position(0)) if position == 0 => {
                seed.deserialize(self.onwards_to::<K::Value>()).and(Err(Stop::Other))
            }
            Some(_) if position == 0 => Err(Stop::Other),
            _ => Ok(None),
        }
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, Stop> {
        seed.deserialize(self.member::<V::Value>())
    }

    /// Reaches the value of a map without a key.
    fn next_entry_seed<K, V>(&mut self, key: K, value: V) -> Result<Option<(K::Value, V::Value)>, Stop>
    where
        K: DeserializeSeed<'de>,
        V: DeserializeSeed<'de>,
    {
        if matches!(self.step, Some(Step::Position(1))) && self.next == 0 {
            self.next += 1;
            return value.deserialize(self.onwards_to::<V::Value>()).and(Err(Stop::Other));
        }
        let Some(key) = self.next_key_seed(key)? else { return Ok(None) };
        Ok(Some((key, self.next_value_seed(value)?)))
    }
}

impl<'de> de::EnumAccess<'de> for Parts<'_> {
    type Error = Stop;
    type Variant = Self;

    fn variant_seed<V: DeserializeSeed<'de>>(self, seed: V) -> Result<(V::Value, Self), Stop> {
        let name = match self.step {
            Some(Step::Name(name)) => name,
            _ => self.asked.names.iter().cycle().nth(self.findings.sample_variant).ok_or(Stop::Other)?,
        };
        Ok((self.name(seed, name)?, self))
    }
}

impl<'de> de::VariantAccess<'de> for Parts<'_> {
    type Error = Stop;

    fn unit_variant(self) -> Result<(), Stop> {
        match self.step {
            Some(_) => {
                self.onwards().enter_as(Asked { kind: Kind::Bare, length: 0, names: &[], by: None }).map(drop)
            }
            None => Ok(()),
        }
    }

    fn newtype_variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<T::Value, Stop> {
        seed.deserialize(self.member::<T::Value>())
    }

    fn tuple_variant<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value, Stop> {
        Probe { is_variant: true, ..self.member::<V::Value>() }.deserialize_tuple(length, visitor)
    }

    fn struct_variant<V: Visitor<'de>>(self, names: &'static [Name], visitor: V) -> Result<V::Value, Stop> {
        Probe { is_variant: true, ..self.member::<V::Value>() }.deserialize_struct("", names, visitor)
    }
}

/// The first variant of an enum may hold that enum.
const SAMPLE_DEPTH_MAX: usize = 8;
