//! A test for each assumption. Those that need no further crate also run in every program.

use std::any::type_name;
use std::borrow::Cow;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::net::{Ipv6Addr, SocketAddr};
use std::panic::catch_unwind;
use std::sync::LazyLock;

use rust_decimal::Decimal;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

use super::*;
use crate::cbor::outline::Reading;
use crate::cbor::{self, parts, refusals};
use crate::learned;
use crate::signature::{self, Signature};

/// A dependency, or the compiler, no longer behaves as this release assumes. Values would be stored differently.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "this build has a version of {dependency} that would store values differently, because {change}. Nothing was opened: \
     build with the earlier version, or upgrade Clusterluck"
)]
#[non_exhaustive]
pub struct Changed {
    /// The name of a crate, or `the compiler`.
    pub dependency: &'static str,
    /// What has changed.
    pub change: &'static str,
}

/// Checks this build against the [assumptions](super) that stored data depends on. Only the first call takes time.
///
/// # Errors
///
/// The first one that does not hold.
pub fn verify() -> Result<(), Changed> {
    static VERDICT: LazyLock<Result<(), Changed>> = LazyLock::new(|| verify_all(CHECKS));
    VERDICT.clone()
}

/// The dependency, what a failure means, and the test.
type Check = (&'static str, &'static str, fn() -> bool);

fn verify_all(checks: &[Check]) -> Result<(), Changed> {
    match checks.iter().find(|(_, _, holds)| !catch_unwind(holds).unwrap_or(false)) {
        Some(&(dependency, change, _)) => Err(Changed { dependency, change }),
        None => Ok(()),
    }
}

const CHECKS: &[Check] = &[
    ("serde", "its buffer has another name", buffer_is_recognised),
    ("serde", "its derived types have other names", derived_types_are_recognised),
    ("serde", "it reads an adjacent tag differently", adjacent_tag_is_recognised),
    ("serde", "it writes a flattened part differently", flattened_part_has_no_length),
    ("serde", "its errors have other words", compound_types_have_their_wording),
    ("serde or rust_decimal", "a type no longer reports what it expects", learned::knows_all_readers),
    ("serde", "it writes a socket address differently", socket_address_has_its_names),
    ("postcard", "it rejects `deserialize_any` differently", postcard_rejects_untyped_reads),
    #[cfg(feature = "json")]
    ("serde_json", "it writes a `RawValue` differently", raw_json_has_its_name),
    ("rust_decimal", "a `Decimal` is no longer recognised", decimal_is_recognised),
    ("the compiler", "it names types differently", types_have_their_paths),
];

#[derive(Serialize, Deserialize)]
struct Sample {
    #[serde(alias = "old")]
    required: u8,
    #[serde(default)]
    optional: u8,
}

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum Compound {
    Boolean(bool),
    List(Vec<u8>),
    Array([u8; 1]),
    Map(BTreeMap<u8, u8>),
    Tuple((u8,)),
    Pair(u8, u8),
    Unit,
    Struct(Sample),
    Enum(Result<u8, u8>),
}

fn buffer_is_recognised() -> bool {
    cbor::decode::<Compound>(&[0x80]).is_ok_and(|(_, ignored)| ignored.has_untagged)
}

fn derived_types_are_recognised() -> bool {
    #[derive(Serialize)]
    struct Wrapped(u8, #[serde(serialize_with = "u8::serialize")] u8);
    let mut wrappers = 0;
    let walked = parts::each(&Wrapped(0, 0), &mut |part| {
        wrappers += u8::from(part.number.is_some() && is_derived_wrapper(part.type_name));
    });
    // The alias needs the name of `__Field`. The default needs samples, and so the names of the visitors.
    let signature = b"\x20\x98\x02\x01\x01\x03old\x08required\x05\x02\x08optional\x05";
    walked.is_ok() && wrappers == 1 && Signature::of_type::<Sample>().as_bytes() == signature
}

fn adjacent_tag_is_recognised() -> bool {
    #[derive(Serialize, Deserialize)]
    #[serde(tag = "t", content = "c")]
    enum Adjacent {
        Variant(u8),
    }
    let outline =
        cbor::encode(&Adjacent::Variant(0)).ok().and_then(|cbor| cbor::outline_of::<Adjacent>(&cbor));
    outline.is_some_and(|outline| outline.whole().is_some_and(|whole| whole.reading() == Reading::Untyped))
}

fn flattened_part_has_no_length() -> bool {
    #[derive(Serialize)]
    struct Outer {
        #[serde(flatten)]
        inner: Sample,
    }
    let cbor = cbor::encode(&Outer { inner: Sample { required: 0, optional: 0 } });
    cbor.is_ok_and(|cbor| matches!(cbor::take_head(&mut &cbor[..]), Some((_, None))))
}

fn compound_types_have_their_wording() -> bool {
    use Wording::{Boolean, Enum, List, Map, Struct, Tuple, Unit};
    let readers = refusals::watch(|| cbor::decode::<Compound>(refusals::STAND_IN)).1.readers;
    let wordings = [Boolean, List, List, Map, Tuple, Tuple, Unit, Struct, Enum];
    readers.iter().map(|reader| Wording::of(reader)).eq(wordings.map(Some))
        && readers[5..7].iter().all(|variant| !without_variant(variant).contains("Compound"))
}

fn socket_address_has_its_names() -> bool {
    let address = SocketAddr::from((Ipv6Addr::LOCALHOST, 1));
    let (name, variant) = SOCKET_V6;
    signature::name_of::<SocketAddr>() == Some(name)
        && cbor::encode(&address).is_ok_and(|cbor| cbor::decode(&cbor).is_ok_and(has_only(variant)))
}

fn has_only(key: &str) -> impl Fn((BTreeMap<String, IgnoredAny>, cbor::Ignored)) -> bool {
    move |(entries, _)| entries.keys().eq([key])
}

fn postcard_rejects_untyped_reads() -> bool {
    postcard::from_bytes::<Compound>(&[0]).is_err_and(|error| crate::body::needs_names(&error))
}

#[cfg(feature = "json")]
fn raw_json_has_its_name() -> bool {
    let cbor = cbor::encode(serde_json::value::RawValue::NULL);
    cbor.is_ok_and(|cbor| cbor::decode(&cbor).is_ok_and(has_only(RAW_JSON)))
}

fn decimal_is_recognised() -> bool {
    #[derive(Serialize, Deserialize)]
    #[serde(transparent)]
    struct Text(#[serde(with = "rust_decimal::serde::str")] Decimal);
    let is_rejected = |text: &str| cbor::encode(text).is_ok_and(|cbor| cbor::decode::<Text>(&cbor).is_err());
    cbor::has_decimal(&Text(Decimal::ONE))
        && !cbor::has_decimal(&("1", String::from("1")))
        && cbor::Variants::of(&Text(Decimal::ONE)).check(&cbor::Variants::of(&String::new())).is_err()
        && names_decimal(type_name::<Decimal>())
        && is_rejected("0.00000000000000000000000000001")
        && Decimal::MAX.mantissa().unsigned_abs() == DECIMAL_MAX
        && Decimal::MAX_SCALE as usize == DECIMAL_PLACES_MAX
}

fn types_have_their_paths() -> bool {
    type Reply = Result<Vec<(u8, String)>, ()>;
    [type_name::<&HashMap<u8, u8>>(), type_name::<&HashSet<u8>>()].into_iter().all(needs_sorting)
        && !is_hashed(type_name::<&BTreeMap<u8, u8>>())
        && type_name::<(u8, u8)>().starts_with('(')
        && is_cow(type_name::<Cow<'_, str>>())
        && may_be_pointer(type_name::<Box<u8>>())
        && is_parsed_type(type_name::<SocketAddr>())
        && signature::of_type_name::<Reply>() == signature::of_type::<Reply>()
}

#[cfg(test)]
mod tests {
    use std::hash::{BuildHasherDefault, DefaultHasher};

    use chrono::{DateTime, FixedOffset, NaiveDate, NaiveDateTime, NaiveTime, Utc};
    use jiff::{Timestamp, civil};
    use serde::de::DeserializeOwned;
    use uuid::Uuid;

    use super::*;

    #[test]
    fn all_assumptions_hold() {
        let failed = Vec::from_iter(CHECKS.iter().filter_map(|check| verify_all(&[*check]).err()));
        assert_eq!(failed, []);
        assert_eq!(verify(), Ok(()));
    }

    #[test]
    fn an_assumption_that_fails_or_panics_is_named() {
        let checks: [Check; 3] =
            [("a", "x", || true), ("b", "y", || false), ("c", "z", || panic!("changed"))];
        assert_eq!(verify_all(&checks), Err(Changed { dependency: "b", change: "y" }));
        assert_eq!(verify_all(&checks[2..]), Err(Changed { dependency: "c", change: "z" }));
    }

    #[test]
    fn json_has_the_text_that_older_journals_hash() {
        let floats = serde_json::to_string(&(1e15, 1e16, 1e-7, -0.0, 0.1_f32, f64::NAN)).unwrap();
        assert_eq!(floats, "[1000000000000000.0,1e+16,1e-7,-0.0,0.1,null]");
        let long: serde_json::Value = serde_json::from_str(&u128::MAX.to_string()).unwrap();
        assert_eq!(long.to_string(), "3.402823669209385e+38");
        assert_eq!(serde_json::to_string("é/\"\\\n\u{1f}").unwrap(), r#""é/\"\\\n\u001f""#);
    }

    #[derive(Serialize)]
    #[serde(untagged)]
    enum Either<T> {
        Parsed(T),
        Text(String),
    }

    fn is_marked<T: Serialize>(value: &Either<T>) -> bool {
        cbor::encode_unread(value, Form::Readable) != cbor::encode_sorted(value, Form::Readable)
    }

    #[test]
    fn the_texts_of_ids_numbers_and_times_are_marked_and_strings_are_not() {
        assert!(is_marked(&Either::Parsed(Uuid::max())));
        assert!(is_marked(&Either::Parsed(Decimal::new(995, 2))));
        assert!(is_marked(&Either::Parsed(DateTime::<Utc>::UNIX_EPOCH)));
        assert!(is_marked(&Either::Parsed(NaiveDate::MIN)));
        assert!(is_marked(&Either::Parsed(Timestamp::UNIX_EPOCH)));
        assert!(is_marked(&Either::Parsed(civil::Date::ZERO)));
        assert!(!is_marked(&Either::<()>::Text("9.95".to_owned())));
        assert!(!is_marked(&Either::Parsed(serde_json::json!("9.95"))));
        let alone = (Uuid::max(), Decimal::ONE, DateTime::<Utc>::UNIX_EPOCH, Timestamp::UNIX_EPOCH);
        assert_eq!(cbor::encode_unread(&alone, Form::Readable), cbor::encode_sorted(&alone, Form::Readable));
    }

    #[test]
    fn the_types_of_libraries_accept_their_samples() {
        fn accepts<T: DeserializeOwned + 'static>() -> bool {
            Signature::of_type::<(T, u8)>().to_string().ends_with(", u8)")
        }
        assert!(accepts::<DateTime<FixedOffset>>() && accepts::<NaiveDate>());
        assert!(accepts::<Uuid>() && accepts::<Decimal>() && accepts::<bytes::Bytes>());
        assert_eq!(signature::shape_of::<(Uuid, Ipv6Addr, u8)>(), "[string, string, u8]");
    }

    #[test]
    fn the_keys_of_libraries_have_their_names() {
        let texts = |names: &[&str]| Vec::from_iter(names.iter().map(|name| key_text(name)));
        let calendar = |has_long_years| Some(KeyText::Calendar { has_long_years });
        let chrono = [type_name::<DateTime<Utc>>(), type_name::<NaiveDate>(), type_name::<NaiveDateTime>()];
        assert_eq!(texts(&chrono), [calendar(true); 3]);
        let jiff = [type_name::<Timestamp>(), type_name::<civil::Date>(), type_name::<civil::DateTime>()];
        assert_eq!(texts(&jiff), [calendar(false); 3]);
        let sorted = [type_name::<NaiveTime>(), type_name::<civil::Time>(), type_name::<Uuid>()];
        assert_eq!(texts(&sorted), [Some(KeyText::Sorted); 3]);
        assert!(is_id_or_time_zone(type_name::<Uuid>()) && is_id_or_time_zone(type_name::<Utc>()));
    }

    #[test]
    fn the_hash_maps_of_libraries_have_their_names() {
        assert!(needs_sorting(type_name::<&hashbrown::HashMap<u8, u8>>()));
        let fixed = [
            type_name::<&HashMap<u8, u8, BuildHasherDefault<DefaultHasher>>>(),
            type_name::<&rustc_hash::FxHashMap<u8, u8>>(),
            type_name::<&HashSet<u8, foldhash::fast::FixedState>>(),
        ];
        assert!(fixed.into_iter().all(|name| is_hashed(name) && !needs_sorting(name)));
    }
}
