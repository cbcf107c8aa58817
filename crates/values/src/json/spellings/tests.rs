use std::cell::Cell;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::net::Ipv6Addr;

use proptest::collection::vec;
use proptest::prelude::*;
use rust_decimal::Decimal;
use serde::{Deserialize, Deserializer, Serialize};
use uuid::Uuid;

use crate::json::exact::Narrowing;
use crate::json::{Reading, Tree};
use crate::stored::{self, forms};

#[derive(Serialize, Deserialize, PartialEq, Eq, Hash)]
enum Plan {
    #[serde(rename = "premium", alias = "gold")]
    Premium,
}

#[derive(Serialize, Deserialize)]
#[serde(tag = "type", content = "of")]
enum Shelf {
    Numbered(BTreeMap<u8, u8>),
}

/// Its defaults and its hash sets differ each time that it is read.
#[derive(Serialize, Deserialize, Default)]
#[serde(default)]
struct Shop {
    #[serde(default = "next_number")]
    id: u64,
    #[serde(default = "toss")]
    is_in_trial: bool,
    #[serde(alias = "inventory")]
    stock: HashMap<Uuid, Option<u128>>,
    tags: HashMap<Plan, HashSet<u8>>,
    routes: BTreeMap<Ipv6Addr, BTreeMap<Decimal, Vec<u8>>>,
    #[serde(alias = "rack")]
    shelf: Option<Shelf>,
    #[serde(deserialize_with = "in_given_order")]
    steps: Vec<String>,
    weight: f64,
}

fn in_given_order<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<String>, D::Error> {
    Ok(super::fields(&Tree::deserialize(deserializer)?).map(|(key, _)| key.name()).collect())
}

fn next_number() -> u64 {
    thread_local!(static LAST: Cell<u64> = const { Cell::new(0) });
    LAST.replace(LAST.get() + 1)
}

fn toss() -> bool {
    super::hash(next_number()).is_multiple_of(2)
}

fn verdict(text: &str) -> Result<(), String> {
    let rewrite = |text: &str| serde_json::to_string(&serde_json::from_str::<Shop>(text).ok()?).ok();
    assert!(rewrite(text).is_some(), "{text}");
    let reading = Reading { text, arguments: &[], write: &|| rewrite(text), rewrite: &rewrite };
    reading.check_exact(Narrowing::Allowed)
}

fn spelt(id: u8, spelling: u8) -> String {
    let id = Uuid::from_bytes([0xA0 + id; 16]);
    match spelling {
        0 => id.to_string(),
        1 => format!("{id:X}"),
        _ => id.simple().to_string(),
    }
}

#[test]
fn the_error_names_the_entry_whose_spellings_disagree() {
    for (fields, path) in [
        (r#""tags": {"gold": [1, 2, 3], "premium": [4, 5, 6]}"#, Some("tags.premium")),
        (r#""tags": {"gold": [], "premium": [1]}"#, Some("tags.premium")),
        (r#""routes": {"0::1": {"1": [1]}, "0:0::1": {"1": [2]}}"#, Some("routes.::1.1")),
        (r#""routes": {"0::1": {"1": [1, 2], "01": [2, 1]}}"#, Some("routes.::1.1")),
        (
            r#""rack": {"type": "Numbered", "of": {"1": 1}}, "tags": {"gold": [1], "premium": [2]}"#,
            Some("tags.premium"),
        ),
        (r#""tags": {"gold": [1, 2, 3], "premium": [3, 2, 1]}"#, None),
        (r#""routes": {"0::1": {"1": [1]}, "0::2": {"1": [2]}}"#, None),
        (r#""steps": {"wash": 1, "dry": 2}"#, None),
        (r#""of_a_later_build": 1, "tags": {"gold": [1, 2, 3, 4, 5, 6, 7, 8]}"#, None),
    ] {
        let error = path.map(|path| format!("two spellings of one key give `{path}` different values"));
        assert_eq!(verdict(&format!("{{{fields}}}")).err(), error, "{fields}");
    }
}

#[test]
fn an_integer_of_any_length_hides_nothing() {
    let text = format!(r#"{{"weight": 1{}, "tags": {{"gold": [1], "premium": [2]}}}}"#, "0".repeat(40));
    assert!(verdict(&text).unwrap_err().contains("tags.premium"));
}

proptest! {
    #[test]
    fn a_map_is_rejected_exactly_if_it_would_lose_a_value(
        entries in vec((0..3_u8, 0..3_u8, prop_oneof![0..2_u128, Just(u128::MAX)]), 0..7),
        field in prop_oneof![Just("stock"), Just("inventory")],
    ) {
        let mut seen = HashSet::new();
        let entries = Vec::from_iter(entries.into_iter().filter(|(id, spelling, _)| seen.insert((*id, *spelling))));
        let loses = entries.iter().any(|one| entries.iter().any(|other| one.0 == other.0 && one.2 != other.2));
        let texts = entries.iter().map(|(id, spelling, count)| format!(r#""{}": {count}"#, spelt(*id, *spelling)));
        let text = format!(r#"{{"{field}": {{{}}}}}"#, Vec::from_iter(texts).join(", "));
        prop_assert_eq!(verdict(&text).is_err(), loses, "{}", text);
        let cbor = stored::encode(&stored::Value::parse_exact(&text).unwrap()).unwrap();
        let (_, ignored) = stored::decode_noting::<Shop>(&cbor).unwrap();
        prop_assert_eq!(forms::check_spellings(&cbor, &ignored, &forms::rewrite::<Shop>).is_err(), loses, "{}", text);
    }
}

#[test]
fn a_later_null_does_not_erase_a_value() {
    for [first, second] in [[0, 1], [1, 0]] {
        let text = format!(r#"{{"stock": {{"{}": 1, "{}": null}}}}"#, spelt(0, first), spelt(0, second));
        assert!(verdict(&text).is_err(), "{text}");
    }
}
