//! The suite of `Net` finds a net that does one thing wrong.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use netcore::testing::{self, LocalMesh, Recorder};
use netcore::{
    Address, BoxFuture, Call, CallError, ConnectError, Incarnation, Net, Node, NodeId, Opening,
    PeerEventSender, PeerEvents, PeerState, PeerStatus, Refusal, SendError, ServerName, Stage,
};
use tokio::task::JoinSet;

use crate::pipes::Network;

#[derive(Debug, Clone, Copy, PartialEq)]
enum Fault {
    None,
    NoEvents,
    NoPeers,
    NoRoles,
    LosesCasts,
    RepeatsCasts,
    DropsWhenFull,
    LazyCalls,
    NoDeadline,
    NoCancellation,
    FlattensRefusals,
    DeniesSending,
    LosesStreams,
    DialsAnyone,
    NeverDisconnects,
    OneWay,
    DialsWithoutSession,
    NeverDrains,
}

#[tokio::test(start_paused = true)]
async fn a_net_with_one_fault_is_found() {
    conforms(Fault::None).await;
    let mut missed = Vec::new();
    for (fault, expected) in [
        (Fault::NoEvents, "both ends emit Up"),
        (Fault::NoPeers, "must list a peer"),
        (Fault::NoRoles, "role"),
        (Fault::LosesCasts, "every cast arrives"),
        (Fault::RepeatsCasts, "repeated"),
        (Fault::DropsWhenFull, "a full mailbox was not reported"),
        (Fault::LazyCalls, "before they are awaited"),
        (Fault::NoDeadline, "deadline"),
        (Fault::NoCancellation, "was cancelled"),
        (Fault::FlattensRefusals, "a refusal must arrive unchanged"),
        (Fault::DeniesSending, "may have been executed"),
        (Fault::LosesStreams, "its end of the stream"),
        (Fault::DialsAnyone, "a dial must check the node"),
        (Fault::NeverDisconnects, "both ends emit Down"),
        (Fault::OneWay, "in both directions"),
        (Fault::DialsWithoutSession, "a dial must leave a session"),
        (Fault::NeverDrains, "queued casts arrive"),
    ] {
        let mut task = JoinSet::new();
        task.spawn(conforms(fault));
        match task.join_next().await.unwrap() {
            Ok(()) => missed.push(fault),
            Err(failed) => assert!(failed.to_string().contains(expected), "{fault:?}: {failed}"),
        }
    }
    assert_eq!(missed, []);
}

async fn conforms(fault: Fault) {
    let (mesh, pipes) = (LocalMesh::new(), Network::default());
    let node = |name: &str, recorder: Arc<Recorder>| {
        // Only the pipes have a queue to drain.
        let net: Arc<dyn Net> = if fault == Fault::NeverDrains {
            let net = pipes.node(name.parse().unwrap(), Address::new(name, 1).unwrap());
            net.serve(recorder);
            net
        } else {
            Arc::new(mesh.node(name.parse().unwrap(), recorder))
        };
        Broken { net, fault, silent: PeerEventSender::new(), detached: Mutex::default() }
    };
    let at_b = Arc::new(Recorder::default());
    testing::net(&node("a", Arc::default()), &node("b", at_b.clone()), &at_b).await;
}

#[derive(Debug)]
struct Broken {
    net: Arc<dyn Net>,
    fault: Fault,
    silent: PeerEventSender,
    detached: Mutex<JoinSet<()>>,
}

impl Net for Broken {
    fn local(&self) -> Node {
        self.net.local()
    }

    fn set_incarnation(&self, incarnation: Incarnation) {
        self.net.set_incarnation(incarnation);
    }

    fn try_cast(&self, to: &NodeId, server: &ServerName, body: Bytes) -> Result<(), SendError> {
        if self.fault == Fault::OneWay && to.as_str() == "a" {
            return Err(SendError::NotConnected { node: to.clone(), body });
        }
        match self.net.try_cast(to, server, body) {
            Err(SendError::Busy { .. }) if self.fault == Fault::DropsWhenFull => Ok(()),
            sent => sent,
        }
    }

    fn cast<'a>(
        &'a self,
        to: &'a NodeId,
        server: &'a ServerName,
        body: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<(), SendError>> {
        match self.fault {
            Fault::LosesCasts if body.is_empty() => return Box::pin(async { Ok(()) }),
            Fault::RepeatsCasts => self.net.try_cast(to, server, body.clone()).unwrap(),
            _ => {}
        }
        self.net.cast(to, server, body, timeout)
    }

    fn call(&self, to: &NodeId, server: &ServerName, body: Bytes, timeout: Duration) -> Call {
        let (net, to, server) = (Arc::clone(&self.net), to.clone(), server.clone());
        let start = move |timeout| net.call(&to, &server, body, timeout);
        match self.fault {
            Fault::LazyCalls => Call::from_future(async move { start(timeout).await }),
            Fault::NoDeadline => start(Duration::MAX),
            Fault::NoCancellation => {
                let (sender, call) = Call::channel(timeout, || Stage::Sent);
                let inner = start(timeout);
                self.detached.lock().unwrap().spawn(async move { sender.send(inner.await) });
                call
            }
            fault => {
                let call = start(timeout);
                Call::from_future(async move {
                    call.await.map_err(|error| match (fault, error) {
                        (Fault::FlattensRefusals, CallError::Refused(_)) => Refusal::NoProc.into(),
                        (Fault::DeniesSending, CallError::Timeout { .. }) => {
                            CallError::Timeout { stage: Stage::Queued }
                        }
                        (_, error) => error,
                    })
                })
            }
        }
    }

    fn open(&self, to: &NodeId, server: &ServerName, body: Bytes, timeout: Duration) -> Opening {
        let opening = self.net.open(to, server, body, timeout);
        let keeps = self.fault != Fault::LosesStreams;
        Opening::from_future(
            async move { opening.await.map(|(body, stream)| (body, stream.filter(|_| keeps))) },
        )
    }

    fn ping<'a>(&'a self, to: &'a NodeId, timeout: Duration) -> BoxFuture<'a, Result<Duration, CallError>> {
        self.net.ping(to, timeout)
    }

    fn connect(&self, id: &NodeId, address: &Address) {
        self.net.connect(id, address);
    }

    fn dial<'a>(
        &'a self,
        address: &'a Address,
        expected: Option<&'a NodeId>,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<Node, ConnectError>> {
        Box::pin(async move {
            let is_new = self.net.peers().is_empty();
            let expected = expected.filter(|_| self.fault != Fault::DialsAnyone);
            let node = self.net.dial(address, expected, timeout).await?;
            if is_new && self.fault == Fault::DialsWithoutSession {
                self.net.disconnect(&node.id, false);
            }
            Ok(node)
        })
    }

    fn disconnect(&self, id: &NodeId, drain: bool) {
        if self.fault != Fault::NeverDisconnects {
            self.net.disconnect(id, drain && self.fault != Fault::NeverDrains);
        }
    }

    fn peers(&self) -> Vec<PeerStatus> {
        let peers = self.net.peers();
        match self.fault {
            Fault::NoPeers => Vec::new(),
            Fault::NoRoles => {
                peers.into_iter().map(|peer| PeerStatus::new(peer.id, PeerState::Connected)).collect()
            }
            _ => peers,
        }
    }

    fn events(&self) -> PeerEvents {
        if self.fault == Fault::NoEvents { self.silent.subscribe() } else { self.net.events() }
    }
}
