//! Calls, replies and stored values between builds whose types differ, without a new version.

use std::fmt::Debug;
use std::sync::Arc;

use durable::macros::Wire;
use durable::{DurableAddr, DurableCx, Error, Kind, Store};
use genserver::{Cx, Executed, ReplyTo};
use serde::{Deserialize, Serialize};
use sim::SECOND;

use self::signed::AccountMethods as _;
use self::text::AccountMethods as _;
use self::unsigned::AccountMethods as _;
use super::builds::{Build, on_build, through_a_backup};

/// A build with this type of amounts, this order of two arguments, and these variants.
macro_rules! program {
    ($name:ident, $cents:ty, ($first:ident, $second:ident), [$($plan:ident),*]) => {
        mod $name {
            use super::*;

            #[derive(Default, Serialize, Deserialize, Wire)]
            pub(super) struct Account {
                booked: Vec<String>,
                lines: Lines,
            }

            #[derive(Debug, PartialEq, Serialize, Deserialize)]
            pub(super) enum Plan {
                $($plan),*
            }

            #[derive(Debug, Default, PartialEq, Serialize, Deserialize, Wire)]
            pub(super) struct Lines(Vec<Line>);

            /// Its name takes 250 bytes, so that few of them exceed the limits on names.
            #[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
            struct Line {
                id: u32,
                #[serde(rename = "cents_____________________________________________________________________________\
                    ____________________________________________________________________________________\
                    ____________________________________________________________________________________")]
                cents: $cents,
            }

            pub(super) fn lines(count: usize) -> Lines {
                Lines(vec![Line { id: u32::MAX, cents: "90".parse().unwrap() }; count])
            }

            #[durable::macros::server]
            impl Account {
                pub(super) async fn deposit(&mut self, cents: $cents) -> $cents {
                    self.booked.push(cents.to_string());
                    cents
                }

                pub(super) async fn withdraw(&self, cents: $cents) -> Result<(), $cents> {
                    Err(cents)
                }

                pub(super) async fn transfer(&mut self, $first: u8, $second: u8) {
                    let mut named = [(stringify!($first), $first), (stringify!($second), $second)];
                    named.sort_unstable();
                    self.booked.push(format!("{} to {}", named[0].1, named[1].1));
                }

                pub(super) async fn reward(&mut self) -> $cents {
                    self.deposit("90".parse().unwrap()).await
                }

                pub(super) async fn quote(&mut self, reply: ReplyTo<$cents>, cx: &mut Cx<Self>) {
                    cx.spawn(async move {
                        tokio::time::sleep(SECOND).await;
                        reply.send("90".parse().unwrap());
                    });
                }

                pub(super) async fn subscribe(&mut self) -> Plan {
                    self.booked.push("plan".to_owned());
                    Vec::from([$(Plan::$plan),*]).pop().unwrap()
                }

                #[cast]
                pub(super) async fn book(&mut self, lines: Lines) {
                    self.booked.push(lines.0[0].cents.to_string());
                }

                /// The messages wait, because no build has their kind yet.
                pub(super) async fn send(&mut self, to: DurableAddr<Account>, sizes: Vec<usize>, cx: &mut Cx<Self>) {
                    for size in sizes {
                        cx.send(&to, AccountBook { lines: lines(size) });
                    }
                }

                pub(super) async fn fill(&mut self, cx: &mut Cx<Self>) {
                    self.lines = lines(5_000);
                    cx.remind("book", 20 * SECOND, AccountBook { lines: lines(2_000) });
                    cx.set_register("lines", "by a turn", &lines(2_000));
                }

                pub(super) async fn booked(&self) -> Vec<String> {
                    let line = self.lines.0.first().map(|line| line.cents.to_string());
                    line.into_iter().chain(self.booked.clone()).collect()
                }
            }

            pub(super) fn build(kinds: &'static [&str]) -> Build {
                Arc::new(move |app| {
                    durable::names::Register::<Lines>::named("lines").declare(&app.member);
                    for kind in kinds {
                        app.serve(kind, Kind::<Account>::default())?;
                    }
                    Ok(())
                })
            }

            pub(super) fn key(store: &Store, name: &str) -> DurableAddr<Account> {
                store.kind("accounts").key(name)
            }
        }
    };
}

program!(unsigned, u32, (from, to), [Free, Gold]);
program!(signed, i64, (to, from), [Gold, Free]);
program!(text, String, (from, to), [Free]);

const ACCOUNTS: &[&str] = &["accounts"];

#[track_caller]
fn assert_fails<T: Debug>(result: Result<T, Error>, executed: Executed, words: [&str; 2]) {
    let error = result.unwrap_err();
    assert_eq!(error.executed(), executed, "{error}");
    assert!(words.iter().all(|word| error.to_string().to_lowercase().contains(word)), "{error}");
}

#[test]
fn calls_casts_and_replies_of_another_build_keep_their_values() {
    on_build(3, unsigned::build(ACCOUNTS), async |site| {
        site.with(async |store| {
            let ada = signed::key(&store, "ada");
            assert_eq!(ada.deposit(450).await?, 450);
            assert_eq!(ada.withdraw(450).await?, Err(450));
            ada.book(signed::lines(1)).await?;
            assert_eq!(ada.quote().await?, 90);
            ada.transfer(2, 1).await?;
            assert_eq!(ada.subscribe().await?, signed::Plan::Gold);
            assert_eq!(ada.booked().await?, ["450", "90", "1 to 2", "plan"]);
            Ok(())
        })
        .await
    });
}

#[test]
fn a_call_that_does_not_fit_is_rejected_with_both_signatures_and_changes_nothing() {
    on_build(3, unsigned::build(ACCOUNTS), async |site| {
        site.with(async |store| {
            let ada = text::key(&store, "ada");
            assert_fails(signed::key(&store, "ada").deposit(-1).await, Executed::No, ["i64", "u32"]);
            assert_fails(ada.deposit(String::new()).await, Executed::No, ["str", "u32"]);
            assert_fails(ada.book(text::lines(1)).await, Executed::No, ["str", "u32"]);
            assert_fails(ada.reward().await, Executed::No, ["str", "u32"]);
            assert_fails(ada.subscribe().await, Executed::No, ["gold", "free"]);
            assert_fails(store.atomically(ada.subscribe()).await, Executed::No, ["gold", "free"]);
            assert!(ada.booked().await?.is_empty());
            Ok(())
        })
        .await
    });
}

#[test]
fn a_transaction_of_another_build_keeps_its_values_in_all_shards() {
    on_build(3, unsigned::build(ACCOUNTS), async |site| {
        site.with(async |store| {
            let keys = ["a", "b", "c", "d", "e", "f"].map(|name| signed::key(&store, name));
            assert_eq!(store.atomically(keys.each_ref().map(|key| key.deposit(450))).await??, [450; 6]);
            store.atomically(keys.each_ref().map(|key| key.book(signed::lines(1)))).await??;
            assert_eq!(store.atomically(keys[0].withdraw(7)).await?.unwrap_err().reply, Err(7));
            let unfit = store.atomically((keys[0].deposit(1), keys[1].deposit(-1))).await;
            assert_fails(unfit, Executed::No, ["i64", "u32"]);
            for key in keys {
                assert_eq!(key.booked().await?, ["450", "90"]);
            }
            Ok(())
        })
        .await
    });
}

async fn use_idempotency_keys(store: Store) -> sim::Result {
    let ada = unsigned::key(&store, "ada");
    ada.deposit(90).idempotency_key("deposit").await?;
    ada.reward().idempotency_key("reward").await?;
    ada.transfer(1, 2).idempotency_key("transfer").await?;
    store.atomically(ada.deposit(90)).idempotency_key("transaction").await??;
    store.registers("lines").set("a", unsigned::lines(1)).idempotency_key("set").await?;
    Ok(())
}

async fn repeat_idempotency_keys(store: Store) -> sim::Result {
    let ada = signed::key(&store, "ada");
    let transaction = |cents| store.atomically(ada.deposit(cents)).idempotency_key("transaction");
    assert_eq!(ada.reward().idempotency_key("reward").await?, 90);
    assert_eq!(ada.deposit(90).idempotency_key("deposit").await?, 90);
    assert_eq!(transaction(90).await??, 90);
    ada.transfer(2, 1).idempotency_key("transfer").await?;
    store.registers("lines").set("a", signed::lines(1)).idempotency_key("set").await?;

    // These have the bytes of the first calls.
    assert_eq!(ada.deposit(45).idempotency_key("deposit").await, Err(Error::IdempotencyKeyReused));
    assert_eq!(ada.transfer(1, 2).idempotency_key("transfer").await, Err(Error::IdempotencyKeyReused));
    assert_eq!(transaction(45).await, Err(Error::IdempotencyKeyReused));

    let unfit = text::key(&store, "ada").reward().idempotency_key("reward").await;
    assert_fails(unfit, Executed::Yes, ["str", "u32"]);
    assert_eq!(ada.booked().await?, ["90", "90", "1 to 2", "90"]);
    Ok(())
}

#[test]
fn an_idempotency_key_compares_values_and_replays_its_reply_after_a_deploy() {
    on_build(3, unsigned::build(ACCOUNTS), async |site| {
        site.with(use_idempotency_keys).await?;
        site.switch_to(signed::build(ACCOUNTS)).await;
        site.with(repeat_idempotency_keys).await
    });
}

#[test]
fn a_backup_keeps_the_types_of_receipts() {
    through_a_backup(
        (unsigned::build(ACCOUNTS), signed::build(ACCOUNTS)),
        1,
        async |site| site.with(use_idempotency_keys).await,
        async |site| site.with(repeat_idempotency_keys).await,
    );
}

#[test]
fn a_state_and_a_reminder_that_are_too_large_for_names_keep_their_values() {
    on_build(1, unsigned::build(ACCOUNTS), async |site| {
        let booked = async || site.with(async |store| signed::key(&store, "ada").booked().await).await;
        site.with(async |store| unsigned::key(&store, "ada").fill().await).await?;
        site.force(text::build(ACCOUNTS)).await;
        assert!(matches!(booked().await, Err(Error::UnreadableState { .. })));
        site.force(signed::build(ACCOUNTS)).await;
        site.world.run_for(20 * SECOND).await;
        assert_eq!(booked().await?, ["90", "90"]);
        Ok(())
    });
}

#[test]
fn a_register_that_is_too_large_for_names_keeps_its_value() {
    on_build(1, unsigned::build(ACCOUNTS), async |site| {
        site.with(async |store| {
            let registers = store.registers("lines");
            unsigned::key(&store, "ada").fill().await?;
            registers.set("alone", unsigned::lines(2_000)).await?;
            store.atomically(registers.set("in a transaction", unsigned::lines(2_000))).await??;
            tokio::time::sleep(SECOND).await;
            for key in ["alone", "in a transaction", "by a turn"] {
                let read = store.registers("lines").get(key).await?;
                assert!(read.into_value() == Some(signed::lines(2_000)), "{key}");
                assert!(store.registers::<text::Lines>("lines").get(key).await.is_err(), "{key}");
            }
            Ok(())
        })
        .await
    });
}

#[tier::slow]
#[test]
fn the_messages_of_a_turn_with_too_many_names_are_read_rightly_or_wait() {
    on_build(1, unsigned::build(ACCOUNTS), async |site| {
        let later = |store: &Store| store.kind::<unsigned::Account>("later").key("bob");
        // The first takes the room for names, and the others exceed that for signatures.
        let sizes = [vec![1_000], vec![1; 1_099]].concat();
        site.with(async move |store| unsigned::key(&store, "ada").send(later(&store), sizes).await).await?;
        let mut counts = Vec::new();
        for build in [signed::build, unsigned::build] {
            site.force(build(&["later"])).await;
            site.with(async |store| store.kind::<()>("later").retry_all_failing().await).await?;
            site.world.run_for(10 * SECOND).await;
            let booked = site.with(async move |store| later(&store).booked().await).await?;
            assert!(booked.iter().all(|cents| cents == "90"));
            counts.push(booked.len());
        }
        assert!(matches!(counts[..], [500..1_100, 1_100]), "{counts:?}");
        Ok(())
    });
}

#[test]
fn a_stored_tuple_is_read_by_the_types_of_its_elements_and_loses_none() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Of<T>(T);

    impl<T: Serialize + serde::de::DeserializeOwned + Send + 'static> genserver::Wire for Of<T> {
        const TAG: &'static str = "of";
    }

    on_build(1, unsigned::build(ACCOUNTS), async |site| {
        site.with(async |store| {
            store.registers("tuples").set("a", Of((1_u32, true))).await?;
            assert_eq!(store.registers("tuples").get("a").await?.into_value(), Some(Of((1_i64, true))));
            assert!(store.registers::<Of<(bool, u32)>>("tuples").get("a").await.is_err());
            assert!(store.registers::<Of<(u32,)>>("tuples").get("a").await.is_err());
            Ok(())
        })
        .await
    });
}
