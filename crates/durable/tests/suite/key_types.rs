//! Maps whose keys change their type in a deploy.

use std::fmt::Debug;
use std::sync::Arc;

use chrono::NaiveDate;
use durable::macros::{SortKey, Wire};
use durable::names::{FieldReader, Server};
use durable::{AsStored, ByNumber, Descending, Error, Kind, Map};
use rust_decimal::Decimal;
use serde::{Deserialize, Serialize};

use super::builds::{Build, on_build};

/// A build whose map and index have keys of this type. Its ranges call the method that follows the type.
macro_rules! build {
    ($name:ident, $key:ty $(, $order:ident)?) => {
        mod $name {
            use super::*;

            pub(super) const BOARDS: Server<Board> = Server::named("boards");

            #[derive(Default, Serialize, Deserialize, Wire)]
            pub(super) struct Board {
                pub(super) rows: Map<$key, ()>,
                latest: Vec<$key>,
            }

            #[durable::macros::server]
            impl Board {
                pub(super) async fn insert(&mut self, keys: Vec<$key>) -> u64 {
                    for key in keys {
                        self.rows.insert(key, ()).await;
                    }
                    self.rows.len()
                }

                pub(super) async fn index(&mut self, keys: Vec<$key>) {
                    self.latest = keys;
                }

                pub(super) async fn has(&self, key: $key) -> bool {
                    self.rows.get(&key).await.is_some()
                }

                pub(super) async fn below(&self, key: $key) -> Vec<$key> {
                    keys(self.rows.range(..key)$(.$order())?.take(9).await)
                }

                pub(super) async fn pop(&mut self) -> Option<$key> {
                    let (key, ()) = self.rows.range(..)$(.$order())?.next().await?;
                    self.rows.remove(&key).await;
                    Some(key)
                }

                pub(super) async fn rewrite(&mut self) {
                    for (key, ()) in self.rows.drain(9).await {
                        self.rows.insert(key, ()).await;
                    }
                }
            }

            pub(super) fn build() -> Build {
                let kind = || Kind::default().index("latest", |board: &Board| board.latest.clone());
                Arc::new(move |app| Ok(app.serve("boards", kind()).map(drop)?))
            }
        }
    };
}

/// Runs code with the one board of a build.
macro_rules! with_board {
    ($site:expr, $build:ident, |$store:ident, $board:ident| $body:block) => {
        $site
            .with(async |$store| {
                use $build::BoardMethods as _;
                let $board = $store.get($build::BOARDS).key("b");
                $body
                sim::Result::Ok(())
            })
            .await
    };
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, SortKey)]
enum OldLane {
    Fast,
    Slow,
    Express,
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, SortKey)]
enum Lane {
    #[serde(alias = "Fast")]
    Express,
    Slow,
    Bulk,
}

/// Its `impl` is wrong, and the derive would not compile.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
struct Price(Decimal);

impl durable::names::SortKey for Price {}

build!(old_lanes, (OldLane, u32));
build!(lanes, (Lane, i64));
build!(swapped, (u32, String));
build!(prices, AsStored<Decimal>, in_stored_order);
build!(wrapped, ByNumber<Decimal>);
build!(mixed, (Lane, NaiveDate, Descending<f64>));
build!(promised, Price);

fn keys<K, V>(rows: Vec<(K, V)>) -> Vec<K> {
    rows.into_iter().map(|(key, _)| key).collect()
}

#[track_caller]
fn assert_names<T: Debug>(result: Result<T, Error>, words: [&str; 2]) {
    let text = result.unwrap_err().to_string();
    assert!(words.iter().all(|word| text.contains(word)), "{text}");
}

#[tier::slow]
#[test]
fn a_renamed_variant_finds_its_rows_and_they_keep_their_bytes() {
    on_build(1, old_lanes::build(), async |site| {
        with_board!(site, old_lanes, |store, board| {
            board.insert(vec![(OldLane::Fast, 1), (OldLane::Fast, 3), (OldLane::Slow, 0)]).await?;
        })?;
        site.switch_to(lanes::build()).await;
        with_board!(site, lanes, |store, board| {
            let express = [1, 2, 3].map(|number| (Lane::Express, number));
            assert!(board.has(express[0]).await?);
            assert_eq!(board.insert(express.to_vec()).await?, 4);
            let rows = store.get(durable::field!(lanes::BOARDS, rows)).rows("b");
            assert_eq!(keys(rows.prefix(&Lane::Express).take(9).await?), express);
            assert_eq!([board.pop().await?, board.pop().await?], [Some(express[0]), Some(express[1])]);
        })?;
        site.switch_to(old_lanes::build()).await;
        with_board!(site, old_lanes, |store, board| {
            assert!(board.has((OldLane::Fast, 3)).await?);
        })
    });
}

#[tier::slow]
#[test]
fn a_key_with_rows_under_two_names_fails_until_they_are_merged() {
    on_build(1, old_lanes::build(), async |site| {
        with_board!(site, old_lanes, |store, board| {
            board.insert(vec![(OldLane::Fast, 1), (OldLane::Express, 1)]).await?;
        })?;
        site.switch_to(lanes::build()).await;
        with_board!(site, lanes, |store, board| {
            assert_names(board.pop().await, ["Lane, i64)", "`drain`"]);
            board.rewrite().await?;
            assert_eq!([board.pop().await?, board.pop().await?], [Some((Lane::Express, 1)), None]);
        })
    });
}

#[tier::slow]
#[test]
fn keys_whose_elements_are_swapped_fail_by_name() {
    on_build(1, old_lanes::build(), async |site| {
        with_board!(site, old_lanes, |store, board| {
            board.insert(vec![(OldLane::Fast, 1)]).await?;
        })?;
        site.force(swapped::build()).await;
        with_board!(site, swapped, |store, board| {
            let key = || (1, "Fast".to_owned());
            let words = ["(u32, ", "`drain`"];
            assert_names(board.has(key()).await, words);
            assert_names(board.insert(vec![key()]).await, words);
            assert_names(board.below(key()).await, words);
            let rows = store.get(durable::field!(swapped::BOARDS, rows)).rows("b");
            assert_names(rows.prefix(&1).take(9).await, words);
        })?;
        assert!(site.problems().await.contains("writes differently"));
        Ok(())
    });
}

#[tier::slow]
#[test]
fn keys_that_gain_a_wrapper_fail_by_name_until_they_are_rewritten() {
    on_build(1, prices::build(), async |site| {
        with_board!(site, prices, |store, board| {
            board.insert(vec![AsStored(Decimal::TWO), AsStored(Decimal::TEN)]).await?;
        })?;
        site.switch_to(wrapped::build()).await;
        with_board!(site, wrapped, |store, board| {
            let ten = ByNumber(Decimal::TEN);
            let words = ["ByNumber<", "`drain`"];
            assert_names(board.pop().await, words);
            assert_names(board.has(ten).await, words);
            let rows = store.get(durable::field!(wrapped::BOARDS, rows)).rows("b");
            assert_names(rows.range(ten..).take(9).await, words);
            board.rewrite().await?;
            assert_eq!(board.below(ten).await?, [ByNumber(Decimal::TWO)]);
        })
    });
}

#[tier::slow]
#[test]
fn a_wrong_impl_of_sort_key_fails_by_name_and_misses_no_row() {
    on_build(1, prices::build(), async |site| {
        with_board!(site, prices, |store, board| {
            board.insert(vec![AsStored(Decimal::new(2_000, 2))]).await?;
        })?;
        site.switch_to(promised::build()).await;
        with_board!(site, promised, |store, board| {
            let price = Price(20.into());
            let words = ["`ByNumber`", "`AsStored`"];
            assert_names(board.has(price).await, words);
            assert_names(board.insert(vec![price]).await, words);
            assert_names(board.pop().await, words);
            let rows = || store.get(durable::field!(promised::BOARDS, rows)).rows("b");
            assert_names(rows().prefix(&price).next().await, words);
            assert_eq!(keys(rows().in_stored_order().take(9).await?), [price]);
        })
    });
}

#[tier::slow]
#[test]
fn variants_dates_and_floats_have_their_order_in_a_map_and_an_index() {
    on_build(1, mixed::build(), async |site| {
        with_board!(site, mixed, |store, board| {
            let day = NaiveDate::default();
            let all = [
                (Lane::Slow, day, 2.0),
                (Lane::Slow, day, -0.0),
                (Lane::Slow, NaiveDate::MAX, 3.0),
                (Lane::Bulk, day, 0.0),
            ];
            let all = all.map(|(lane, day, last)| (lane, day, Descending(last)));
            board.insert(all.to_vec()).await?;
            assert_eq!(board.below(all[3]).await?, all[..3]);
            for name in ["a", "b", "c"] {
                store.get(mixed::BOARDS).key(name).index(all.to_vec()).await?;
            }
            let from = (Lane::Slow, day, Descending(0.0));
            let index = || store.kind::<()>("boards").index("latest").range(from..).rev();
            let mut first = index();
            let mut found = first.take(4).await?;
            found.extend(index().after(&first.cursor().unwrap()).take(9).await?);
            assert_eq!(keys(found), [[all[3]; 3], [all[2]; 3], [all[1]; 3]].concat());
        })
    });
}

#[tier::slow]
#[test]
fn ranges_are_called_by_path_with_a_key_that_lacks_partial_ord() {
    on_build(1, lanes::build(), async |site| {
        with_board!(site, lanes, |store, board| {
            let key = (Lane::Slow, 1);
            let mut map = Map::default();
            map.insert(key, ()).await;
            assert_eq!(keys(Map::range(&map, ..).take(9).await), [key]);
            assert_eq!(keys(Map::prefix(&map, &Lane::Slow).take(9).await), [key]);
            board.insert(vec![key]).await?;
            let reader = store.get(durable::field!(lanes::BOARDS, rows));
            assert_eq!(keys(FieldReader::<Map<_, _>>::rows(&reader, "b").take(9).await?), [key]);
        })
    });
}
