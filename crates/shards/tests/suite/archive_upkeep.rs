//! What the nodes do for their archive by themselves, and its points across a forced recovery.

use std::io::{self, ErrorKind};
use std::sync::{Arc, Mutex};
use std::time::SystemTime;

use bytes::Bytes;
use netkernel::BoxFuture;
use netkernel::host::time_of_day;
use shards::rows::Span;
use shards::{Archive, MemoryObjects, Objects, PastRows, Settings};
use sim::SECOND;

use crate::site::{Site, in_a_world, member};

/// Objects of which some cannot be read, like those of another user or in cold storage.
#[derive(Clone, Default)]
struct Guarded {
    objects: MemoryObjects,
    /// A part of their names.
    denied: Arc<Mutex<Option<&'static str>>>,
}

impl Guarded {
    fn deny(&self, part: Option<&'static str>) {
        *self.denied.lock().unwrap() = part;
    }

    fn settings(&self) -> Settings {
        Settings::default().archive(Archive::new("guarded", self.clone()))
    }
}

impl Objects for Guarded {
    fn put<'a>(&'a self, name: &'a str, bytes: Bytes) -> BoxFuture<'a, io::Result<()>> {
        self.objects.put(name, bytes)
    }

    fn get<'a>(&'a self, name: &'a str) -> BoxFuture<'a, io::Result<Bytes>> {
        match self.denied.lock().unwrap().is_some_and(|part| name.contains(part)) {
            true => Box::pin(async { Err(ErrorKind::PermissionDenied.into()) }),
            false => self.objects.get(name),
        }
    }

    fn list_top(&self) -> BoxFuture<'_, io::Result<Vec<String>>> {
        self.objects.list_top()
    }

    fn list<'a>(&'a self, folder: &'a str) -> BoxFuture<'a, io::Result<Vec<String>>> {
        self.objects.list(folder)
    }

    fn delete<'a>(&'a self, name: &'a str) -> BoxFuture<'a, io::Result<()>> {
        self.objects.delete(name)
    }
}

async fn now(site: &Site, node: &str) -> SystemTime {
    site.nodes.on(node, |_| async { time_of_day() }).await.unwrap()
}

async fn rows_at(objects: &MemoryObjects, time: SystemTime) -> PastRows {
    let all = |_| vec![Span::new(Bytes::new(), Bytes::from_static(b"\xff"))];
    objects.archive().history().await.unwrap().rows(time, &all).await.unwrap()
}

#[tier::slow]
#[test]
fn the_nodes_merge_old_segments_and_keep_their_points() {
    in_a_world(|world| async move {
        world.set_limit("ms of a merged segment", 30_000);
        let objects = MemoryObjects::default();
        let site = Site::start(&world, Settings::default().archive(objects.archive())).await?;
        let mut points = Vec::new();
        for version in 1..=24 {
            let time = now(&site, "n1").await;
            world.run_for(SECOND / 100).await;
            site.put("n1", "tea", version, "green").await?;
            world.run_for(5 * SECOND).await;
            points.push(rows_at(&objects, time).await);
        }
        let segments = objects.with(|objects| objects.keys().filter(|name| name.contains("log-")).count());
        assert!(segments < 18, "{segments}");
        for point in points {
            assert_eq!(rows_at(&objects, point.time).await, point);
        }
        assert_eq!(site.status("n1").await.problems, []);
        Ok(())
    });
}

#[tier::slow]
#[test]
fn the_nodes_report_a_damaged_object_until_it_is_deleted() {
    in_a_world(|world| async move {
        let objects = MemoryObjects::default();
        let site = Site::start(&world, Settings::default().archive(objects.archive())).await?;
        world.run_for(5 * SECOND).await;
        let name = objects.with(|objects| {
            let (name, content) = objects.iter_mut().find(|(name, _)| name.contains("data-")).unwrap();
            content.clear();
            name.clone()
        });
        let (leader, _) = site.leader().await;
        world.run_for(40 * SECOND).await;
        assert!(format!("{:?}", site.status(&leader).await.problems).contains(&name));
        objects.with(|objects| objects.remove(&name));
        world.run_for(61 * SECOND).await;
        assert!(!format!("{:?}", site.status(&leader).await.problems).contains(&name));
        Ok(())
    });
}

#[tier::slow]
#[test]
fn a_damaged_object_gets_its_shard_one_new_image() {
    for kind in ["/data-", "/log-"] {
        in_a_world(move |world| async move {
            let objects = MemoryObjects::default();
            let site = Site::start(&world, Settings::default().archive(objects.archive())).await?;
            world.run_for(2 * SECOND).await;
            site.put("n1", "tea", 1, "green").await?;
            world.run_for(5 * SECOND).await;
            objects
                .with(|objects| objects.iter_mut().rfind(|(name, _)| name.contains(kind)).unwrap().1.clear());
            world.run_for(150 * SECOND).await;
            rows_at(&objects, objects.archive().history().await?.latest()?).await;
            let images =
                objects.with(|objects| objects.keys().filter(|name| name.contains("image-")).count());
            assert_eq!(images, 2, "{kind}");
            Ok(())
        });
    }
}

#[tier::slow]
#[test]
fn the_nodes_report_an_object_for_as_long_as_it_cannot_be_read() {
    in_a_world(|world| async move {
        let place = Guarded::default();
        place.deny(Some("/data-"));
        let site = Site::start(&world, place.settings()).await?;
        let (leader, _) = site.leader().await;
        world.run_for(40 * SECOND).await;
        let problems = format!("{:?}", site.status(&leader).await.problems);
        assert!(problems.contains("/data-") && problems.contains("permission denied"), "{problems}");
        place.deny(None);
        world.run_for(61 * SECOND).await;
        assert_eq!(site.status(&leader).await.problems, []);
        Ok(())
    });
}

#[test]
fn a_node_uploads_although_the_object_that_names_the_store_is_private() {
    in_a_world(|world| async move {
        let place = Guarded::default();
        place.deny(Some("store-"));
        let site = Site::start(&world, place.settings()).await?;
        let time = now(&site, "n1").await;
        site.put("n1", "tea", 1, "green").await?;
        world.run_for(10 * SECOND).await;
        assert!(place.objects.archive().history().await?.latest()? >= time);
        Ok(())
    });
}

#[test]
fn no_store_is_founded_until_the_folder_of_its_archive_exists() {
    in_a_world(|world| async move {
        let settings = || Settings::default().shards(1).archive(Archive::folder("/backup/shop"));
        let site = Site::new(&world, world.start(1, move |node| member(node, settings())).await?);
        // An unmounted volume leaves its mount point.
        site.nodes.on("n1", |_| async { storage::create_dir_all("/backup".as_ref()) }).await??;
        world.run_for(10 * SECOND).await;
        let error = site.put("n1", "tea", 1, "green").await.unwrap_err().to_string();
        assert!(error.contains("/backup/shop does not exist") && error.contains("mkdir"), "{error}");

        site.nodes.on("n1", |_| async { storage::create_dir_all("/backup/shop".as_ref()) }).await??;
        world.run_for(10 * SECOND).await;
        site.put("n1", "tea", 1, "green").await?;
        Ok(())
    });
}

#[test]
fn a_folder_that_is_too_full_for_uploads_is_still_merged() {
    in_a_world(|world| async move {
        let program = |node| async {
            storage::create_dir_all("/archive".as_ref())?;
            member(node, Settings::default().shards(1).archive(Archive::folder("/archive"))).await
        };
        let site = Site::new(&world, world.start(1, program).await?);
        for version in 1..=8 {
            world.run_for(5 * SECOND).await;
            site.put("n1", "tea", version, "green").await?;
        }
        let space = site.nodes.on("n1", |_| async { storage::free_space("/archive".as_ref()) }).await??;
        world.limit_disk("n1", (space.total_bytes - space.available_bytes) / 4 * 5);
        let merges = || world.reached_by("segments of the archive are merged").len();
        assert_eq!(merges(), 0);
        world.set_limit("ms of a merged segment", 15_000);
        world.run_for(5 * SECOND).await;
        assert_eq!(merges(), 1, "{:?}", site.status("n1").await.problems);
        Ok(())
    });
}

#[tier::slow]
#[test]
fn a_point_after_a_split_stays_when_a_recovery_undoes_that_and_the_shard_splits_again() {
    in_a_world(|world| async move {
        world.set_limit("rows of a page of a split", 4);
        let objects = MemoryObjects::default();
        let site = Site::start(&world, Settings::default().archive(objects.archive())).await?;
        assert!(site.write_all("n1", 1, 1).await);
        // The split then has many pages.
        for key in 0..120 {
            site.nodes
                .on("n1", move |node| async move { node.put(&key.to_string(), 1, "old").await })
                .await??;
        }
        world.run_for(10 * SECOND).await;
        let (leader, survivor) = site.leader().await;
        site.begin_copy(&leader).await;
        world.kill(&survivor);
        site.await_child(&leader).await;
        assert!(site.write_all(&leader, 2, 2).await);
        let time = now(&site, &leader).await;
        assert!(site.write_all(&leader, 3, 3).await);
        world.run_for(10 * SECOND).await;
        let point = rows_at(&objects, time).await;
        assert_eq!(point.shards.len(), 2);

        site.recover_on(&survivor).await;
        assert_eq!(site.depths(&survivor).await, [(0, 0)].into());
        site.split_fully(&survivor, 0, 0).await;
        world.run_for(20 * SECOND).await;
        assert!(rows_at(&objects, time).await == point, "the point has changed");
        let latest = objects.archive().history().await?.latest()?;
        assert!(latest > time + 20 * SECOND && rows_at(&objects, latest).await.shards.len() == 2);
        Ok(())
    });
}
