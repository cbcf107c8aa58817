use std::any::type_name;
use std::cell::{Cell, RefCell};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::marker::PhantomData;
use std::sync::atomic::AtomicU64;
use std::sync::{Mutex, RwLock};
use std::time::{Duration, SystemTime};

use chrono::{DateTime, Utc};
use rust_decimal::Decimal;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer};
use uuid::Uuid;

use crate::cbor;
use crate::signature::note_collection;

/// For a value that has every variant of these types.
fn is_immutable<T: DeserializeOwned + 'static>() -> bool {
    is_immutable_with::<T>(&["Ok", "Err", "Unit", "Newtype", "Tuple", "Struct", "Counter"])
}

fn is_immutable_with<T: DeserializeOwned + 'static>(variants: &[&str]) -> bool {
    super::is_immutable::<T>(&cbor::encode(&variants).unwrap())
}

/// The verdicts on types that have this part in each kind of place.
macro_rules! places {
    ($part:ty) => {
        [
            is_immutable::<$part>(),
            is_immutable::<Option<Box<$part>>>(),
            is_immutable::<Vec<Option<$part>>>(),
            is_immutable::<HashMap<Uuid, VecDeque<$part>>>(),
            is_immutable::<(Decimal, Pair<u8>, $part)>(),
            is_immutable::<[$part; 1]>(),
            is_immutable::<Result<u8, $part>>(),
            is_immutable::<Newtype<Newtype<$part>>>(),
            is_immutable::<Pair<$part>>(),
            is_immutable::<Tree<$part>>(),
            is_immutable::<Variants<$part, u8, u8>>(),
            is_immutable::<Variants<u8, $part, u8>>(),
            is_immutable::<Variants<u8, u8, $part>>(),
        ]
    };
}

#[expect(dead_code, reason = "only the types matter")]
mod types {
    use super::*;

    #[derive(Deserialize)]
    pub(super) struct Line {
        id: Uuid,
        #[serde(alias = "cost")]
        price: Decimal,
        at: (DateTime<Utc>, jiff::Timestamp, SystemTime, Duration),
        #[serde(default)]
        tags: BTreeSet<String>,
        extra: BTreeMap<u8, serde_json::Value>,
        unit: Unit,
    }

    #[derive(Deserialize)]
    struct Unit;

    #[derive(Deserialize)]
    pub(super) struct Newtype<T>(T);

    #[derive(Deserialize)]
    pub(super) struct Pair<T>(u8, T);

    #[derive(Deserialize)]
    pub(super) struct Tree<T> {
        children: Vec<Tree<T>>,
        leaf: Option<T>,
    }

    #[derive(Deserialize)]
    pub(super) enum Variants<A, B, C> {
        Unit,
        Newtype(A),
        Tuple(u8, B),
        #[serde(alias = "Record")]
        Struct {
            count: u8,
            part: C,
        },
    }

    #[derive(Deserialize)]
    pub(super) struct Parent {
        children: Vec<Child>,
        count: AtomicU64,
    }

    #[derive(Deserialize)]
    pub(super) struct Child(Parent);

    /// It reads what a `T` reads.
    pub(super) struct Hidden<T>(Mutex<T>);

    impl<'de, T: Deserialize<'de>> Deserialize<'de> for Hidden<T> {
        fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
            Mutex::deserialize(deserializer).map(Self)
        }
    }

    #[derive(Deserialize)]
    #[serde(transparent)]
    pub(super) struct Transparent(AtomicU64);

    #[derive(Deserialize)]
    #[serde(from = "Line")]
    pub(super) struct Converted(Mutex<Line>);

    impl From<Line> for Converted {
        fn from(line: Line) -> Self {
            Self(line.into())
        }
    }

    /// Its visitor is derived from a stand-in of the same size.
    pub(super) struct Remote(AtomicU64);

    #[derive(Deserialize)]
    #[serde(remote = "Remote")]
    struct StandIn {
        #[serde(getter = "Remote::count")]
        count: u64,
    }

    impl From<StandIn> for Remote {
        fn from(stand_in: StandIn) -> Self {
            Self(stand_in.count.into())
        }
    }

    impl<'de> Deserialize<'de> for Remote {
        fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
            StandIn::deserialize(deserializer)
        }
    }

    #[derive(Deserialize)]
    pub(super) struct With {
        #[serde(deserialize_with = "Mutex::deserialize")]
        count: Mutex<u8>,
    }

    #[derive(Deserialize)]
    pub(super) struct Skipped {
        #[serde(alias = "old")]
        hits: u64,
        #[serde(skip)]
        pending: AtomicU64,
    }

    #[derive(Deserialize)]
    #[serde(tag = "type")]
    pub(super) enum Tagged {
        Counter { count: AtomicU64 },
    }

    #[derive(Deserialize)]
    #[serde(tag = "type", content = "value")]
    pub(super) enum Adjacent {
        Counter(AtomicU64),
    }

    #[derive(Deserialize)]
    #[serde(untagged)]
    pub(super) enum Untagged {
        Counter(AtomicU64),
    }

    #[derive(Deserialize)]
    pub(super) struct Flattened {
        #[serde(flatten)]
        counts: BTreeMap<String, AtomicU64>,
    }
}

use types::*;

#[test]
fn derived_types_of_plain_parts_are_immutable() {
    assert_eq!(places!(u64), [true; 13]);
    assert_eq!(places!(Line), [true; 13]);
    assert!(is_immutable::<PhantomData<String>>());
}

#[test]
fn a_lock_is_found_in_each_place() {
    assert_eq!(places!(AtomicU64), [false; 13]);
    assert_eq!(places!(Hidden<Line>), [false; 13]);
}

#[test]
fn no_way_of_hiding_a_lock_counts_as_immutable() {
    let verdicts = [
        is_immutable::<Mutex<Line>>(),
        is_immutable::<RwLock<u8>>(),
        is_immutable::<Cell<u8>>(),
        is_immutable::<RefCell<Vec<u8>>>(),
        is_immutable::<Hidden<u8>>(),
        is_immutable::<Reverse<Hidden<Vec<u8>>>>(),
        is_immutable::<(Pair<u8>, Hidden<Pair<u8>>)>(),
        is_immutable::<Transparent>(),
        is_immutable::<Converted>(),
        is_immutable::<Remote>(),
        is_immutable::<With>(),
        is_immutable::<Skipped>(),
        is_immutable::<Tagged>(),
        is_immutable::<Adjacent>(),
        is_immutable::<Untagged>(),
        is_immutable::<Flattened>(),
    ];
    assert_eq!(verdicts, [false; 16]);
}

#[test]
fn a_collection_is_immutable_unless_a_lock_can_replace_it() {
    struct Rows;

    impl<'de> Deserialize<'de> for Rows {
        fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
            note_collection(type_name::<Self>(), false);
            u64::deserialize(deserializer).map(|_| Self)
        }
    }

    assert!(is_immutable::<Pair<Rows>>());
    assert!(!is_immutable::<Pair<Mutex<Rows>>>());
}

#[test]
fn only_the_variants_that_a_value_has_count() {
    type Mixed = Vec<Variants<Line, Tagged, Hidden<u8>>>;
    let verdicts =
        ["Unit", "Newtype", "Tuple", "Struct", "Record"].map(|name| is_immutable_with::<Mixed>(&[name]));
    assert_eq!(verdicts, [true, true, false, false, false]);
}

#[test]
fn a_type_is_not_immutable_because_its_parent_was_assumed_to_be() {
    assert!(!is_immutable_with::<Result<Parent, Child>>(&["Err"]));
}
