//! Input in JSON is read as its type, or is rejected.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use durable::macros::Wire;
use durable::seams::tools::{JsonBounds, ToolQuery};
use durable::{AsStored, ByNumber, ByTime, Descending, Error, Kind, Value};
use genserver::{JsonMessage, JsonRequest, System};
use rust_decimal::Decimal;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::builds::{Build, on_build};

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Numbers {
    #[serde(alias = "amount")]
    decimal: Decimal,
    short: f32,
    long: f64,
    wide: u128,
    text: String,
    any: serde_json::Value,
    set: BTreeSet<Decimal>,
    map: BTreeMap<String, u8>,
    by_price: BTreeMap<Decimal, u8>,
    tagged: Option<Tagged>,
}

#[derive(Serialize, Deserialize)]
#[serde(tag = "type")]
enum Tagged {
    Price { value: Decimal },
    Weight { value: f32 },
}

#[derive(Default, Serialize, Deserialize, Wire)]
struct Order {
    month: u8,
}

#[durable::macros::server]
impl Order {
    async fn place(&mut self, month: u8) {
        self.month = month;
    }

    async fn echo(&self, numbers: Numbers) -> Numbers {
        numbers
    }
}

#[tokio::test(start_paused = true)]
async fn a_message_in_json_keeps_its_numbers_and_fields_or_is_rejected() {
    let system = System::local();
    system.spawn("order", Order::default()).await.unwrap();
    let (program, person, rounded) = ("", JsonRequest::STRICT, "would be rounded");
    let mut wrong = Vec::new();
    for (fields, sender, expected) in [
        (r#""decimal": 1.000000000000000001"#, program, rounded),
        (r#""amount": 0.10000000000000001"#, program, rounded),
        (r#""decimal": 18446744073709551617"#, program, rounded),
        (r#""decimal": 1e-30"#, program, rounded),
        (r#""decimal": "1.00000000000000000000000000000001""#, program, rounded),
        (r#""text": "1.000000000000000001", "decimal": 1.000000000000000001"#, program, rounded),
        (r#""set": [1, 1.000000000000000001]"#, program, rounded),
        (r#""tagged": {"type": "Price", "value": 1.000000000000000001}"#, program, rounded),
        (r#""tagged": {"type": "Weight", "value": 1e39}"#, program, rounded),
        (r#""any": [18446744073709551617]"#, program, rounded),
        (r#""long": 9007199254740993"#, program, rounded),
        (r#""long": 1e-400"#, program, rounded),
        (r#""wide": 16777217, "short": 16777217"#, program, rounded),
        (r#""short": 52.5200066"#, person, rounded),
        (r#""map": {"a": 1, "\u0061": 2}"#, program, "duplicate field `a`"),
        (r#""by_price": {"1": 1, "01": 2}"#, program, "two spellings of one key give `numbers.by_price.1`"),
        (r#""by_price": {"1": 1, "01": 2}"#, person, "two spellings of one key give `numbers.by_price.1`"),
        (r#""by_price": {"01": 1, "02": 2}"#, person, r#""by_price":{"1":1,"2":2}"#),
        (r#""short": 52.5200066"#, program, "52.520008"),
        (r#""short": 0.10000000149011612"#, person, r#""short":0.1,"#),
        (r#""long": 0.10000000000000001"#, person, r#""long":0.1,"#),
        (r#""long": 1E300, "decimal": 1234567.890"#, person, r#""1234567.89""#),
        (r#""decimal": "1.000000000000000001""#, person, r#""decimal":"1.000000000000000001""#),
        (r#""wide": 18446744073709551617"#, person, r#""wide":18446744073709551617"#),
        (r#""set": [10000001, 10000002, 10000001]"#, person, r#"["10000001","10000002"]"#),
        (r#""further": 1.000000000000000001"#, program, r#""decimal":"0""#),
        (r#""any": [{"a": {"a": "é\":\\"}}, {"a": 1}]"#, person, r#"{"a":1}"#),
    ] {
        let text = format!("{{{fields}}}{sender}");
        let message = JsonMessage { tag: "echo", version: None, text: &text };
        let reply = system.call_json("order", message, Duration::from_secs(1)).await;
        let said = reply.unwrap_or_else(|error| error.to_string());
        if !said.contains(expected) {
            wrong.push(format!("{fields}: {said}"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn a_value_without_a_type_takes_every_float_and_no_longer_number() {
    for json in ["[1.234567890123456789]", "0.10000000000000001", "1e-400", r#"{"a": 1, "a": 2}"#] {
        assert!(json.parse::<Value>().is_err(), "{json}");
        assert!(Value::parse_exact(json).is_err(), "{json}");
    }
    let powers = (-1_000..1_000).map(|exponent| 2_f64.powi(exponent));
    for float in (1..2_000_u16).map(|number| f64::from(f32::from(number) / 7.0)).chain(powers) {
        // Python pads the exponent.
        for json in [serde_json::to_string(&float).unwrap().replace("e-", "e-0"), format!("{float:e}")] {
            assert!(json.parse::<Value>().is_ok(), "{json}");
        }
    }
}

fn with_indexes() -> Build {
    fn time(order: &Order) -> ByTime<jiff::Timestamp> {
        ByTime(format!("2026-0{}-15T09:00:00Z", order.month).parse().unwrap())
    }
    Arc::new(|app| {
        let kind = Kind::<Order>::default()
            .index("time", |order| Some(time(order)))
            .index("newest", |order| Some(Descending(time(order))))
            .index("sparse", |order| {
                Some((Uuid::from_u128(order.month.into()), (order.month == 3).then(|| time(order))))
            })
            .index("variant", |order| Some(if order.month == 1 { Err(1) } else { Ok(time(order)) }))
            .index("date", |order| Some(format!("2026-0{}-15", order.month)))
            .index("instant", |order| {
                jiff::Timestamp::from_millisecond(i64::from(order.month) * 200).ok().map(AsStored)
            })
            .index("integer", |order| Some(order.month))
            .index("float", |order| Some(f32::from(order.month)))
            .index("number", |order| Some(ByNumber(Decimal::from(order.month))))
            .index("unwrapped", |order| Some(AsStored(Decimal::from(order.month))))
            .index("address", |order| Some(IpAddr::from([10, 0, 0, order.month])))
            .index("duration", |order| Some(Duration::from_secs(order.month.into())));
        Ok(app.serve("orders", kind).map(drop)?)
    })
}

/// An index, a lower bound, and the keys that it selects or a part of its error.
const BOUNDS: &[(&str, &str, Result<&str, &str>)] = &[
    ("time", r#""2026-02-01""#, Err("a time with an offset")),
    ("time", r#""2026-02-01T00:00:00""#, Err("a time with an offset")),
    ("time", "1769904000", Err("a time with an offset")),
    ("time", r#""2026-03-15T10:00:00+01:00""#, Ok("35")),
    ("time", r#"["2026-02-01T00:00:00Z"]"#, Ok("35")),
    ("time", r#"{"$time": "2026-02-01T00:00:00.000000000Z"}"#, Ok("35")),
    ("newest", r#""2026-04-01""#, Err("a time with an offset")),
    ("newest", r#""2026-04-01T00:00:00Z""#, Ok("31")),
    ("sparse", r#""0000""#, Err("a UUID")),
    ("sparse", r#"["00000000-0000-0000-0000-000000000003", "2026-04-01"]"#, Err("a time with an offset")),
    ("sparse", r#"["00000000-0000-0000-0000-000000000003", "2026-04-01T00:00:00Z"]"#, Ok("5")),
    ("sparse", r#"["00000000-0000-0000-0000-000000000003", null]"#, Ok("35")),
    ("variant", r#"{"Ok": "2026-04-01"}"#, Err("a time with an offset")),
    ("variant", r#"{"Ok": "2026-04-01T00:00:00Z"}"#, Ok("51")),
    ("date", r#""2026-2-1""#, Err("layout")),
    ("date", r#""yesterday""#, Err("layout")),
    ("date", r#""2026-02""#, Ok("35")),
    ("instant", r#""1970-01-01T00:00:00Z""#, Ok("135")),
    ("instant", r#""1970-01-01T00:00:00.25Z""#, Ok("35")),
    ("instant", r#""1970-01-01T00:00:00.600Z""#, Ok("35")),
    ("instant", r#""1970-01-01T00:00:01.5Z""#, Ok("")),
    ("integer", "1.5", Err("an integer")),
    ("integer", r#""two""#, Err("an integer")),
    ("integer", "-1", Ok("135")),
    ("integer", "6", Ok("")),
    ("float", "3.00000001", Err("`f32`")),
    ("float", "3", Ok("35")),
    ("number", r#""1,5""#, Err("a number")),
    ("number", "1.000000000000000001", Ok("35")),
    ("unwrapped", "20", Err("ByNumber")),
    ("address", r#""10.0.0""#, Err("an IP address")),
    ("address", r#""10.0.0.2""#, Ok("35")),
    ("duration", "2", Err("an object")),
    ("duration", r#"{"nanos": 0, "secs": 2}"#, Ok("35")),
];

#[test]
fn a_bound_in_json_is_read_as_the_type_of_the_keys_or_is_rejected() {
    async fn keys(mut query: ToolQuery<String>) -> Result<String, Error> {
        let mut keys = String::new();
        while let Some((_, key)) = query.next().await? {
            keys.push_str(&key);
        }
        Ok(keys)
    }
    on_build(1, with_indexes(), async |site| {
        site.with(async |store| {
            let orders = store.kind::<Order>("orders");
            for month in [1, 3, 5] {
                orders.key(month.to_string()).place(month).await?;
            }
            for &(index, json, expected) in BOUNDS {
                let from = Bound::Included(json.to_owned());
                let bounds = JsonBounds { prefix: None, from, to: Bound::Unbounded, is_literal: false };
                match (keys(ToolQuery::new(orders.index(index), bounds)).await, expected) {
                    (Ok(keys), Ok(expected)) if keys == expected => {}
                    (Err(Error::Invalid { reason }), Err(expected)) if reason.contains(expected) => {}
                    (found, _) => panic!("`{index}` from {json}: {found:?}"),
                }
            }
            for (to, expected) in [("00Z", ""), ("00.600Z", "13"), ("01.5Z", "135")] {
                let to = Bound::Included(format!("\"1970-01-01T00:00:{to}\""));
                let bounds = JsonBounds { prefix: None, from: Bound::Unbounded, to, is_literal: false };
                assert_eq!(keys(ToolQuery::new(orders.index("instant"), bounds)).await?, expected);
            }
            sim::Result::Ok(())
        })
        .await
    });
}
