use std::any::{TypeId, type_name};
use std::cell::{Cell, RefCell};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::marker::PhantomData;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::sync::{Mutex, RwLock};
use std::time::{Duration, SystemTime};

use chrono::{DateTime, Utc};
use rust_decimal::Decimal;
use serde::de::DeserializeOwned;
use serde::ser::SerializeStruct;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use uuid::Uuid;

use super::{Known, deserialize};
use crate::signature::note_collection;

/// For any value of the type.
fn is_immutable<T: DeserializeOwned + 'static>() -> bool {
    doubted_variants::<T>().is_some_and(|variants| variants.is_empty())
}

fn doubted_variants<T: DeserializeOwned + 'static>() -> Option<Vec<&'static str>> {
    let known = Known::of(TypeId::of::<T>(), type_name::<T>(), deserialize::<T>)?;
    Some(known.doubted_variants.iter().copied().collect())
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
        is_immutable::<Tagged>(),
        is_immutable::<Adjacent>(),
        is_immutable::<Untagged>(),
        is_immutable::<Flattened>(),
    ];
    assert_eq!(verdicts, [false; 15]);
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
fn only_the_variants_with_a_doubt_are_doubted() {
    let doubted = doubted_variants::<Vec<Variants<Line, Tagged, Hidden<u8>>>>();
    assert_eq!(doubted.unwrap(), ["Record", "Struct", "Tuple"]);
}

#[test]
fn a_type_is_not_immutable_because_its_parent_was_assumed_to_be() {
    assert_eq!(doubted_variants::<Result<Parent, Child>>().unwrap(), ["Err", "Ok"]);
}

/// The verdicts on a value by itself, and within containers.
fn verdicts<T: Serialize + DeserializeOwned + 'static>(value: impl Fn() -> T) -> [bool; 3] {
    [
        super::is_immutable(&value()),
        super::is_immutable(&vec![None, Some(Box::new(value()))]),
        super::is_immutable(&HashMap::from([(Uuid::nil(), (1, Ok::<_, u8>([value()])))])),
    ]
}

#[derive(Serialize, Deserialize)]
enum Quota {
    Unlimited,
    Fixed { price: Decimal, until: Option<DateTime<Utc>> },
    Used(AtomicU64),
}

fn is_unused<T>(_: &T) -> bool {
    true
}

#[test]
fn only_the_variants_that_a_value_has_count() {
    assert_eq!(verdicts(|| Quota::Unlimited), [true; 3]);
    assert_eq!(
        verdicts(|| Quota::Fixed { price: Decimal::ONE, until: Some(DateTime::UNIX_EPOCH) }),
        [true; 3]
    );
    assert_eq!(verdicts(|| Quota::Used(0.into())), [false; 3]);
}

#[test]
fn a_field_that_is_left_out_is_doubted_if_a_variant_could_hide_a_lock() {
    #[derive(Serialize, Deserialize)]
    struct Sparse<T> {
        #[serde(skip_serializing_if = "is_unused")]
        field: Option<T>,
    }

    assert_eq!(verdicts(|| Sparse { field: Some(1) }), [true; 3]);
    assert_eq!(verdicts(|| Sparse { field: Some(Quota::Used(0.into())) }), [false; 3]);
}

#[test]
fn a_tuple_is_doubted_if_a_variant_could_hide_a_lock_in_an_omitted_field() {
    #[derive(Serialize, Deserialize)]
    struct Sparse<T>(u8, #[serde(skip_serializing_if = "is_unused")] Option<T>);

    #[derive(Serialize, Deserialize)]
    enum Either<T> {
        Sparse(u8, #[serde(skip_serializing_if = "is_unused")] Option<T>),
    }

    assert_eq!([verdicts(|| Sparse(1, Some(1))), verdicts(|| Either::Sparse(1, Some(1)))], [[true; 3]; 2]);
    assert_eq!(verdicts(|| Sparse(1, Some(Quota::Used(0.into())))), [false; 3]);
    assert_eq!(verdicts(|| Either::Sparse(1, Some(Quota::Used(0.into())))), [false; 3]);
}

#[test]
fn each_shape_with_both_traits_derived_is_immutable() {
    #[derive(Default, Serialize, Deserialize)]
    struct Unit;

    #[derive(Default, Serialize, Deserialize)]
    struct Newtype(Unit);

    #[derive(Default, Serialize, Deserialize)]
    struct Cached {
        part: Newtype,
        #[serde(skip)]
        _never_stored: AtomicU64,
    }

    #[derive(Serialize, Deserialize)]
    enum Wrapper {
        Newtype(Cached),
    }

    assert_eq!(verdicts(|| Wrapper::Newtype(Cached::default())), [true; 3]);
}

/// It writes what a derived one would, until its skipped lock changes.
macro_rules! hand_written {
    ($type:ident) => {
        impl Serialize for $type {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                let mut fields = serializer.serialize_struct(stringify!($type), 1)?;
                match self.recent.load(Ordering::Relaxed) {
                    0 => fields.serialize_field("total", &self.total)?,
                    recent => fields.serialize_field("total", &(self.total + recent))?,
                }
                fields.end()
            }
        }
    };
}

#[test]
fn a_serialize_that_is_not_derived_is_doubted() {
    #[derive(Default, Deserialize)]
    struct Views {
        total: u32,
        #[serde(skip)]
        recent: AtomicU32,
    }
    hand_written!(Views);

    macro_rules! in_one_macro {
        () => {
            #[derive(Default, Deserialize)]
            struct Generated {
                total: u32,
                #[serde(skip)]
                recent: AtomicU32,
            }
            hand_written!(Generated);
        };
    }
    in_one_macro!();

    #[derive(Default, Clone, Serialize, Deserialize)]
    #[serde(into = "Total")]
    struct Converted(u32);

    #[derive(Serialize)]
    struct Total(u32);

    impl From<Converted> for Total {
        fn from(Converted(total): Converted) -> Self {
            Self(total)
        }
    }

    assert!(is_immutable::<Views>() && is_immutable::<Generated>(), "their types alone show nothing");
    let all = [verdicts(Views::default), verdicts(Generated::default), verdicts(Converted::default)];
    assert_eq!(all, [[false; 3]; 3]);
}
