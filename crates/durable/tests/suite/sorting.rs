//! Keys whose serde form does not sort as their values do, and an index whose function changes.

use std::sync::Arc;

use durable::macros::Wire;
use durable::{Durable, Kind, Map, Store};
use rust_decimal::Decimal;
use serde::{Deserialize, Serialize};
use sim::SECOND;

use super::builds::{Build, Site, on_build};

#[derive(Default, Serialize, Deserialize, Wire)]
struct Product {
    price: Decimal,
    offers: Map<(String, Decimal), ()>,
}

#[durable::macros::server]
impl Product {
    async fn set(&mut self, price: Decimal) {
        self.price = price;
        for shop in ["a", "b"] {
            self.offers.insert((shop.to_owned(), price), ()).await;
        }
    }

    async fn offers_under(&self, price: Decimal) -> Vec<Decimal> {
        let offers = self.offers.range(("a".to_owned(), Decimal::ZERO)..("a".to_owned(), price));
        offers.rev().take(9).await.into_iter().map(|((_, price), ())| price).collect()
    }
}

fn program(index: fn(&Product) -> Option<Decimal>) -> Build {
    Arc::new(move |app| Ok(app.serve("products", Kind::default().index("price", index)).map(drop)?))
}

fn products(store: &Store) -> Durable<Product> {
    store.kind("products")
}

fn prices<const N: usize>(cents: [i64; N]) -> [Decimal; N] {
    cents.map(|cents| Decimal::new(cents, 2))
}

#[test]
fn a_range_of_unwrapped_decimals_is_right_and_is_reported() {
    on_build(1, program(|product| Some(product.price)), async |site| {
        site.with(async |store| {
            let [limit] = prices([2_000]);
            for price in prices([999, 1_500, 2_500, 100_000]) {
                products(&store).key(price.to_string()).set(price).await?;
                products(&store).key("all").set(price).await?;
            }
            assert_eq!(products(&store).key("all").offers_under(limit).await?, prices([1_500, 999]));
            let cheap = || products(&store).index::<Decimal>("price").range(..limit);
            let mut first = cheap();
            assert_eq!(first.take(1).await?, [(prices([999])[0], "9.99".to_owned())]);
            assert_eq!(
                cheap().after(&first.cursor().unwrap()).take(9).await?,
                [(prices([1_500])[0], "15.00".to_owned())]
            );
            sim::Result::Ok(())
        })
        .await?;
        assert_eq!(site.problems().await.matches(r#"wrapper: "ByNumber""#).count(), 2);
        Ok(())
    });
}

async fn indexed(site: &Site) -> Vec<String> {
    let rows = site.with(async |store| products(&store).index::<Decimal>("price").take(999).await).await;
    rows.unwrap().into_iter().map(|(price, _)| price.to_string()).collect()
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
