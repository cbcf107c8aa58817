//! Nodes restarted one after the other, as an upgrade does, while callers call.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use clusterluck::Client;
use clusterluck::netkernel::Cookie;
use rustix::process::Signal;
use serde_json::Value;
use tokio::task::JoinSet;

use crate::echo::{self, Echo, Say};
use crate::support::{Node, Place, eventually, in_time, pace, sized};

/// Calls the owner of a key or, where that cannot be asked, the next that holds it: says who owns it, and who answered.
pub(crate) async fn call(client: &Client, key: &str) -> Result<(String, String), String> {
    let owner = client.ring().owner(key.as_bytes()).unwrap().id.to_string();
    let request = Say { text: key.to_owned() };
    let call = client.call_holder::<Echo, _>(key.as_bytes(), 3, echo::NAME, request).idempotent();
    match call.timeout(3 * ATTEMPT).await {
        Ok(heard) if heard.text == key => Ok((owner, heard.node)),
        Ok(heard) => Err(format!("{key} was asked, and answered was {heard:?}")),
        Err(error) => Err(error.to_string()),
    }
}

/// Where every point of the ring is, as a node sees it.
async fn ring(node: &Node<'_>) -> Value {
    node.data(&["inspect"]).await["tree"].clone()
}

async fn all_alive(nodes: &[Node<'_>]) {
    for node in nodes {
        eventually("it sees all others up", async || {
            let members = node.data(&["members"]).await;
            let members = members.as_array().unwrap();
            members.len() == nodes.len()
                && members.iter().all(|member| member["status"] == "member" && member["liveness"] == "alive")
        })
        .await;
    }
}

#[tier::slow]
#[tokio::test]
async fn a_rolling_restart_under_load_moves_no_key_and_loses_no_call() {
    let count: usize = sized(4, 20);
    let place = Place::new();
    let data = |at: usize| place.path().join(format!("data{at}")).display().to_string();
    let mut nodes: Vec<Node<'_>> = Vec::new();
    for at in 0..count {
        let mut more = vec!["--data-dir".to_owned(), data(at)];
        if let Some(last) = nodes.last() {
            more.extend(["--meet".to_owned(), format!("127.0.0.1:{}", last.port)]);
        }
        nodes.push(place.node(&format!("n{at}"), &more.iter().map(String::as_str).collect::<Vec<_>>()).await);
    }
    all_alive(&nodes).await;
    let before = ring(&nodes[0]).await;

    let mut builder = Client::builder().cookie(Cookie::read_file(place.cookie()).unwrap());
    for node in &nodes {
        builder = builder.seed(format!("127.0.0.1:{}", node.port));
    }
    let client = in_time(builder.connect()).await.unwrap();
    in_time(client.until(|ring| ring.len() == count)).await.unwrap();
    let stop = Arc::new(AtomicBool::new(false));
    let (caller, stopped) = (client.clone(), Arc::clone(&stop));
    let mut load = JoinSet::new();
    load.spawn(async move {
        let mut answers = Vec::new();
        let mut pace = pace(3);
        while !stopped.load(Ordering::Relaxed) {
            pace.tick().await;
            let key = answers.len().to_string();
            answers.push(call(&caller, &key).await);
        }
        answers
    });

    for at in 0..count {
        let node = nodes.remove(at);
        let port = node.port.clone();
        node.signal(Signal::TERM);
        let (in_order, log) = node.ended().await;
        assert!(in_order, "{log}");
        nodes.insert(at, place.node_at(&format!("n{at}"), &port, &["--data-dir", &data(at)]).await);
        all_alive(&nodes).await;
    }
    stop.store(true, Ordering::Relaxed);
    let answers = in_time(load.join_next()).await.unwrap().unwrap();
    let lost: Vec<_> = answers.iter().filter_map(|answer| answer.as_ref().err()).collect();
    assert!(lost.is_empty(), "{} of {} calls were lost: {:?}", lost.len(), answers.len(), lost.first());
    let by_replica = answers.iter().flatten().filter(|(owner, by)| owner != by).count();
    assert!(by_replica > 0, "no call of {} met a node that was away", answers.len());
    for node in &nodes {
        assert_eq!(ring(node).await, before, "`{}` places keys otherwise than before", node.id);
    }
    client.shutdown(ATTEMPT).await;
}

/// How long one node may take to answer before the next is asked.
const ATTEMPT: Duration = Duration::from_secs(5);
