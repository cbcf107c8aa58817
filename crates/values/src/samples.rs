//! Values of ordinary types for the tests of laws, and a count of the work that is done on them.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::net::IpAddr;

use chrono::{DateTime, Utc};
use proptest::collection::{btree_map, vec};
use proptest::option;
use proptest::prelude::*;
use rust_decimal::Decimal;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{Value, json};
use uuid::Uuid;

/// Some need one form, some need names, and some are changed by reading.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Sample {
    Note(Option<String>),
    Id(Uuid),
    Line { id: Uuid, price: Decimal, at: DateTime<Utc> },
    Prices(BTreeMap<Uuid, Option<Decimal>>),
    Json(Value),
    Event(Event),
    NameOrId(NameOrId),
    Width(Width),
    Login(Login),
    Millis(Millis),
    Secret(Secret),
    Trimmed(#[serde(deserialize_with = "trimmed")] String),
    Grant(Grant),
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(tag = "type")]
pub(crate) enum Event {
    Paid { id: Uuid, price: Decimal },
    Shipped { weight: f64 },
}

/// Only the compact form keeps an id.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(untagged)]
pub(crate) enum NameOrId {
    Name(String),
    Id(Uuid),
}

/// No form keeps a small number in the second variant.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(untagged)]
pub(crate) enum Width {
    Narrow(u8),
    Wide(u64),
}

/// Only the readable form keeps its origin.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Login {
    #[serde(flatten)]
    origin: Option<Origin>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
struct Origin {
    ip: IpAddr,
}

/// Its tag is written and not read, and so is a field.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(tag = "type")]
pub(crate) struct Grant {
    #[serde(skip_deserializing)]
    uses: u8,
}

/// It has whole seconds in the readable form.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Millis(pub(crate) u32);

impl Serialize for Millis {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let unit = if serializer.is_human_readable() { 1_000 } else { 1 };
        serializer.serialize_u32(self.0 / unit)
    }
}

impl<'de> Deserialize<'de> for Millis {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let unit = if deserializer.is_human_readable() { 1_000 } else { 1 };
        u32::deserialize(deserializer).map(|count| Self(count * unit))
    }
}

/// It is hidden in the readable form, which its reader does not ask for.
#[derive(Debug, Clone, PartialEq, Deserialize)]
pub(crate) struct Secret(pub(crate) String);

impl Serialize for Secret {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let text = if serializer.is_human_readable() { "***" } else { &self.0 };
        serializer.serialize_newtype_struct("Secret", text)
    }
}

fn trimmed<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    String::deserialize(deserializer).map(|text| text.trim().to_owned())
}

pub(crate) fn sample() -> impl Strategy<Value = Sample> {
    let id = || any::<u128>().prop_map(Uuid::from_u128);
    let price = || (any::<i32>(), 0..5_u32).prop_map(|(units, places)| Decimal::new(units.into(), places));
    let at = (0..1_i64 << 41).prop_map(|millis| DateTime::from_timestamp_millis(millis).unwrap());
    let text = || prop::sample::select(&["", "tea", " tea ", "1.50"][..]).prop_map(str::to_owned);
    let login = |ip: Option<[u8; 4]>| Login { origin: ip.map(|ip| Origin { ip: ip.into() }) };
    prop_oneof![
        option::of(text()).prop_map(Sample::Note),
        id().prop_map(Sample::Id),
        (id(), price(), at).prop_map(|(id, price, at)| Sample::Line { id, price, at }),
        btree_map(id(), option::of(price()), 0..3).prop_map(Sample::Prices),
        vec(option::of(text()), 0..3).prop_map(|tags| Sample::Json(json!({"tags": tags}))),
        (id(), price()).prop_map(|(id, price)| Sample::Event(Event::Paid { id, price })),
        (0.0..9.0).prop_map(|weight| Sample::Event(Event::Shipped { weight })),
        prop_oneof![text().prop_map(NameOrId::Name), id().prop_map(NameOrId::Id)].prop_map(Sample::NameOrId),
        prop_oneof![any::<u8>().prop_map(Width::Narrow), (0..512_u64).prop_map(Width::Wide)]
            .prop_map(Sample::Width),
        any::<Option<[u8; 4]>>().prop_map(login).prop_map(Sample::Login),
        (0..4_u32).prop_map(|halves| Sample::Millis(Millis(halves * 500))),
        text().prop_map(Secret).prop_map(Sample::Secret),
        text().prop_map(Sample::Trimmed),
        (0..2_u8).prop_map(|uses| Sample::Grant(Grant { uses })),
    ]
}

/// Counts how often it is read.
#[derive(Debug, Serialize)]
#[serde(transparent)]
pub(crate) struct Counted<T>(pub(crate) T);

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Counted<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        READS.set(READS.get() + 1);
        T::deserialize(deserializer).map(Self)
    }
}

/// How many [`Counted`] values some work reads.
pub(crate) fn reads<T>(work: impl FnOnce() -> T) -> usize {
    let before = READS.get();
    work();
    READS.get() - before
}

thread_local!(static READS: Cell<usize> = const { Cell::new(0) });
