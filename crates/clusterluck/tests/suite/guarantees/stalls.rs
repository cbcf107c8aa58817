//! Locks and tables on a disk that stops answering, and answers again.

use clusterluck::Builder;
use clusterluck::sim::SECOND;
use clusterluck::table::Copies;

use super::in_a_world;

#[test]
fn a_voter_whose_disk_stalls_hands_over_and_no_lock_is_lost() {
    in_a_world(|world| async move {
        let service = |builder: Builder| async {
            let cluster = builder.start().await?;
            Ok((cluster.locks(["n1", "n2", "n3"]).lease(5 * SECOND).await?, cluster))
        };
        let nodes = world.start(3, service).await?;
        let status = || nodes.on("n1", |app| async move { app.0.status(None).await });
        let leader = status().await??.leader.to_string();
        let is_ready = || nodes.on(&leader, |app| async move { app.1.health().await.is_ready() });
        let held = nodes.on(&leader, |app| async move { app.0.write("billing").await }).await??;

        world.stall_disk(&leader);
        for second in 0..8 {
            nodes
                .on("n1", |app| async move { app.0.write("reports").within(SECOND).await.map(drop) })
                .await??;
            world.run_for(SECOND).await;
            if second >= 2 {
                assert_ne!(status().await??.leader.as_str(), leader);
                assert!(!is_ready().await?);
            }
        }

        world.repair_disk(&leader);
        world.run_for(2 * SECOND).await;
        assert!(status().await??.voters.iter().all(|voter| voter.behind == Some(0)));
        assert!(is_ready().await?);
        Ok(nodes.on(&leader, |_| held.release()).await??)
    });
}

#[test]
fn a_table_reports_a_stalled_disk_and_its_other_replicas_serve() {
    in_a_world(|world| async move {
        let service = |builder: Builder| async {
            let cluster = builder.start().await?;
            Ok((cluster.table::<u64>("stock").open().await?, cluster))
        };
        let nodes = world.start(3, service).await?;
        let set = |copies| nodes.on("n1", move |app| async move { app.0.set("tea", 1).copies(copies).await });
        let health = || nodes.on("n3", |app| async move { app.1.health().await });
        world.run_for(2 * SECOND).await;

        world.stall_disk("n3");
        set(Copies::Majority).await??;
        world.run_for(6 * SECOND).await;
        let stalled = health().await?;
        assert!(
            !stalled.is_ready() && format!("{stalled:?}").contains("the disk has not answered"),
            "{stalled:?}"
        );

        world.repair_disk("n3");
        set(Copies::All).await??;
        assert_eq!(health().await?.findings, []);
        Ok(())
    });
}
