mod tags;

use std::collections::BTreeMap;

use proptest::prelude::*;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use uuid::Uuid;

use super::*;
use crate::cbor::{Form, decode, decode_exact, encode, encode_as};
use crate::erased::Attempt;
use crate::samples::{Counted, reads};

#[derive(Serialize, Deserialize)]
#[serde(tag = "type")]
enum Event {
    Wide {
        id: Uuid,
        at: jiff::Timestamp,
        value: f64,
    },
    Narrow {
        id: Uuid,
        value: f32,
    },
    Priced {
        value: rust_decimal::Decimal,
    },
    #[serde(other)]
    Other,
}

#[derive(Serialize, Deserialize)]
#[serde(tag = "type", content = "value")]
enum Adjacent {
    Wide(Vec<Either<bool, f64>>),
    Narrow(Vec<Either<bool, f32>>),
}

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum Either<A, B> {
    First(A),
    Second(B),
}

#[derive(Serialize, Deserialize)]
struct Flat<T> {
    name: String,
    #[serde(flatten)]
    inner: T,
}

#[derive(Serialize, Deserialize)]
struct Gauges {
    #[serde(flatten)]
    narrow: Reading<Option<Uuid>, Option<f32>>,
    #[serde(flatten)]
    wide: BTreeMap<String, f64>,
}

#[derive(Serialize, Deserialize)]
struct Reading<I, V> {
    id: I,
    value: V,
}

#[derive(Serialize, Deserialize)]
#[serde(tag = "type")]
enum Tree {
    Split { left: Box<Tree>, right: Box<Tree> },
    Wide { value: f64 },
    Narrow { value: f32 },
}

fn event(kind: &str, number: usize, value: f64) -> Value {
    let at = jiff::Timestamp::from_second(number as i64).unwrap();
    let unread = number.to_string();
    json!({"name": "", "type": kind, "id": Uuid::from_u128(number as u128), "at": at, "unread": unread, "value": value})
}

fn gauges(count: usize, value: f64) -> Value {
    let wide = (0..count).map(|number| (format!("{number:x}"), json!(LONG)));
    Value::Object(wide.chain([("name".to_owned(), json!("")), ("value".to_owned(), json!(value))]).collect())
}

fn tree(leaves: &[Value]) -> Value {
    match leaves.split_at(leaves.len() / 2) {
        ([], [leaf]) => leaf.clone(),
        (left, right) => json!({"type": "Split", "left": tree(left), "right": tree(right)}),
    }
}

fn leaf(kind: &str) -> Value {
    json!({"type": kind, "value": LONG})
}

fn rounds<T: DeserializeOwned>(value: &impl Serialize) -> bool {
    let read = decode_exact::<T>(&encode(value).unwrap());
    read.inspect_err(|error| assert!(error.to_string().contains("rounded"), "{error}")).is_err()
}

fn rounds_in_excerpts<T: DeserializeOwned>(value: &impl Serialize) -> (bool, usize) {
    search_excerpts::<T>(&encode(value).unwrap())
}

/// With the bytes that the search has read. It has a new thread, which remembers no place.
fn search_excerpts<T: DeserializeOwned>(cbor: &[u8]) -> (bool, usize) {
    let search = || {
        let mut decoder = Decoder { suspects: Some(Vec::new()), ..Decoder::new(cbor) };
        decoder.whole(Form::Compact, &mut None::<T>, Attempt::Trial).unwrap();
        let suspects = Vec::from_iter(decoder.suspects.unwrap().iter().map(|to_end| cbor.len() - to_end));
        let spent = Cell::new(0);
        let read = |bytes: &[u8]| {
            spent.set(spent.get() + bytes.len());
            (Decoder::new(bytes).whole(Form::Compact, &mut None::<T>, Attempt::Trial).is_ok(), bytes.len())
        };
        let of_type = Type { place: 0, has_recovered: decoder.ignored.has_recovered, read: &read };
        let bytes_left = Cell::new(cbor.len() * EXCERPT_READINGS_MAX);
        (
            !suspects.is_empty() && of_type.rounds_in_excerpts(cbor, &suspects, &bytes_left).unwrap(),
            spent.get(),
        )
    };
    std::thread::scope(|scope| scope.spawn(search).join().unwrap())
}

/// Both searches agree with a reader that writes the value again.
fn agrees<T: Serialize + DeserializeOwned>(value: &impl Serialize) -> bool {
    let (read, ignored) = decode::<T>(&encode(value).unwrap()).unwrap();
    let is_rounded = ignored.check_numbers(&read).is_err();
    rounds::<T>(value) == is_rounded && rounds_in_excerpts::<T>(value).0 == is_rounded
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(tier::pick!(12, 150)))]

    #[test]
    fn a_search_finds_what_writing_the_value_again_finds(
        kinds in prop::collection::vec(prop::sample::select(&["Wide", "Narrow", "Priced", "Later"][..]), 1..50),
        odd: prop::sample::Index,
        value in prop::sample::select(&[0.5, 0.1, LONG / 3.0][..]),
    ) {
        let odd = odd.index(kinds.len());
        let usual = |kind| if kind == "Narrow" { 0.25 } else { LONG };
        let numbered = kinds.iter().enumerate();
        let mut events = Vec::from_iter(numbered.map(|(number, kind)| event(kind, number, usual(*kind))));
        events.insert(odd, event("Narrow", odd, value));
        prop_assert!(agrees::<Vec<Event>>(&events));
        prop_assert!(agrees::<Vec<Flat<Event>>>(&events));
        prop_assert!(agrees::<Flat<Gauges>>(&gauges(2 * kinds.len(), value)));

        let mut leaves = vec![leaf("Wide"); kinds.len() / 2];
        leaves.insert(odd / 2, json!({"type": "Narrow", "value": value}));
        prop_assert!(agrees::<Tree>(&tree(&leaves)));
    }
}

#[test]
fn each_kind_of_tag_tells_its_variants_apart() {
    let events = [event("Wide", 0, LONG), event("Later", 1, LONG), event("Narrow", 2, LONG)];
    assert!(rounds::<Vec<Event>>(&events) && rounds::<Vec<Flat<Event>>>(&events));
    let leaves = ["Wide", "Narrow"].map(leaf);
    assert!(rounds::<Vec<Tree>>(&leaves) && rounds::<Vec<Tree>>(&[tree(&leaves)]));
    let lists = ["Wide", "Narrow"].map(|kind| json!({"type": kind, "value": [LONG]}));
    assert!(rounds::<Vec<Adjacent>>(&lists));
}

#[test]
fn an_id_that_chooses_an_untagged_variant_tells_it_apart() {
    type ByText = Either<Reading<Uuid, f64>, Reading<jiff::Timestamp, f32>>;
    let readings =
        [json!(Uuid::max()), json!(jiff::Timestamp::UNIX_EPOCH)].map(|id| Reading { id, value: LONG });
    assert!(rounds::<Vec<ByText>>(&readings));
}

#[test]
fn tagged_enums_with_ids_times_and_unread_texts_take_linear_work() {
    let work = |count: usize| {
        let events = Vec::from_iter((0..count).map(|number| event("Wide", number, LONG)));
        let cbor = encode_as(&events, Form::Readable).unwrap();
        std::thread::spawn(move || reads(|| decode_exact::<Vec<Counted<Event>>>(&cbor).unwrap()))
            .join()
            .unwrap()
    };
    // One reading, and two trials for each of the two texts that nobody reads. The other trials end at the first event.
    let [few, many] = [50, 400].map(work);
    assert!(few < 6 * 50 && many < 6 * 400, "{few}, {many}");
}

#[test]
fn excerpts_take_nearly_linear_work() {
    fn growth<T: DeserializeOwned>(value: impl Fn(usize) -> Value) -> usize {
        let [(_, few), (is_rounded, many)] = [40, 160].map(|count| rounds_in_excerpts::<T>(&value(count)));
        assert!(!is_rounded);
        many / few
    }
    let events = |count| (0..count).map(|number| event("Wide", number, LONG)).collect();
    let growths = [
        growth::<Flat<Gauges>>(|count| gauges(count, 0.5)),
        growth::<Vec<Either<bool, Reading<Uuid, f64>>>>(events),
        growth::<Tree>(|count| tree(&vec![leaf("Wide"); count / 2])),
    ];
    // Four times the items would take 16 times the work if each trial read the whole value.
    assert!(growths.iter().all(|growth| *growth < 9), "{growths:?}");
}

#[test]
fn a_list_is_not_rejected_because_its_excerpt_fits_another_variant() {
    let mut series = vec![json!(0); 40];
    series.extend([json!(LONG), json!(LONG)]);
    assert!(!rounds_in_excerpts::<Either<(f32,), Vec<f64>>>(&series).0);
}

#[test]
fn a_number_beyond_the_trials_of_the_whole_value_is_found() {
    let value = |value| {
        let mut gauges = gauges(100, value);
        gauges["name"] = json!("x".repeat(WHOLE_TRIAL_BYTES_MAX / 50));
        gauges
    };
    assert!(rounds::<Flat<Gauges>>(&value(LONG)));
    assert!(!rounds::<Flat<Gauges>>(&value(0.5)));
}

#[test]
fn an_excerpt_finds_a_number_behind_the_mark_of_an_option() {
    type Priced = Flat<Reading<(), Option<rust_decimal::Decimal>>>;
    let mut cbor = encode(&json!({"id": null, "name": "", "value": 1e-40})).unwrap();
    let number = cbor.len() - encode(&1e-40).unwrap().len();
    cbor.splice(number..number, crate::cbor::SOME.iter().copied());
    assert!(search_excerpts::<Priced>(&cbor).0);
}

#[test]
fn a_search_whose_excerpts_stay_long_has_a_limit() {
    // No cut removes the name, so each trial reads most of the value.
    let mut value = gauges(2_000, 0.5);
    value["name"] = json!("x".repeat(100_000));
    let trials = reads(|| assert!(!rounds::<Counted<Flat<Gauges>>>(&value)));
    assert!((1_000..1_500).contains(&trials), "{trials}");
}

/// An `f32` rounds it.
const LONG: f64 = 52.520_006_6;
