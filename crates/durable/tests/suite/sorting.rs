//! Which values are one key and in which order keys come, and an index whose function changes.

use std::fmt::Debug;
use std::net::IpAddr;
use std::sync::Arc;

use durable::macros::{SortKey, Wire};
use durable::names::SortKey;
use durable::{AsStored, ByNumber, ByTime, Descending, Durable, Kind, Map, Store, Value};
use rust_decimal::Decimal;
use serde::{Deserialize, Serialize};
use sim::SECOND;

use super::builds::{Build, Site, on_build};

#[derive(Debug, Clone, PartialEq, PartialOrd, Serialize, Deserialize, SortKey)]
enum Lane {
    Slow,
    Fast { level: f32 },
    Bulk(u8, Option<Box<Self>>),
}

#[derive(Debug, Clone, PartialEq, PartialOrd, Serialize, Deserialize, SortKey)]
struct Seat<Row>(Row, char);

#[derive(Debug, Clone, PartialEq, PartialOrd, Serialize, Deserialize, SortKey)]
struct Sku {
    code: String,
}

/// Compares a map with the `PartialOrd` of its keys.
async fn assert_like_rust<K: SortKey + Clone + PartialOrd + Debug>(keys: impl IntoIterator<Item = K>) {
    let keys = Vec::from_iter(keys);
    let mut map = Map::default();
    let mut distinct = Vec::new();
    for key in &keys {
        let is_new = !distinct.contains(key);
        assert_eq!(map.insert(key.clone(), ()).await, is_new, "{key:?}");
        distinct.extend(is_new.then(|| key.clone()));
    }
    distinct.sort_by(|one, other| one.partial_cmp(other).unwrap());
    for key in &keys {
        let (below, rest) = distinct.split_at(distinct.partition_point(|other| other < key));
        assert_eq!(keys_of(map.range(..key).take(99).await), below);
        assert_eq!(keys_of(map.range(key..).take(99).await), rest);
        assert_eq!(keys_of(map.range(key..).take(1).await), rest[..1]);
        assert_eq!(keys_of(map.range(..=key).rev().take(1).await), rest[..1]);
    }
    for key in keys.iter().rev() {
        map.remove(key).await;
        assert!(!map.contains_key(key).await);
    }
    assert!(map.is_empty());
}

fn keys_of<K, V>(rows: Vec<(K, V)>) -> Vec<K> {
    rows.into_iter().map(|(key, _)| key).collect()
}

pub(super) fn parsed<T: std::str::FromStr<Err: Debug>>(texts: &str) -> Vec<T> {
    texts.split(' ').map(|text| text.parse().unwrap()).collect()
}

#[tokio::test]
async fn the_two_zeros_of_a_float_are_one_key() {
    assert_like_rust([2.5, -0.0, 0.0, -1.0, f64::MIN_POSITIVE, f64::NEG_INFINITY]).await;
    assert_like_rust([0.0_f32, -0.0, -1.0]).await;
    assert_like_rust([(-0.0, 5), (0.0, 3), (0.0, 5), (-0.0, 1), (-1.0, 9), (1.0, 0)]).await;
    assert_like_rust([Some(-0.0), None, Some(0.0)]).await;
    assert_like_rust([0.0, 1.0, -0.0, -1.0].map(Descending).map(|key| Seat(key, 'a')).map(Reversed)).await;
}

/// `Descending` has no `PartialOrd`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, SortKey)]
struct Reversed(Seat<Descending<f64>>);

impl PartialOrd for Reversed {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        other.0.0.0.partial_cmp(&self.0.0.0)
    }
}

#[tokio::test]
async fn the_two_zeros_are_one_key_in_a_map_without_types() {
    let key = |json: &str| json.parse::<Value>().unwrap();
    let mut map = Map::default();
    for json in ["[-0.0,5]", "[0.0,3]", "[0.0,5]", "[-1.5,7]"] {
        map.insert(key(json), ()).await;
    }
    let shown = |rows: Vec<(Value, ())>| Vec::from_iter(keys_of(rows).iter().map(Value::to_string));
    assert_eq!(shown(map.range(key("[0.0,0]")..).take(9).await), ["[0.0,3]", "[-0.0,5]"]);
    assert_eq!(shown(map.prefix(&key("-0.0")).take(9).await), ["[0.0,3]", "[-0.0,5]"]);
    assert!(map.remove(&key("[-0.0,3]")).await);
}

#[tokio::test]
async fn dates_and_times_compare_as_in_rust() {
    let long_years = "+100000-01-01 +10000-01-01 +99999-01-01 -0002-01-01 -10000-01-01 -0001-01-01";
    let days = [parsed(long_years), parsed("2026-03-01 0999-12-31"), vec![chrono::NaiveDate::MAX]];
    assert_like_rust(days.concat()).await;
    let locals =
        "2026-03-01T10:00:00.25 2026-03-01T10:00:00 2026-03-01T10:00:00.250001 2026-03-01T10:00:00.250";
    assert_like_rust(parsed::<chrono::NaiveDateTime>(locals)).await;
    assert_like_rust(parsed::<jiff::civil::DateTime>(locals)).await;
    assert_like_rust(parsed::<jiff::civil::Date>("2026-03-01 -000001-01-01 -000002-01-01 0999-12-31")).await;
    assert_like_rust(parsed::<chrono::NaiveTime>("10:00:00.5 10:00:00 09:00:00")).await;
    assert_like_rust(parsed::<jiff::civil::Time>("10:00:00.5 10:00:00 09:00:00")).await;
    let days = [time::Date::MAX, time::Date::from_ordinal_date(2026, 60).unwrap(), time::Date::MIN];
    assert_like_rust(days).await;
    assert_like_rust(days.map(time::Date::midnight)).await;
    assert_like_rust(days.map(|day| day.midnight().as_utc())).await;
    assert_like_rust([time::Time::MAX, time::Time::MIDNIGHT]).await;
    let instants = "2026-03-01T12:00:00+02:00 2026-03-01T10:00:00.25Z 2026-03-01T10:00:00Z";
    assert_like_rust(parsed::<chrono::DateTime<chrono::FixedOffset>>(instants).into_iter().map(ByTime)).await;
    assert_like_rust(parsed::<jiff::Timestamp>(instants).into_iter().map(ByTime)).await;
}

#[tokio::test]
async fn derived_and_standard_keys_compare_as_in_rust() {
    let fast = |level| Lane::Fast { level };
    let bulk = [Lane::Bulk(10, None), Lane::Bulk(2, Some(Box::new(Lane::Slow)))];
    assert_like_rust([fast(-0.0), Lane::Slow, fast(0.0), fast(-1.0)].into_iter().chain(bulk)).await;
    assert_like_rust([Seat(10_u16, 'a'), Seat(9, 'b'), Seat(9, 'a')]).await;
    assert_like_rust(["b", "a"].map(|code| Sku { code: code.to_owned() })).await;
    assert_like_rust(parsed::<Decimal>("20.00 1000 9.99 20").into_iter().map(ByNumber)).await;
    assert_like_rust([256, 9].map(uuid::Uuid::from_u128)).await;
    assert_like_rust(parsed::<IpAddr>("::1 10.0.0.10 10.0.0.9")).await;
    assert_like_rust([Err(1), Ok(vec![2, 1]), Ok(vec![2])]).await;
    assert_like_rust(["b", "aa"].map(Arc::<str>::from)).await;

    let mut stock = Map::<String, u32>::default();
    stock.insert("tea".to_owned(), 2).await;
    assert_eq!(stock.get("tea").await, Some(2));
}

#[tokio::test]
async fn a_range_as_stored_has_any_number_of_rows() {
    let mut prices = Map::default();
    for cents in 0..10_001 {
        prices.insert(AsStored(Decimal::new(cents, 2)), ()).await;
    }
    assert_eq!(prices.range(..).in_stored_order().take(usize::MAX).await.len(), 10_001);
}

#[derive(Default, Serialize, Deserialize, Wire)]
struct Product {
    price: Decimal,
    offers: Map<(String, ByNumber<Decimal>), ()>,
}

#[durable::macros::server]
impl Product {
    async fn set(&mut self, price: Decimal) {
        self.price = price;
        for shop in ["a", "b"] {
            self.offers.insert((shop.to_owned(), ByNumber(price)), ()).await;
        }
    }

    async fn offers_under(&self, price: Decimal) -> Vec<Decimal> {
        let key = |price| ("a".to_owned(), ByNumber(price));
        let offers = self.offers.range(key(Decimal::ZERO)..key(price));
        offers.rev().take(9).await.into_iter().map(|((_, price), ())| price.0).collect()
    }
}

fn program(index: fn(&Product) -> Option<Decimal>) -> Build {
    let wrapped = move |product: &Product| index(product).map(ByNumber);
    Arc::new(move |app| Ok(app.serve("products", Kind::default().index("price", wrapped)).map(drop)?))
}

fn products(store: &Store) -> Durable<Product> {
    store.kind("products")
}

fn prices<const N: usize>(cents: [i64; N]) -> [Decimal; N] {
    cents.map(|cents| Decimal::new(cents, 2))
}

#[test]
fn a_range_of_decimals_has_their_order_in_a_map_and_an_index() {
    on_build(1, program(|product| Some(product.price)), async |site| {
        site.with(async |store| {
            let [limit] = prices([2_000]);
            for price in prices([999, 1_500, 2_500, 100_000]) {
                products(&store).key(price.to_string()).set(price).await?;
                products(&store).key("all").set(price).await?;
            }
            assert_eq!(products(&store).key("all").offers_under(limit).await?, prices([1_500, 999]));
            let cheap = || products(&store).index("price").range(..ByNumber(limit));
            let mut first = cheap();
            assert_eq!(first.take(1).await?, [(ByNumber(prices([999])[0]), "9.99".to_owned())]);
            assert_eq!(
                cheap().after(&first.cursor().unwrap()).take(9).await?,
                [(ByNumber(prices([1_500])[0]), "15.00".to_owned())]
            );
            sim::Result::Ok(())
        })
        .await
    });
}

async fn indexed(site: &Site) -> Vec<String> {
    let rows =
        site.with(async |store| products(&store).index::<ByNumber<Decimal>>("price").take(999).await).await;
    rows.unwrap().into_iter().map(|(price, _)| price.0.to_string()).collect()
}

#[test]
fn an_index_whose_function_has_changed_is_built_again() {
    on_build(1, program(|product| Some(product.price).filter(Decimal::is_sign_negative)), async |site| {
        site.with(async |store| {
            for (key, price) in (0..600)
                .map(|number| (format!("a{number}"), 0))
                .chain([("b".to_owned(), 1), ("0".to_owned(), -1)])
            {
                products(&store).key(key).set(price.into()).await.unwrap();
            }
        })
        .await;
        assert_eq!(indexed(&site).await, ["-1"]);
        // The first key shows this change, and only the last one shows the next.
        site.switch_to(program(|_| None)).await;
        assert_eq!(indexed(&site).await, [""; 0]);
        site.switch_to(program(|product| Some(product.price).filter(|price| *price > Decimal::ZERO))).await;
        site.world.run_for(100 * SECOND).await;
        assert_eq!(indexed(&site).await, ["1"]);
        Ok(())
    });
}
