//! A reader with another type gets all digits of a number, or an error.

use std::collections::BTreeMap;
use std::sync::Arc;

use durable::macros::{Wire, server};
use durable::names::EventStream;
use durable::{ByNumber, DurableCx, Kind, Map, Stream};
use genserver::Cx;
use rust_decimal::Decimal;
use serde::de::{DeserializeOwned, IntoDeserializer};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Value, json};
use values::cbor;

use super::builds::{Build, on_build};

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "type")]
enum Reading<T> {
    Exact { value: f64 },
    Edited { value: T },
}

#[derive(Serialize, Deserialize)]
struct Field<T> {
    value: T,
}

#[derive(Serialize, Deserialize)]
struct Flat<T> {
    #[serde(flatten)]
    inner: T,
}

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum Either<A, B> {
    First(A),
    Second(B),
}

#[derive(Default, Serialize, Deserialize, Wire)]
struct Sensor {
    readings: Map<u8, Reading<f64>>,
}

#[server]
impl Sensor {
    async fn measure(&mut self, cx: &mut Cx<Self>) {
        cx.emit("readings", &Reading::Edited { value: LONG });
        self.readings.insert(0, Reading::Edited { value: LONG }).await;
    }
}

fn program() -> Build {
    Arc::new(|app| {
        EventStream::named("readings").declare(&app.member, Stream::<Reading<f64>>::new())?;
        Ok(app.serve("sensors", Kind::<Sensor>::default()).map(drop)?)
    })
}

/// As a workflow reads the result of a step.
fn fits<T: DeserializeOwned>(value: &impl Serialize) -> bool {
    let read = cbor::decode_exact::<T>(&cbor::encode(value).unwrap());
    read.inspect_err(|error| assert!(error.to_string().contains("rounded"), "{error}")).is_ok()
}

#[tier::slow]
#[test]
fn a_query_or_a_reader_of_events_rounds_no_number_in_a_tagged_part() {
    on_build(1, program(), async |site| {
        site.with(async |store| {
            let sensors = store.kind::<Sensor>("sensors");
            sensors.key("a").measure().await?;
            sensors.rows::<u8, Reading<f64>>("a", "readings").next().await?;
            store.events::<Reading<f64>>("readings").next().await?;
            let row = sensors.rows::<u8, Reading<f32>>("a", "readings").next().await;
            let event = store.events::<Reading<f32>>("readings").next().await;
            assert!(row.is_err() && event.is_err(), "{row:?} {event:?}");
            Ok(())
        })
        .await
    });
}

#[tier::slow]
#[test]
fn no_buffered_part_rounds_a_number() {
    fn check<T: DeserializeOwned>(value: &Value, expected: bool) {
        let field = Field { value };
        assert_eq!(fits::<Reading<T>>(&Reading::Edited { value }), expected, "{value}");
        assert_eq!(fits::<Flat<Reading<T>>>(&Reading::Edited { value }), expected, "{value}");
        assert_eq!(fits::<Flat<Field<T>>>(&field), expected, "{value}");
        assert_eq!(fits::<Flat<Option<Field<T>>>>(&field), expected, "{value}");
        assert_eq!(fits::<Either<bool, T>>(value), expected, "{value}");
        assert_eq!(fits::<Either<T, Value>>(value), expected, "{value}");
    }
    check::<f32>(&json!(0.1), true);
    check::<f32>(&json!(LONG), false);
    check::<f32>(&json!(16_777_217), false);
    check::<f64>(&json!(LONG), true);
    check::<f64>(&json!(u64::MAX), false);
    check::<u64>(&json!(u64::MAX), true);
    check::<Decimal>(&json!(LONG), true);
    check::<Decimal>(&json!(1.5e-28), false);
    check::<Decimal>(&json!(LONG_TEXT), false);
    check::<String>(&json!(LONG_TEXT), true);
    check::<Value>(&json!([LONG, LONG_TEXT]), true);
    check::<(f64, f32)>(&json!([LONG, 0.5]), true);
    check::<(f64, f32)>(&json!([LONG, LONG]), false);
    check::<BTreeMap<String, Vec<f32>>>(&json!({"a": [0.1], "b": [0.1, LONG]}), false);
}

#[tier::slow]
#[test]
fn the_last_of_many_variants_rounds_no_number() {
    #[derive(Serialize, Deserialize)]
    struct Named {
        name: String,
        #[serde(flatten)]
        reading: Reading<f32>,
    }
    let exact = |number: u32| json!({"name": number.to_string(), "type": "Exact", "value": LONG});
    let mut readings = Vec::from_iter((0..3_000).map(exact));
    assert!(fits::<Vec<Named>>(&readings));
    readings.push(json!({"name": "last", "type": "Edited", "value": LONG}));
    assert!(!fits::<Vec<Named>>(&readings));
}

#[tier::slow]
#[test]
fn a_variant_that_has_failed_rounds_nothing() {
    assert!(fits::<Either<(f32, bool), (f64, u8)>>(&(LONG, 1)));
    assert!(fits::<Either<(f32, bool), serde::de::IgnoredAny>>(&(LONG, 1)));
}

#[tier::slow]
#[test]
fn a_decimal_that_reads_a_string_in_postcard_does_not_round_it() {
    #[derive(Serialize, Deserialize, Wire)]
    struct Texts(String, String);

    #[derive(Debug, Serialize, Deserialize)]
    struct Priced(String, #[serde(deserialize_with = "from_text")] Decimal);

    /// As with the feature `serde-str`, which would change all other tests.
    fn from_text<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Decimal, D::Error> {
        Deserialize::deserialize(String::deserialize(deserializer)?.into_deserializer())
    }

    on_build(1, program(), async |site| {
        site.with(async |store| {
            let system = store.system();
            // The signature is familiar after the first one that fits.
            for (price, fits) in [(LONG_TEXT, false), ("1.50", true), (LONG_TEXT, false), ("1e2", true)] {
                let (body, signature) = system.encode_call_signed(&Texts(LONG_TEXT.into(), price.into()))?;
                assert_eq!(system.decode_signed::<Priced>(&body, &signature).is_ok(), fits, "{price}");
                assert_eq!(system.decode_signed_reply::<Priced>(&body, &signature).is_ok(), fits, "{price}");
            }
            Ok(())
        })
        .await
    });
}

#[tier::slow]
#[test]
fn a_key_that_sorts_as_a_number_is_not_rounded() {
    fn read<T: DeserializeOwned>(number: impl Serialize) -> Option<T> {
        let (ByNumber(number), _) = cbor::decode(&cbor::encode(&ByNumber(number)).unwrap()).ok()?;
        Some(number)
    }
    assert_eq!(read::<Decimal>(LONG_TEXT), None);
    assert_eq!(read::<f64>(LONG_TEXT), None);
    assert_eq!(read::<f32>(LONG), None);
    assert_eq!(read(i128::MIN), Some(i128::MIN));
    let powers = (-126..127).map(|exponent| -2_f32.powi(exponent));
    for short in (0..2_000_u16).map(|number| f32::from(number) / 7.0).chain(powers) {
        assert_eq!(read(short), Some(short));
        assert_eq!(read(f64::from(short)), Some(f64::from(short)));
    }
}

const LONG: f64 = 52.520_006_6;
const LONG_TEXT: &str = "123456789012345.123456789012345678";
