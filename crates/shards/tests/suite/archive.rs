//! Continuous backup: its rules, its limits, and archives that are away, damaged or another store's.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use netkernel::host::time_of_day;
use shards::rows::Span;
use shards::{ArchiveError, History, KeyHash, MemoryObjects, Problem, Restored, Rule, Settings};
use sim::{Machine, SECOND, World};
use tokio::time::Instant;

use crate::rules::needs;
use crate::site::{Site, in_a_world, member};
use crate::store::Versioned;

/// The keys `A` and `B` are in two shards, which `n1` and `n2` lead.
struct Archived {
    site: Site,
    objects: MemoryObjects,
}

const A: &str = "e";
const B: &str = "a";

impl Archived {
    async fn start(world: &World, settings: Settings) -> sim::Result<Self> {
        let objects = MemoryObjects::default();
        let settings = settings.shards(2).archive(objects.archive());
        let nodes = world.start(3, move |node| member(node, settings.clone())).await?;
        let site = Site::new(world, nodes);
        world.run_for(15 * SECOND).await;
        let map = site
            .nodes
            .on("n3", |node| async move { node.router.shards((Instant::now() + SECOND).into_std()).await });
        let map = map.await??;
        let shard = |key| map.owner(KeyHash::of(key)).shard;
        let leaders = Vec::from_iter(
            site.status("n1").await.shards.into_iter().map(|shard| shard.leader.unwrap().to_string()),
        );
        assert_eq!(([shard(A), shard(B)], leaders), ([0, 1], vec!["n1".to_owned(), "n2".to_owned()]));
        Ok(Self { site, objects })
    }

    async fn history(&self) -> History {
        self.objects.copy().archive().history().await.unwrap()
    }

    async fn now(&self) -> SystemTime {
        self.site.nodes.on("n3", |_| async { time_of_day() }).await.unwrap()
    }

    /// The versions of `A` and `B` at a time.
    async fn versions(&self, time: SystemTime) -> Result<[u64; 2], ArchiveError> {
        let all = |_| vec![Span::new(Bytes::new(), Bytes::from_static(b"\xff"))];
        let rows =
            BTreeMap::from_iter(self.history().await.rows(time, &all).await?.shards.into_values().flatten());
        let version = |key: &str| {
            let (_, value) = rows.iter().find(|(row, _)| row[1..] == *key.as_bytes())?;
            Some(postcard::from_bytes::<Versioned>(value).unwrap().version)
        };
        Ok([A, B].map(|key| version(key).unwrap_or(0)))
    }

    async fn latest(&self) -> [u64; 2] {
        self.versions(self.history().await.periods().last().unwrap().until).await.unwrap()
    }

    /// The states at every tenth of a second from a time on, without repetitions.
    async fn states_since(&self, mut time: SystemTime) -> Vec<[u64; 2]> {
        self.site.world.run_for(10 * SECOND).await;
        let mut states = Vec::new();
        while let Ok(state) = self.versions(time).await {
            states.push(state);
            time += SECOND / 10;
        }
        states.push(self.latest().await);
        states.dedup();
        states
    }

    /// Restores on a machine of its own.
    async fn restore(&self, time: Option<SystemTime>) -> Result<Restored, String> {
        let history = self.history().await;
        let restore = move |_: Machine| {
            let history = history.clone();
            async move {
                let restored = history
                    .restore(time, ("/data".as_ref(), &"new".parse()?), &Settings::default(), drop)
                    .await;
                assert_eq!(storage::exists("/data/durable/state.redb".as_ref()), restored.is_ok());
                Ok(restored.map_err(|error| error.to_string()))
            }
        };
        let machine = self.site.world.start(1, restore).await.unwrap();
        machine.on(&machine.names()[0], |restored| async move { (*restored).clone() }).await.unwrap()
    }
}

/// Less than the tolerance, so the members do not correct it.
const SKEW: Duration = Duration::from_millis(1_500);

/// `n3` writes `A`, and then `B`. The clock of the leader of `A` is ahead.
async fn a_later_write_is_never_restored_alone(world: World, settings: Settings) -> sim::Result<bool> {
    let store = Archived::start(&world, settings).await?;
    let began = store.now().await;
    world.set_clock_ahead("n1", SKEW);
    store.site.put("n3", A, 1, "first").await?;
    store.site.put("n3", B, 1, "second").await?;
    let states = store.states_since(began).await;
    assert_eq!(states.last(), Some(&[1, 1]));
    Ok(!states.contains(&[0, 1]))
}

#[test]
fn a_request_carries_its_callers_stamp() {
    needs(Rule::StampRequests, a_later_write_is_never_restored_alone);
}

#[test]
fn a_reply_carries_its_leaders_stamp() {
    needs(Rule::StampReplies, a_later_write_is_never_restored_alone);
}

#[tier::slow]
#[test]
fn stamps_rise_although_the_clocks_go_back_across_a_restart() {
    needs(Rule::StampsRise, |world, settings| async move {
        let store = Archived::start(&world, settings).await?;
        store.site.put("n3", A, 1, "first").await?;
        world.members().iter().for_each(|node| world.kill(node));
        for node in world.members() {
            world.set_clock_behind(&node, 3_600 * SECOND);
            world.restart(&node);
        }
        world.run_for(10 * SECOND).await;
        store.site.put("n3", B, 1, "second").await?;
        world.run_for(10 * SECOND).await;
        Ok(store.latest().await == [1, 1])
    });
}

#[test]
fn a_write_without_a_quorum_is_not_uploaded() {
    needs(Rule::ArchiveOnlyCommitted, |world, settings| async move {
        let objects = MemoryObjects::default();
        let site = Site::start(&world, settings.archive(objects.archive())).await?;
        world.run_for(10 * SECOND).await;
        // The second write waits for the next upload, which the third one makes due by its size.
        site.put("n1", B, 1, "uploaded").await?;
        world.run_for(SECOND).await;
        site.put("n1", B, 2, &"kept".repeat(150_000)).await?;
        // Dead followers elect nobody, so the term outlasts the entry.
        world.kill("n2");
        world.kill("n3");
        let lost = site.nodes.on("n1", |node| async move {
            tokio::time::timeout(SECOND / 10, node.put(A, 1, &"lost".repeat(150_000))).await
        });
        assert!(lost.await?.is_err());
        world.run_for(10 * SECOND).await;
        Ok(!objects
            .with(|objects| objects.values().any(|object| object.windows(4).any(|bytes| bytes == b"lost"))))
    });
}

#[test]
fn a_write_can_be_restored_within_ten_seconds_although_the_other_shard_is_idle() {
    needs(Rule::IdleShardsTick, |world, settings| async move {
        let store = Archived::start(&world, settings).await?;
        store.site.put("n3", A, 1, "written").await?;
        world.run_for(10 * SECOND).await;
        Ok(!store.history().await.periods().is_empty() && store.latest().await == [1, 0])
    });
}

#[tier::slow]
#[test]
fn an_idle_store_uploads_once_a_minute_for_each_shard() {
    in_a_world(|world| async move {
        let store = Archived::start(&world, Settings::default()).await?;
        let (before, began) = (store.objects.with(|objects| objects.len()), store.now().await);
        world.run_for(300 * SECOND).await;
        assert!((8..=10).contains(&(store.objects.with(|objects| objects.len()) - before)));
        assert_eq!(store.versions(began + 200 * SECOND).await?, [0, 0]);
        Ok(())
    });
}

#[test]
fn an_archive_that_is_away_stops_no_write_and_its_gap_is_reported() {
    in_a_world(|world| async move {
        let store = Archived::start(&world, Settings::default().journal_bytes(16 << 10)).await?;
        let has_problem =
            async |is_it: fn(&Problem) -> bool| store.site.status("n1").await.problems.iter().any(is_it);
        store.objects.fail(100);
        let (large, mut during) = ("x".repeat(100_000), store.now().await);
        for version in 1..=ROUNDS {
            store.site.put("n3", A, version, &large).await?;
            during = if version == ROUNDS / 2 { store.now().await } else { during };
            world.run_for(SECOND).await;
        }
        let status = store.site.status("n1").await;
        assert!(status.archive.unwrap().lag >= 50 * SECOND, "{status:?}");
        assert!(has_problem(|problem| matches!(problem, Problem::ArchiveFailing { .. })).await);

        store.objects.fail(0);
        world.run_for(60 * SECOND).await;
        assert_eq!(store.latest().await, [ROUNDS, 0]);
        assert!(matches!(store.versions(during).await, Err(ArchiveError::OutOfRange { nearest: Some(_) })));
        assert!(has_problem(|problem| matches!(problem, Problem::ArchiveGap { is_open: false, .. })).await);
        assert!(!has_problem(|problem| matches!(problem, Problem::ArchiveFailing { .. })).await);
        Ok(())
    });
}

const ROUNDS: u64 = 60;

#[test]
fn a_short_outage_of_the_archive_and_a_change_of_leader_leave_no_gap() {
    in_a_world(|world| async move {
        let store = Archived::start(&world, Settings::default()).await?;
        let began = store.now().await;
        store.objects.fail(100);
        for version in 1..=3 {
            store.site.put("n3", A, version, "tea").await?;
            world.run_for(20 * SECOND).await;
        }
        world.kill("n1");
        store.objects.fail(0);
        world.run_for(10 * SECOND).await;
        assert_eq!(store.states_since(began - SECOND).await, [[0, 0], [1, 0], [2, 0], [3, 0]]);
        Ok(())
    });
}

#[test]
fn a_damaged_or_missing_object_is_named_with_the_nearest_point_that_works() {
    in_a_world(|world| async move {
        let store = Archived::start(&world, Settings::default()).await?;
        for version in 1..=3 {
            store.site.put("n3", A, version, &format!("value {version}")).await?;
            world.run_for(10 * SECOND).await;
        }
        world.members().iter().for_each(|node| world.kill(node));
        assert_eq!(store.restore(None).await?.shards, 2);
        let name = store.objects.with(|objects| {
            let has_it = |object: &Bytes| object.windows(7).any(|bytes| bytes == b"value 2");
            let (name, object) = objects.iter_mut().find(|(_, object)| has_it(object)).unwrap();
            *object = object.slice(1..);
            name.clone()
        });
        let verified = store.history().await.verify(drop).await?;
        let nearest = verified.periods.last().unwrap().until;
        let advice = format!("the nearest point that works is {}", humantime::format_rfc3339_millis(nearest));
        assert_eq!(verified.damaged, std::slice::from_ref(&name));
        assert_eq!(
            store.restore(None).await,
            Err(format!("the object {name} is damaged or missing; {advice}"))
        );

        store.objects.with(|objects| objects.remove(&name));
        assert!(store.restore(None).await.is_err_and(|refusal| refusal.ends_with(&advice)));
        assert_eq!(
            (store.restore(Some(nearest)).await?.time, store.versions(nearest).await?),
            (nearest, [1, 0])
        );
        Ok(())
    });
}

#[test]
fn an_archive_that_loses_its_objects_gets_new_images() {
    in_a_world(|world| async move {
        let store = Archived::start(&world, Settings::default()).await?;
        store.site.put("n3", A, 1, "tea").await?;
        world.run_for(10 * SECOND).await;
        store.objects.with(|objects| objects.retain(|name, _| !name.contains('/')));
        world.run_for(75 * SECOND).await;
        assert_eq!(store.latest().await, [1, 0]);
        Ok(())
    });
}

#[test]
fn a_second_store_leaves_the_archive_of_the_first_alone() {
    let objects = MemoryObjects::default();
    for seed in 0..2 {
        let objects = objects.clone();
        let test = move |world: World| {
            let objects = objects.clone();
            async move {
                let before = objects.with(|objects| objects.clone());
                // No store is founded beside the archive of another, so it gets that setting at a restart.
                let archive = objects.archive();
                let program = move |node| {
                    let archive = storage::exists("/data/durable".as_ref()).then(|| archive.clone());
                    member(node, archive.into_iter().fold(Settings::default().shards(1), Settings::archive))
                };
                let site = Site::new(&world, world.start(3, program).await?);
                site.read("n1", A).await?;
                for node in site.names() {
                    world.kill(&node);
                    world.restart(&node);
                }
                world.run_for(5 * SECOND).await;
                site.put("n1", A, 1, "works").await?;
                world.run_for(20 * SECOND).await;
                let problems = format!("{:?}", site.status("n1").await.problems);
                assert_eq!(problems.contains("give each store its own folder"), seed == 1, "{problems}");
                assert_eq!(objects.with(|objects| *objects == before), seed == 1);
                Ok(())
            }
        };
        sim::Simulation::new(test).self_check(0).run(seed..seed + 1);
    }
}
