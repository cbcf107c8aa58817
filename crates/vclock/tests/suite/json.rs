//! The named JSON form. JavaScript is imitated here, and `cargo xtask ci wasm` uses the real one.

use std::collections::{BTreeMap, HashSet};
use std::fmt::Debug;

use proptest::prelude::*;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use uuid::Uuid;
use vclock::json::{self, Error, FromNamed, Named, ToNamed};
use vclock::{CausalContext, Dot, DotRange, DvvSet, Hlc, Seen, StampedVClock, VClock, strategies};

/// Rounds each number to a float, prints a whole one without a fraction, and reorders the keys.
fn through_javascript(text: &str) -> String {
    fn print(value: &Value) -> String {
        match value {
            // Adding zero drops the sign of -0.0.
            Value::Number(number) => (number.as_f64().expect("it is finite") + 0.0).to_string(),
            Value::Array(elements) => format!("[{}]", Vec::from_iter(elements.iter().map(print)).join(",")),
            Value::Object(fields) => {
                let fields =
                    fields.iter().rev().map(|(key, value)| format!("{}:{}", json!(key), print(value)));
                format!("{{{}}}", Vec::from_iter(fields).join(","))
            }
            other => other.to_string(),
        }
    }
    print(&serde_json::from_str(text).expect("it is JSON"))
}

fn copy<T: ToNamed + FromNamed>(value: &T) -> T {
    json::from_str(&through_javascript(&json::to_string(value).expect("it is written"))).expect("it is read")
}

/// Unlike `==`, `Debug` covers NaN, the sign of zero and timestamps.
fn survives<T: ToNamed + FromNamed + Debug>(value: &T) {
    assert_eq!(format!("{:?}", copy(value)), format!("{value:?}"));
}

fn set_of<V: PartialEq>(value: V) -> DvvSet<String, V> {
    let mut set = DvvSet::new();
    set.write(&VClock::new(), value, "ash".to_owned()).expect("the counter is 0");
    set
}

fn syncs_with_its_copy<V: Serialize + DeserializeOwned + PartialEq + Clone + Debug>(value: V) {
    let has_nan = value != value.clone();
    let sync = |set: &mut DvvSet<String, V>, other: &DvvSet<String, V>| {
        if has_nan { set.sync_by(other, json::same) } else { set.sync(other) }
    };
    let mut server = set_of(value.clone());
    survives(&server);
    let mut browser = copy(&server);
    assert_eq!(sync(&mut server, &browser), Ok(false));
    browser.write(&VClock::new(), value, "laptop".to_owned()).expect("the counter is 0");
    assert_eq!(sync(&mut server, &copy(&browser)), Ok(true));
    assert_eq!(server.values().len(), 2);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: if cfg!(miri) { 2 } else { 256 }, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn every_type_survives_javascript(
        numbers in strategies::vclock(any::<u64>(), 0..6),
        names in strategies::vclock("[ \"\\\\0-2aé]{0,4}", 0..6),
        uuids in strategies::vclock(any::<u128>().prop_map(Uuid::from_u128), 0..4),
        dot in strategies::dot(any::<(i128, [u8; 2])>()),
        context in strategies::causal_context(8..12_u8, 0..8),
        stamped in strategies::stamped_vclock(any::<u128>(), 0..4, any::<u64>()),
        hlc in strategies::hlc(),
    ) {
        survives(&numbers);
        survives(&names);
        survives(&uuids);
        survives(&dot);
        survives(&context);
        survives(&stamped);
        survives(&hlc);
    }

    #[test]
    fn any_number_syncs_with_its_copy(double in prop::num::f64::ANY, single in prop::num::f32::ANY, integers: (u64, i64, u128, i128)) {
        syncs_with_its_copy(double);
        syncs_with_its_copy(single);
        syncs_with_its_copy(integers);
        syncs_with_its_copy(json!({ "prices": [double, double.trunc(), integers.0] }));
    }

    #[test]
    fn syncing_through_javascript_keeps_the_merge_laws(sets in strategies::dvv_replicas(vec![9, 10, u64::MAX], 0..12)) {
        let [a, b, c] = [0, 1, 2].map(|at| {
            let halves = sets[at].siblings().map(|(dot, value)| (*dot, json!(f64::from(*value) / 2.0)));
            DvvSet::from_parts(sets[at].context().clone(), halves).unwrap()
        });
        strategies::check_merge(&a, &b, &c, |left, right| {
            left.sync(&copy(right)).unwrap();
        })?;
    }
}

#[test]
fn numbers_are_restored_in_every_shape_of_value() {
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    enum Shape {
        Unit,
        Newtype(Option<f64>),
        Tuple(u8, f64),
        Struct { by_id: BTreeMap<u64, f64> },
    }
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    #[serde(tag = "kind")]
    enum Tagged {
        Reading {
            id: Uuid,
            #[serde(flatten)]
            rest: BTreeMap<String, f64>,
        },
    }
    for number in [f64::NAN, f64::INFINITY, f64::NEG_INFINITY, -0.0, 10.0, 0.1, f64::MAX] {
        syncs_with_its_copy(vec![
            Shape::Unit,
            Shape::Newtype(None),
            Shape::Newtype(Some(number)),
            Shape::Tuple(1, number),
            Shape::Struct { by_id: [(u64::MAX, number)].into() },
        ]);
        syncs_with_its_copy(Tagged::Reading { id: Uuid::max(), rest: [("a\"b".to_owned(), number)].into() });
    }
    syncs_with_its_copy(7.038_531e-26_f32);
}

#[test]
fn a_reused_dot_is_still_rejected_after_javascript() {
    for (mine, theirs) in [(10.0, 11.0), (0.1, 0.1_f64.next_up()), (f64::NAN, f64::INFINITY), (1.0, f64::NAN)]
    {
        assert!(set_of(mine).sync(&copy(&set_of(theirs))).is_err(), "{mine} and {theirs}");
    }
    assert!(set_of(u64::MAX).sync(&copy(&set_of(u64::MAX - 1))).is_err());
    assert!(set_of((f64::NAN, 1)).sync_by(&set_of((f64::NAN, 2)), json::same).is_err());
}

#[test]
fn an_edited_number_wins_over_its_record() {
    let text = json::to_string(&set_of([10.0, f64::NAN])).unwrap().replace("[10.0,null]", "[12,13]");
    assert_eq!(json::from_str(&text), Ok(set_of([12.0, 13.0])));
}

#[test]
fn a_copy_in_the_positional_form_syncs_by_its_json() {
    let mut server = set_of(json!({ "prices": [10.0] }));
    let text = through_javascript(&serde_json::to_string(&server).unwrap());
    let mut browser: DvvSet<String, Value> = serde_json::from_str(&text).unwrap();
    browser.write(&VClock::new(), json!(12), "laptop".to_owned()).unwrap();
    assert_eq!(server.sync_by(&browser, json::same), Ok(true));
    assert_eq!(Vec::from_iter(server.values()), [&json!({ "prices": [10.0] }), &json!(12)]);

    let before = server.clone();
    for other in [json!({ "prices": [11] }), json!({ "prices": [10, 1] }), json!({ "prices": [10], "a": 1 })]
    {
        assert!(server.sync_by(&set_of(other), json::same).is_err());
        assert_eq!(server, before);
    }
}

#[test]
fn the_forms_are_as_documented() {
    fn pinned<T: ToNamed + FromNamed>(text: &str) {
        assert_eq!(json::to_string(&json::from_str::<T>(text).unwrap()).unwrap(), text);
    }
    pinned::<VClock<String>>(r#"{"ash":9007199254740991,"birch":"9007199254740992"}"#);
    pinned::<Dot<u64>>(r#"{"actor":"1","counter":7}"#);
    pinned::<CausalContext<String>>(r#"{"clock":{"ash":1},"ahead":[{"actor":"ash","first":3,"last":5}]}"#);
    pinned::<DvvSet<u8, f64>>(r#"{"context":{"1":1},"siblings":[{"actor":"1","counter":1,"value":0.5}]}"#);
    pinned::<DvvSet<u8, Vec<f64>>>(
        r#"{"context":{"1":1},"siblings":[{"actor":"1","counter":1,"value":[10.0,null],"exact":{"0":"1e1","1":"NaN"}}]}"#,
    );
    pinned::<Seen>(r#"{"first_us":10,"last_us":20}"#);
    pinned::<StampedVClock<String>>(r#"{"ash":{"count":7,"first_us":10,"last_us":20}}"#);
    pinned::<Hlc>(r#"{"wall_us":10,"logical":0}"#);
}

#[test]
fn the_form_works_inside_a_flattened_struct() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Reply {
        #[serde(flatten, with = "vclock::json")]
        set: DvvSet<String, f64>,
        since: Option<Named<VClock<u64>>>,
    }
    let reply = Reply { set: set_of(f64::INFINITY), since: Some(Named(VClock::from_iter([(u64::MAX, 1)]))) };
    let text = through_javascript(&serde_json::to_string(&reply).unwrap());
    assert_eq!(serde_json::from_str::<Reply>(&text).unwrap(), reply);
}

#[test]
fn malformed_json_is_rejected_with_its_reason() {
    fn invalid<T: FromNamed + Debug>(text: &str, expected: &str) {
        let error = json::from_str::<T>(text).unwrap_err();
        assert!(matches!(&error, Error::Invalid { reason } if reason.contains(expected)), "{text}: {error}");
    }
    for text in ["", "{", r#"{"1":1"#, "{} {}", "{1:1}"] {
        assert!(matches!(json::from_str::<VClock<u8>>(text), Err(Error::Syntax { .. })), "{text}");
    }
    for count in ["-1", "1.5", "null", "9007199254740992", r#""+1""#, r#""18446744073709551616""#] {
        invalid::<VClock<u8>>(&format!(r#"{{"1":{count}}}"#), "expected an integer");
    }
    for id in ["", "ash", "256", "01", " 1", "1.0"] {
        invalid::<VClock<u8>>(&format!(r#"{{"{id}":1}}"#), "the id of an actor");
    }
    invalid::<VClock<u8>>("[[1,1]]", "actors as keys");
    invalid::<VClock<u8>>(r#"{"1":0}"#, "start at 1");
    invalid::<VClock<u8>>(r#"{"1":2,"3":1,"1":1}"#, "two entries");
    invalid::<VClock<Option<String>>>(r#"{"null":1}"#, "two different actors");
    invalid::<Dot<u64>>(r#"{"actor":1,"counter":1}"#, "expected a string");
    invalid::<DotRange<u8>>(r#"{"actor":"1","first":2,"last":1}"#, "invalid run");
    invalid::<StampedVClock<u8>>(r#"{"1":{"count":1,"first_us":2,"last_us":1}}"#, "before first");
    invalid::<Hlc>(r#"{"wall_us":1,"logical":4294967296}"#, "32 bits");
    invalid::<DvvSet<u8, f64>>(r#"{"context":{"1":1}}"#, "missing field `siblings`");
    for (siblings, reason) in [
        (r#"{"actor":"1","counter":2,"value":1}"#, "has not seen"),
        (r#"{"actor":"1","counter":1,"value":1},{"actor":"1","counter":1,"value":2}"#, "two siblings"),
        (r#"{"actor":"1","counter":1}"#, "missing field `value`"),
        (r#"{"actor":"1","counter":1,"value":null}"#, "expected f64"),
        (r#"{"actor":"1","counter":1,"value":1,"exact":"one"}"#, "not a number"),
        (r#"{"actor":"1","counter":1,"value":1,"exact":1}"#, "objects and strings"),
    ] {
        invalid::<DvvSet<u8, f64>>(&format!(r#"{{"context":{{"1":1}},"siblings":[{siblings}]}}"#), reason);
    }
}

#[test]
fn a_value_without_a_json_form_is_an_error() {
    let set = set_of(BTreeMap::from([((1, 2), 3)]));
    assert!(matches!(json::to_string(&set), Err(Error::Unwritable { .. })));
}

#[test]
fn equal_values_are_the_same_whatever_their_json() {
    let mut cart = set_of((0..50).collect::<HashSet<u8>>());
    assert_eq!(cart.sync_by(&copy(&cart), json::same), Ok(false));
    assert!(json::same(&u128::MAX, &u128::MAX));
}

#[test]
fn large_integers_are_the_same_only_if_one_is_the_rounded_other() {
    let id = 1_234_567_890_123_456_789_u64;
    let rounded = 1_234_567_890_123_456_800;
    assert!(json::same(&id, &rounded) && json::same(&rounded, &id));
    assert!(json::same(&(id, f64::NAN), &(id, f64::NAN)));
    assert!(set_of(id).sync_by(&set_of(id + 1), json::same).is_err());
}

#[test]
fn an_enum_is_read_when_its_content_precedes_its_tag() {
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    #[serde(tag = "type", content = "data")]
    enum Edit {
        Cells(BTreeMap<u32, u128>),
    }
    syncs_with_its_copy(Edit::Cells([(1, u128::MAX)].into()));
}
