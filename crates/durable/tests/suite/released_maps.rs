//! The maps that release 0.1.6 has stored in `tests/golden/0.1.6`, after the upgrade step. `maps.rs.txt` there wrote them.
//!
//! The value of each row is the position of its key in that program's list.

use std::cmp::Reverse;
use std::sync::Arc;

use chrono::{DateTime, FixedOffset, NaiveDate, Utc};
use durable::macros::{SortKey, Wire};
use durable::names::Server;
use durable::{AsStored, ByNumber, Kind, Map, field};
use rust_decimal::Decimal;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::builds::{Build, Site, shards};
use super::one_seed::in_a_world;
use super::sorting::parsed;

const BOOKS: Server<Book> = Server::named("books");

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, SortKey)]
enum Lane {
    Slow,
    #[serde(alias = "Fast")]
    Express,
    Bulk(u8),
}

#[derive(Default, Serialize, Deserialize, Wire)]
struct Book {
    prices: Map<AsStored<Decimal>, u32>,
    instants: Map<AsStored<DateTime<Utc>>, u32>,
    offsets: Map<AsStored<DateTime<FixedOffset>>, u32>,
    lanes: Map<Lane, u32>,
    offers: Map<AsStored<(Lane, Decimal)>, u32>,
    newest: Map<AsStored<Reverse<u8>>, u32>,
    days: Map<NaiveDate, u32>,
    levels: Map<f64, u32>,
    zeros: Map<f64, u32>,
    by_price: Map<ByNumber<Decimal>, u32>,
}

#[durable::macros::server]
impl Book {
    async fn read_wrapped(&self) {
        let cents = (1..=300).map(|cents| Decimal::new(cents, 2));
        assert_whole(&self.prices, parsed("20 20.00 9.99 1000 -1.5").into_iter().chain(cents)).await;
        let instants = "2026-03-01T10:00:00Z 2026-03-01T10:00:00.250Z 1999-12-31T23:59:59Z";
        assert_whole(&self.instants, parsed(instants)).await;
        assert_whole(&self.offsets, parsed("2026-03-01T12:00:00+02:00 2026-03-01T11:00:00+01:00")).await;
        assert_whole(&self.newest, [9, 1].map(Reverse)).await;
        let lanes = [Lane::Slow, Lane::Express, Lane::Express];
        assert_whole(&self.offers, lanes.into_iter().zip(parsed("5 20.00 20"))).await;
        assert_eq!(numbers(self.offers.prefix(&Lane::Express).in_stored_order().take(9).await), [2, 1]);
    }

    async fn read_unwrapped(&mut self) {
        let lanes = [Lane::Slow, Lane::Express, Lane::Bulk(2), Lane::Bulk(10)];
        assert_eq!(self.lanes.range(..).take(9).await, Vec::from_iter(lanes.into_iter().zip(0..)));
        assert_eq!(self.lanes.get(&Lane::Express).await, Some(1));
        assert_eq!(numbers(self.days.range(NaiveDate::MIN..=NaiveDate::MAX).take(9).await), [0, 1, 2]);
        assert_eq!(numbers(self.levels.range(0.0..).take(9).await), [1, 2]);
        assert!(!self.levels.insert(0.0, 7).await);
        assert_eq!((self.levels.get(&-0.0).await, self.levels.len()), (Some(7), 3));
        assert_eq!([self.zeros.get(&-0.0).await, self.zeros.get(&0.0).await], [Some(0), Some(1)]);
        assert_eq!(numbers(self.zeros.range(0.0..=0.0).take(9).await), [0, 1]);
    }

    /// Returns how many rows have a price of 20, and the highest price.
    async fn migrate(&mut self) -> (Option<u32>, Decimal) {
        for (AsStored(price), _) in self.prices.drain(500).await {
            let earlier = self.by_price.get(&ByNumber(price)).await.unwrap_or(0);
            self.by_price.insert(ByNumber(price), earlier + 1).await;
        }
        let (ByNumber(highest), _) = self.by_price.range(..).rev().next().await.unwrap();
        (self.by_price.get(&ByNumber(20.into())).await, highest)
    }
}

async fn assert_whole<K: Serialize + DeserializeOwned>(
    map: &Map<AsStored<K>, u32>,
    keys: impl IntoIterator<Item = K>,
) {
    let mut expected = Vec::new();
    for (key, number) in keys.into_iter().zip(0..) {
        assert_eq!(map.get(&AsStored(key)).await, Some(number));
        expected.push(number);
    }
    let mut found = numbers(map.range(..).in_stored_order().take(usize::MAX).await);
    found.sort_unstable();
    assert_eq!(found, expected);
}

fn numbers<K>(rows: Vec<(K, u32)>) -> Vec<u32> {
    rows.into_iter().map(|(_, number)| number).collect()
}

#[test]
fn the_maps_of_0_1_6_read_whole_after_the_upgrade_step() {
    in_a_world(|world| async move {
        let packed = include_bytes!("../golden/0.1.6/maps.backup.zlib");
        let backup = Arc::new(miniz_oxide::inflate::decompress_to_vec_zlib(packed).unwrap());
        let build: Build = Arc::new(|app| Ok(app.serve("books", Kind::<Book>::default()).map(drop)?));
        let site = Site::start(&world, 1, (build, shards(2)), Some(backup)).await?;
        site.with(async |store| {
            let book = store.get(BOOKS).key("b");
            book.read_wrapped().await?;
            book.read_unwrapped().await?;

            let prices = || store.get(field!(BOOKS, prices)).rows("b").in_stored_order();
            let mut first = prices();
            assert_eq!(first.take(5).await?.len(), 5);
            assert_eq!(prices().after(&first.cursor().unwrap()).take(999).await?.len(), 300);
            let mut lanes = store.get(field!(BOOKS, lanes)).rows("b").range(Lane::Express..);
            assert_eq!(numbers(lanes.take(9).await?), [1, 2, 3]);

            assert_eq!(book.migrate().await?, (Some(2), 1_000.into()));
            sim::Result::Ok(())
        })
        .await
    });
}
