//! Holders and voters that crash or pause, and a ring that changes under them.

use std::sync::Arc;
use std::time::Duration;

use clusterluck::Builder;
use clusterluck::lock::{Lock, LockError, Locks};
use clusterluck::sim::{self, Nodes, SECOND};
use clusterluck::table::proto::Failure;
use clusterluck::table::{Table, TableError};

use super::in_a_world;

const LEASE: Duration = Duration::from_secs(10);

async fn service(builder: Builder) -> sim::Result<Locks> {
    Ok(builder.start().await?.locks(["n1", "n2", "n3"]).lease(LEASE).await?)
}

async fn acquire(nodes: &Nodes<Locks>, node: &str, within: Duration) -> Result<Lock, LockError> {
    nodes.on(node, move |locks| async move { locks.write("billing").within(within).await }).await.unwrap()
}

/// Acquires the lock, and keeps it for as long as the node's process lives and the lock is not lost.
async fn hold(nodes: &Nodes<Locks>, node: &str) -> sim::Result<(u64, impl Future<Output: Sized>)> {
    let lock = acquire(nodes, node, SECOND).await?;
    Ok((lock.token(), nodes.on(node, |_| async move { lock.lost().await })))
}

#[test]
fn a_crashed_leader_takes_no_lock_with_it_and_a_crashed_holder_keeps_its_lock_for_its_lease() {
    in_a_world(|world| async move {
        let nodes = world.start(4, service).await?;
        let (token, lost) = hold(&nodes, "n4").await?;
        let leader =
            nodes.on("n4", |locks| async move { locks.status(None).await }).await??.leader.to_string();
        let other = if leader == "n1" { "n2" } else { "n1" };
        world.crash(&leader);
        tokio::select! {
            biased;
            _ = lost => panic!("the holder has lost its lock"),
            // Longer than the lease, so the new leader has renewed it.
            next = acquire(&nodes, other, 2 * LEASE) => assert!(matches!(next, Err(LockError::Held { .. }))),
        }

        world.crash("n4");
        let crashed_at = world.elapsed();
        assert!(acquire(&nodes, other, 2 * LEASE).await?.token() > token);
        let waited = world.elapsed() - crashed_at;
        // The last renewal was before the crash.
        assert!((LEASE / 2..LEASE + 2 * SECOND).contains(&waited), "{waited:?}");
        Ok(())
    });
}

#[test]
fn a_lock_stays_held_while_members_join_and_leave() {
    in_a_world(|world| async move {
        let nodes = world.start(4, service).await?;
        let (_, lost) = hold(&nodes, "n1").await?;
        let changes = async {
            assert_eq!(world.join(), "n5");
            world.settle(SECOND).await?;
            world.leave("n4").await?;
            assert!(matches!(acquire(&nodes, "n5", LEASE).await, Err(LockError::Held { .. })));
            let voters = nodes.on("n5", |locks| async move { locks.status(None).await }).await??.voters;
            assert!(voters.iter().map(|voter| voter.node.as_str()).eq(["n1", "n2", "n3"]));
            Ok(())
        };
        tokio::select! {
            biased;
            _ = lost => panic!("the holder has lost its lock"),
            changed = changes => changed,
        }
    });
}

#[test]
fn a_paused_holder_runs_past_its_lease_and_a_claimed_key_rejects_its_write() {
    async fn service(builder: Builder) -> sim::Result<(Locks, Table<u64>)> {
        let cluster = builder.start().await?;
        Ok((cluster.locks(["n1"]).lease(2 * SECOND).await?, cluster.table("accounts").open().await?))
    }

    /// Works for a second under the lock, and then writes.
    async fn write(app: Arc<(Locks, Table<u64>)>, value: u64) -> sim::Result<Result<(), TableError>> {
        let lock = app.0.write("ada").await?;
        let mut account = app.1.claim("ada", lock.token()).await?;
        tokio::time::sleep(SECOND).await;
        Ok(account.set(value).await)
    }

    in_a_world(|world| async move {
        let nodes = world.start(3, service).await?;
        world.run_for(2 * SECOND).await;
        let next = async {
            world.run_for(SECOND / 2).await;
            world.pause("n3");
            let written = nodes.on("n2", |app| write(app, 2)).await;
            world.resume("n3");
            written
        };
        let (paused, next) = tokio::join!(nodes.on("n3", |app| write(app, 3)), next);
        next???;
        let rejected = paused??.unwrap_err();
        assert!(matches!(rejected, TableError::Failed { failure: Failure::Fenced { .. }, .. }), "{rejected}");
        assert_eq!(nodes.on("n1", |app| async move { app.1.get("ada").await }).await??, Some(2));
        Ok(())
    });
}
