//! One call to whoever holds a key: whom it asks, and how it gets over the death of a node.

use std::time::Duration;

use clusterluck::Wire;
use clusterluck::genserver::{Cx, GenServer, HandleCall, Outcome, ReplyTo, Routes};
use clusterluck::gossip::{Member, View};
use clusterluck::netkernel::{Executed, MemoryNetwork};
use clusterluck::{Client, Cluster, HolderCallError};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::common::{self, Echo, SECOND, Say, builder, cookie, node, ring_of, serve_echo};

/// A call to a node that has died ends this soon after its connection broke.
const SOON: Duration = Duration::from_millis(50);

/// Takes calls, and answers none.
pub(crate) struct Silent;

#[derive(Debug, Clone, Serialize, Deserialize, Wire)]
#[wire(reply = ())]
pub(crate) struct Ask;

impl GenServer for Silent {
    fn routes(routes: &mut Routes<Self>) {
        routes.call::<Ask>();
    }
}

impl HandleCall<Ask> for Silent {
    async fn call(&mut self, _: Ask, _reply: ReplyTo<()>, _: &mut Cx<Self>) -> Outcome {
        std::future::pending().await
    }
}

fn name(node: &Cluster) -> String {
    node.id().to_string()
}

pub(crate) async fn client(network: &MemoryNetwork, seed: &Cluster) -> Client {
    let builder = Client::builder().cookie(cookie(false)).transport(network.host("client"));
    builder.seed(seed.address().to_string()).connect().await.unwrap()
}

/// A key that the node owns.
pub(crate) fn key_of(owner: &Cluster) -> String {
    let owns = |key: &String| owner.view().ring().owner(key.as_bytes()).unwrap().id == owner.id();
    (0..).map(|number| format!("user:{number}")).find(owns).unwrap()
}

#[tokio::test(start_paused = true)]
async fn the_next_holder_answers_for_a_node_that_has_died() {
    let network = MemoryNetwork::new();
    let mut nodes = ring_of(&network, 4).await;
    serve_echo(&nodes).await;
    let client = client(&network, &nodes[0]).await;
    let owner = nodes.pop().unwrap();
    let (owner_name, key) = (name(&owner), key_of(&owner));
    let says = || Say(key.clone());
    let by_member = async || nodes[0].call_holder::<Echo, _>(key.as_bytes(), 3, "echo", says()).await;
    let by_client = async || client.call_holder::<Echo, _>(key.as_bytes(), 3, "echo", says()).await;
    let answer = (owner_name.clone(), key.clone());
    assert_eq!((by_member().await, by_client().await), (Ok(answer.clone()), Ok(answer)));

    tokio::time::sleep(SECOND).await;
    drop(owner);
    let killed = Instant::now();
    while killed.elapsed() < 10 * SECOND {
        let begun = Instant::now();
        for answered in [by_member().await, by_client().await] {
            match answered {
                Ok((by, _)) => assert_ne!(by, owner_name),
                // It was under way when the connection broke.
                Err(error) => {
                    assert!(error.executed() == Executed::Maybe && killed.elapsed() < SOON, "{error}");
                }
            }
        }
        assert!(begun.elapsed() < SOON, "{:?}", begun.elapsed());
        tokio::time::sleep(SECOND / 100).await;
    }
}

/// It has no session with anybody yet but the member whose ring it follows.
#[tokio::test(start_paused = true)]
async fn a_client_that_comes_after_the_owners_death_finds_the_next_holder() {
    let network = MemoryNetwork::new();
    let mut nodes = ring_of(&network, 4).await;
    serve_echo(&nodes).await;
    let owner = nodes.pop().unwrap();
    let (owner_name, key) = (name(&owner), key_of(&owner));
    drop(owner);
    let begun = Instant::now();
    for node in &nodes {
        let client = client(&network, node).await;
        let called = client.call_holder::<Echo, _>(key.as_bytes(), 3, "echo", Say("who?".into())).await;
        assert_ne!(called.unwrap().0, owner_name);
    }
    assert!(begun.elapsed() < 3 * SOON, "{:?}", begun.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_node_that_was_removed_has_nobody_to_ask() {
    let network = MemoryNetwork::new();
    let nodes = ring_of(&network, 2).await;
    serve_echo(&nodes).await;
    nodes[0].gossip().remove(&nodes[1].id(), false).await.unwrap();
    let removed = nodes[1].gossip().watch().until(|view| view.ring_name().is_none()).await;
    removed.expect("the node runs");
    let error = nodes[1].call_holder::<Echo, _>(b"k", 3, "echo", Say("?".into())).await.unwrap_err();
    assert_eq!((&error, error.executed()), (&HolderCallError::NoHolder, Executed::No));
    assert!(error.to_string().contains("the ring is empty"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn an_error_names_each_holder_that_was_asked() {
    let network = MemoryNetwork::new();
    let nodes = ring_of(&network, 3).await;
    let call = |count| nodes[0].call_holder::<Echo, _>(b"k", count, "nobody", Say("?".into()));
    let error = call(3).await.unwrap_err();
    assert_eq!(error.executed(), Executed::No);
    for node in &nodes {
        assert!(
            error.to_string().contains(&format!("no server `nobody` on node `{}`", node.id())),
            "{error}"
        );
    }
    // The owner is always one of them.
    let HolderCallError::Unanswered { tried } = call(0).await.unwrap_err() else {
        panic!("the ring has members")
    };
    assert_eq!(tried.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn only_an_idempotent_request_is_sent_again_after_it_may_have_been_carried_out() {
    let network = MemoryNetwork::new();
    let nodes = ring_of(&network, 3).await;
    for node in &nodes {
        node.spawn("silent", Silent).await.unwrap();
    }
    for (idempotent, asked) in [(false, 1), (true, 3)] {
        let call = nodes[0].call_holder::<Silent, _>(b"k", 3, "silent", Ask).timeout(3 * SECOND);
        let begun = Instant::now();
        let error = if idempotent { call.idempotent().await } else { call.await }.unwrap_err();
        assert_eq!((begun.elapsed().as_secs(), error.executed()), (3, Executed::Maybe));
        let HolderCallError::Unanswered { tried } = error else { panic!("the ring has members") };
        assert_eq!(tried.len(), asked);
    }
    // However long it may take.
    let call = nodes[0].call_holder::<Silent, _>(b"k", 3, "silent", Ask).timeout(Duration::MAX);
    assert!(tokio::time::timeout(SECOND, call.into_future()).await.is_err());
}

/// Its keys stay its own, and whoever asked others in the meantime asks it again.
#[tokio::test(start_paused = true)]
async fn a_node_that_comes_back_is_asked_again() {
    let network = MemoryNetwork::new();
    let folder = tempfile::tempdir().unwrap();
    let first = node(&network, "first").await;
    let stored = || builder(&network, "stored").data_dir(folder.path()).listen("stored:9");
    let owner = stored().start().await.unwrap();
    owner.meet(first.address().to_string()).await.unwrap();
    common::agree(&[first.clone(), owner.clone()], 2).await;
    let (id, key) = (owner.id(), key_of(&owner));
    serve_echo(&[first.clone(), owner.clone()]).await;
    let asked = async || first.call_holder::<Echo, _>(key.as_bytes(), 2, "echo", Say("who?".into())).await;
    assert_eq!(asked().await.unwrap().0, "stored");
    owner.shutdown(SECOND).await;
    drop(owner);
    assert_eq!(asked().await.unwrap().0, "first");

    let owner = stored().start().await.unwrap();
    serve_echo(std::slice::from_ref(&owner)).await;
    let is_up = |view: &View| view.member(&id).is_some_and(Member::is_up);
    first.gossip().watch().until(is_up).await.unwrap();
    assert_eq!(asked().await.unwrap().0, "stored");
}
