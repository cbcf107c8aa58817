//! Transactions: what commits together, what a caller learns, and what happens at a key that is locked.

use std::sync::Arc;
use std::time::Duration;

use durable::macros::Wire;
use durable::names::EventStream;
use durable::{DurableAddr, DurableCx, Error, Kind, Log, Refused, Store, Stream, Version};
use genserver::{Cx, Executed, JsonRequest, ReplyTo};
use serde::{Deserialize, Serialize};
use sim::SECOND;

use super::builds::{Build, Site, on_build, shards, through_a_backup};
use super::one_seed::in_a_world;
use super::shelf::KIND;

#[derive(Default, Serialize, Deserialize, Wire)]
struct Wallet {
    cents: u64,
    history: Log<i64>,
    notes: Vec<String>,
    #[serde(skip)]
    kept: Option<ReplyTo<()>>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct NoFunds(u64);

#[durable::macros::server]
impl Wallet {
    async fn give(&mut self, cents: u64) -> u64 {
        self.cents += cents;
        self.history.push(cents.cast_signed());
        self.cents
    }

    /// It changes the state even when it fails, which a plain call keeps.
    async fn take(&mut self, cents: u64) -> Result<u64, NoFunds> {
        self.history.push(-cents.cast_signed());
        self.cents = self.cents.checked_sub(cents).ok_or(NoFunds(self.cents))?;
        Ok(self.cents)
    }

    async fn show(&self) -> (u64, u64, Vec<String>) {
        (self.cents, self.history.len(), self.notes.clone())
    }

    async fn announce(&mut self, to: DurableAddr<Wallet>, cx: &mut Cx<Self>) {
        self.cents += 1;
        cx.remind("later", SECOND, WalletNote { text: "reminded".into() });
        cx.send(&to, WalletNote { text: "told".into() });
        cx.emit("changes", &self.cents);
    }

    #[cast]
    async fn note(&mut self, text: String) {
        self.notes.push(format!("{text} at {}", self.cents));
    }

    async fn stand_by(&mut self, cx: &mut Cx<Self>) {
        cx.remind_after_loss("lost", WalletNote { text: "lost".into() });
    }

    async fn dawdle(&mut self, time: Duration) {
        tokio::time::sleep(time).await;
        self.cents += 1;
    }

    async fn panic(&mut self) {
        // Past the panic hook, which would fail the simulation.
        std::panic::resume_unwind(Box::new("on purpose"));
    }

    async fn defer(&mut self, reply: ReplyTo<()>) {
        self.kept = Some(reply);
    }

    async fn ask(&mut self, other: DurableAddr<Wallet>) -> Result<u64, Error> {
        other.give(1).await
    }

    async fn fill(&mut self, bytes: usize) {
        self.notes.push("x".repeat(bytes));
    }
}

fn wallets() -> Build {
    Arc::new(|store| {
        EventStream::named("changes").declare(&store.member, Stream::<u64>::new())?;
        let kind = Kind::new(|_| Wallet::default()).index("cents", |wallet: &Wallet| Some(wallet.cents));
        store.serve(KIND, kind)?;
        Ok(())
    })
}

fn key(store: &Store, name: &str) -> DurableAddr<Wallet> {
    store.kind::<Wallet>(KIND).key(name)
}

/// Two keys in different shards. The second is the later one, so its shard is their home.
async fn apart(store: &Store) -> [DurableAddr<Wallet>; 2] {
    let first = key(store, "a");
    for number in 0.. {
        let other = key(store, &format!("b{number}"));
        if other.inspect().await.unwrap().shard != first.inspect().await.unwrap().shard {
            return [first, other];
        }
    }
    unreachable!()
}

/// The two nodes that lead the keys of [`apart`].
async fn leaders(site: &Site) -> (String, String) {
    let leader = async |at: usize| {
        let inspected = site.with(async move |store| apart(&store).await[at].inspect().await).await;
        inspected.unwrap().leader.to_string()
    };
    let leaders = (leader(0).await, leader(1).await);
    assert_ne!(leaders.0, leaders.1);
    leaders
}

fn with_store<F: Future<Output = sim::Result> + Send + 'static>(test: fn(Store) -> F) {
    on_build(1, wallets(), move |site| async move {
        site.with(test).await?;
        site.world.run_for(6 * SECOND).await;
        let problems = site.problems().await;
        assert!(!problems.contains("shelves/"), "a key is still locked: {problems}");
        Ok(())
    });
}

#[test]
fn all_turns_commit_or_the_caller_gets_the_typed_error_of_the_one_that_refused() {
    with_store(|store| async move {
        let wallets: Vec<_> = (0..6).map(|number| key(&store, &number.to_string())).collect();
        let each = |cents| Vec::from_iter(wallets[1..].iter().map(|wallet| wallet.give(cents)));
        let payer = &wallets[0];
        payer.give(10).await?;
        assert_eq!(store.atomically((each(1), payer.take(5))).await??, (vec![1; 5], Ok(5)));

        let Refused { position, reply, .. } = store.atomically((each(2), payer.take(10))).await?.unwrap_err();
        assert_eq!((position, reply), (5, (None, Some(Err(NoFunds(5))))));
        let refused =
            store.atomically([payer.take(1), wallets[5].take(2), wallets[3].take(1)]).await?.unwrap_err();
        assert_eq!((refused.position, refused.reply), (1, Err(NoFunds(1))));
        let all = store.atomically(Vec::from_iter(wallets.iter().map(WalletMethods::show))).await??;
        assert!(all.iter().map(|shown| (shown.0, shown.1)).eq([
            (5, 2),
            (1, 1),
            (1, 1),
            (1, 1),
            (1, 1),
            (1, 1)
        ]));

        assert_eq!(
            (payer.take(10).await?, payer.show().await?.1),
            (Err(NoFunds(5)), 2),
            "a plain call rolls back too"
        );
        let json = |tag: &str, text: &str| JsonRequest { tag: tag.into(), version: None, text: text.into() };
        let refused =
            store.atomically([wallets[1].call_json(json("give", "1")), payer.call_json(json("take", "9"))]);
        assert_eq!(refused.await?.unwrap_err().reply, Ok(r#"{"Err":5}"#.to_owned()));
        Ok(())
    });
}

#[test]
fn rows_indexes_events_reminders_messages_and_registers_commit_with_the_transaction() {
    with_store(|store| async move {
        let ([first, home], names) = (apart(&store).await, store.registers::<String>("names"));
        let calls = || {
            (
                first.announce(key(&store, "c")),
                home.note("cast".into()),
                names.set("ada", "a".into()).if_absent(),
            )
        };
        let version = store.atomically(calls()).await??.2;
        // At once, although the other shard may not have finished yet.
        let indexed = store.kind::<Wallet>(KIND).index::<u64>("cents").prefix(&1).take(9).await?;
        assert_eq!(indexed, [(1, "a".to_owned())]);
        assert_eq!(store.atomically(calls()).await?.unwrap_err().reply, (None, None, Some(version)));
        tokio::time::sleep(3 * SECOND).await;

        let (shown, read) = store
            .atomically(([&first, &home, &key(&store, "c")].map(WalletMethods::show), names.read("ada")))
            .await??;
        assert!(
            shown.iter().map(|shown| shown.2.join("+")).eq(["reminded at 1", "cast at 0", "told at 0"]),
            "{shown:?}"
        );
        assert!(read.version() == version && version != Version::ABSENT);
        let mut events = store.events::<u64>("changes");
        assert_eq!((events.next().await?.value, events.next_stored().await?), (1, None));
        Ok(())
    });
}

#[test]
fn a_key_expires_although_its_transaction_took_longer_than_its_life() {
    in_a_world(|world| async move {
        world.set_limit("ms between expiries", 250);
        let build: Build = Arc::new(|store| {
            store.serve(KIND, Kind::new(|_| Wallet::default()).idle(SECOND / 10).delete_after(SECOND / 2))?;
            Ok(())
        });
        let site = Site::start(&world, 1, (build, shards(2)), None).await?;
        site.with(async |store| {
            let [first, home] = apart(&store).await;
            store.atomically((first.give(1), home.dawdle(2 * SECOND))).await??;
            tokio::time::sleep(10 * SECOND).await;
            assert_eq!(store.kind::<Wallet>(KIND).keys("").take(9).await?, [""; 0]);
            Ok(())
        })
        .await
    });
}

#[test]
fn a_transaction_takes_effect_once_under_its_idempotency_key() {
    with_store(|store| async move {
        let [first, home] = apart(&store).await;
        let send =
            |cents, name| store.atomically((first.give(cents), home.give(cents))).idempotency_key(name);
        let (one, other) = tokio::join!(biased; send(1, "17").into_future(), send(1, "17").into_future());
        assert_eq!((one??, other??, send(1, "17").await??), ((1, 1), (1, 1), (1, 1)));
        assert_eq!(send(2, "17").await, Err(Error::IdempotencyKeyReused));
        assert_eq!(send(1, "18").await??, (2, 2));
        Ok(())
    });
}

#[test]
fn bad_transactions_end_with_a_typed_error_and_leave_all_keys_free_and_unchanged() {
    with_store(|store| async move {
        let [first, home] = apart(&store).await;
        let many =
            |count| Vec::from_iter((0..count).map(|number: u32| key(&store, &format!("m{number}")).give(1)));
        let inner_key = vec![first.give(1).idempotency_key("17")];
        for calls in [
            Vec::new(),
            many(257),
            vec![first.give(1), first.give(1)],
            inner_key,
            vec![key(&store, "").give(1)],
        ] {
            assert!(matches!(store.atomically(calls).await, Err(Error::Invalid { .. })));
        }
        assert_eq!(store.atomically(many(256)).await??.len(), 256);

        for (bad, good) in [(&first, &home), (&home, &first)] {
            for call in [bad.panic(), bad.defer(), bad.dawdle(3_600 * SECOND), bad.fill(2 << 20)] {
                let error = store.atomically((good.give(1), call)).await.unwrap_err();
                assert_eq!(error.executed(), Executed::No, "{error}");
            }
            let unknown =
                store.atomically((good.give(1), store.kind::<Wallet>("walets").key("a").give(1))).await;
            assert!(matches!(unknown, Err(Error::UnknownKind { .. })), "{unknown:?}");
        }
        let cycle = store.atomically((first.give(1), home.ask(first.clone()))).await?.unwrap_err();
        assert!(matches!(cycle.reply, (None, Some(Err(Error::Cycle { .. })))), "{cycle}");
        let vanishing = store.atomically((first.give(1), home.dawdle(4 * SECOND)));
        tokio::time::timeout(SECOND, vanishing.into_future()).await.unwrap_err();
        assert_eq!(first.show().timeout(SECOND).await?.0, 0, "it is free before the other handler ends");

        assert_eq!(store.atomically([first.show(), home.show()]).await??, [(0, 0, vec![]), (0, 0, vec![])]);
        Ok(())
    });
}

#[test]
fn keys_that_are_placed_beside_each_other_commit_without_being_prepared() {
    on_build(3, wallets(), |site| async move {
        site.world.run_for(2 * SECOND).await;
        site.with(async |store| {
            let ([first, home], kind) = (apart(&store).await, store.kind::<Wallet>(KIND));
            let beside = kind.key_beside("savings", &first);
            assert_eq!(beside.key().unwrap().name(), "savings@1");
            let mut times = Vec::new();
            for other in [&beside, &home] {
                let began = tokio::time::Instant::now();
                for _ in 0..20 {
                    store.atomically((first.give(1), other.give(1))).await??;
                }
                times.push(began.elapsed());
            }
            assert_eq!(beside.inspect().await?.shard, first.inspect().await?.shard);
            assert!(times[0] * 3 < times[1] * 2, "{times:?}");
            Ok(())
        })
        .await
    });
}

#[test]
fn calls_messages_and_reads_of_a_prepared_key_wait_for_the_outcome_also_under_a_new_leader() {
    on_build(3, wallets(), |site| async move {
        site.world.run_for(2 * SECOND).await;
        let (victim, home) = leaders(&site).await;
        let transaction = site.on(&home, async |app| {
            let [first, home] = apart(&app.store).await;
            app.store
                .atomically((first.announce(key(&app.store, "c")), home.dawdle(10 * SECOND)))
                .timeout(60 * SECOND)
                .await
        });
        let meanwhile = async {
            site.world.run_for(SECOND).await;
            site.world.kill(&victim);
            site.world.run_for(7 * SECOND).await;
            let mut problems = String::new();
            for node in site.world.members().iter().filter(|node| **node != victim) {
                problems += &site.problems_of(node).await;
            }
            assert!(problems.contains("shelves/a"), "{problems}");
            let reads = site.on(&home, async |app| {
                let (first, mut indexed) =
                    (key(&app.store, "a"), app.store.kind::<Wallet>(KIND).index::<u64>("cents"));
                tokio::join!(biased; first.note("cast".into()).into_future(), indexed.take(1))
            });
            reads.await.unwrap()
        };
        let (committed, (cast, indexed)) = tokio::join!(biased; transaction, meanwhile);
        committed???;
        cast?;
        assert_eq!(indexed?, [(1, "a".to_owned())]);
        site.world.run_for(2 * SECOND).await;
        let mut notes = site.on(&home, async |app| key(&app.store, "a").show().await).await??.2;
        notes.sort();
        assert_eq!(notes, ["cast at 1", "reminded at 1"]);
        Ok(())
    });
}

#[test]
fn a_key_that_a_transaction_only_reads_delays_no_query() {
    with_store(|store| async move {
        let [first, home] = apart(&store).await;
        first.give(1).await?;
        let query = async {
            tokio::time::sleep(SECOND).await;
            tokio::time::timeout(SECOND, store.kind::<Wallet>(KIND).index::<u64>("cents").take(9)).await
        };
        let slow = store.atomically((first.show(), home.dawdle(4 * SECOND)));
        let (committed, indexed) = tokio::join!(biased; slow.into_future(), query);
        committed??;
        assert_eq!(indexed??, [(1, "a".to_owned())]);
        Ok(())
    });
}

#[test]
fn a_prepared_turn_that_has_lost_its_server_reminds_its_own_key_and_no_other() {
    on_build(3, wallets(), |site| async move {
        site.world.run_for(2 * SECOND).await;
        let (victim, home) = leaders(&site).await;
        let healthy = |store: &Store| store.kind::<Wallet>(KIND).key_beside("healthy", &key(store, "a"));
        let transaction = site.on(&home, async |app| {
            let [first, home] = apart(&app.store).await;
            app.store.atomically((first.stand_by(), home.dawdle(6 * SECOND))).timeout(60 * SECOND).await
        });
        let meanwhile = async {
            site.world.run_for(SECOND).await;
            site.world.kill(&victim);
            site.world.run_for(3 * SECOND).await;
            site.on(&home, async move |app| healthy(&app.store).stand_by().await).await.unwrap().unwrap();
        };
        tokio::join!(biased; transaction, meanwhile).0???;
        site.world.run_for(2 * SECOND).await;
        let shown = site.on(&home, async move |app| {
            app.store.atomically([key(&app.store, "a").show(), healthy(&app.store).show()]).await
        });
        let shown = shown.await???;
        assert!(shown[0].2 == ["lost at 0"] && shown[1].2.is_empty(), "{shown:?}");
        Ok(())
    });
}

#[test]
fn a_backup_has_each_transaction_wholly_or_not_at_all() {
    let fill = async |site: Arc<Site>| {
        async fn transact(store: Store) {
            let [first, home] = apart(&store).await;
            drop(store.atomically((first.dawdle(Duration::ZERO), home.dawdle(SECOND / 2))).await);
        }
        // The first one also waits for the store's version.
        site.with(transact).await;
        site.each(|app| async move {
            loop {
                transact(app.store.clone()).await;
            }
        });
        // The backup begins in the third, and has to wait for it.
        site.world.run_for(SECOND * 3 / 4).await;
        Ok(())
    };
    through_a_backup((wallets(), wallets()), 2, fill, async |site| {
        let shown = site
            .with(async |store| store.atomically(apart(&store).await.map(|key| key.show())).await)
            .await??;
        assert_eq!((shown[0].0, shown[1].0), (3, 3));
        Ok(())
    });
}

#[test]
fn a_key_whose_decision_may_be_lost_stays_prepared_until_an_operator_resolves_it() {
    in_a_world(|world| async move {
        let site = Site::start(&world, 2, (wallets(), shards(8).copies(1)), None).await?;
        world.run_for(5 * SECOND).await;
        let on = async |node: &'static str, prefix: &'static str| {
            site.with(async move |store| {
                for name in (0..).map(|number| format!("{prefix}{number}")) {
                    if key(&store, &name).inspect().await.unwrap().leader.as_str() == node {
                        return name;
                    }
                }
                unreachable!()
            })
            .await
        };
        let (first, home) = (on("n1", "a").await, on("n2", "b").await);
        let name = first.clone();
        let transaction = site.with(async move |store| {
            store.atomically((key(&store, &name).give(7), key(&store, &home).dawdle(3 * SECOND))).await
        });
        let fault = async {
            world.run_for(SECOND).await;
            world.lose_disk("n2");
            world.restart("n2");
        };
        assert_eq!(tokio::join!(biased; transaction, fault).0.unwrap_err().executed(), Executed::Maybe);
        let resolve = async || {
            let name = first.clone();
            site.with(async move |store| store.kind::<Wallet>(KIND).resolve_prepared(name, true).await).await
        };
        assert!(
            matches!(resolve().await, Err(Error::Invalid { .. })),
            "the home may still have the decision"
        );
        assert!(!site.with(async |store| store.recover_accepting_loss().await).await?.is_empty());
        world.run_for(10 * SECOND).await;
        assert!(site.problems().await.contains(&format!("shelves/{first}")));
        assert_eq!((resolve().await?, resolve().await?), (true, false));
        assert_eq!(site.with(async move |store| key(&store, &first).show().await).await?.0, 7);
        Ok(())
    });
}
