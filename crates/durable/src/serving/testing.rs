//! Real leaders of two shards on one node, for tests that look into their state.

use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use genserver::System;
use keyed::Key;
use shards::{Application, Broken, Host, Leadership, Serving, ShardId};

use super::start;
use crate::client::Client;
use crate::client::caller::Caller;
use crate::decoders::node::{self, Alone, DATA_DIR};
use crate::leader::Leader;
use crate::node::Node;
use crate::registers;
use crate::sync::locked;

struct Captured(Arc<Node>, Mutex<Vec<Arc<Leader>>>);

impl Application for Captured {
    fn kinds(&self) -> Vec<String> {
        Vec::new()
    }

    fn lead(&self, leadership: Leadership) -> Result<Arc<dyn Serving>, Broken> {
        let leader = start(Arc::clone(&self.0), leadership)?;
        locked(&self.1).push(Arc::clone(&leader));
        Ok(leader)
    }
}

/// Runs a test with the leader of shard 0.
pub(crate) fn with_leader(test: impl AsyncFnOnce(&Arc<Leader>, Caller)) {
    node::run(async |kernel| {
        let system = System::new(Arc::new(kernel.clone()), genserver::Config::default());
        let (client, net) = (Client::new(system.clone(), Arc::new(Alone)), Arc::new(kernel.clone()));
        let host = Host::new(net, Arc::clone(&client.router), Arc::new(Alone), Some(Path::new(DATA_DIR)));
        kernel.serve(host.dispatch());
        let node = Node::new(Arc::clone(&client), groups::Groups::new(system), registers::kind());
        let (leaders, caller) = (Arc::new(Captured(Arc::new(node), Mutex::default())), Caller(client));
        host.open(node::settings(2), Arc::clone(&leaders) as _).await.unwrap();
        caller.ready(Duration::from_secs(10)).await.unwrap();
        let leader = locked(&leaders.1).iter().find(|leader| leader.term.shard == 0).cloned();
        test(&leader.unwrap(), caller).await;
        host.shutdown().await;
    });
}

/// Declares a kind, and lets it run without the store's verdict.
pub(crate) fn run_kind(leader: &Leader, name: &str, kind: Arc<dyn crate::kind::AnyKind>) {
    leader.node.add_kind(name, kind).unwrap();
    let program = leader.node.watch_program().borrow().clone();
    leader.node.admit(&program);
}

/// A key of this kind in this shard.
pub(crate) fn key_in(leader: &Leader, shard: ShardId, kind: &str) -> Key {
    let mut keys = (0..100).map(|number| Key::new(kind, &number.to_string()).unwrap());
    keys.find(|key| leader.term.store.shard_of(key.as_str()) == shard).unwrap()
}
