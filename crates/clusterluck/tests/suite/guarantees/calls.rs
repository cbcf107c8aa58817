//! What a failed call says about its execution.

use std::time::Duration;

use clusterluck::genserver::{CallError, Executed};
use clusterluck::prelude::*;
use clusterluck::sim::{self, Nodes, SECOND, World};
use tokio::task::JoinSet;

use super::{id, in_a_world, marks_down};
use crate::common::{Echo, Say};

#[derive(Default)]
struct Ledger {
    entries: Vec<u32>,
}

#[clusterluck::server]
impl Ledger {
    fn append(&mut self, entry: u32) -> u32 {
        self.entries.push(entry);
        entry
    }

    fn entries(&self) -> Vec<u32> {
        self.entries.clone()
    }
}

async fn service(builder: Builder) -> sim::Result<Cluster> {
    let cluster = builder.start().await?;
    cluster.spawn("ledger", Ledger::default()).await?;
    cluster.spawn("echo", Echo::of(cluster.id())).await?;
    Ok(cluster)
}

/// Calls n2 from n1.
async fn append(nodes: &Nodes<Cluster>, entry: u32, timeout: Duration) -> Result<u32, CallError> {
    let call = nodes.on("n1", move |node| async move {
        node.addr::<Ledger>(&id("n2"), "ledger").append(entry).timeout(timeout).await
    });
    call.await.unwrap()
}

async fn entries(nodes: &Nodes<Cluster>, of: &str) -> sim::Result<Vec<u32>> {
    let of = id(of);
    Ok(nodes.on("n1", |node| async move { node.addr::<Ledger>(&of, "ledger").entries().await }).await??)
}

#[test]
fn a_power_loss_fails_calls_in_flight_as_maybe_and_later_ones_as_no_and_loses_the_state() {
    in_a_world(|world| async move {
        let nodes = world.start(2, service).await?;
        append(&nodes, 1, SECOND).await?;
        world.crash("n2");
        assert_eq!(append(&nodes, 2, 60 * SECOND).await.unwrap_err().executed(), Executed::Maybe);
        assert_eq!(append(&nodes, 3, SECOND).await.unwrap_err().executed(), Executed::No);
        world.restart("n2");
        world.settle(SECOND).await?;
        assert_eq!(entries(&nodes, "n2").await?, [0; 0]);
        Ok(())
    });
}

/// Calls n2 before, during and after a fault that silences it.
fn calls_end_and_tell_the_truth(fault: fn(&World), repair: fn(&World)) {
    in_a_world(move |world| async move {
        let nodes = world.start(3, service).await?;
        append(&nodes, 0, SECOND).await?;
        fault(&world);
        let began = world.elapsed();
        let error = append(&nodes, 1, SECOND / 2).await.unwrap_err();
        assert!(matches!(error, CallError::Timeout { .. }), "{error}");
        assert!((SECOND / 2..SECOND).contains(&(world.elapsed() - began)));

        let patient = async { (append(&nodes, 2, 60 * SECOND).await, world.elapsed()) };
        let marked = async { marks_down(&nodes, "n1", "n2").await.map(|()| world.elapsed()) };
        let ((outcome, failed_at), marked_at) = tokio::join!(patient, marked);
        assert_eq!(outcome, Err(CallError::LinkDown { node: id("n2") }));
        assert!(failed_at <= marked_at? + SECOND / 10);

        let stream = nodes.on("n1", |node| async move {
            let (ledger, mut calls) = (node.addr::<Ledger>(&id("n2"), "ledger"), JoinSet::new());
            for entry in 3..103 {
                let call = ledger.append(entry).timeout(SECOND).into_future();
                calls.spawn(async move { (entry, call.await) });
                tokio::time::sleep(SECOND / 10).await;
            }
            calls.join_all().await
        });
        let repaired = async {
            world.run_for(2 * SECOND).await;
            repair(&world);
        };
        let outcomes = tokio::join!(stream, repaired).0?;
        let executed = entries(&nodes, "n2").await?;
        assert!(executed.is_sorted_by(|one, next| one < next), "in order and at most once: {executed:?}");
        let (mut answered, mut rejected) = (0, 0);
        for (entry, outcome) in outcomes {
            let is_rejected = outcome.as_ref().is_err_and(|error| error.executed() == Executed::No);
            assert!(
                if executed.contains(&entry) { !is_rejected } else { outcome.is_err() },
                "{entry}: {outcome:?}"
            );
            answered += u32::from(outcome.is_ok());
            rejected += u32::from(is_rejected);
        }
        assert!(answered > 0 && rejected > 0, "{answered} were answered, and {rejected} rejected");
        Ok(())
    });
}

#[test]
fn a_call_to_a_paused_node_ends_at_its_deadline_or_when_the_node_is_marked_down() {
    calls_end_and_tell_the_truth(|world| world.pause("n2"), |world| world.resume("n2"));
}

#[test]
fn a_call_across_a_partition_ends_and_is_never_executed_if_it_failed_as_no() {
    calls_end_and_tell_the_truth(|world| world.partition(["n2"]), World::heal);
}

#[test]
fn servers_stay_and_calls_by_key_follow_the_ring_when_members_join_and_leave() {
    async fn answering_nodes(nodes: &Nodes<Cluster>) -> sim::Result<Vec<String>> {
        let answered = nodes.on("n1", |node| async move {
            let mut answering = Vec::new();
            for key in (0..30).map(|key: u32| key.to_string()) {
                let owner = node.view().ring().owner(key.as_bytes()).unwrap().id.to_string();
                let (by, _) =
                    node.call_holder::<Echo, _>(key.as_bytes(), 2, "echo", Say(key.clone())).await?;
                assert_eq!(by, owner);
                answering.push(by);
            }
            answering.sort();
            answering.dedup();
            sim::Result::Ok(answering)
        });
        answered.await?
    }

    in_a_world(|world| async move {
        let nodes = world.start(2, service).await?;
        append(&nodes, 1, SECOND).await?;
        assert_eq!(answering_nodes(&nodes).await?, ["n1", "n2"]);
        assert_eq!(world.join(), "n3");
        world.settle(SECOND).await?;
        assert_eq!(answering_nodes(&nodes).await?, ["n1", "n2", "n3"]);
        assert_eq!(entries(&nodes, "n2").await?, [1]);
        world.leave("n2").await?;
        assert_eq!(answering_nodes(&nodes).await?, ["n1", "n3"]);
        assert_eq!([entries(&nodes, "n1").await?, entries(&nodes, "n3").await?], [[0; 0]; 2]);
        Ok(())
    });
}
