//! Which texts count as tags.

use std::fmt;

use serde::de::{self, Deserializer, IgnoredAny, MapAccess, Unexpected, Visitor};

use super::*;

/// A tag that parses bytes, and has an error of its own for an unknown name.
struct IsNarrow<const ACCEPTS_BOOLEAN: bool>(bool);

impl<'de, const ACCEPTS_BOOLEAN: bool> Deserialize<'de> for IsNarrow<ACCEPTS_BOOLEAN> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(Self(false))
    }
}

impl<const ACCEPTS_BOOLEAN: bool> Visitor<'_> for IsNarrow<ACCEPTS_BOOLEAN> {
    type Value = Self;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a width")
    }

    fn visit_bool<E: de::Error>(self, is_narrow: bool) -> Result<Self, E> {
        if ACCEPTS_BOOLEAN {
            Ok(Self(is_narrow))
        } else {
            Err(E::invalid_type(Unexpected::Bool(is_narrow), &self))
        }
    }

    fn visit_str<E: de::Error>(self, name: &str) -> Result<Self, E> {
        self.visit_bytes(name.as_bytes())
    }

    fn visit_bytes<E: de::Error>(self, name: &[u8]) -> Result<Self, E> {
        match name {
            b"Wide" => Ok(Self(false)),
            b"Narrow" => Ok(Self(true)),
            _ => Err(E::custom("no such width")),
        }
    }
}

/// Reads a [`leaf`] by that tag.
struct ByHand<const ACCEPTS_BOOLEAN: bool>;

impl<'de, const ACCEPTS_BOOLEAN: bool> Deserialize<'de> for ByHand<ACCEPTS_BOOLEAN> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Self)
    }
}

impl<'de, const ACCEPTS_BOOLEAN: bool> Visitor<'de> for ByHand<ACCEPTS_BOOLEAN> {
    type Value = Self;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a width and a value")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self, A::Error> {
        if let Some((IgnoredAny, IsNarrow::<ACCEPTS_BOOLEAN>(true))) = map.next_entry()? {
            map.next_entry::<IgnoredAny, f32>()?;
        } else {
            map.next_entry::<IgnoredAny, f64>()?;
        }
        Ok(self)
    }
}

fn named_leaves(kinds: [&str; 2]) -> [Flat<Value>; 2] {
    kinds.map(|kind| Flat { name: String::new(), inner: leaf(kind) })
}

#[test]
fn a_hand_written_tag_with_its_own_error_tells_its_variants_apart() {
    assert!(!rounds::<Vec<Flat<ByHand<false>>>>(&named_leaves(["Wide", "Wide"])));
    assert!(rounds::<Vec<Flat<ByHand<false>>>>(&named_leaves(["Wide", "Narrow"])));
}

#[test]
fn a_hand_written_tag_that_accepts_a_boolean_tells_its_variants_apart() {
    assert!(!rounds::<Vec<Flat<ByHand<true>>>>(&named_leaves(["Wide", "Wide"])));
    assert!(rounds::<Vec<Flat<ByHand<true>>>>(&named_leaves(["Wide", "Narrow"])));
}

#[test]
fn a_tag_that_an_earlier_untagged_variant_ignores_tells_its_variants_apart() {
    type ByRange = Vec<Flat<Either<Reading<u8, f64>, Tree>>>;
    let reading = |id: u32, kind| json!({"name": "", "id": id, "type": kind, "value": LONG});
    assert!(!rounds::<ByRange>(&[reading(1, "Wide"), reading(300, "Wide")]));
    assert!(rounds::<ByRange>(&[reading(1, "Wide"), reading(300, "Narrow")]));
}

#[test]
fn each_kind_of_id_and_time_takes_linear_work() {
    #[derive(Serialize, Deserialize)]
    #[serde(tag = "type")]
    enum Tagged<I> {
        Only(Reading<I, f64>),
    }
    fn is_linear<I: Serialize + DeserializeOwned>(id: impl Fn(i64) -> I) -> bool {
        let events =
            Vec::from_iter((0..100).map(|number| Tagged::Only(Reading { id: id(number), value: LONG })));
        let cbor = encode_as(&events, Form::Readable).unwrap();
        reads(|| decode_exact::<Vec<Counted<Tagged<I>>>>(&cbor).unwrap()) < 2 * events.len()
    }
    let uuid = |number| Uuid::from_u128(number as u128);
    assert!(is_linear(uuid) && is_linear(|number| Some(uuid(number))));
    assert!(is_linear(|number| uuid(number).simple()));
    assert!(is_linear(|number| number.to_string()));
    let chrono = |number| chrono::DateTime::from_timestamp(number * 86_401, 0).unwrap();
    assert!(is_linear(chrono) && is_linear(|number| chrono(number).date_naive()));
    let zoned = |number| {
        jiff::ZonedDateTime::new(
            jiff::Timestamp::from_second(number * 86_401).unwrap(),
            jiff::tz::TimeZone::UTC,
        )
    };
    assert!(is_linear(zoned) && is_linear(|number| zoned(number).timestamp()));
    assert!(is_linear(|number| zoned(number).datetime()));
    assert!(is_linear(|number| zoned(number).date()) && is_linear(|number| zoned(number).time()));
    assert!(is_linear(jiff::SignedDuration::from_secs) && is_linear(|number| jiff::Span::new().days(number)));
}

#[derive(Serialize, Deserialize)]
#[serde(tag = "type")]
enum Outer {
    WithId { id: Uuid, value: f64 },
    WithoutId { value: f64 },
    Nested(Inner),
}

#[derive(Serialize, Deserialize)]
#[serde(tag = "id")]
enum Inner {
    Wide { value: f64 },
    Narrow { value: f32 },
}

/// The key `id` comes before `type`. The search first meets it in this variant.
fn finds_nested_tag_after(variant: &str) -> bool {
    let outer = |id: &str, kind| json!({"id": id, "type": kind, "value": LONG});
    let events =
        [outer(&Uuid::max().to_string(), variant), outer("Wide", "Nested"), outer("Narrow", "Nested")];
    assert!(!rounds::<Vec<Outer>>(&&events[..2]));
    rounds::<Vec<Outer>>(&events)
}

#[test]
fn a_nested_tag_is_found_where_another_variant_has_an_id() {
    assert!(finds_nested_tag_after("WithId"));
}

#[test]
fn a_nested_tag_is_found_where_another_variant_reads_nothing() {
    assert!(finds_nested_tag_after("WithoutId"));
}
