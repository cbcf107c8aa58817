use std::collections::BTreeMap;
use std::fmt::Debug;

use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Serialize};

use super::{decode, encode};

fn read<T: DeserializeOwned>(value: &impl Serialize) -> Result<T, String> {
    decode(&encode(value).unwrap()).map(|(value, _)| value).map_err(|error| error.to_string())
}

fn stays<T: Serialize + DeserializeOwned + PartialEq + Debug>(value: T) {
    assert_eq!(read(&value), Ok(value));
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum Shape {
    Unit,
    New(Option<u8>),
    Pair(u8, String),
    Named { side: f32 },
}

#[test]
fn values_stay_what_they_are() {
    stays((
        u128::MAX,
        i128::MIN,
        i64::MIN,
        -1_i8,
        5_u128,
        -5_i128,
        'é',
        0.1_f64,
        bytes::Bytes::from_static(b"\0"),
    ));
    stays([None, Some(None), Some(Some(None)), Some(Some(Some(())))]);
    stays([Shape::Unit, Shape::New(None), Shape::Pair(1, "a".into()), Shape::Named { side: 1.5 }]);
    stays(serde_json::json!({"a": null, "b": [], "c": [1, -1, 0.5, true, "x"]}));
}

#[test]
fn a_some_of_null_stays_what_it_is_where_serde_reads_without_the_type() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    #[serde(untagged)]
    enum Json {
        Null,
        Map(BTreeMap<String, Json>),
    }
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    #[serde(tag = "type")]
    enum Tagged {
        Json { value: Option<Json> },
        Patch { value: Option<Option<Option<u8>>> },
    }
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Flat {
        #[serde(flatten)]
        inner: Tagged,
    }
    stays(Tagged::Json { value: Some(Json::Null) });
    stays(Tagged::Json { value: Some(Json::Map(BTreeMap::from([("$some".to_owned(), Json::Null)]))) });
    for value in [None, Some(None), Some(Some(None)), Some(Some(Some(1)))] {
        stays(Flat { inner: Tagged::Patch { value } });
        assert!(read::<(IgnoredAny, u8)>(&(value, 1)).is_ok());
    }
    let deep = [super::SOME.repeat(10_000), vec![super::NULL]].concat();
    assert!(decode::<IgnoredAny>(&deep).is_err() && decode::<serde_json::Value>(&deep).is_err());
}

#[test]
fn values_have_the_bytes_of_rfc_8949() {
    assert_eq!(
        encode(&(1_000, -1_000, "IETF", [true], ())).unwrap(),
        b"\x85\x19\x03\xe8\x39\x03\xe7\x64IETF\x81\xf5\xf6"
    );
    assert_eq!(
        encode(&Shape::Named { side: 100_000.0 }).unwrap(),
        b"\xa1\x65Named\xa1\x64side\xfa\x47\xc3\x50\x00"
    );
    assert_eq!(encode(&Some(())).unwrap(), b"\xda\x73\x6f\x6d\x65\xf6");
    assert_eq!(encode(&(1_u128 << 64)).unwrap(), b"\xc2\x49\x01\0\0\0\0\0\0\0\0");
}

#[test]
fn a_value_is_never_read_as_one_of_another_shape() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Other {
        New,
        Unit(u8),
    }
    assert!(read::<(Other, u64)>(&(Shape::New(Some(7)), 501)).unwrap_err().contains("`New`"));
    assert!(read::<(Other, Option<u64>)>(&(Shape::Unit, 5)).is_err());
    assert!(read::<((u8,), u8)>(&((1, 2), 3)).is_err());
    let wrong = [
        read::<u8>(&256).is_err(),
        read::<u64>(&-1).is_err(),
        read::<i64>(&u64::MAX).is_err(),
        read::<i8>(&-129).is_err(),
    ];
    assert_eq!(wrong, [true; 4]);
    let wrong = [
        read::<String>(&1).is_err(),
        read::<u8>(&"").is_err(),
        read::<i128>(&u128::MAX).is_err(),
        read::<u128>(&-1).is_err(),
    ];
    assert_eq!(wrong, [true; 4]);
    assert_eq!(read::<(i64, u128, f64, Option<u8>)>(&(1_u8, 2_u8, 0.5_f32, 3_u8)), Ok((1, 2, 0.5, Some(3))));
}

#[test]
fn a_number_of_json_fits_a_float_unless_it_loses_digits() {
    assert_eq!(read::<(f64, f64, f32, f32)>(&(3, -3, 3, 0.1_f64)), Ok((3.0, -3.0, 3.0, 0.1)));
    let wrong = [
        read::<f64>(&((1_u64 << 53) + 1)).is_err(),
        read::<f32>(&((1 << 24) + 1)).is_err(),
        read::<f32>(&0.123_456_789_012_f64).is_err(),
        read::<f32>(&1e300_f64).is_err(),
    ];
    assert_eq!(wrong, [true; 4]);
}

#[test]
fn unknown_fields_are_reported_and_an_error_names_its_field() {
    #[derive(Debug, Deserialize)]
    struct Known {
        #[serde(alias = "old", rename = "new")]
        _new: u8,
        #[serde(rename = "gone")]
        _gone: IgnoredAny,
    }
    let stored = serde_json::json!({"a": null, "b": [{"deep": 1}], "gone": "x", "old": 1});
    let (_, ignored) = decode::<Known>(&encode(&stored).unwrap()).unwrap();
    assert!(
        ignored.fields.iter().eq(["a", "b"])
            && ignored.with_value.as_deref() == Some("b")
            && !ignored.is_partial
    );
    assert_eq!(
        read::<Known>(&serde_json::json!({"new": "secret"})).unwrap_err(),
        "`new`: the value does not fit `u8`"
    );
}

#[test]
fn a_value_that_is_nested_10_000_deep_is_an_error() {
    #[derive(Serialize, Deserialize)]
    struct Chain(Vec<Chain>);
    let chain = |links| (0..links).fold(Chain(Vec::new()), |chain, _| Chain(vec![chain]));
    assert!(read::<Chain>(&chain(300)).is_ok());
    // Dropping it is a recursion too.
    assert!(encode(&*std::mem::ManuallyDrop::new(chain(10_000))).unwrap_err().to_string().contains("nested"));
    let deep = [&[0x81; 10_000][..], &[0x80]].concat();
    assert!(
        decode::<Chain>(&deep).is_err()
            && decode::<IgnoredAny>(&deep).is_err()
            && decode::<serde_json::Value>(&deep).is_err()
    );
}

#[test]
fn the_map_of_a_newtype_becomes_the_first_field_unless_it_has_one_of_the_fields() {
    #[derive(Default, serde::Deserialize)]
    #[serde(default)]
    struct Basket {
        items: BTreeMap<String, u8>,
        count: u8,
    }
    let read = |json| {
        super::decode_grown::<Basket>(&encode(&json).unwrap())
            .map(|(basket, _)| (basket.items.len(), basket.count))
    };
    assert_eq!(read(serde_json::json!({"tea": 2})), Ok((1, 0)));
    assert_eq!(read(serde_json::json!({"tea": 2, "count": 3})), Ok((0, 3)));
}
