//! Uploads wait for no listing, and a healthy archive gets no gap, whatever happens to leaders and replicas.

use std::io;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use netkernel::BoxFuture;
use netkernel::host::time_of_day;
use shards::{Archive, MemoryObjects, Objects, Settings};
use sim::{SECOND, Simulation, World};
use tokio::time::sleep;

use crate::site::{Site, in_a_world, member};

/// It takes 30 ms for an object, and a second for each 10 kB, so that little data takes long.
#[derive(Clone, Default)]
struct Bucket {
    objects: MemoryObjects,
    lists_slowly: Arc<AtomicBool>,
    hangs: Arc<AtomicBool>,
    /// As S3 does for credentials that may list only their prefix.
    refuses_missing: Arc<AtomicBool>,
    /// How many listings will lack the segments, as they may beside a merge.
    misses: Arc<AtomicU32>,
}

impl Bucket {
    async fn transfer(&self, bytes: usize) {
        sleep(Duration::from_micros(30_000 + 100 * bytes as u64)).await;
        while self.hangs.load(Ordering::Relaxed) {
            sleep(SECOND).await;
        }
    }

    async fn listed(&self, names: BoxFuture<'_, io::Result<Vec<String>>>) -> io::Result<Vec<String>> {
        let names = names.await;
        if self.lists_slowly.load(Ordering::Relaxed) {
            sleep(20 * SECOND).await;
        }
        names
    }
}

impl Objects for Bucket {
    fn put<'a>(&'a self, name: &'a str, bytes: Bytes) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async move {
            self.transfer(bytes.len()).await;
            self.objects.put(name, bytes).await
        })
    }

    fn get<'a>(&'a self, name: &'a str) -> BoxFuture<'a, io::Result<Bytes>> {
        Box::pin(async move {
            self.transfer(0).await;
            let refuses = self.refuses_missing.load(Ordering::Relaxed);
            let read = self.objects.get(name).await;
            read.map_err(|error| if refuses { io::ErrorKind::PermissionDenied.into() } else { error })
        })
    }

    fn list_top(&self) -> BoxFuture<'_, io::Result<Vec<String>>> {
        Box::pin(self.listed(self.objects.list_top()))
    }

    fn list<'a>(&'a self, folder: &'a str) -> BoxFuture<'a, io::Result<Vec<String>>> {
        Box::pin(async move {
            let mut files = self.listed(self.objects.list(folder)).await?;
            if self.misses.load(Ordering::Relaxed) > 0 {
                self.misses.fetch_sub(1, Ordering::Relaxed);
                files.retain(|file| !file.starts_with("log-"));
            }
            Ok(files)
        })
    }

    fn delete<'a>(&'a self, name: &'a str) -> BoxFuture<'a, io::Result<()>> {
        self.objects.delete(name)
    }
}

/// A store with steady writes, whose archive has its first point.
struct Busy {
    site: Site,
    bucket: Bucket,
    /// The time of day at which the world began.
    epoch: SystemTime,
    /// The greatest age of the archive's latest point.
    at_risk: Duration,
}

impl Busy {
    async fn start(world: &World, settings: Settings) -> sim::Result<Self> {
        let bucket = Bucket::default();
        let settings = settings.archive(Archive::new("bucket", bucket.clone()));
        let nodes = world.start(3, move |node| member(node, settings.clone())).await?;
        nodes.each(|node| async move {
            loop {
                let _may_time_out = node.put(&netkernel::host::random().to_string(), 1, "tea").await;
                sleep(SECOND).await;
            }
        });
        world.run_for(12 * SECOND).await;
        let epoch = nodes.on("n1", |_| async { time_of_day() }).await? - world.elapsed();
        Ok(Self { site: Site::new(world, nodes), bucket, epoch, at_risk: Duration::ZERO })
    }

    /// Fails at a gap.
    async fn watch(&mut self, time: Duration) {
        let world = &self.site.world;
        let end = world.elapsed() + time;
        while world.elapsed() < end {
            let periods = self.bucket.objects.copy().archive().history().await.unwrap().periods();
            assert_eq!(periods.len(), 1, "the archive has a gap: {periods:?}");
            // Measured after the pause, so it is an upper bound.
            world.run_for(SECOND / 2).await;
            let age = (self.epoch + world.elapsed()).duration_since(periods[0].until).unwrap_or_default();
            self.at_risk = self.at_risk.max(age);
        }
    }

    async fn stays_current(&mut self, time: Duration) {
        self.watch(time).await;
        assert!(self.at_risk <= 10 * SECOND, "{:?} of writes were at risk", self.at_risk);
    }

    async fn set_copies(&self, copies: u8) -> sim::Result {
        let set = self
            .site
            .nodes
            .on("n1", move |node| async move { node.host.set_replication_factor(copies, 5 * SECOND).await });
        Ok(set.await??)
    }

    fn images(&self) -> usize {
        self.bucket.objects.with(|objects| objects.keys().filter(|name| name.contains("/image-")).count())
    }
}

#[test]
fn a_new_leader_uploads_although_the_bucket_answers_403_for_missing_objects() {
    in_a_world(|world| async move {
        let mut store = Busy::start(&world, Settings::default().shards(1)).await?;
        store.bucket.refuses_missing.store(true, Ordering::Relaxed);
        let (leader, _) = store.site.leader().await;
        Event::HandOver.happen(&mut store, &leader).await?;
        store.stays_current(15 * SECOND).await;
        Ok(())
    });
}

#[derive(Clone, Copy)]
enum Event {
    Crash,
    Partition,
    LostDisk,
    HandOver,
    RestartOfAll,
    Split,
    FewerCopies,
}

impl Event {
    const ALL: [Self; 7] = [
        Self::Crash,
        Self::Partition,
        Self::LostDisk,
        Self::HandOver,
        Self::RestartOfAll,
        Self::Split,
        Self::FewerCopies,
    ];

    async fn happen(self, store: &mut Busy, node: &str) -> sim::Result {
        let world = store.site.world.clone();
        match self {
            Self::Crash => {
                world.crash(node);
                store.watch(6 * SECOND).await;
                world.restart(node);
            }
            Self::Partition => {
                world.partition([node]);
                store.watch(6 * SECOND).await;
                world.heal();
            }
            Self::LostDisk => {
                world.lose_disk(node);
                world.restart(node);
            }
            Self::HandOver => {
                store.site.nodes.on(node, |node| async move { node.host.hand_over(SECOND).await }).await?;
                world.kill(node);
                world.restart(node);
            }
            Self::RestartOfAll => {
                world.members().iter().for_each(|node| world.crash(node));
                world.members().iter().for_each(|node| world.restart(node));
            }
            Self::Split => {
                store
                    .site
                    .nodes
                    .on(node, |node| async move { node.host.split(0, 1, 5 * SECOND).await })
                    .await??;
            }
            Self::FewerCopies => {
                store.set_copies(1).await?;
                store.watch(3 * SECOND).await;
                store.set_copies(3).await?;
            }
        }
        Ok(())
    }
}

#[test]
fn leader_changes_splits_and_lost_disks_leave_no_gap_and_at_most_ten_seconds_at_risk() {
    static WORST: Mutex<Duration> = Mutex::new(Duration::ZERO);
    let test = |world: World| async move {
        let mut store = Busy::start(&world, Settings::default().shards(2)).await?;
        store.bucket.lists_slowly.store(true, Ordering::Relaxed);
        let images = store.images();
        let mut random = world.random();
        let mut events = Vec::from(Event::ALL);
        while !events.is_empty() {
            let event = events.swap_remove(random.index(events.len()));
            event.happen(&mut store, &format!("n{}", 1 + random.below(3))).await?;
            store.stays_current(Duration::from_millis(7_000 + random.below(4_000))).await;
        }
        assert_eq!(store.site.status("n1").await.shards.len(), 3);
        assert!(store.images() <= images + 3, "only the child needs images");
        let mut worst = WORST.lock().unwrap();
        *worst = store.at_risk.max(*worst);
        Ok(())
    };
    Simulation::new(test).self_check(0).run(0..SEEDS);
    println!("at most {:.1?} of writes were at risk", WORST.lock().unwrap());
}

const SEEDS: u64 = tier::pick!(1, 2);

#[tier::slow]
#[test]
fn uploads_go_on_while_a_check_lists_the_archive() {
    in_a_world(|world| async move {
        world.set_limit("ms between the checks of an archived log", 15_000);
        let mut store = Busy::start(&world, Settings::default().shards(1)).await?;
        store.bucket.lists_slowly.store(true, Ordering::Relaxed);
        store.stays_current(30 * SECOND).await;
        Ok(())
    });
}

#[test]
fn a_listing_that_misses_segments_costs_a_new_leader_no_image() {
    in_a_world(|world| async move {
        let mut store = Busy::start(&world, Settings::default().shards(1)).await?;
        store.bucket.misses.store(2, Ordering::Relaxed);
        world.kill("n1");
        store.stays_current(8 * SECOND).await;
        assert_eq!((store.bucket.misses.load(Ordering::Relaxed), store.images()), (0, 1));
        Ok(())
    });
}

#[test]
fn a_hole_in_the_archived_log_is_followed_by_a_new_image() {
    in_a_world(|world| async move {
        world.set_limit("ms between the checks of an archived log", 15_000);
        let store = Busy::start(&world, Settings::default().shards(1)).await?;
        store.bucket.objects.with(|objects| {
            let last = objects.keys().rfind(|name| name.contains("/log-")).unwrap().clone();
            objects.remove(&last);
        });
        world.run_for(25 * SECOND).await;
        let history = store.bucket.objects.archive().history().await?;
        assert_eq!((store.images(), history.periods().len()), (2, 2));
        Ok(())
    });
}

#[tier::slow]
#[test]
fn a_rebuilt_replica_leads_while_the_archive_hangs_and_leaves_no_gap() {
    in_a_world(|world| async move {
        let mut store = Busy::start(&world, Settings::default().shards(1)).await?;
        let (leader, other) = store.site.leader().await;
        store.bucket.hangs.store(true, Ordering::Relaxed);
        world.run_for(12 * SECOND).await;
        world.lose_disk(&leader);
        world.restart(&leader);
        world.run_for(5 * SECOND).await;
        store.site.put(&other, "served", 1, "meanwhile").await?;
        world.run_for(12 * SECOND).await;
        assert_eq!(store.site.leader().await.0, leader);

        store.bucket.hangs.store(false, Ordering::Relaxed);
        world.run_for(5 * SECOND).await;
        store.stays_current(5 * SECOND).await;
        assert_eq!(world.reached_by("a leader fetches entries for the archive"), [leader]);
        Ok(())
    });
}

#[tier::slow]
#[test]
fn a_split_does_not_outrun_the_archive() {
    in_a_world(|world| async move {
        world.set_limit("rows of a page of a split", 4);
        world.set_limit("bytes of a split that are not archived", 10_000);
        let mut store = Busy::start(&world, Settings::default().shards(1).copies(1)).await?;
        for key in 0..100 {
            let put = move |node: Arc<crate::store::Node>| async move {
                node.put(&key.to_string(), 1, &"x".repeat(3_000)).await.map(drop)
            };
            store.site.nodes.on("n1", put).await??;
            world.run_for(SECOND / 2).await;
        }
        store.site.nodes.on("n1", |node| async move { node.host.split(0, 0, 5 * SECOND).await }).await??;
        store.stays_current(30 * SECOND).await;
        // The child's only replica has also moved.
        let shards = store.site.status("n1").await.shards;
        assert_ne!(shards[0].leader, shards[1].leader);
        Ok(())
    });
}
