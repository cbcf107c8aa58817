//! An export and an import give equal values, or an error that names its line, its column and its option.
//!
//! The type, the texts and the first key vary. `CLUSTERLUCK_SEED` runs one seed.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use chrono::DateTime;
use proptest::collection::{btree_map, vec};
use proptest::option;
use proptest::prelude::*;
use proptest::sample::select;
use proptest::strategy::ValueTree;
use proptest::test_runner::{RngAlgorithm, TestRng, TestRunner};
use rust_decimal::Decimal;
use serde_json::{Value, json};

use super::Store;
use super::kinds::{
    Address, Bag, Grade, Kept, Member, OldMember, OldPrice, Payment, Price, Shop, Skipping, assert_copied,
    new_build, old_build,
};

pub(super) fn seeds(count: u64) -> Vec<u64> {
    std::env::var("CLUSTERLUCK_SEED")
        .map_or_else(|_| (0..count).collect(), |seed| vec![seed.parse().unwrap()])
}

pub(super) fn generated<T: Debug>(seed: u64, strategy: impl Strategy<Value = T>) -> T {
    let random = TestRng::from_seed(RngAlgorithm::ChaCha, &seed.to_le_bytes().repeat(4));
    strategy.new_tree(&mut TestRunner::new_with_rng(ProptestConfig::default(), random)).unwrap().current()
}

pub(super) fn text() -> impl Strategy<Value = String> + Clone {
    let whole = [
        "",
        "NULL",
        "null",
        r"\N",
        "007",
        "15",
        "1.10",
        "1,5",
        "1e3",
        "1.2E+17",
        "true",
        "t",
        "NaN",
        "[1]",
        "{}",
        "\"a\"",
        r"\x00",
        "+4420",
        "-5",
        "'=1",
        "a;=1",
        "2026-05-06",
        "2026-05-06T07:08:09.123456789+00:00",
        "key",
        " a ",
    ];
    let pieces = [
        "a", "é😀", "=", "+", "-", "@", "'", "\"", "\r", "\n", "\r\n", "\t", ",", ";", " ", "\0", "\u{feff}",
    ];
    prop_oneof![
        select(whole.to_vec()).prop_map(str::to_owned),
        vec(select(pieces.to_vec()), 1..5).prop_map(|all| all.concat())
    ]
}

fn time() -> impl Strategy<Value = SystemTime> {
    (0..253_402_300_800_u64, 0..1_000_000_000_u32)
        .prop_map(|(seconds, nanos)| UNIX_EPOCH + Duration::new(seconds, nanos))
}

/// It is not null.
fn value() -> impl Strategy<Value = Value> {
    prop_oneof![
        4 => text().prop_map(Value::from),
        1 => any::<i64>().prop_map(Value::from),
        1 => select(vec![json!(1.5), json!(1.0), json!(true), json!({"$some": null}), json!([{"$some": null}])]),
        1 => (text(), text()).prop_map(|(name, text)| json!({name: [text, null]})),
        1 => time().prop_map(|time| json!(time)),
    ]
}

prop_compose! {
    fn skipping()(
        (email, phone, tags, active) in (option::of(text()), text(), vec(text(), 0..2), any::<bool>()),
        (key, content) in (option::of(option::of(text())), option::of(value())),
        grade in select(vec![Grade::A, Grade::B, Grade::PastDue]),
    ) -> Skipping {
        Skipping { email, phone, tags, active, key, content: content.unwrap_or_default(), grade }
    }
}

prop_compose! {
    fn shop()(
        (discount, opened) in (option::of(any::<u32>()), option::of(-62_135_596_800..253_402_300_800_i64)),
        (city, floor, verified) in (text(), option::of(text()), any::<bool>()),
        (rent, checked, seal) in ((any::<i64>(), 0..9_u32), option::of(time()), vec(any::<u8>(), 0..3)),
    ) -> Shop {
        let address = Address { city, floor, verified, rent: Decimal::new(rent.0, rent.1), checked, seal: seal.into() };
        Shop { discount, opened: opened.and_then(|seconds| DateTime::from_timestamp(seconds, 0)), address }
    }
}

fn bag() -> impl Strategy<Value = Bag> {
    let names = select(vec!["a", "A", "value", "key", "_key", "$version", "$other", "=b", "c,\"d"])
        .prop_map(str::to_owned);
    (text(), btree_map(names, value(), 0..3)).prop_map(|(name, extra)| Bag { name, extra })
}

fn payment() -> impl Strategy<Value = Payment> {
    prop_oneof![
        (any::<u64>(), text()).prop_map(|(cents, value)| Payment::Cash { cents, value }),
        (text(), time(), any::<bool>(), option::of(text()))
            .prop_map(|(holder, until, verified, note)| Payment::Card { holder, until, verified, note }),
    ]
}

/// What the seeds have met.
#[derive(Default)]
struct Tally {
    /// By kind.
    headers: BTreeMap<&'static str, BTreeSet<String>>,
    equal: u32,
    refused: u32,
    options: BTreeSet<String>,
}

/// Stores some states under keys that begin with the seed, and returns those.
async fn fill<T: Kept + Debug>(
    store: &Store,
    seed: u64,
    prefix: &str,
    states: impl Strategy<Value = T>,
) -> Vec<String> {
    let mut keys = Vec::new();
    for (number, (key, state)) in
        generated(seed, vec(("[a=' ,\"é]{0,2}", states), 1..4)).into_iter().enumerate()
    {
        keys.push(format!("{seed}/{key}{prefix}{number}"));
        state.put(store, &keys[number]).await;
    }
    keys
}

/// The option that an operator takes from a problem, who knows the values.
fn option_for(problem: &Value, rows: &[Value]) -> String {
    let (reason, column) =
        (problem["reason"].as_str().unwrap(), problem["column"].as_str().expect("it names its column"));
    assert!(problem["line"].as_u64().unwrap() >= 1);
    if reason.contains("--json-column") {
        // A row has a name that its file reserves with an underscore, and the problem has that of the field.
        let own =
            |row: &Value| row.get(format!("_{column}")).or(row.get(column)).cloned().unwrap_or_default();
        let is_json = rows.iter().map(own).any(|value| value.is_array() || value.is_object());
        return format!("--{}-column {column}", if is_json { "json" } else { "text" });
    }
    assert!(reason.contains("--fill-nulls"), "{problem}");
    "--fill-nulls".to_owned()
}

async fn assert_round_trip<T: Kept>(store: &Store, seed: u64, keys: &[String], tally: &mut Tally) {
    let (kind, copy) = (T::KIND, T::COPY);
    let rows = store.exported(&format!("{kind} --prefix {seed}/")).await;
    for source in ["", " --as-stored"] {
        for (file, style) in [("out.jsonl", ""), ("out.csv", " --verbatim"), ("out.csv", " --spreadsheet")] {
            let export = format!("export {kind} --prefix {seed}/ --to {file}{style}{source}");
            let run = store.run(&export).await;
            if !run.success {
                assert!(
                    file == "out.csv" && run.failure().contains("cannot tell the JSON"),
                    "{export}: {run:?}"
                );
                tally.refused += 1;
                continue;
            }
            if style == " --verbatim" && source.is_empty() {
                tally
                    .headers
                    .entry(kind)
                    .or_default()
                    .insert(store.read(file).lines().next().unwrap().to_owned());
            }
            let mut import = format!("import {copy} {file} --replace{style}");
            while let (answer, false) = store.answer(&import).await {
                let option = option_for(&answer["problems"][0], &rows);
                assert!(!import.contains(&option), "{export}, {import}: {answer}\n{}", store.read(file));
                tally.options.insert(option.split(' ').next().unwrap().to_owned());
                import = format!("{import} {option}");
            }
            assert_copied::<T>(
                store,
                keys,
                &format!("seed {seed}: {export}, {import}\n{}", store.read(file)),
            )
            .await;
            store.data(&format!("delete {copy} --prefix {seed}/ --yes")).await;
            tally.equal += 1;
        }
    }
}

async fn run(seeds: &[u64]) -> Tally {
    let (store, mut old_keys, mut tally) = (Store::of(old_build()).await, Vec::new(), Tally::default());
    for &seed in seeds {
        let prices = (text(), 1..u64::from(u32::MAX)).prop_map(|(label, amount)| OldPrice { label, amount });
        let members = text().prop_map(|nick| OldMember { nick });
        old_keys.push((fill(&store, seed, "old", prices).await, fill(&store, seed, "old", members).await));
    }
    let store = store.deploy(new_build()).await;
    for (&seed, (mut prices, members)) in seeds.iter().zip(old_keys) {
        if seed % 2 == 1 {
            let new = (any::<u64>(), text()).prop_map(|(amount, label)| Price { amount, label });
            prices.extend(fill(&store, seed, "new", new).await);
        }
        assert_round_trip::<Price>(&store, seed, &prices, &mut tally).await;
        assert_round_trip::<Member>(&store, seed, &members, &mut tally).await;
        assert_round_trip::<Skipping>(&store, seed, &fill(&store, seed, "", skipping()).await, &mut tally)
            .await;
        assert_round_trip::<Shop>(&store, seed, &fill(&store, seed, "", shop()).await, &mut tally).await;
        assert_round_trip::<Bag>(&store, seed, &fill(&store, seed, "", bag()).await, &mut tally).await;
        assert_round_trip::<Payment>(&store, seed, &fill(&store, seed, "", payment()).await, &mut tally)
            .await;
    }
    for (kind, headers) in &tally.headers {
        assert_eq!(headers.len(), 1, "the data has decided the columns of `{kind}`: {headers:?}");
    }
    tally
}

#[tokio::test(flavor = "multi_thread")]
async fn one_seed_of_varied_types_survives_each_format() {
    assert!(run(&seeds(1)).await.equal > 0);
}

#[tier::slow]
#[tokio::test(flavor = "multi_thread")]
async fn many_seeds_of_varied_types_survive_each_format() {
    let seeds = seeds(40);
    let Tally { equal, refused, options, .. } = run(&seeds).await;
    assert!(equal > 20 * refused, "{refused} exports were refused, and {equal} came back");
    assert!(seeds.len() == 1 || options.len() == 3, "the imports have needed only {options:?}");
}
