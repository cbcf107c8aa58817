//! `Routes` forwards the methods that have a default too, which the suite of `Dispatch` cannot see.

use std::sync::{Arc, Mutex};
use std::task::Waker;
use std::time::Duration;

use bytes::Bytes;
use netcore::{
    Accepted, Call, Dispatch, Incarnation, Node, NodeId, Peer, Refusal, Responder, Role, Routes, ServerName,
};

#[tokio::test]
async fn every_method_reaches_the_dispatch_of_its_name() {
    let [replaced, named, fallback] =
        ["a", "b", "c"].map(|down| Arc::new(Spy { down, seen: Mutex::default() }));
    let name = ServerName::system("layer").unwrap();
    let routes = Routes::new()
        .route(name.clone(), replaced)
        .fallback(fallback.clone())
        .route(name.clone(), named.clone());
    let node =
        Node { id: "a".parse().unwrap(), address: "a:1".parse().unwrap(), incarnation: Incarnation(0) };
    let from = Arc::new(Peer { node, role: Role::Node });
    for (server, spy) in [(name, named), (ServerName::new("layer").unwrap(), fallback)] {
        routes.cast(&from, &server, Bytes::new()).unwrap();
        routes.casts(&from, &server, &[Bytes::new()]);
        routes.wake_with_room(&server, &Bytes::new(), Waker::noop());
        drop(Call::local(Duration::MAX, |responder| routes.call(&from, &server, Bytes::new(), responder)));
        assert_eq!(*spy.seen.lock().unwrap(), ["cast", "casts", "wake_with_room", "call"]);
    }
    assert_eq!(["a", "b", "c"].map(|id| routes.is_down(&id.parse().unwrap())), [false, true, true]);
}

struct Spy {
    down: &'static str,
    seen: Mutex<Vec<&'static str>>,
}

impl Dispatch for Spy {
    fn cast(&self, _: &Arc<Peer>, _: &ServerName, _: Bytes) -> Result<(), Refusal> {
        self.seen.lock().unwrap().push("cast");
        Ok(())
    }

    fn casts(&self, _: &Arc<Peer>, _: &ServerName, _: &[Bytes]) -> Accepted {
        self.seen.lock().unwrap().push("casts");
        Accepted::default()
    }

    fn wake_with_room(&self, _: &ServerName, _: &Bytes, _: &Waker) {
        self.seen.lock().unwrap().push("wake_with_room");
    }

    fn is_down(&self, node: &NodeId) -> bool {
        node.as_str() == self.down
    }

    fn call(&self, _: &Arc<Peer>, _: &ServerName, _: Bytes, _: Responder) {
        self.seen.lock().unwrap().push("call");
    }
}
