//! The comparison by paths gives the verdicts of the searches, and each function that takes one pass agrees with its plain form.

mod reference;

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;
use rust_decimal::Decimal;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::exact::{self, Narrowing};
use super::reading::Kept;
use super::{Reading, Tape, canonical, unknown_field};

type Rewrite = fn(&str) -> Option<String>;

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Order {
    #[serde(alias = "cost")]
    price: Decimal,
    weight: f32,
    #[serde(skip_serializing_if = "Option::is_none")]
    length: Option<f64>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    lines: Vec<Line>,
    ids: BTreeSet<u128>,
    by_price: BTreeMap<Decimal, Option<f32>>,
    any: serde_json::Value,
    raw: Option<Box<RawValue>>,
    #[serde(skip_serializing)]
    _secret: Option<Decimal>,
}

#[derive(Serialize, Deserialize)]
#[serde(tag = "type")]
enum Line {
    Item {
        #[serde(default)]
        price: Decimal,
        #[serde(flatten)]
        size: Size,
    },
    Note {
        #[serde(flatten)]
        rest: BTreeMap<String, serde_json::Value>,
    },
}

#[derive(Serialize, Deserialize)]
struct Size {
    #[serde(alias = "length")]
    weight: Option<f32>,
}

#[derive(Serialize, Deserialize)]
struct OneArgument {
    order: Order,
}

#[derive(Serialize, Deserialize)]
struct TwoArguments {
    order: Order,
    weight: f32,
}

fn rewrite<T: Serialize + DeserializeOwned>(text: &str) -> Option<String> {
    serde_json::to_string(&serde_json::from_str::<T>(text).ok()?).ok()
}

fn rewrite_bare(text: &str) -> Option<String> {
    serde_json::to_string(&OneArgument { order: serde_json::from_str(text).ok()? }).ok()
}

fn one_of(texts: &'static [&'static str]) -> BoxedStrategy<String> {
    select(texts).prop_map(str::to_owned).boxed()
}

/// The same few values come in many spellings, so that one number can be taken for another.
fn number() -> BoxedStrategy<String> {
    prop_oneof![
        4 => one_of(&["0", "-0", "1", "1.0", "1.0000000", "1e0", "10E-1", "1.5", "1.50", "120", "0.12e+3"]),
        2 => one_of(&["0.1", "0.10000000149011612", "16777216", "16777217", "1.00000000000000000001"]),
        1 => one_of(&["9007199254740993", "36893488147419103233", "1e39", "1e-40", "1e99999999999999999999"]),
        1 => "-?(0|[1-9][0-9]{0,20})(\\.[0-9]{1,30})?([eE][+-]?[0-9])?",
    ]
    .boxed()
}

fn quoted_number() -> BoxedStrategy<String> {
    let special = one_of(&["1_0", "+1", "01", ".5", "1.000_000_000_000_000_000_000_000_000_01"]);
    prop_oneof![4 => number(), 1 => special].prop_map(|number| format!("\"{number}\"")).boxed()
}

fn string() -> BoxedStrategy<String> {
    let piece = one_of(&[
        "a",
        "a",
        "b",
        "\\u0061",
        "é",
        "\\u00e9",
        "\\\"",
        "\\\\",
        "\\/",
        "\\n",
        "!",
        "#",
        "]",
        "{",
        ":",
        ",",
        "1",
        "\\u0031",
        "e",
        "-",
        "+",
        "_",
        "abcdefg",
        "\u{7f}",
        "\u{ffff}",
        "😀",
        "\\ud83d\\ude00",
        "\\ud83d",
    ]);
    vec(piece, 0..4).prop_map(|pieces| format!("\"{}\"", pieces.concat())).boxed()
}

fn space() -> BoxedStrategy<String> {
    one_of(&["", "", " ", "\r\n\t"])
}

fn list(element: BoxedStrategy<String>) -> BoxedStrategy<String> {
    let list = |(elements, space): (Vec<String>, String)| format!("[{space}{}]", elements.join(","));
    (vec(element, 0..4), space()).prop_map(list).boxed()
}

fn field(key: BoxedStrategy<String>, value: BoxedStrategy<String>) -> BoxedStrategy<String> {
    (key, value, space())
        .prop_map(|(key, value, space)| format!("{key}{space}:{space}{value}{space}"))
        .boxed()
}

fn object(field: BoxedStrategy<String>) -> BoxedStrategy<String> {
    vec(field, 0..4).prop_map(|fields| format!("{{{}}}", fields.join(","))).boxed()
}

fn nested(key: BoxedStrategy<String>, scalar: BoxedStrategy<String>) -> BoxedStrategy<String> {
    let container =
        move |part: BoxedStrategy<String>| prop_oneof![list(part.clone()), object(field(key.clone(), part))];
    scalar.prop_recursive(3, 12, 3, container).boxed()
}

fn any_json() -> BoxedStrategy<String> {
    let key =
        prop_oneof![3 => one_of(&[r#""a""#, r#""\u0061""#, r#""b""#]), 3 => string(), 1 => quoted_number()];
    nested(key.boxed(), prop_oneof![number(), quoted_number(), string(), one_of(&["null", "true"])].boxed())
}

/// Two of these often have the same paths.
fn small_json() -> BoxedStrategy<String> {
    let keys = one_of(&[r#""a""#, r#""b""#, r#""1e0""#, r#""1\u00650""#]);
    nested(keys, one_of(&["null", "1", "1e0", r#""1""#, "16777217", "16777216"]))
}

fn order() -> BoxedStrategy<String> {
    let null = || one_of(&["null"]);
    let optional = || prop_oneof![3 => number(), 1 => null()].boxed();
    let price = || prop_oneof![number(), quoted_number()].boxed();
    let unknown = || field(one_of(&[r#""other""#, r#""1e0""#]), prop_oneof![null(), any_json()].boxed());
    let of_line = prop_oneof![
        2 => field(one_of(&[r#""price""#]), price()),
        2 => field(one_of(&[r#""weight""#, r#""length""#]), optional()),
        1 => unknown(),
    ];
    let tag = one_of(&[r#""type":"Item""#, r#""type":"Note""#]);
    let line = (tag, vec(of_line, 0..3)).prop_map(|(tag, mut fields)| {
        fields.push(tag);
        format!("{{{}}}", fields.join(","))
    });
    let of_order = prop_oneof![
        field(one_of(&[r#""price""#, r#""cost""#, r#""pr\u0069ce""#, r#""_secret""#]), price()),
        field(one_of(&[r#""weight""#]), number()),
        field(one_of(&[r#""length""#]), optional()),
        field(one_of(&[r#""lines""#]), list(line.boxed())),
        field(one_of(&[r#""ids""#]), list(one_of(&["1", "16777217", "36893488147419103233"]))),
        field(one_of(&[r#""by_price""#]), object(field(quoted_number(), optional()))),
        field(one_of(&[r#""any""#, r#""raw""#]), any_json()),
        unknown(),
    ];
    object(of_order.boxed())
}

/// A text in each form that a message takes, with the names of its arguments.
fn message() -> impl Strategy<Value = (String, &'static [&'static str], Rewrite)> {
    (order(), number(), 0..7).prop_map(
        |(order, weight, form)| -> (String, &'static [&'static str], Rewrite) {
            let (one, two) = (&["order"], &["order", "weight"]);
            match form {
                0 => (order, &[], rewrite::<Order>),
                1 => (rewrite::<Order>(&order).unwrap_or(order), &[], rewrite::<Order>),
                2 => (order, one, rewrite_bare),
                3 => (format!(r#"{{"order":{order}}}"#), one, rewrite::<OneArgument>),
                4 => (format!("[{order}]"), one, rewrite::<OneArgument>),
                5 => (format!(r#"{{"weight":{weight},"order":{order}}}"#), two, rewrite::<TwoArguments>),
                _ => (format!("[{order},{weight}]"), two, rewrite::<TwoArguments>),
            }
        },
    )
}

/// Both checks of a [`Reading`] agree with the searches alone.
fn assert_verdicts(text: &str, arguments: &[&str], rewrite: &dyn Fn(&str) -> Option<String>) {
    let Some(written) = rewrite(text) else { return };
    let reading = Reading { text, arguments, write: &|| Some(written.clone()), rewrite };
    let unknown = unknown_field::search(text, &written, arguments, rewrite);
    for narrowing in [Narrowing::Allowed, Narrowing::Rejected] {
        let exact = match reference::is_safe(text) {
            true => Ok(()),
            false => exact::search(text, &written, narrowing, rewrite),
        };
        let exact = exact.and_then(|()| reading.check_spellings(&written));
        assert_eq!(reading.check_exact(narrowing), exact, "{text} as {written}");
        let known = unknown.as_ref().map_or(Ok(()), |field| Err(format!("unknown field `{field}`")));
        assert_eq!(reading.check_whole(narrowing), exact.and(known), "{text} as {written}");
    }
    if arguments.is_empty() {
        assert_eq!(unknown_field(text, rewrite), unknown, "{text} as {written}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(tier::pick!(1_000, 50_000)))]

    #[test]
    fn a_message_gets_the_verdict_of_the_searches((text, arguments, rewrite) in message()) {
        assert_verdicts(&text, arguments, &rewrite);
    }

    #[test]
    fn the_verdicts_agree_whatever_a_type_writes(
        text in small_json(),
        written in small_json(),
        arguments in select(vec![vec![], vec!["a"], vec!["a", "b"]]),
    ) {
        assert_verdicts(&text, &arguments, &|_| Some(written.clone()));
    }

    #[test]
    fn the_canonical_text_keeps_its_bytes(text in any_json(), space in space(), depth in select(vec![0, 0, 62, 63])) {
        let text = [space.as_str(), &"[".repeat(depth), &text, &"]".repeat(depth), &space].concat();
        prop_assert_eq!(canonical(&text), reference::canonical(&text));
    }

    #[test]
    fn one_pass_finds_the_same_numbers_and_repeated_fields(text in any_json()) {
        let offsets = Vec::from_iter(exact::numbers(&text).map(|number| number.at));
        prop_assert_eq!(offsets, Vec::from_iter(reference::numbers(&text).map(|(at, _)| at)));
        prop_assert_eq!(exact::check_fields(&text), reference::check_fields(&text));
        prop_assert_eq!(exact::is_safe(&text), reference::is_safe(&text));
    }

    #[test]
    fn a_malformed_text_causes_no_panic(text in r#"[\[\]{}":,\\ 1aé-]{0,20}"#, written in small_json()) {
        prop_assert_eq!(canonical(&text), reference::canonical(&text));
        let _either = (Kept::of(&text, &written, &["a"]), exact::check_untyped(&text));
    }
}

#[test]
fn a_moved_number_or_a_rounded_key_is_not_taken_for_a_kept_one() {
    for text in [
        r#"{"weight": 16777217, "length": 16777216}"#,
        r#"{"lines": [{"type": "Note", "weight": 16777217}, {"type": "Item", "weight": 16777217}]}"#,
        r#"{"by_price": {"1.000000000000000000000000000000001": null}}"#,
        r#"{"other": 1, "price": 1.0000000, "any": {"a": null, "a": null}}"#,
        r#"{"any": {"a": 1, "\u0061": 1}}"#,
    ] {
        let reading =
            Reading { text, arguments: &[], write: &|| rewrite::<Order>(text), rewrite: &rewrite::<Order> };
        assert!(reading.check_exact(Narrowing::Rejected).is_err(), "{text}");
    }
}

#[test]
fn a_field_is_not_kept_by_a_null_or_by_another_sort_of_container() {
    for (text, written) in
        [(r#"{"a":1}"#, r#"{"a":null}"#), (r#"[{"a":1}]"#, r#"{"b":{"a":1}}"#), (r#"{"":1}"#, "[1]")]
    {
        assert!(unknown_field(text, &|_| Some(written.to_owned())).is_some(), "{text}");
    }
}

#[test]
fn a_text_in_any_order_and_spelling_is_written_once_and_never_read_again() {
    let order = r#"{"lines": [{"weight": 1e3, "other": null, "pr\u0069ce": 1234567.50, "type": "Item"}],
        "any": {"b": "\u00e9", "a": [9007199254740993]}, "length": null, "weight": 2}"#;
    let messages: [(String, &[&str], Rewrite); 4] = [
        (order.to_owned(), &[], rewrite::<Order>),
        (order.to_owned(), &["order"], rewrite_bare),
        (format!(r#"{{"weight": 1, "order": {order}}}"#), &["order", "weight"], rewrite::<TwoArguments>),
        (format!("[{order}, 1]"), &["order", "weight"], rewrite::<TwoArguments>),
    ];
    for (text, arguments, rewrite) in messages {
        assert_eq!(Kept::of(&text, &rewrite(&text).unwrap(), arguments), Kept::ALL, "{text}");
        let writes = Cell::new(0);
        let write = || {
            writes.update(|writes| writes + 1);
            rewrite(&text)
        };
        let reading =
            Reading { text: &text, arguments, write: &write, rewrite: &|_| panic!("it is read again") };
        assert_eq!((reading.check_whole(Narrowing::Rejected), writes.take()), (Ok(()), 1));
        assert_eq!((reading.check_exact(Narrowing::Rejected), writes.take()), (Ok(()), 1));
    }
}

#[test]
fn a_deep_text_does_not_overflow_the_stack() {
    let text = ["[".repeat(20_000), "]".repeat(20_000)].concat();
    assert!(Tape::of(&text).is_some_and(|tape| tape.root().is_list()));
    assert!(!Kept::of(&text, "[]", &[]).fields);
}
