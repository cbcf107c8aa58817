//! A value arrives as the variant and the number that were sent, or is rejected.

use std::collections::{BTreeMap, HashSet};
use std::fmt::Debug;
use std::net::IpAddr;

use bytes::Bytes;
use genserver::{System, Wire};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize};
use values::cbor;

macro_rules! types {
    ($($item:item)*) => { $(#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)] $item)* };
}

types! {
    struct Message<T>(T);
    #[serde(untagged)] enum Either<A, B> { First(A), Second(B) }
    #[serde(tag = "type")] enum Tagged<T> { One { of: T } }
    struct Flat<T> { #[serde(flatten)] rest: T }
    #[serde(untagged)] enum Point { Line { x: u8 }, Plane { x: u8, y: u8 } }
    enum Plan { Free, #[serde(untagged)] Other(String) }
    struct Email(String);
    struct Phone(String);
}

use Either::{First, Second};

trait Sample: Serialize + DeserializeOwned + Clone + PartialEq + Debug + Send + 'static {}
impl<T: Serialize + DeserializeOwned + Clone + PartialEq + Debug + Send + 'static> Sample for T {}

impl<T: Sample> Wire for Message<T> {
    const TAG: &'static str = "message";
}

fn sent<T: Sample>(value: T) -> Result<T, String> {
    let system = System::local();
    let body = system.encode(&Message(value)).map_err(|error| error.to_string())?;
    system.decode(&body).map(|Message(value)| value).map_err(|error| error.to_string())
}

#[track_caller]
fn arrives<T: Sample>(value: T) {
    assert_eq!(sent(value.clone()), Ok(value));
}

#[track_caller]
fn is_rejected<T: Sample>(value: T) {
    let error = sent(value).unwrap_err();
    assert!(error.contains("variants::") && error.contains("declare the narrower variant"), "{error}");
}

fn read<T: DeserializeOwned>(value: &impl Serialize) -> Option<T> {
    cbor::decode(&cbor::encode(value).unwrap()).ok().map(|(value, _)| value)
}

fn ip() -> IpAddr {
    [10, 0, 0, 1].into()
}

#[tier::slow]
#[tokio::test]
async fn bytes_that_are_valid_text_stay_bytes() {
    for bytes in [&b"\xFF"[..], b"", b"a", b"\x01\x02\x03"].map(Bytes::from_static) {
        let body = Second::<String, _>(bytes.clone());
        arrives(body.clone());
        arrives(Tagged::One { of: (vec![First("a".to_owned()), body], bytes.clone()) });
        arrives(Second::<Vec<u8>, _>(bytes));
    }
}

#[tier::slow]
#[tokio::test]
async fn a_variant_that_an_earlier_one_would_take_is_rejected() {
    is_rejected(Second::<String, _>(ip()));
    is_rejected(Second::<Bytes, _>("a".to_owned()));
    is_rejected(Second::<f64, _>(1_i64));
    is_rejected(Second::<f32, _>(0.1_f64));
    is_rejected(Second::<Email, _>(Phone("1".to_owned())));
    is_rejected(Point::Plane { x: 1, y: 2 });
    is_rejected(Flat { rest: Point::Plane { x: 1, y: 2 } });
    is_rejected(Tagged::One { of: Some(vec![First("a".to_owned()), Second(ip())]) });
}

#[tier::slow]
#[tokio::test]
async fn the_data_decides_whether_a_variant_is_rejected() {
    arrives(Second::<u8, _>(256_u64));
    is_rejected(Second::<u8, _>(255_u64));
    arrives(Second::<IpAddr, _>("ash".to_owned()));
    is_rejected(Second::<IpAddr, _>(ip().to_string()));
    arrives(Second::<Vec<u8>, _>(vec![true]));
    is_rejected(Second::<Vec<u8>, Vec<bool>>(Vec::new()));
    arrives([Plan::Free, Plan::Other("Gold".to_owned())]);
    is_rejected(Plan::Other("Free".to_owned()));
}

#[tier::slow]
#[tokio::test]
async fn a_type_may_tidy_its_data_beside_an_untagged_enum() {
    fn not_blank<'de, D: Deserializer<'de>>(from: D) -> Result<Option<String>, D::Error> {
        Ok(Option::<String>::deserialize(from)?.filter(|text| !text.is_empty()))
    }
    types! {
        struct Tidy { #[serde(deserialize_with = "not_blank", skip_serializing_if = "Option::is_none")] note: Option<String> }
    }
    let value = |note| Second::<u8, _>((Tidy { note }, (0..50_u8).collect::<HashSet<_>>()));
    assert_eq!(sent(value(Some(String::new()))), Ok(value(None)));
}

#[tier::slow]
#[tokio::test]
async fn a_some_of_none_arrives_or_is_rejected() {
    fn present<'de, D: Deserializer<'de>, T: Deserialize<'de>>(from: D) -> Result<Option<T>, D::Error> {
        T::deserialize(from).map(Some)
    }
    types! {
        struct Patch(#[serde(deserialize_with = "present")] Option<Option<serde_json::Value>>);
    }
    for value in [None, Some(None), Some(Some(1_u8))] {
        arrives(value);
        arrives(Second::<String, _>(value));
    }
    assert!(sent(Patch(Some(None))).is_err());
}

#[tier::slow]
#[tokio::test]
async fn fields_that_are_read_in_another_order_are_not_swapped() {
    types! {
        #[serde(from = "Unchecked")] struct Transfer { from: u8, to: u8 }
        struct Unchecked { to: u8, from: u8 }
    }
    impl From<Unchecked> for Transfer {
        fn from(Unchecked { to, from }: Unchecked) -> Self {
            Self { from, to }
        }
    }
    arrives(Transfer { from: 1, to: 2 });
}

#[tier::slow]
#[tokio::test]
async fn a_number_is_not_rounded_in_a_tagged_enum() {
    fn changed<T: Sample>(of: impl Sample) -> Option<T> {
        let system = System::local();
        let body = system.encode_call(&Message(Tagged::One { of })).unwrap();
        system.decode(&body).ok().map(|Message(Tagged::One { of })| of)
    }
    assert_eq!(changed::<f32>(52.520_006_6_f64), None);
    assert_eq!(changed::<f32>(1e300_f64), None);
    assert_eq!(changed::<f32>((1 << 24) + 1), None);
    assert_eq!(changed::<f64>(u64::MAX), None);
    assert_eq!(changed::<(f32, f64)>((0.1_f64, 1_u64 << 40)), Some((0.1, 2_f64.powi(40))));
}

#[tier::slow]
#[test]
fn an_integer_fits_a_float_only_exactly() {
    assert_eq!(read::<f32>(&123_456_790), None);
    assert_eq!(read::<f32>(&f64::from(0.1_f32)), Some(0.1));
}

#[tier::slow]
#[test]
fn two_text_keys_do_not_become_one_number() {
    assert_eq!(read::<BTreeMap<u8, u8>>(&BTreeMap::from([("7", 1), ("007", 2)])), None);
    assert_eq!(read(&BTreeMap::from([("7", 1)])), Some(BTreeMap::from([(7, 1)])));
}

#[tier::slow]
#[test]
fn a_reader_rejects_an_item_that_a_later_variant_has_written() {
    types! {
        #[serde(untagged)] enum Ordered { Plane { x: u8, y: u8 }, Space { x: u8, z: u8 }, Line { x: u8 } }
    }
    let line = Ordered::Line { x: 1 };
    let plane = Ordered::Plane { x: 1, y: 2 };
    // The second round uses what the first has found.
    for _ in 0..2 {
        assert_eq!(read(&line), Some(Point::Line { x: 1 }));
        assert_eq!(read(&[&line, &plane]), Some([line.clone(), plane.clone()]));
        assert_eq!(read::<Point>(&plane), None);
        assert_eq!(read::<Vec<Option<Point>>>(&[&line, &plane, &line]), None);
        assert_eq!(read::<Result<Point, ()>>(&Ok::<_, ()>(&plane)), None);
        assert_eq!(read(&Ordered::Space { x: 1, z: 2 }), Some(Point::Line { x: 1 }), "no variant knows `z`");
        assert_eq!(read::<Either<f64, i64>>(&1), None);
        assert_eq!(read(&1.0), Some(First::<f64, i64>(1.0)));
        assert_eq!(read(&1), Some(First::<f64, String>(1.0)));
        assert_eq!(read(&-1), Some(Second::<u8, f64>(-1.0)));
    }
}

#[tier::slow]
#[tokio::test]
async fn the_later_of_two_variants_of_one_type_is_rejected_at_any_depth() {
    types! {
        #[serde(untagged)] enum Contact { Email(String), Phone(String), Home { city: u8 }, Work { city: u8 } }
        struct Customer { contacts: Vec<Option<Contact>> }
    }
    #[derive(Serialize, Deserialize)]
    #[serde(untagged)]
    enum WithoutEq {
        Cents(u8),
        Points(u8),
    }
    #[derive(Serialize, Deserialize, genserver::macros::Wire)]
    struct Order {
        customer: Customer,
        price: WithoutEq,
        weight: Message<f64>,
        #[serde(skip)]
        _cache: Option<Email>,
    }
    let is_accepted = |contact, price| {
        let customer = Customer { contacts: vec![Some(contact)] };
        let order = Order { customer, price, weight: Message(f64::NAN), _cache: Some(Email(String::new())) };
        System::local().encode(&order).is_ok()
    };
    assert!(is_accepted(Contact::Email("a".to_owned()), WithoutEq::Cents(1)));
    assert!(is_accepted(Contact::Home { city: 1 }, WithoutEq::Cents(1)));
    assert!(!is_accepted(Contact::Phone("a".to_owned()), WithoutEq::Cents(1)));
    assert!(!is_accepted(Contact::Work { city: 1 }, WithoutEq::Cents(1)));
    assert!(!is_accepted(Contact::Home { city: 1 }, WithoutEq::Points(1)));
}

#[tier::slow]
#[test]
fn earlier_messages_of_one_shape_do_not_hide_another_variant() {
    fn is_sent<T: Sample>(of: T) -> bool {
        genserver::Broadcast::new(&Message(Tagged::One { of })).is_ok()
    }
    for _ in 0..4 {
        assert!(is_sent(First::<Email, Phone>(Email("a".to_owned()))));
        assert!(is_sent(Second::<u8, u64>(256)));
    }
    assert!(!is_sent(Second::<Email, Phone>(Phone("a".to_owned()))));
    assert!(!is_sent(Second::<u8, u64>(255)));
}
