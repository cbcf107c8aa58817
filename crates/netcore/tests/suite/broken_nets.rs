//! The suite of `Net` finds a net that does one thing wrong.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use netcore::testing::{self, LocalMesh, LocalNet, Recorder};
use netcore::{
    Address, BoxFuture, Call, CallError, ConnectError, Incarnation, Net, Node, NodeId, Opening,
    PeerEventSender, PeerEvents, PeerState, PeerStatus, Refusal, SendError, ServerName, Stage,
};
use tokio::task::JoinSet;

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
}

#[tokio::test(start_paused = true)]
async fn a_net_with_one_fault_is_found() {
    conforms(Fault::None).await;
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
    ] {
        let mut task = JoinSet::new();
        task.spawn(conforms(fault));
        let failed = task.join_next().await.unwrap().expect_err(expected).to_string();
        assert!(failed.contains(expected), "{fault:?}: {failed}");
    }
}

async fn conforms(fault: Fault) {
    let mesh = LocalMesh::new();
    let at_b = Arc::new(Recorder::default());
    let net = Arc::new(mesh.node("a".parse().unwrap(), Arc::new(Recorder::default())));
    let a = Broken { net, fault, silent: PeerEventSender::new(), detached: Mutex::default() };
    testing::net(&a, &mesh.node("b".parse().unwrap(), at_b.clone()), &at_b).await;
}

#[derive(Debug)]
struct Broken {
    net: Arc<LocalNet>,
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
        self.net.dial(address, expected.filter(|_| self.fault != Fault::DialsAnyone), timeout)
    }

    fn disconnect(&self, id: &NodeId, drain: bool) {
        if self.fault != Fault::NeverDisconnects {
            self.net.disconnect(id, drain);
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
