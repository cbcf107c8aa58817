//! `Map` and `Log`: in turns, from outside, and when they are deleted.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use durable::macros::Wire;
use durable::{Error, Follower, Kind, Log, Map, Store, Value};
use genserver::Cx;
use proptest::prelude::{Just, Strategy, any, prop, prop_oneof};
use proptest::strategy::ValueTree;
use proptest::test_runner::{RngAlgorithm, TestRng, TestRunner};
use serde::{Deserialize, Serialize};
use sim::{SECOND, Simulation};

use super::builds::{Site, on_build, shards, through_a_backup};
use super::shelf::Step::{self, *};
use super::shelf::{KIND, Shelf, TakeLog, build, kind};

/// What a shelf's collections are equal to.
#[derive(Clone, Default)]
struct Model {
    map: BTreeMap<(u8, String), u32>,
    log: Vec<u32>,
    first: u64,
}

impl Model {
    fn entries(&self) -> impl DoubleEndedIterator<Item = (u64, u32)> {
        (self.first..self.log.len() as u64).map(|number| (number, self.log[number as usize]))
    }

    /// `None` if the turn is rolled back.
    fn turn(&mut self, steps: &[Step]) -> Option<Vec<String>> {
        fn page<T>(rows: impl DoubleEndedIterator<Item = T>, is_reverse: bool, limit: usize) -> Vec<T> {
            if is_reverse { rows.rev().take(limit).collect() } else { rows.take(limit).collect() }
        }
        let (before, mut seen) = (self.clone(), Vec::new());
        let mut see = |value: &dyn std::fmt::Debug| seen.push(format!("{value:?}"));
        for step in steps.iter().cloned() {
            let next = self.log.len() as u64;
            match step {
                Insert(group, name, value) => see(&self.map.insert((group, name), value).is_none()),
                Remove(group, name) => see(&self.map.remove(&(group, name)).is_some()),
                Get(group, name) => see(&self.map.get(&(group, name))),
                Range(from, until, is_reverse, limit) => {
                    see(&page(
                        self.map.iter().filter(|(key, _)| (from..until).contains(&key.0)),
                        is_reverse,
                        limit,
                    ));
                }
                Prefix(group) => see(&Vec::from_iter(self.map.iter().filter(|(key, _)| key.0 == group))),
                ClearMap => self.map.clear(),
                Push(value) => {
                    see(&next);
                    self.log.push(value);
                }
                Entry(number) => see(&self.entries().find(|entry| entry.0 == number).map(|entry| entry.1)),
                Entries(from, until, is_reverse, limit) => {
                    see(&page(
                        self.entries().filter(|entry| (from..until).contains(&entry.0)),
                        is_reverse,
                        limit,
                    ));
                }
                DropBefore(number) => self.first = number.clamp(self.first, next),
                KeepLast(count) => self.first = self.first.max(next.saturating_sub(count)),
                ReplaceLog => (self.log, self.first) = (Vec::new(), 0),
                _ => {}
            }
        }
        see(&(self.map.len(), self.first..self.log.len() as u64));
        match steps.iter().rfind(|step| matches!(step, Fail | Stop)) {
            Some(Fail) => {
                *self = before;
                return None;
            }
            Some(_) => *self = Self::default(),
            None => {}
        }
        Some(seen)
    }
}

fn turns() -> impl Strategy<Value = Vec<Vec<Step>>> {
    let (group, name, number, limit) = (|| 0..4_u8, || "[\0a]{0,2}", || 0..60_u64, || 0..30_usize);
    let step = prop_oneof![
        40 => (group(), name(), 0..3_u32).prop_map(|(group, name, value)| Insert(group, name, value)),
        25 => (group(), name()).prop_map(|(group, name)| Remove(group, name)),
        10 => (group(), name()).prop_map(|(group, name)| Get(group, name)),
        20 => (0..2_u8, 0..5_u8, any::<bool>(), limit()).prop_map(|(from, until, rev, limit)| Range(from, until, rev, limit)),
        5 => group().prop_map(Prefix),
        80 => any::<u32>().prop_map(Push),
        10 => number().prop_map(Entry),
        15 => (0..30_u64, number(), any::<bool>(), limit()).prop_map(|(from, until, rev, limit)| Entries(from, until, rev, limit)),
        2 => number().prop_map(DropBefore),
        2 => number().prop_map(KeepLast),
        6 => Just(Fail),
        3 => prop::sample::select(vec![ClearMap, ReplaceLog, ClearMap, ReplaceLog, Stop]),
    ];
    prop::collection::vec(prop::collection::vec(step, 0..12), 150)
}

#[test]
fn a_map_and_a_log_equal_a_btree_map_and_a_vec_through_failed_turns_and_restarts() {
    let test = |world: sim::World| async move {
        let site = Site::start(&world, 1, (build(kind), shards(1)), None).await?;
        let seed = site.with(async |_| netkernel::host::random()).await.to_le_bytes().repeat(4);
        let rng = TestRng::from_seed(RngAlgorithm::ChaCha, &seed);
        let turns =
            turns().new_tree(&mut TestRunner::new_with_rng(Default::default(), rng)).unwrap().current();
        let (mut model, mut rolled_back) = (Model::default(), 0);
        for (number, steps) in turns.into_iter().enumerate() {
            let wanted = model.turn(&steps);
            rolled_back += usize::from(wanted.is_none());
            assert_eq!(site.call("a", steps.clone()).await.ok(), wanted, "{steps:?}");
            if number % 50 == 25 {
                site.restart().await;
            }
        }
        let rows = site.with(async |store| store.kind::<Shelf>(KIND).rows("a", "map").take(99).await).await?;
        assert_eq!(rows, Vec::from_iter(model.map.clone()));
        world.run_for(SECOND).await;
        assert_eq!(
            site.backup().await.1.rows,
            (model.map.len() + model.entries().count()) as u64,
            "garbage is left"
        );
        assert!(rolled_back > 5);
        Ok(())
    };
    Simulation::new(test).self_check(0).run(0..6);
}

/// Such a map is read past the leader's cache.
#[test]
fn lookups_in_a_large_map_equal_those_in_a_btree_map_before_and_after_a_restart() {
    let test = |world: sim::World| async move {
        let site = Site::start(&world, 1, (build(kind), shards(1)), None).await?;
        let name = |number: u32| format!("{number}\0");
        let every = |step: usize| (0..700).step_by(step);
        let lookups = || every(3).chain([900]).map(|number| Get(0, name(number)));
        let mut model = Model::default();
        let turns: [Vec<Step>; 4] = [
            every(1).map(|number| Insert(0, name(number), number)).collect(),
            every(7).map(|number| Remove(0, name(number))).chain(lookups()).collect(),
            every(14).map(|number| Insert(0, name(number), 1)).chain(lookups()).chain([Fail]).collect(),
            every(21).map(|number| Insert(0, name(number), 2)).chain(lookups()).collect(),
        ];
        for steps in turns {
            assert_eq!(site.call("a", steps.clone()).await.ok(), model.turn(&steps));
            let lookups = Vec::from_iter(lookups());
            assert_eq!(site.call("a", lookups.clone()).await.ok(), model.turn(&lookups));
            site.restart().await;
        }
        assert!(model.map.len() > 512);
        Ok(())
    };
    Simulation::new(test).self_check(0).run(0..2);
}

fn pushes(values: std::ops::Range<u32>) -> Vec<Step> {
    values.map(Push).collect()
}

#[test]
fn a_caller_pages_through_a_collection_in_both_directions_with_a_cursor() {
    on_build(1, build(kind), |site| async move {
        site.call("a", [pushes(0..600), vec![DropBefore(100), Insert(1, "x".into(), 7)]].concat()).await?;
        site.with(async |store| {
            let shelves = store.kind::<Shelf>(KIND);
            let log = || shelves.rows::<u64, u32>("a", "log");
            assert_eq!(
                log().take(usize::MAX).await?,
                Vec::from_iter((100..600).map(|value| (u64::from(value), value)))
            );
            let mut newest = log().range(..=500).rev();
            assert_eq!(newest.take(2).await?, [(500, 500), (499, 499)]);
            let cursor = newest.cursor().unwrap();
            assert_eq!(log().rev().after(&cursor).next().await?, Some((498, 498)));
            let untyped = shelves.rows::<Value, Value>("a", "map").take(9).await?;
            assert_eq!(format!("{untyped:?}"), r#"[([1,"x"], 7)]"#);
            assert_eq!(shelves.rows::<u64, u32>("nobody", "log").next().await?, None);

            for mut wrong in [
                log().after("0"),
                log().after("é"),
                shelves.rows("b", "log").after(&cursor),
                shelves.rows("a", "lgo"),
            ] {
                assert!(matches!(wrong.next().await, Err(Error::Invalid { .. })), "{wrong:?}");
            }
            assert!(matches!(
                shelves.rows::<u64, String>("a", "log").next().await,
                Err(Error::UnreadableState { .. })
            ));
            let inspected = shelves.key("a").inspect().await?;
            let sizes: Vec<_> =
                inspected.collections.iter().map(|one| (one.field.as_str(), one.first, one.len)).collect();
            assert_eq!(sizes, [("map", 0, 1), ("log", 100, 500), ("large", 0, 0)]);
            Ok(())
        })
        .await
    });
}

#[test]
fn a_follower_gets_each_entry_once_through_changes_of_leader_and_is_told_of_a_gap() {
    on_build(3, build(kind), |site| async move {
        let leader = async |key: &'static str| {
            let inspected = site.with(async move |store| store.kind::<Shelf>(KIND).key(key).inspect().await);
            inspected.await.unwrap().leader.to_string()
        };
        site.world.run_for(2 * SECOND).await;
        // The follower runs on n1, so another node must lead.
        let mut keys = ["a", "b", "c", "d", "e", "f"].into_iter();
        let key = loop {
            let key = keys.next().unwrap();
            if leader(key).await != "n1" {
                break key;
            }
        };
        let seen = Arc::<Mutex<Vec<_>>>::default();
        let shared = Arc::clone(&seen);
        let follow = async move |store: Store| {
            let mut follower = store.kind::<Shelf>(KIND).follow::<u32>(key, "log", 0);
            while shared.lock().unwrap().last() != Some(&Ok((0, 99))) {
                let next = follower.next().await;
                shared.lock().unwrap().push(next);
            }
        };
        let write = async {
            // Longer than a follower's request waits.
            site.world.run_for(40 * SECOND).await;
            for round in 0..3 {
                let node = &leader(key).await;
                site.call(key, pushes(round * 10..round * 10 + 10)).await.unwrap();
                site.call(key, [Push(1_000), Fail]).await.unwrap_err();
                site.world.kill(node);
                site.world.run_for(2 * SECOND).await;
                assert_ne!(leader(key).await, *node);
                site.world.restart(node);
                site.world.run_for(2 * SECOND).await;
            }
            for steps in [[pushes(30..35), vec![KeepLast(1)]].concat(), vec![ReplaceLog, Push(99)]] {
                site.call(key, steps).await.unwrap();
                site.world.run_for(SECOND).await;
            }
        };
        tokio::join!(biased; site.with(follow), write);
        let gaps = [Err(Error::Gap { first: 34 }), Ok((34, 34)), Err(Error::Gap { first: 0 }), Ok((0, 99))];
        let wanted: Vec<_> = (0..30).map(|value| Ok((u64::from(value), value))).chain(gaps).collect();
        assert_eq!(*seen.lock().unwrap(), wanted);
        Ok(())
    });
}

/// The next entry that a new follower gets after a cursor, and its own cursor.
async fn resume(
    site: &Site,
    key: &'static str,
    cursor: Option<String>,
) -> (Result<(u64, u32), Error>, Option<String>) {
    site.with(async move |store: Store| {
        let follower = store.kind::<Shelf>(KIND).follow(key, "log", 0);
        let mut follower = cursor.as_deref().into_iter().fold(follower, Follower::after);
        (follower.next().await, follower.cursor())
    })
    .await
}

#[test]
fn a_follower_that_resumes_at_its_cursor_is_told_that_the_log_was_replaced() {
    on_build(1, build(kind), |site| async move {
        site.call("a", pushes(10..13)).await?;
        let (_, cursor) = resume(&site, "a", None).await;
        assert_eq!(resume(&site, "a", cursor.clone()).await.0, Ok((1, 11)));
        for (key, cursor) in [("b", cursor.clone()), ("a", Some("1".to_owned()))] {
            assert!(matches!(resume(&site, key, cursor).await.0, Err(Error::Invalid { .. })));
        }

        site.call("a", [vec![ReplaceLog], pushes(20..23)].concat()).await?;
        let (gap, cursor) = resume(&site, "a", cursor).await;
        assert_eq!(gap, Err(Error::Gap { first: 0 }));
        assert_eq!(resume(&site, "a", cursor).await.0, Ok((0, 20)));
        Ok(())
    });
}

#[test]
fn a_follower_that_resumes_in_a_restored_store_is_told_of_a_gap() {
    static CURSOR: Mutex<Option<String>> = Mutex::new(None);
    let fill = async |site: Arc<Site>| {
        site.call("a", pushes(0..3)).await?;
        let (_, cursor) = resume(&site, "a", None).await;
        *CURSOR.lock().unwrap() = cursor;
        Ok(())
    };
    through_a_backup((build(kind), build(kind)), 1, fill, async |site| {
        let cursor = CURSOR.lock().unwrap().clone();
        assert_eq!(resume(&site, "a", cursor).await.0, Err(Error::Gap { first: 0 }));
        Ok(())
    });
}

#[test]
fn the_rows_of_an_expired_key_are_deleted_and_its_next_life_begins_empty() {
    on_build(1, build(|| kind().delete_after(8 * SECOND)), |site| async move {
        site.call("a", pushes(0..1_500)).await?;
        assert_eq!(site.backup().await.1.rows, 1_500);
        site.world.run_for(40 * SECOND).await;
        assert_eq!(site.call("a", [Entry(1), Push(7)]).await?, ["None", "0", "(0, 0..1)"]);
        assert_eq!(site.backup().await.1.rows, 1);
        Ok(())
    });
}

#[test]
fn collections_are_restored_into_other_shards() {
    let fill = async |site: Arc<Site>| {
        for key in ["a", "b", "c"] {
            site.call(key, [pushes(0..1_200), vec![Insert(1, key.into(), 7)]].concat()).await?;
        }
        site.call("c", [KeepLast(1)]).await?;
        Ok(())
    };
    through_a_backup((build(kind), build(kind)), 8, fill, async |site| {
        for (key, first) in [("a", 0), ("b", 0), ("c", 1_199)] {
            let seen = site.call(key, [Entry(1_199), Get(1, key.into()), Push(0)]).await?;
            assert_eq!(seen, ["Some(1199)", "Some(7)", "1200", &format!("(1, {first}..1201)")]);
        }
        assert_eq!(site.backup().await.1.rows, 2 * 1_202 + 3);
        assert_eq!(site.with(async |store| store.status()).await.unwrap().version, durable::STORE_VERSION);
        Ok(())
    });
}

#[test]
fn a_turn_that_misuses_a_collection_is_rolled_back_and_loses_nothing() {
    on_build(1, build(kind), |site| async move {
        site.call("a", [Push(7), PushLarge(1_000_000)]).await?;
        let refusal = site.call("a", [Push(8), PushLarge(1 << 20)]).await;
        assert!(matches!(refusal, Err(Error::TooLarge { .. })), "{refusal:?}");
        let refusal = site.call("a", [Push(8), Insert(0, "k".repeat(1_024), 0)]).await.unwrap_err();
        assert!(
            matches!(&refusal, Error::RolledBack { reason } if reason.contains("at most 1024")),
            "{refusal}"
        );
        let refusal = site
            .with(async |store| store.kind::<Shelf>(KIND).key("a").call(TakeLog).await)
            .await
            .unwrap_err();
        assert!(
            matches!(&refusal, Error::RolledBack { reason } if reason.contains("not in a reply")),
            "{refusal}"
        );
        assert_eq!(site.call("a", [Entries(0, 9, false, 9)]).await?, ["[(0, 7)]", "(0, 0..1)"]);
        Ok(())
    });
}

/// Hands its log to the next key that asks, past the store.
#[derive(Default, Serialize, Deserialize, Wire)]
struct Smuggler {
    log: Log<u32>,
    nested: Map<u8, Log<u32>>,
}

type Stash = Arc<Mutex<Option<Log<u32>>>>;

#[durable::macros::server]
impl Smuggler {
    async fn push(&mut self) -> u64 {
        self.log.push(1)
    }

    async fn swap(&mut self, cx: &mut Cx<Self>) {
        let stash = &mut *cx.resource::<Stash>().unwrap().lock().unwrap();
        let own = std::mem::replace(&mut self.log, stash.take().unwrap_or_default());
        *stash = Some(own);
    }

    async fn nest(&mut self) {
        self.nested.insert(0, std::mem::take(&mut self.log)).await;
    }
}

#[test]
fn a_collection_cannot_move_to_another_key_or_into_an_element() {
    let smugglers = || Kind::new(|_| Smuggler::default()).resource(Stash::default());
    on_build(1, build(smugglers), |site| async move {
        site.with(async |store| {
            let [ada, bob] = ["ada", "bob"].map(|key| store.kind::<Smuggler>(KIND).key(key));
            ada.push().await?;
            bob.push().await?;
            ada.swap().await?;
            assert!(matches!(bob.swap().await, Err(Error::RolledBack { .. })));
            assert!(matches!(bob.nest().await, Err(Error::RolledBack { .. })));
            assert_eq!((ada.push().await?, bob.push().await?), (0, 1));
            Ok(())
        })
        .await
    });
}

#[tier::slow]
#[test]
fn a_full_disk_takes_no_further_entries_and_lets_old_ones_be_dropped() {
    on_build(1, build(kind), |site| async move {
        site.call("a", pushes(0..30)).await?;
        site.world.limit_disk("n1", 64 << 20);
        let mut refusal = None;
        while refusal.is_none() {
            while site.call("b", [PushLarge(1_000_000)]).await.is_ok() {}
            // A checkpoint may still free a part of the log.
            site.world.run_for(SECOND).await;
            refusal = site.call("b", [PushLarge(1_000_000)]).await.err();
        }
        assert!(refusal.unwrap().is_disk_full());
        assert!(site.call("a", [Push(0)]).await.unwrap_err().is_disk_full());
        assert_eq!(site.call("a", [KeepLast(1)]).await?, ["(0, 29..30)"]);
        Ok(())
    });
}
