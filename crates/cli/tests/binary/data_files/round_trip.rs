//! What one store exports is the same in the store that imports it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use chrono::{DateTime, Utc};
use clusterluck::app::prelude::*;
use proptest::collection::{btree_map, btree_set, vec};
use proptest::option;
use proptest::prelude::*;
use proptest::sample::select;
use proptest::strategy::ValueTree;
use proptest::test_runner::TestRunner;
use rust_decimal::Decimal;

use super::{PATIENCE, Store};

pub(super) const HOLDERS: Server<Holder> = Server::named("holders");

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Sample {
    price: Decimal,
    count: u64,
    wide: i128,
    ratio: f64,
    at: Option<SystemTime>,
    seen: DateTime<Utc>,
    blob: Bytes,
    text: String,
    note: Option<String>,
    payment: Payment,
    history: Vec<(SystemTime, Payment)>,
    nested: BTreeMap<u64, BTreeMap<String, BTreeSet<Option<Decimal>>>>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
enum Payment {
    #[default]
    None,
    Cash(Decimal),
    Split(u64, Bytes),
    Card {
        holder: String,
        until: Option<SystemTime>,
    },
}

/// The fields of a sample are columns in the tables of the rows, and JSON in that of the states.
#[derive(Default, Serialize, Deserialize, Wire)]
pub(super) struct Holder {
    price: Decimal,
    count: u64,
    sample: Sample,
    log: Log<Sample>,
    map: Map<(String, u64), Payment>,
}

#[clusterluck::server]
impl Holder {
    async fn keep(&mut self, sample: Sample) {
        self.log.push(sample.clone());
        self.map.insert((sample.text.clone(), sample.count), sample.payment.clone()).await;
        (self.price, self.count, self.sample) = (sample.price, sample.count, sample);
    }

    /// `Debug` tells 1.0 from 1.00, which `==` does not.
    async fn all(&self) -> String {
        let (log, map) = (self.log.range(..).take(10).await, self.map.range(..).take(10).await);
        format!("{:?}", (self.price, self.count, &self.sample, log, map))
    }
}

fn decimal() -> impl Strategy<Value = Decimal> {
    let wide =
        any::<([u32; 3], bool)>().prop_map(|([lo, mid, hi], sign)| Decimal::from_parts(lo, mid, hi, sign, 0));
    (prop_oneof![wide, (-9_999..9_999).prop_map(Decimal::from)], 0..=28_u32)
        .prop_map(|(whole, scale)| Decimal::from_i128_with_scale(whole.mantissa(), scale))
}

fn time() -> impl Strategy<Value = SystemTime> {
    (0..200_000_000_000_u64, 0..1_000_000_000_u32)
        .prop_map(|(seconds, nanos)| UNIX_EPOCH + Duration::new(seconds, nanos))
}

fn text() -> impl Strategy<Value = String> {
    let pieces = [
        "null", "007", "1e3", "true", "[1]", r"\x00", "-", "'", "=", "\"", "\r", "\n", "\t", ",", ";", " ",
        "é😀", "{",
    ];
    vec(select(pieces.to_vec()), 0..4).prop_map(|pieces| pieces.concat())
}

fn bytes() -> impl Strategy<Value = Bytes> {
    vec(any::<u8>(), 0..20).prop_map(Bytes::from)
}

fn payment() -> impl Strategy<Value = Payment> {
    prop_oneof![
        Just(Payment::None),
        decimal().prop_map(Payment::Cash),
        (any::<u64>(), bytes()).prop_map(|(count, bytes)| Payment::Split(count, bytes)),
        (text(), option::of(time())).prop_map(|(holder, until)| Payment::Card { holder, until }),
    ]
}

prop_compose! {
    fn sample()(
        (price, count, wide, ratio) in (decimal(), any::<u64>(), any::<i128>(), prop::num::f64::ANY),
        (at, seen) in (option::of(time()), any::<i64>().prop_map(DateTime::from_timestamp_nanos)),
        (blob, text, note, payment) in (bytes(), text(), option::of(text()), payment()),
        history in vec((time(), payment()), 0..3),
        nested in btree_map(any::<u64>(), btree_map(text(), btree_set(option::of(decimal()), 0..3), 0..3), 0..3),
    ) -> Sample {
        Sample { price, count, wide, ratio, at, seen, blob, text, note, payment, history, nested }
    }
}

async fn assert_round_trip(keys: usize) {
    let cases = vec(("[a-c=' ,\"é/]{0,4}", vec(sample(), 1..4)), keys);
    let cases = cases.new_tree(&mut TestRunner::deterministic()).unwrap().current();
    let numbered = |(number, (key, samples))| (format!("{key}{number}"), samples);
    let cases = BTreeMap::from_iter(cases.into_iter().enumerate().map(numbered));
    let source = Store::start().await;
    for (key, samples) in &cases {
        for sample in samples {
            source.node.get(HOLDERS).key(key).keep(sample.clone()).timeout(PATIENCE).await.unwrap();
        }
    }
    for format in ["jsonl", "csv"] {
        let copy = Store::start().await;
        source.data(&format!("export holders --with-rows --format {format} --verbatim --to {format}")).await;
        std::fs::rename(source.place.path().join(format), copy.place.path().join(format)).unwrap();
        copy.data(&format!("import holders {format} --verbatim")).await;
        for key in cases.keys() {
            let all =
                async |store: &Store| store.node.get(HOLDERS).key(key).all().timeout(PATIENCE).await.unwrap();
            assert_eq!(all(&copy).await, all(&source).await, "{key:?} in {format}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_few_generated_states_survive_both_formats() {
    assert_round_trip(8).await;
}

#[tier::slow]
#[tokio::test(flavor = "multi_thread")]
async fn many_generated_states_survive_both_formats() {
    assert_round_trip(200).await;
}
