//! A trace goes with a message to the holder of its key, as it does to any server.

use clusterluck::Client;
use clusterluck::Wire;
use clusterluck::genserver::trace::{self, TraceContext};
use clusterluck::genserver::{Cx, GenServer, HandleCall, Outcome, ReplyTo, Routes};
use clusterluck::netkernel::MemoryNetwork;
use serde::{Deserialize, Serialize};

use crate::common::{cookie, node, ring_of};

/// Answers which trace it was called in, as the header `traceparent` has it.
#[derive(Serialize, Deserialize, Wire)]
pub(crate) struct Witness;

#[derive(Clone, Serialize, Deserialize, Wire)]
#[wire(reply = Option<String>)]
pub(crate) struct Which;

impl GenServer for Witness {
    fn routes(routes: &mut Routes<Self>) {
        routes.call::<Which>();
    }
}

impl HandleCall<Which> for Witness {
    async fn call(&mut self, _: Which, reply: ReplyTo<Option<String>>, _: &mut Cx<Self>) -> Outcome {
        reply.send(trace::current().map(|context| context.to_string()))
    }
}

#[tokio::test(start_paused = true)]
async fn keyed_servers_and_holders_are_called_in_the_trace_of_their_caller() {
    let network = MemoryNetwork::new();
    let nodes = ring_of(&network, 3).await;
    for node in &nodes {
        node.spawn_keyed("witnesses", |_: &str| Witness).unwrap();
        node.spawn("witness", Witness).await.unwrap();
    }
    let client = Client::builder().cookie(cookie(false)).transport(network.host("client"));
    let client = client.seed(nodes[0].address().to_string()).connect().await.unwrap();
    let request = TraceContext::new([0x4b; 16], [0xb7; 8], 1);
    let expected = request.map(|request| request.to_string());
    for key in 0..16 {
        let key = format!("user:{key}");
        // The first call waits until its server has started.
        for keyed in [nodes[0].keyed::<Witness>("witnesses"), client.keyed("witnesses")] {
            let seen = trace::run(request, keyed.key(&key).call(Which)).await;
            assert_eq!(seen.unwrap(), expected, "{key}");
        }
        let call = nodes[0].call_holder::<Witness, _>(key.as_bytes(), 2, "witness", Which);
        assert_eq!(trace::run(request, call).await.unwrap(), expected, "{key}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_call_that_waits_for_the_news_of_its_caller_keeps_its_trace() {
    let network = MemoryNetwork::new();
    let nodes = ring_of(&network, 2).await;
    nodes[1].spawn("witness", Witness).await.unwrap();
    let late = node(&network, "late").await;
    late.meet(nodes[0].address().to_string()).await.unwrap();
    late.gossip().watch().until(|view| view.member(&nodes[1].id()).is_some()).await.unwrap();
    assert!(nodes[1].view().member(&late.id()).is_none(), "the news is on its way");

    let request = TraceContext::new([0x4b; 16], [0xb7; 8], 1);
    let witness = late.addr::<Witness>(&nodes[1].id(), "witness");
    let seen = trace::run(request, witness.call(Which)).await.unwrap();
    assert_eq!(seen, request.map(|request| request.to_string()));
}
