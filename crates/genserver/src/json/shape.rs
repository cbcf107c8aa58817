//! Derives a message's JSON shape by deserialising its type from a deserialiser without data.
//!
//! The deserialiser records each request and returns a minimal value, so that the type asks for the next. Each pass reveals one
//! variant of an enum, so passes repeat until nothing is new. A rejected value, such as a string that is not an address, is
//! retried with another [sample](SAMPLES).

use std::any::type_name;
use std::collections::BTreeMap;
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};

use serde::de::value::StrDeserializer;
use serde::de::{
    DeserializeOwned, DeserializeSeed, Deserializer, EnumAccess, Error, IntoDeserializer, MapAccess,
    SeqAccess, VariantAccess, Visitor,
};

/// The shape of an `M`, such as `{"name": string, "age": null | u8}`. Unknown parts are `…`.
pub(super) fn shape_of<M: DeserializeOwned>() -> String {
    let mut reader = Reader::default();
    loop {
        reader = Reader { known: reader.known, ..Reader::default() };
        // Code of the message's own may not expect such values.
        let read = catch_unwind(AssertUnwindSafe(|| M::deserialize(&mut reader).is_ok()));
        if !reader.news && (read.unwrap_or(false) || !reader.known.next_sample()) {
            let is_whole = reader.text.len() < TEXT_BYTES_MAX;
            return reader.text + if is_whole { "" } else { "…" };
        }
    }
}

/// Types are identified by their visitors' names, which include type parameters.
type Type = &'static str;

/// Reads a type once.
#[derive(Default)]
struct Reader {
    text: String,
    /// The types that are being read, the outermost first.
    within: Vec<Type>,
    /// The variants that are being read, by index.
    variants: Vec<(Type, usize)>,
    /// Nothing is written, and the smallest value is given: what is read has been described.
    quiet: bool,
    /// This pass found a new variant.
    news: bool,
    known: Known,
}

/// The results of earlier passes.
#[derive(Default)]
struct Known {
    enums: BTreeMap<Type, Enum>,
    /// Which sample each type of text is given.
    samples: BTreeMap<Type, usize>,
    /// The type of the text that was read last: if reading fails, it is the first suspect.
    last_text: Type,
}

#[derive(Default)]
struct Enum {
    /// Each variant's shape, once it is fully known.
    variants: Vec<Option<String>>,
    /// A variant that does not hold its own enum again.
    small: Option<usize>,
}

impl Known {
    /// Gives the text that was read last another sample from now on, if there is one.
    fn next_sample(&mut self) -> bool {
        let sample = self.samples.entry(self.last_text).or_default();
        let is_another = *sample + 1 < SAMPLES.len();
        *sample += usize::from(is_another);
        is_another
    }
}

/// The type rejects the sample value.
#[derive(Debug)]
struct Refused;

impl fmt::Display for Refused {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("the type rejects this value")
    }
}

impl std::error::Error for Refused {}

impl Error for Refused {
    fn custom<T: fmt::Display>(_: T) -> Self {
        Self
    }
}

impl Reader {
    /// Whether to give the smallest value and write nothing.
    fn is_quiet(&self) -> bool {
        self.quiet || self.text.len() >= TEXT_BYTES_MAX
    }

    fn write(&mut self, text: &str) {
        if !self.is_quiet() {
            let room = TEXT_BYTES_MAX - self.text.len();
            self.text.extend(text.chars().take(room));
        }
    }

    fn quietly<T>(&mut self, read: impl FnOnce(&mut Self) -> T) -> T {
        let before = std::mem::replace(&mut self.quiet, true);
        let value = read(self);
        self.quiet = before;
        value
    }

    /// Reads a type that has a name. Within itself, the name stands for it.
    fn named<T>(&mut self, of: Type, name: &str, read: impl FnOnce(&mut Self) -> T) -> T {
        if self.within.contains(&of) {
            self.write(name);
            return self.quietly(read);
        }
        self.within.push(of);
        let value = read(self);
        self.within.pop();
        value
    }

    /// Describes a bracketed part. After a rejected value, the rest is unknown.
    fn between<T>(
        &mut self,
        [open, close]: [&str; 2],
        read: impl FnOnce(&mut Self) -> Result<T, Refused>,
    ) -> Result<T, Refused> {
        self.write(open);
        let value = read(self);
        if value.is_err() {
            self.write(", …");
        }
        self.write(close);
        value
    }

    fn text<'de, V: Visitor<'de>>(&mut self, visitor: V) -> Result<V::Value, Refused> {
        let of = type_name::<V>();
        self.known.last_text = of;
        self.write("string");
        visitor.visit_str(SAMPLES[self.known.samples.get(of).copied().unwrap_or_default()])
    }

    fn fields<'de, V: Visitor<'de>>(
        &mut self,
        names: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Refused> {
        let left = names.len();
        self.between(["{", "}"], |reader| visitor.visit_map(Parts { reader, left, names }))
    }

    /// Reads the first variant that is not known yet; if there is none, or nothing is written, a small one.
    fn variant<'de, V: Visitor<'de>>(
        &mut self,
        names: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Refused> {
        let (of, is_quiet) = (type_name::<V>(), self.is_quiet());
        let known = self.known.enums.entry(of).or_default();
        known.variants.resize(names.len(), None);
        let new = known.variants.iter().position(Option::is_none).filter(|_| !is_quiet);
        // Until a small one is known: one that is not being read, so that there is an end to it.
        let ends = |index: &usize| !self.variants.contains(&(of, *index));
        let Some(index) = new.or(known.small).or_else(|| (0..names.len()).find(ends)) else {
            return Err(Refused);
        };
        let (start, news) = (self.text.len(), std::mem::take(&mut self.news));
        self.variants.push((of, index));
        let read = |reader: &mut Self| visitor.visit_enum(Variant { reader, name: names[index] });
        let value = if new.is_some() { read(self) } else { self.quietly(read) };
        self.variants.pop();
        let text = self.text.split_off(start);

        let known = self.known.enums.entry(of).or_default();
        if value.is_ok() {
            known.small.get_or_insert(index);
            // If this pass found something new inside, another pass may find more.
            if new.is_some() && !self.news {
                known.variants[index] = Some(text.clone());
                self.news = true;
            }
        }
        self.news |= news;
        let mut texts: Vec<&str> = known.variants.iter().flatten().map(String::as_str).collect();
        if known.variants[index].is_none() {
            texts.push(&text);
        }
        let all = texts.join(" | ");
        self.write(&all);
        value
    }
}

macro_rules! plain {
    ($($method:ident $visit:ident($($value:expr)?) $text:literal;)*) => { $(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Refused> {
            self.write($text);
            visitor.$visit($($value)?)
        }
    )* };
}

impl<'de> Deserializer<'de> for &mut Reader {
    type Error = Refused;

    // Not 0, which some numbers may not be.
    plain! {
        deserialize_bool visit_bool(false) "bool";
        deserialize_i8 visit_i8(1) "i8"; deserialize_i16 visit_i16(1) "i16"; deserialize_i32 visit_i32(1) "i32";
        deserialize_i64 visit_i64(1) "i64"; deserialize_i128 visit_i128(1) "i128";
        deserialize_u8 visit_u8(1) "u8"; deserialize_u16 visit_u16(1) "u16"; deserialize_u32 visit_u32(1) "u32";
        deserialize_u64 visit_u64(1) "u64"; deserialize_u128 visit_u128(1) "u128";
        deserialize_f32 visit_f32(1.0) "f32"; deserialize_f64 visit_f64(1.0) "f64";
        deserialize_char visit_char('a') "char";
        deserialize_bytes visit_bytes(b"") "[u8, …]"; deserialize_byte_buf visit_byte_buf(Vec::new()) "[u8, …]";
        deserialize_unit visit_unit() "null";
        // Wire messages use neither, because postcard is not self-describing.
        deserialize_any visit_unit() "…"; deserialize_ignored_any visit_unit() "…";
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Refused> {
        self.text(visitor)
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Refused> {
        self.text(visitor)
    }

    fn deserialize_identifier<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Refused> {
        self.text(visitor)
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Refused> {
        self.deserialize_unit(visitor)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        visitor: V,
    ) -> Result<V::Value, Refused> {
        self.named(type_name::<V>(), name, |reader| visitor.visit_newtype_struct(reader))
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Refused> {
        if self.is_quiet() {
            return visitor.visit_none();
        }
        self.write("null | ");
        visitor.visit_some(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Refused> {
        let left = usize::from(!self.is_quiet());
        self.between(["[", ", …]"], |reader| visitor.visit_seq(Parts { reader, left, names: &[] }))
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, left: usize, visitor: V) -> Result<V::Value, Refused> {
        let start = self.text.len();
        let value =
            self.between(["[", "]"], |reader| visitor.visit_seq(Parts { reader, left, names: &[] }))?;
        // An array is described by its first element.
        let parts: Vec<&str> = self.text[start..].trim_matches(['[', ']']).split(", ").collect();
        if left >= ARRAY_MIN && parts.len() == left && parts.iter().all(|part| *part == parts[0]) {
            let array = format!("[{}; {left}]", parts[0]);
            self.text.replace_range(start.., &array);
        }
        Ok(value)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        length: usize,
        visitor: V,
    ) -> Result<V::Value, Refused> {
        self.named(type_name::<V>(), name, |reader| reader.deserialize_tuple(length, visitor))
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Refused> {
        let left = usize::from(!self.is_quiet());
        self.between(["{", ", …}"], |reader| visitor.visit_map(Parts { reader, left, names: &[] }))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        names: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Refused> {
        self.named(type_name::<V>(), name, |reader| reader.fields(names, visitor))
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Refused> {
        self.named(type_name::<V>(), name, |reader| reader.variant(variants, visitor))
    }
}

/// The elements of a list, the entries of a map, the fields of a struct, which have names.
struct Parts<'a> {
    reader: &'a mut Reader,
    left: usize,
    names: &'static [&'static str],
}

impl Parts<'_> {
    /// Whether there is another. Those after the first follow a comma.
    fn next(&mut self) -> bool {
        let is_first = self.reader.text.ends_with(['[', '{']);
        if self.left > 0 && !is_first {
            self.reader.write(", ");
        }
        let is_another = self.left > 0;
        self.left = self.left.saturating_sub(1);
        is_another
    }
}

impl<'de> SeqAccess<'de> for Parts<'_> {
    type Error = Refused;

    fn next_element_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>, Refused> {
        if self.next() { seed.deserialize(&mut *self.reader).map(Some) } else { Ok(None) }
    }
}

impl<'de> MapAccess<'de> for Parts<'_> {
    type Error = Refused;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, Refused> {
        let name = self.names.len().checked_sub(self.left).and_then(|at| self.names.get(at));
        if !self.next() {
            return Ok(None);
        }
        let key = match name {
            Some(name) => {
                self.reader.write(&format!("{name:?}"));
                let name: StrDeserializer<'_, Refused> = (*name).into_deserializer();
                seed.deserialize(name)
            }
            None => seed.deserialize(&mut *self.reader),
        };
        self.reader.write(": ");
        key.map(Some)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, Refused> {
        seed.deserialize(&mut *self.reader)
    }
}

/// One variant of an enum: its name, or its name with what it holds.
struct Variant<'a> {
    reader: &'a mut Reader,
    name: &'static str,
}

impl Variant<'_> {
    fn holding<T>(self, read: impl FnOnce(&mut Reader) -> Result<T, Refused>) -> Result<T, Refused> {
        let open = format!("{{{:?}: ", self.name);
        self.reader.between([&open, "}"], read)
    }
}

impl<'de, 'a> EnumAccess<'de> for Variant<'a> {
    type Error = Refused;
    type Variant = Self;

    fn variant_seed<V: DeserializeSeed<'de>>(self, seed: V) -> Result<(V::Value, Self), Refused> {
        let name: StrDeserializer<'_, Refused> = self.name.into_deserializer();
        Ok((seed.deserialize(name)?, self))
    }
}

impl<'de> VariantAccess<'de> for Variant<'_> {
    type Error = Refused;

    fn unit_variant(self) -> Result<(), Refused> {
        self.reader.write(&format!("{:?}", self.name));
        Ok(())
    }

    fn newtype_variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<T::Value, Refused> {
        self.holding(|reader| seed.deserialize(reader))
    }

    fn tuple_variant<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value, Refused> {
        self.holding(|reader| reader.deserialize_tuple(length, visitor))
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        names: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Refused> {
        self.holding(|reader| reader.fields(names, visitor))
    }
}

/// Texts that types with rules of their own accept.
const SAMPLES: [&str; 10] = [
    "",
    "a",
    "1",
    "127.0.0.1",
    "::1",
    "127.0.0.1:1",
    "[::1]:1",
    "00000000-0000-0000-0000-000000000000",
    "2000-01-01T00:00:00Z",
    "1.0.0",
];
/// A longer description is useless. The limit also bounds the work for mutually recursive types.
const TEXT_BYTES_MAX: usize = 8 << 10;
/// Shorter ones may be tuples whose elements mean different things.
const ARRAY_MIN: usize = 5;
