//! What the nodes do for their archive by themselves, and its points across a forced recovery.

use std::time::SystemTime;

use bytes::Bytes;
use netkernel::host::time_of_day;
use shards::rows::Span;
use shards::{MemoryObjects, PastRows, Settings};
use sim::SECOND;

use crate::site::{Site, in_a_world};

async fn now(site: &Site, node: &str) -> SystemTime {
    site.nodes.on(node, |_| async { time_of_day() }).await.unwrap()
}

async fn rows_at(objects: &MemoryObjects, time: SystemTime) -> PastRows {
    let all = |_| vec![Span::new(Bytes::new(), Bytes::from_static(b"\xff"))];
    objects.archive().history().await.unwrap().rows(time, &all).await.unwrap()
}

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
