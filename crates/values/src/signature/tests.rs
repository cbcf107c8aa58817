use std::collections::BTreeMap;
use std::fmt::Debug;

use bytes::Bytes;
use proptest::prelude::*;
use serde::{Deserializer, Serializer};

use super::*;
use crate::body::Purpose;

macro_rules! types {
    ($($item:item)*) => { $(#[derive(Debug, PartialEq, Serialize, Deserialize)] $item)* };
}

fn signed<T: Serialize + DeserializeOwned + 'static>(value: &T) -> (Vec<u8>, Rc<[u8]>) {
    let mut body = Vec::new();
    let shape = body::append(&mut body, value, |_, _| false, Purpose::Send, None).unwrap();
    let signature = of_body(value, &body, shape, of_type::<T>).unwrap();
    (body, signature)
}

/// Reads it twice, because the second time may use what the first has found.
fn read_as<T>(value: &(impl Serialize + DeserializeOwned + 'static)) -> Option<T>
where
    T: Serialize + DeserializeOwned + PartialEq + Debug + 'static,
{
    let (body, signature) = signed(value);
    let read = || read::value(&body, &signature, Role::Message).ok();
    let first = read();
    assert_eq!(first, read());
    first
}

#[test]
fn signatures_have_these_bytes() {
    types! {
        struct Order { id: u64, #[serde(alias = "old")] state: Option<State> }
        enum State { Open, Paid(i32) }
    }
    let (_, signature) = signed(&Order { id: 1, state: Some(State::Paid(1)) });
    assert_eq!(*signature, *b"\x20\x18\x02\0\x02id\x08\0\x05state\x21\x14\x01\x22\x19\x01\x04\x04Paid\x0c");
    assert_eq!(
        *of_type::<Order>(),
        *b"\x20\x98\x02\0\x02id\x08\x03\x01\x03old\x05state\x21\x14\x01\x22\x19\x02\0\x04Open\x02\x04\x04Paid\x0c"
    );
}

#[test]
fn a_type_is_traced_past_parts_that_validate_and_gets_no_made_up_value() {
    thread_local!(static READ: std::cell::Cell<bool> = const { std::cell::Cell::new(false) });
    #[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
    struct Email(String);
    impl<'de> Deserialize<'de> for Email {
        fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
            String::deserialize(from).inspect(|_| READ.set(true)).map(Self)
        }
    }
    types! {
        struct User { email: Email, age: u8, seen: BTreeMap<Email, i16>, pair: (Email, u8), friends: Vec<User>, move_: Move }
        enum Move { To(u8, i8), By(i8, u8) }
    }
    assert_eq!(
        Signature::of_type::<User>().to_string(),
        "{email: String, age: u8, seen: Map<String, i16>, pair: (String, _), friends: […], move_: To(u8, i8) | By(i8, u8)}"
    );
    assert!(!READ.get());
    assert_eq!(
        text(&of_type_name::<Result<Vec<(u8, String)>, Option<User>>>()),
        "Ok([(u8, String)]) | Err(Option<_>)"
    );
}

#[test]
fn a_recursive_value_has_a_short_signature_and_is_converted() {
    types! { enum Tree<T> { Leaf(T), Fork(Vec<Tree<T>>) } }
    fn deep<T>(leaf: T) -> Tree<T> {
        (0..25).fold(Tree::Leaf(leaf), |tree, _| Tree::Fork(vec![tree]))
    }
    assert!(signed(&deep(90_u32)).1.len() < 40);
    assert_eq!(read_as(&deep(90_u32)), Some(deep(90_i64)));
}

#[test]
fn a_value_without_a_part_proves_nothing_about_that_part() {
    for list in [vec![], vec![None], vec![Some(0_u32)], vec![None, Some(90)]] {
        let wider: Vec<_> = list.iter().map(|item| item.map(i64::from)).collect();
        assert_eq!(read_as(&list), Some(wider));
    }
}

#[test]
fn what_with_writes_and_reads_counts() {
    fn read_signed<'de, D: Deserializer<'de>>(from: D) -> Result<u32, D::Error> {
        i64::deserialize(from)?.try_into().map_err(serde::de::Error::custom)
    }
    fn write_signed<S: Serializer>(number: &(impl Copy + Into<i64>), to: S) -> Result<S::Ok, S::Error> {
        to.serialize_i64((*number).into())
    }
    types! {
        struct Both(#[serde(serialize_with = "write_signed", deserialize_with = "read_signed")] u32);
        struct Reads(#[serde(deserialize_with = "read_signed")] u32);
    }
    for number in [0, 90] {
        assert_eq!(read_as(&Both(number)), Some(number));
        assert_eq!(read_as(&number), Some(Both(number)));
        assert_eq!(read_as(&number), Some(Reads(number)));
    }
}

#[test]
fn types_with_the_same_bytes_and_no_conflicting_names_agree() {
    types! {
        struct One { cents: u64 }
        struct Wrapped { payment: One }
        struct Two { x: u8, y: i8 }
        struct Asymmetric { #[serde(rename(serialize = "out"))] cents: u64 }
    }
    assert_eq!(read_as(&7_u64), Some(One { cents: 7 }));
    assert_eq!(read_as(&Wrapped { payment: One { cents: 7 } }), Some(One { cents: 7 }));
    assert_eq!(read_as(&(1_u8, -1_i8)), Some(Two { x: 1, y: -1 }));
    assert_eq!(read_as(&Asymmetric { cents: 7 }), Some(Asymmetric { cents: 7 }));
    for bytes in [vec![], vec![200_u8]] {
        assert_eq!(read_as(&bytes), Some(Bytes::from(bytes.clone())));
        assert_eq!(read_as(&Bytes::from(bytes.clone())), Some(bytes));
    }
}

#[test]
fn the_elements_of_a_tuple_may_widen_but_not_change_places() {
    assert_eq!(read_as(&(1_u32, 2_u32)), Some((1_i64, 2_i64)));
    assert_eq!(read_as::<(i64, u32)>(&(1_u32, 2_i64)), None);
    assert_eq!(read_as::<(Option<i64>, Option<u32>)>(&(None::<u32>, Some(2_i64))), None);
    assert_eq!(read_as::<(serde_json::Value, i64, u32)>(&(serde_json::json!(1), 1_u32, 2_i64)), None);
}

#[test]
fn a_renamed_field_of_a_tagged_enum_is_not_dropped() {
    types! {
        #[serde(tag = "type")] enum Old { Pay { note: Option<u8> }, Refund { note: Option<u8> } }
        #[serde(tag = "type")] enum Renamed { Pay { note: Option<u8> }, Refund { memo: Option<u8> } }
        #[serde(tag = "type")] enum Aliased { Pay { #[serde(alias = "note")] memo: Option<u8> } }
    }
    let note = Some(1);
    assert_eq!(read_as(&Old::Pay { note }), Some(Renamed::Pay { note }));
    assert_eq!(read_as::<Vec<Renamed>>(&vec![Old::Pay { note }, Old::Refund { note }]), None);
    assert_eq!(read_as(&Old::Pay { note }), Some(Aliased::Pay { memo: note }));
}

#[test]
fn a_catch_all_takes_a_new_variant_but_no_renamed_one() {
    types! {
        enum New { Settled, Refunded }
        enum Old { Paid, #[serde(other)] Other }
    }
    assert_eq!(read_as(&New::Refunded), Some(Old::Other));
    assert_eq!(read_as::<Old>(&New::Settled), None);
    // JSON makes the whole value travel with names.
    let json = || serde_json::json!("Settled");
    assert_eq!(read_as(&(New::Refunded, json())), Some((Old::Other, json())));
    assert_eq!(read_as::<(Old, serde_json::Value)>(&(New::Settled, json())), None);
}

#[test]
fn a_reply_may_be_written_under_other_names_than_it_is_read() {
    types! {
        #[serde(rename_all(serialize = "camelCase"))] struct User<T> { user_id: T, plan: Plan }
        #[serde(rename_all(serialize = "lowercase"))] enum Plan { Free, Gold }
    }
    let (body, signature) = signed(&User { user_id: 1_u32, plan: Plan::Gold });
    assert_eq!(reply::check_value(&body, &signature, &of_type::<User<u32>>()), Ok(()));
    assert!(reply::check_value(&body, &signature, &of_type::<User<i32>>()).is_err());
}

#[test]
fn a_list_of_mixed_types_needs_an_equal_type() {
    #[derive(Debug, PartialEq, Deserialize)]
    struct Pair<T>(usize, bool, T);
    impl<T: Serialize> Serialize for Pair<T> {
        fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
            use serde::ser::SerializeSeq;
            let mut list = to.serialize_seq(Some(self.0))?;
            list.serialize_element(&self.1)?;
            list.serialize_element(&self.2)?;
            list.end()
        }
    }
    assert_eq!(read_as(&Pair(2, true, 90_u32)), Some(Pair(2, true, 90_u32)));
    assert_eq!(read_as::<Pair<i64>>(&Pair(2, true, 90_u32)), None);
}

#[test]
fn a_signature_cannot_make_a_value_endless() {
    let itself = Signature::from_bytes(b"\x20\x17\x01\x20");
    assert_eq!(itself.to_cbor(&[]), None);
    let units = Signature::from_bytes(b"\x20\x15\x01\x03");
    assert_eq!(units.to_cbor(b"\xff\xff\xff\xff\x0f"), None);
}

proptest! {
    #[test]
    fn a_damaged_signature_causes_no_panic(at: prop::sample::Index, byte in 0..40_u8) {
        type Value = (Vec<Result<u32, String>>, BTreeMap<u8, Option<i8>>);
        let (body, signature) = signed::<Value>(&(vec![Ok(1), Err("a".into())], [(1, Some(2))].into()));
        let mut damaged = signature.to_vec();
        *at.get_mut(&mut damaged) = byte;
        drop(read::value::<Value>(&body, &damaged, Role::Message));
        drop(reply::check_value(&body, &signature, &damaged));
    }
}
