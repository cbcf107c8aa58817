//! Passes arbitrary messages to keyed servers, for the tests here and for the fuzz target.
#![expect(clippy::unwrap_used, reason = "test support fails by panicking")]

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use genserver::{Cx, GenServer, HandleCall, Outcome, ReplyTo, Request, Routes, System, Wire};
use keyed::{Kind, Members, Placement, PlacementId, Servers};
use netkernel::{Address, Config, Kernel, MemoryNetwork, Net, NodeId, Noise};
use serde::{Deserialize, Serialize};

/// Sends the messages, which `|` separates, to a new node. The node must keep serving. Returns whether it answered all.
pub(crate) fn inbox(messages: &[u8]) -> bool {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    runtime.unwrap().block_on(async {
        let (here, cookie) = (NodeId::new("here").unwrap(), "0".repeat(64).parse().unwrap());
        let config =
            Config::builder(here.clone(), Noise::new(&cookie)).listen(Address::new("here", 0).unwrap());
        let kernel = Kernel::bind(config.transport(MemoryNetwork::new().host("here")).build().unwrap());
        let kernel = kernel.await.unwrap();
        let servers = Servers::new(System::new(Arc::new(kernel.clone()), genserver::Config::default()), 1);
        kernel.serve(Arc::new(servers.clone()));
        let echoes = servers.spawn("echoes", Kind::new(|_| Echo)).unwrap();
        servers.place(Members { placement: Arc::new(Sole(here.clone())), present: [here.clone()].into() });
        echoes.key("a").call(Echo).await.unwrap();

        let mut are_answered = true;
        for message in messages.split(|byte| *byte == b'|').map(Bytes::copy_from_slice) {
            let call = kernel.call(&here, &keyed::server_name(), message, Duration::from_secs(5));
            are_answered &= call.await.is_ok();
        }
        echoes.key("a key that no message names").call(Echo).await.unwrap();
        kernel.shutdown(Duration::ZERO).await;
        are_answered
    })
}

/// One member owns every key.
struct Sole(NodeId);

impl Placement for Sole {
    fn id(&self) -> PlacementId {
        PlacementId([1; 32])
    }

    fn owner(&self, _name: &str) -> Option<&NodeId> {
        Some(&self.0)
    }

    fn includes(&self, node: &NodeId) -> bool {
        *node == self.0
    }
}

/// A server, and its only message.
#[derive(Serialize, Deserialize)]
struct Echo;

impl Wire for Echo {
    const TAG: &'static str = "echo";
}

impl Request for Echo {
    type Reply = ();
}

impl GenServer for Echo {
    fn routes(routes: &mut Routes<Self>) {
        routes.call::<Self>();
    }
}

impl HandleCall<Self> for Echo {
    async fn call(&mut self, _: Self, reply: ReplyTo<()>, _: &mut Cx<Self>) -> Outcome {
        reply.send(())
    }
}
