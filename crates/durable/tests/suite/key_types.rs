//! Maps whose keys change their type in a deploy, or are not stored in their order.

use std::cmp::{Ordering, Reverse};
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::Arc;

use chrono::{DateTime, Utc};
use durable::macros::Wire;
use durable::names::{FieldReader, Server};
use durable::{ByNumber, Error, Kind, Map};
use rust_decimal::Decimal;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::builds::{Build, on_build};

/// A build whose map and index have keys of this type.
macro_rules! build {
    ($name:ident, $key:ty) => {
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
                    keys(self.rows.range(..key).take(9).await)
                }

                pub(super) async fn pop(&mut self) -> Option<$key> {
                    let (key, ()) = self.rows.range(..).next().await?;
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

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
enum OldLane {
    Fast,
    Slow,
    Express,
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
enum Lane {
    #[serde(alias = "Fast")]
    Express,
    Slow,
    Bulk,
}

/// The highest comes first.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
struct Priority(u8);

impl PartialOrd for Priority {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        other.0.partial_cmp(&self.0)
    }
}

build!(old_lanes, (OldLane, u32));
build!(lanes, (Lane, i64));
build!(swapped, (u32, String));
build!(prices, Decimal);
build!(wrapped, ByNumber<Decimal>);
build!(mixed, (Lane, DateTime<Utc>, Reverse<u8>));
build!(priorities, Priority);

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
        site.switch_to(swapped::build()).await;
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
            board.insert(vec![Decimal::TWO, Decimal::TEN]).await?;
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
fn a_range_of_too_many_decimals_fails_and_the_map_stays_usable() {
    on_build(1, prices::build(), async |site| {
        with_board!(site, prices, |store, board| {
            let price = |cents| Decimal::new(cents, 2);
            board.insert((20_000..31_000).chain([999]).map(price).collect()).await?;
            let words = ["Decimal", "`ByNumber`"];
            assert_names(board.below(price(2_000)).await, words);
            let rows = || store.get(durable::field!(prices::BOARDS, rows)).rows("b");
            assert_names(rows().rev().next().await, words);
            assert_eq!(rows().in_stored_order().take(usize::MAX).await?.len(), 11_001);
            assert!(board.has(price(999)).await?);
            board.rewrite().await?;
        })
    });
}

#[tier::slow]
#[test]
fn variants_times_and_reversed_keys_have_their_order_in_a_map_and_an_index() {
    on_build(1, mixed::build(), async |site| {
        with_board!(site, mixed, |store, board| {
            let all = [(Lane::Slow, 0, 2), (Lane::Slow, 0, 1), (Lane::Slow, 250, 3), (Lane::Bulk, 0, 0)]
                .map(|(lane, ms, last)| (lane, DateTime::from_timestamp_millis(ms).unwrap(), Reverse(last)));
            board.insert(all.to_vec()).await?;
            assert_eq!(board.below(all[3]).await?, all[..3]);
            for name in ["a", "b", "c"] {
                store.get(mixed::BOARDS).key(name).index(all.to_vec()).await?;
            }
            let index = || store.kind::<()>("boards").index("latest").range(all[1]..).rev();
            let mut first = index();
            let mut found = first.take(4).await?;
            found.extend(index().after(&first.cursor().unwrap()).take(9).await?);
            assert_eq!(keys(found), [[all[3]; 3], [all[2]; 3], [all[1]; 3]].concat());
        })
    });
}

#[tier::slow]
#[test]
fn a_map_has_the_order_that_its_keys_define() {
    on_build(1, priorities::build(), async |site| {
        with_board!(site, priorities, |store, board| {
            board.insert([1, 5, 9].map(Priority).to_vec()).await?;
            assert_eq!(board.below(Priority(1)).await?, [9, 5].map(Priority));
            let mut rows = store.get(durable::field!(priorities::BOARDS, rows)).rows("b");
            assert_eq!(keys(rows.take(1).await?), [Priority(9)]);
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

#[tier::slow]
#[test]
fn any_range_can_ask_for_the_order_of_its_keys() {
    on_build(1, priorities::build(), async |site| {
        with_board!(site, priorities, |store, board| {
            let all = [9, 5, 1].map(Priority);
            board.insert(all.to_vec()).await?;
            board.index(all.to_vec()).await?;
            let boards = store.kind::<()>("boards");
            let rows = boards.rows::<Priority, ()>("b", "rows");
            assert_eq!(keys(rows.by_partial_ord().take(9).await?), all);
            let index = boards.index("latest").range(all[1]..);
            assert_eq!(keys(index.by_partial_ord().take(9).await?), all[1..]);
            let mut map = Map::default();
            for key in all {
                map.insert(key, ()).await;
            }
            assert_eq!(keys(map.range(all[1]..).by_partial_ord().take(9).await), all[1..]);
        })
    });
}

#[derive(Default, Serialize, Deserialize, Wire)]
struct Tree {
    children: Vec<Self>,
    leaves: BTreeMap<u8, Option<Box<Leaf<Priority>>>>,
}

#[derive(Serialize, Deserialize, Wire)]
#[serde(bound = "")]
struct Leaf<K: PartialOrd + Serialize + DeserializeOwned> {
    rows: Map<K, ()>,
}

#[durable::macros::server]
impl Tree {
    async fn grow(&mut self, priorities: Vec<Priority>) -> Vec<Priority> {
        let leaf = self.leaves.entry(0).or_default().insert(Box::new(Leaf { rows: Map::default() }));
        for priority in priorities {
            leaf.rows.insert(priority, ()).await;
        }
        keys(leaf.rows.range(..).take(9).await)
    }
}

#[tier::slow]
#[test]
fn a_new_map_deep_in_a_recursive_state_has_the_order_of_its_keys() {
    let build: Build = Arc::new(|app| Ok(app.serve("trees", Kind::<Tree>::default()).map(drop)?));
    on_build(1, build, async |site| {
        site.with(async |store| {
            let all = [9, 5, 1].map(Priority);
            assert_eq!(store.kind::<Tree>("trees").key("t").grow(all.to_vec()).await?, all);
            sim::Result::Ok(())
        })
        .await
    });
}
