//! One node: both layers on one net.

use std::error::Error;
use std::sync::Arc;

use genserver::{Cx, GenServer, HandleCall, Outcome, ReplyTo, Request, System, Wire};
use gossip::{Gossip, MemoryStore};
use netcore::{Address, Routes};
use serde::{Deserialize, Serialize};

use crate::pipes::Network;

pub(crate) struct Stack {
    pub(crate) gossip: Gossip,
    pub(crate) system: System,
}

impl Stack {
    pub(crate) async fn start(network: &Network, name: &str) -> Result<Self, Box<dyn Error>> {
        let net = network.node(name.parse()?, Address::new(name, 1)?);
        let config = gossip::Config::builder().ring("shop".parse()?).build()?;
        let gossip = Gossip::start(net.clone(), config, Arc::new(MemoryStore::new())).await?;
        let system = System::new(net.clone(), genserver::Config::default());
        let routes =
            Routes::new().route(gossip::server_name(), gossip.dispatch()).fallback(system.dispatch());
        net.serve(Arc::new(routes));
        system.spawn("greeter", Greeter(name.to_owned())).await?;
        Ok(Self { gossip, system })
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Greet;

impl Request for Greet {
    type Reply = String;
}

impl Wire for Greet {
    const TAG: &'static str = "greet";
}

pub(crate) struct Greeter(String);

impl GenServer for Greeter {
    fn routes(routes: &mut genserver::Routes<Self>) {
        routes.call::<Greet>();
    }
}

impl HandleCall<Greet> for Greeter {
    async fn call(&mut self, _: Greet, reply: ReplyTo<String>, _cx: &mut Cx<Self>) -> Outcome {
        reply.send(format!("hello from {}", self.0))
    }
}
