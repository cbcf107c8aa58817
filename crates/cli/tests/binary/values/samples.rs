//! Values of the types that programs bring. Each survives serde_json.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, SystemTime};

use clusterluck::durable::{ByNumber, ByTime};
use clusterluck::table::Json;
use rust_decimal::Decimal;
use serde::{Deserialize, Serialize};
use serde_json::json;
use serde_json::value::RawValue;
use uuid::Uuid;

macro_rules! types {
    ($($item:item)*) => { $(#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)] $item)* };
}

types! {
    pub(super) struct Plain { name: String, cents: u64 }
    pub(super) struct Origin { ip: IpAddr }
    pub(super) struct Flat<T> { number: u8, #[serde(flatten)] rest: T }
    #[serde(tag = "type")] pub(super) enum Tagged<T> { One { of: T }, Two }
    #[serde(tag = "t", content = "c")] pub(super) enum Adjacent { One(Uuid), Two }
    #[serde(untagged)] pub(super) enum Untagged { Number(u64), Ip(IpAddr), Other(serde_json::Value) }
    #[serde(tag = "type")] pub(super) struct TaggedStruct { number: u8 }
    pub(super) struct Skips { #[serde(default, skip_serializing_if = "Option::is_none")] note: Option<u8>, amount: u8 }
    pub(super) struct NotWritten { #[serde(default, skip_serializing)] cache: u8, number: u8 }
    pub(super) struct NotRead { #[serde(skip_deserializing)] total: u8, number: u8 }
    pub(super) enum Action { Charge, #[serde(skip)] _Local, Hold, Refund }
    pub(super) struct Alias { #[serde(alias = "number")] last4: u16 }
    pub(super) enum Rare { Ping(u64), Pay(Vec<Option<Decimal>>) }
    pub(super) struct Tree { price: Option<Decimal>, children: Vec<Tree> }
    pub(super) struct Rfc3339(#[serde(with = "time::serde::rfc3339")] time::OffsetDateTime);
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Raw(Box<RawValue>);

impl PartialEq for Raw {
    fn eq(&self, other: &Self) -> bool {
        self.0.get() == other.0.get()
    }
}

/// One enum has all types, so that each server is compiled once. A sample travels alone, so its form is its own.
macro_rules! samples {
    ($($name:ident($type:ty) = [$($value:expr),*];)*) => {
        types! { pub(super) enum Sample { $($name($type)),* } }

        pub(super) fn all() -> Vec<Sample> {
            vec![$($(Sample::$name($value)),*),*]
        }
    };
}

samples! {
    Plain(Plain) = [plain()];
    Decimal(Decimal) = [Decimal::MAX, PRICE];
    ResultOfDecimal(Result<Decimal, String>) = [Err("no".to_owned()), Ok(PRICE)];
    DecimalInRareVariant(Rare) = [Rare::Ping(1), Rare::Pay(vec![]), Rare::Pay(vec![None]), Rare::Pay(vec![None, Some(PRICE)])];
    Recursive(Tree) = [tree(None), tree(Some(PRICE))];
    Uuid(Uuid) = [ID];
    ChronoDateTime(chrono::DateTime<chrono::Utc>) = [parsed(AT)];
    ChronoDate(chrono::NaiveDate) = [parsed("2026-03-01")];
    JiffTimestamp(jiff::Timestamp) = [parsed(AT)];
    OffsetDateTime(time::OffsetDateTime) = [moment()];
    Rfc3339(Rfc3339) = [Rfc3339(moment())];
    SystemTime((SystemTime, Duration)) = [(SystemTime::UNIX_EPOCH + Duration::new(5, 6), Duration::new(1, 2))];
    IpAddr(IpAddr) = [parsed("::1"), ip()];
    SocketAddr(SocketAddr) = [parsed("10.0.0.1:80"), parsed("[fe80::1]:80"), parsed("[fe80::1%3]:80")];
    JsonValue(serde_json::Value) = [json!(null), json!({"a": [1, -2, 0.5, null, "x"]})];
    RawValue(Raw) = [Raw(RawValue::from_string("[1,2]".to_owned()).unwrap())];
    TableJson(Json) = [parsed("[1,2]")];
    Bytes(bytes::Bytes) = [bytes::Bytes::from_static(&[0, 255, 7])];
    VecOfBytes(Vec<u8>) = [vec![0, 255, 7]];
    Flatten(Flat<Plain>) = [Flat { number: 1, rest: plain() }];
    FlattenedAddress(Flat<Option<Origin>>) = [Flat { number: 1, rest: Some(Origin { ip: ip() }) }];
    TaggedUuid(Tagged<Uuid>) = [Tagged::Two, Tagged::One { of: ID }];
    TaggedAddress(Tagged<IpAddr>) = [Tagged::One { of: ip() }];
    AdjacentlyTagged(Adjacent) = [Adjacent::Two, Adjacent::One(ID)];
    Untagged(Untagged) = [Untagged::Number(1), Untagged::Other(json!("x")), Untagged::Ip(ip())];
    TaggedStruct(TaggedStruct) = [TaggedStruct { number: 1 }];
    SkipSerializingIf(Skips) = [Skips { note: Some(1), amount: 0 }, Skips { note: None, amount: 0 }];
    SkipSerializing(NotWritten) = [NotWritten { cache: 0, number: 1 }];
    SkipDeserializing(NotRead) = [NotRead { total: 0, number: 1 }];
    SkippedVariant(Action) = [Action::Charge, Action::Hold, Action::Refund];
    Alias(Alias) = [Alias { last4: 1 }];
    IntegerKeys(HashMap<i32, Option<bool>>) = [(-4..5).map(|key| (key, (key % 2 == 0).then_some(true))).collect()];
    UuidKeys(BTreeMap<Uuid, u8>) = [BTreeMap::from([(ID, 1)])];
    HashSet(HashSet<String>) = [(0..9).map(|number| number.to_string()).collect()];
    Reverse((Reverse<u8>, Option<u8>, char)) = [(Reverse(1), None, 'é'), (Reverse(2), Some(1), 'a')];
    Floats((f32, f64)) = [(1.0 / 3.0, 0.1), (f32::MAX, 1e300)];
    LongIntegers((u128, i128)) = [(u128::MAX, i128::MIN)];
    Wrapped((ByNumber<Decimal>, ByTime<jiff::Timestamp>)) = [(ByNumber(PRICE), ByTime(parsed(AT)))];
}

fn parsed<T: std::str::FromStr<Err: std::fmt::Debug>>(text: &str) -> T {
    text.parse().unwrap()
}

fn plain() -> Plain {
    Plain { name: "ada".to_owned(), cents: 5 }
}

fn tree(price: Option<Decimal>) -> Tree {
    Tree { price: None, children: vec![Tree { price, children: Vec::new() }] }
}

fn ip() -> IpAddr {
    parsed("10.0.0.1")
}

fn moment() -> time::OffsetDateTime {
    time::OffsetDateTime::from_unix_timestamp(1_772_359_200).unwrap()
}

pub(super) const ID: Uuid = Uuid::from_u128(0x67e5_5044_10b1_426f_9247_bb68_0e5f_e0c8);
const PRICE: Decimal = Decimal::from_parts(1_990, 0, 0, false, 2);
const AT: &str = "2026-03-01T10:00:00.250Z";
