use std::fmt::Debug;
use std::net::SocketAddr;

use proptest::prelude::*;
use serde::{Deserialize, Deserializer};
use serde_json::json;

use super::*;

fn encoded<T: Serialize + DeserializeOwned + 'static>(value: &T, purpose: Purpose) -> Result<Vec<u8>, Error> {
    let mut bytes = Vec::new();
    append(&mut bytes, value, |_, _| false, purpose, None).map(|_| bytes)
}

/// Returns whether it has names.
fn travels<T: Serialize + DeserializeOwned + PartialEq + Debug + 'static>(value: &T) -> bool {
    let [first, cached, stored] =
        [Purpose::Send, Purpose::Send, Purpose::Store].map(|purpose| encoded(value, purpose).unwrap());
    assert_eq!((&first, &cached), (&stored, &stored), "{value:?}");
    assert_eq!(&decode_whole::<T>(&stored).unwrap(), value);
    let is_named = in_body(&stored).is_some();
    assert!(is_named || stored == postcard::to_vec(value).unwrap());
    is_named
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum Action {
    Charge,
    #[serde(skip)]
    _Local,
    Hold,
    Refund,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Node {
    note: Option<serde_json::Value>,
    children: Vec<Node>,
}

impl Node {
    fn has_note(&self) -> bool {
        self.note.is_some() || self.children.iter().any(Self::has_note)
    }
}

proptest! {
    #[test]
    fn only_a_tree_with_json_in_it_has_names(
        tree in prop::option::weighted(0.1, Just(json!(1)))
            .prop_map(|note| Node { note, children: Vec::new() })
            .prop_recursive(3, 12, 3, |node| prop::collection::vec(node, 0..3).prop_map(|children| Node { note: None, children }))
    ) {
        prop_assert_eq!(travels(&tree), tree.has_note());
    }
}

#[test]
fn a_variant_after_a_skipped_one_stays_what_it_is() {
    assert_eq!([Action::Charge, Action::Hold, Action::Refund].each_ref().map(travels), [false, true, true]);
}

#[test]
fn a_scope_is_kept_after_an_address_without_one() {
    let addresses = ["[fe80::1]:80", "[fe80::1%3]:80"].map(|text| text.parse::<SocketAddr>().unwrap());
    assert_eq!(addresses.each_ref().map(travels), [false, true]);
}

#[test]
fn bytes_that_begin_as_the_mark_does_arrive_from_any_release() {
    let mut alike = [0_u8; 16];
    assert!(!travels(&alike));
    alike[..MARK.len()].copy_from_slice(MARK);
    assert!(travels(&alike));
    assert_eq!(decode::<[u8; 16]>(&alike).unwrap(), alike);
}

#[test]
fn an_earlier_release_rejects_a_named_value_and_so_does_this_one_if_it_is_cut() {
    let whole = encoded(&Err::<(), _>(json!("no")), Purpose::Send).unwrap();
    assert_eq!(whole, [MARK, b"\xA1\x63Err\x62no"].concat());
    assert!(from_compact::<Result<(), String>>(&whole).is_err());
    assert!((0..whole.len()).all(|end| decode::<Result<(), serde_json::Value>>(&whole[..end]).is_err()));
}

#[test]
fn a_type_that_tidies_what_it_reads_stays_in_postcard() {
    fn not_blank<'de, D: Deserializer<'de>>(from: D) -> Result<Option<String>, D::Error> {
        Ok(Option::<String>::deserialize(from)?.filter(|text| !text.is_empty()))
    }
    #[derive(Serialize, Deserialize)]
    struct Tidy(#[serde(deserialize_with = "not_blank")] Option<String>);
    assert_eq!(encoded(&Tidy(Some(String::new())), Purpose::Store).unwrap(), [1, 0]);
}

#[test]
fn a_value_that_its_type_rejects_is_sent_and_is_not_stored() {
    #[derive(Serialize, Deserialize)]
    struct Odd(#[serde(deserialize_with = "never")] u8);
    fn never<'de, D: Deserializer<'de>>(_: D) -> Result<u8, D::Error> {
        Err(serde::de::Error::custom("it is even"))
    }
    assert_eq!(encoded(&Odd(2), Purpose::Commit).unwrap(), [2]);
    assert_eq!(
        encoded(&Odd(2), Purpose::Store).unwrap_err().to_string(),
        "its type cannot read it back: it is even"
    );
}

#[test]
fn an_unknown_field_is_an_error_in_a_message_and_not_in_a_reply() {
    let newer = encoded(&json!({"note": 1, "children": [], "urgent": true}), Purpose::Send).unwrap();
    assert!(matches!(decode_whole::<Node>(&newer), Err(Undecoded::Unknown(field)) if field == "urgent"));
    assert!(decode::<Node>(&newer).is_ok());
}

#[test]
fn fields_do_not_shift_between_one_that_is_not_read_and_one_that_is_not_written() {
    #[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
    struct Customer {
        #[serde(skip_deserializing)]
        display: String,
        email: String,
        #[serde(default, skip_serializing)]
        password: String,
    }
    assert!(!travels(&Customer::default()));
    assert!(travels(&Customer { email: "ada@example.com".to_owned(), ..Customer::default() }));
}

#[test]
fn a_map_with_a_fixed_hasher_keeps_its_bytes() {
    type Fixed = std::hash::BuildHasherDefault<std::hash::DefaultHasher>;
    assert!(!travels(&(0..20_u8).map(|key| (key, key)).collect::<std::collections::HashMap<_, _, Fixed>>()));
}

#[test]
fn a_zero_that_reads_back_proves_nothing_for_a_type_that_reads_another_integer() {
    fn not_negative<'de, D: Deserializer<'de>>(from: D) -> Result<u32, D::Error> {
        i64::deserialize(from)?.try_into().map_err(serde::de::Error::custom)
    }
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Cents(#[serde(deserialize_with = "not_negative")] u32);
    assert_eq!([Cents(0), Cents(450)].each_ref().map(travels), [false, true]);
}

#[test]
fn a_set_that_is_written_as_a_list_stays_in_postcard() {
    #[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
    #[serde(into = "Vec<u8>", from = "Vec<u8>")]
    struct Tags(std::collections::HashSet<u8>);
    impl From<Vec<u8>> for Tags {
        fn from(tags: Vec<u8>) -> Self {
            Self(tags.into_iter().collect())
        }
    }
    impl From<Tags> for Vec<u8> {
        fn from(tags: Tags) -> Self {
            tags.0.into_iter().collect()
        }
    }
    assert!(!travels(&Tags((0..50).collect())));
}

#[test]
fn fields_that_are_read_in_another_order_get_names_although_they_have_the_same_items() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    #[serde(from = "Reversed")]
    struct Move {
        from: (u8, u8),
        to: (u8, u8),
    }
    #[derive(Deserialize)]
    struct Reversed {
        to: (u8, u8),
        from: (u8, u8),
    }
    impl From<Reversed> for Move {
        fn from(Reversed { to, from }: Reversed) -> Self {
            Self { from, to }
        }
    }
    assert!(travels(&Move { from: (1, 2), to: (2, 1) }));
}
