//! A disk that stops answering, and answers again.

use clusterluck::durable::Problem;
use clusterluck::sim::SECOND;

use super::notebook::Step::Write;
use super::notebook::{Site, on_nodes};

/// Whether a node reports a stalled disk, whether it is ready, and how many shards it leads.
async fn condition(site: &Site, node: &str) -> (bool, bool, usize) {
    let observed = site.on(node, |app| async move {
        let status = app.store.status().unwrap();
        let led = status
            .shards
            .iter()
            .filter(|shard| shard.leader.as_ref().is_some_and(|at| *at == app.cluster.id()));
        (status.problems.contains(&Problem::StalledDisk), app.cluster.health().await.is_ready(), led.count())
    });
    observed.await.unwrap()
}

#[test]
fn a_leader_whose_disk_stalls_hands_over_and_is_not_ready_until_the_disk_answers() {
    on_nodes(3, |site| async move {
        let (leader, other) = site.leader("n1", "ada").await;
        let (.., led) = condition(&site, &leader).await;
        // The key is then in memory, and its turns need no read.
        assert!(site.lines(&other, "ada").await.is_empty());
        site.world.stall_disk(&leader);
        for second in 0..12 {
            site.call(&other, "ada", [Write(second.to_string())]).await?;
            site.world.run_for(SECOND).await;
            if second >= 7 {
                assert_eq!(condition(&site, &leader).await, (true, false, 0), "after {second} s");
            }
        }
        assert_eq!(site.lines(&leader, "ada").await.len(), 12, "its own callers are served");

        site.world.repair_disk(&leader);
        site.world.run_for(3 * SECOND).await;
        assert_eq!(condition(&site, &leader).await, (false, true, led));
        assert_eq!(site.lines(&other, "ada").await.len(), 12);
        Ok(())
    });
}

#[test]
fn a_leader_whose_reads_stall_hands_over_although_it_writes_nothing() {
    on_nodes(3, |site| async move {
        let (leader, other) = site.leader("n1", "ada").await;
        site.call(&other, "ada", [Write("stored".into())]).await?;
        // The key has then left memory, and only a file has its state.
        site.world.run_for(90 * SECOND).await;
        site.world.stall_disk(&leader);
        site.call(&other, "ada", []).await.unwrap_err();
        assert_eq!(site.lines(&other, "ada").await, ["stored"]);
        assert_ne!(site.leader(&other, "ada").await.0, leader);
        assert_eq!(condition(&site, &leader).await, (true, false, 0), "nothing waits for the read any more");
        Ok(())
    });
}

#[test]
fn a_sole_replica_resumes_when_its_stalled_disk_answers() {
    on_nodes(1, |site| async move {
        site.world.stall_disk("n1");
        site.call("n1", "ada", [Write("late".into())]).await.unwrap_err();
        site.world.run_for(2 * SECOND).await;
        assert_eq!(condition(&site, "n1").await, (true, false, 4));
        site.world.repair_disk("n1");
        site.call("n1", "ada", [Write("served".into())]).await?;
        assert_eq!(condition(&site, "n1").await, (false, true, 4));
        Ok(())
    });
}
