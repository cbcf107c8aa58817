//! The service under crashes, deploys and an operator's commands, with the real routes of the provider's mock.

use std::sync::Arc;

use agents::app::{AGENTS, APPROVED, BATCHES, ITEMS, MODEL, SESSIONS, TENANTS, TRANSCRIPT, app, erase};
use agents::jobs::{Batch, Job};
use agents::ledger::TenantMethods;
use agents::mock::Mock;
use agents::provider::Provider;
use axum::body::{Body, to_bytes};
use axum::http::Request;
use clusterluck::app::prelude::*;
use clusterluck::sim::{self, Fault, Faults, SECOND};
use clusterluck::workflow::{Action, Filter, Resume, Status};
use tower_service::Service;

// ANCHOR: mock
/// A simulation has no sockets. An axum router is a function from requests to responses, so the client calls it directly.
async fn start(node: Builder, mock: Mock) -> sim::Result<Node> {
    let routes = mock.routes();
    let provider = Provider::new(move |request| {
        let response = routes.clone().call(request);
        async move { Ok(response.await?) }
    });
    Ok(app(provider).shards(2).start(node).await?)
}
// ANCHOR_END: mock

const JOBS: u64 = 6;
const PROMPT: &str = "please @search and @deploy";
/// The model echoes the four words twice.
const PRICE: u64 = 8;

async fn start_jobs(node: Arc<Node>, tenant: &str, prompt: &str) -> sim::Result {
    node.get(TENANTS).key(tenant).top_up(1_000).await?;
    for id in 0..JOBS {
        let run = node.get(AGENTS).key(format!("{tenant}/{id}"));
        run.start(&Job { tenant: tenant.into(), prompt: prompt.into(), priority: 0 }).await?;
        run.send(APPROVED, &true).await?;
    }
    Ok(())
}

/// Returns what the tenant has paid.
async fn await_jobs(node: Arc<Node>, tenant: &str) -> sim::Result<u64> {
    for id in 0..JOBS {
        assert_eq!(node.get(AGENTS).key(format!("{tenant}/{id}")).result().await?, PROMPT);
        assert_eq!(node.get(TRANSCRIPT).rows(format!("{tenant}/{id}")).take(9).await?.len(), 4);
    }
    Ok(1_000 - node.get(TENANTS).key(tenant).credits().await?)
}

async fn held_permits(node: Arc<Node>) -> sim::Result<u64> {
    tokio::time::sleep(SECOND).await;
    let queue = node.get(MODEL).describe().await?;
    Ok(queue.running + queue.waiting)
}

#[tier::slow]
#[test]
fn each_answer_is_paid_once_and_each_tool_runs_once_through_faults() {
    sim::run(0..2, |world| async move {
        let (mock, books) = mock();
        let nodes = world.start(3, move |node| start(node, mock.clone())).await?;
        let begin = |node: Arc<Node>| async move {
            start_jobs(node.clone(), "acme", PROMPT).await?;
            let batch = Batch { tenant: "acme".into(), prompt: "summarise".into(), count: 12 };
            sim::Result::Ok(node.get(BATCHES).key("acme/batch").start(&batch).await?)
        };
        nodes.on("n1", begin).await??;
        world.nemesis(Faults::only([Fault::Crash, Fault::Partition, Fault::Pause]), 10 * SECOND).await;
        world.settle(10 * SECOND).await?;
        let audit = |node: Arc<Node>| async move {
            assert_eq!(node.get(BATCHES).key("acme/batch").result().await?, 0);
            assert_eq!(await_jobs(node.clone(), "acme").await?, JOBS * PRICE + 12);
            held_permits(node).await
        };
        assert_eq!(nodes.on("n2", audit).await??, 0);
        assert_eq!(
            tool_calls(&books),
            [("deploy".into(), JOBS), ("publish".into(), 12), ("search".into(), JOBS)]
        );
        Ok(())
    });
}

#[tier::slow]
#[test]
fn a_deploy_loses_no_model_call_and_the_limit_holds() {
    sim::run(0..1, |world| async move {
        let (mock, books) = mock();
        let program = move |node| start(node, mock.clone());
        let nodes = world.start(3, program.clone()).await?;
        for tenant in ["acme", "bolt"] {
            nodes.on("n1", move |node| start_jobs(node, tenant, PROMPT)).await??;
        }
        nodes.deploy(program).await?;
        let audit = |node: Arc<Node>| async move {
            for tenant in ["acme", "bolt"] {
                assert_eq!(await_jobs(node.clone(), tenant).await?, JOBS * PRICE);
                for id in 0..JOBS {
                    let journal = node.get(AGENTS).key(format!("{tenant}/{id}")).journal().take(99).await?;
                    assert!(journal.iter().all(|(_, entry)| entry.lost_attempts() == 0));
                }
            }
            sim::Result::Ok(())
        };
        nodes.on("n2", audit).await??;
        assert_eq!(books.books().most_open_streams, 5);
        Ok(())
    });
}

#[test]
fn failed_jobs_are_resumed_without_a_second_debit() {
    sim::run(0..1, |world| async move {
        let (mock, books) = mock();
        books.books().is_key_expired = true;
        let nodes = world.start(1, move |node| start(node, mock.clone())).await?;
        nodes.on("n1", |node| start_jobs(node, "acme", PROMPT)).await??;
        world.run_for(20 * SECOND).await;
        books.books().is_key_expired = false;
        let resume = |node: Arc<Node>| async move {
            let failed = node.get(AGENTS).matching(Filter::new().status(Status::Failed));
            assert_eq!(failed.apply(&Action::Resume(Resume::new())).await?.changed, JOBS);
            await_jobs(node, "acme").await
        };
        assert_eq!(nodes.on("n1", resume).await??, JOBS * PRICE);
        assert_eq!(tool_calls(&books), [("deploy".into(), JOBS), ("search".into(), JOBS)]);
        Ok(())
    });
}

#[tier::slow]
#[test]
fn an_erased_tenant_leaves_nothing_in_a_backup_and_holds_no_permit() {
    sim::run(0..1, |world| async move {
        let nodes = world.start(1, |node| start(node, Mock::default())).await?;
        let test = |node: Arc<Node>| async move {
            start_jobs(node.clone(), "gone", "secret @search secret").await?;
            start_jobs(node.clone(), "gone2", PROMPT).await?;
            node.get(BATCHES)
                .key("gone/batch")
                .start(&Batch { tenant: "gone".into(), prompt: "secret".into(), count: 99 })
                .await?;
            tokio::time::sleep(3 * SECOND).await;
            assert!(backup(&node).await?.contains("secret"));
            erase(&node, "gone").await?;
            assert_eq!(await_jobs(node.clone(), "gone2").await?, JOBS * PRICE);
            assert_eq!(node.get(ITEMS).matching(Filter::new()).count().await?, 0);
            assert_eq!(node.get(SESSIONS).keys("gone/").take(1).await?, [""; 0]);
            assert!(!backup(&node).await?.contains("secret"));
            held_permits(node).await
        };
        assert_eq!(nodes.on("n1", test).await??, 0);
        Ok(())
    });
}

#[tier::slow]
#[test]
fn the_events_of_a_job_with_a_large_result_end_with_it() {
    sim::run(0..1, |world| async move {
        let nodes = world.start(1, |node| start(node, Mock::default())).await?;
        let test = |node: Arc<Node>| async move {
            let send = async |request: axum::http::request::Builder, body: &'static str| {
                let request = request.header("content-type", "application/json").body(Body::from(body))?;
                let response = agents::http::routes(Node::clone(&node)).call(request).await?;
                sim::Result::Ok(String::from_utf8(to_bytes(response.into_body(), 1 << 20).await?.into())?)
            };
            assert_eq!(send(Request::post("/acme"), "10").await?, "10");
            assert_eq!(send(Request::put("/acme/jobs/1"), "just @download").await?, "true");
            let events = send(Request::get("/acme/jobs/1/events"), "").await?;
            assert_eq!(
                [events.matches("event: token").count(), events.matches("event: ended").count()],
                [4, 2]
            );
            assert_eq!(send(Request::get("/acme"), "").await?, "6");
            assert!(send(Request::delete("/acme%2F1"), "").await?.contains("without a slash"));
            Ok(())
        };
        nodes.on("n1", test).await?
    });
}

/// One handle for the nodes, and one for the test.
fn mock() -> (Mock, Mock) {
    let mock = Mock::default();
    (mock.clone(), mock)
}

fn tool_calls(mock: &Mock) -> Vec<(String, u64)> {
    mock.books().tools.iter().map(|(tool, keys)| (tool.clone(), keys.len() as u64)).collect()
}

async fn backup(node: &Node) -> sim::Result<String> {
    let (mut backup, mut bytes) = (node.store().backup().await?, Vec::new());
    while let Some(chunk) = backup.chunk().await? {
        bytes.extend(chunk);
    }
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}
