//! Watching servers and nodes.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use netcore::{Incarnation, Net, NodeId, PeerEvent, Role};
use tokio::sync::oneshot;

use crate::address::{Addr, LocalAddr};
use crate::attach::Attachment;
use crate::envelope::{InfoOf, seal};
use crate::exit::Exit;
use crate::pid::Pid;
use crate::process::{AnyProcess, Process};
use crate::remote::monitors::ServerKey;
use crate::server::GenServer;
use crate::system::System;

/// A system message to a server.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum Info {
    /// A [monitored](crate::Cx::monitor) server has ended, or is unreachable.
    Down(Down),
    /// A node connected. Requires [`Cx::watch_nodes`](crate::Cx::watch_nodes).
    NodeUp {
        /// Its id.
        node: NodeId,
        /// Its incarnation.
        incarnation: Incarnation,
    },
    /// A node disconnected. Requires [`Cx::watch_nodes`](crate::Cx::watch_nodes).
    NodeDown {
        /// Its id.
        node: NodeId,
        /// Its incarnation.
        incarnation: Incarnation,
    },
    /// An [attached](crate::Cx::attach_stream) stream has ended, and all its items were handled.
    StreamEnded(Attachment),
}

/// A monitor's notification.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Down {
    /// The reference that [`Cx::monitor`](crate::Cx::monitor) returned.
    pub monitor: MonitorRef,
    /// The server; `None` if the monitor never reached one.
    pub pid: Option<Pid>,
    /// The reason.
    pub reason: DownReason,
}

/// Why a monitor ended.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DownReason {
    /// The server ended.
    #[error("{0}")]
    Exited(Exit),
    /// There was no such server when the monitor was set up.
    #[error("there is no such server")]
    NoProc,
    /// There is no session with its node, or that node is at its monitor limit. The server may still be running.
    #[error("there is no connection to its node")]
    NoConnection,
}

/// One monitor of a server.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct MonitorRef(pub(crate) u64);

/// A target of a monitor: a [`LocalAddr`], an [`Addr`], a [`Recipient`](crate::Recipient) or a [`ReplyRecipient`](crate::ReplyRecipient).
pub trait Watch: sealed::Sealed {
    #[doc(hidden)]
    fn subject(&self) -> Subject;
}

pub(crate) mod sealed {
    pub trait Sealed {}
    impl<S: super::GenServer> Sealed for super::LocalAddr<S> {}
    impl<S: super::GenServer> Sealed for super::Addr<S> {}
}

impl<S: GenServer> Watch for LocalAddr<S> {
    fn subject(&self) -> Subject {
        Subject(Place::Here(self.process()))
    }
}

impl<S: GenServer> Watch for Addr<S> {
    fn subject(&self) -> Subject {
        Subject(self.place())
    }
}

/// A monitored server.
#[derive(Clone)]
#[doc(hidden)]
pub struct Subject(pub(crate) Place);

impl std::fmt::Debug for Subject {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("Subject")
    }
}

#[derive(Clone)]
pub(crate) enum Place {
    Here(Arc<dyn AnyProcess>),
    There { node: NodeId, server: ServerKey },
    Nowhere,
}

/// A subscriber to a server's exit.
pub(crate) enum Watcher {
    /// A server of this system.
    Server(Weak<dyn AnyProcess>),
    /// A task that awaits the exit.
    Waiting(oneshot::Sender<Exit>),
    /// A server of another node, by the number of its monitor there.
    Remote { node: NodeId, monitor: u64 },
}

impl Watcher {
    pub(crate) fn tell(self, system: &System, number: u64, pid: &Pid, exit: &Exit) {
        match self {
            Self::Server(watcher) => {
                if let Some(watcher) = watcher.upgrade() {
                    watcher.tell(down(number, Some(pid.clone()), DownReason::Exited(exit.clone())));
                }
            }
            Self::Waiting(waiting) => {
                let _gone = waiting.send(exit.clone());
            }
            Self::Remote { node, monitor } => system.monitors().report(system, node, monitor, pid, exit),
        }
    }
}

pub(crate) fn down(monitor: u64, pid: Option<Pid>, reason: DownReason) -> Info {
    Info::Down(Down { monitor: MonitorRef(monitor), pid, reason })
}

/// Notifies a server of node connections and disconnections, one event at a time. Changes in between are coalesced.
pub(crate) async fn watch_nodes<S: GenServer>(net: Arc<dyn Net>, process: Arc<Process<S>>) {
    let mut events = net.events();
    let mut told = BTreeMap::new();
    loop {
        for info in changes(&mut told, nodes(&*net)) {
            let (waiting, begun) = oneshot::channel();
            let letter = seal::<S, _>(InfoOf { info, waiting: Some(waiting) });
            if process.mailbox.push_system(letter).is_err() {
                return;
            }
            // Ends, with an error since nothing is ever sent, when the handler begins.
            let _begun = begun.await;
        }
        loop {
            match events.recv().await {
                Ok(Some(PeerEvent::Up { .. } | PeerEvent::Down { .. })) | Err(_) => break,
                Ok(Some(_)) => {}
                Ok(None) => return,
            }
        }
    }
}

/// The nodes that are connected now.
fn nodes(net: &dyn Net) -> BTreeMap<NodeId, Incarnation> {
    let connected = net.peers().into_iter().filter(|peer| peer.connected && peer.role == Some(Role::Node));
    connected.filter_map(|peer| Some((peer.id, peer.incarnation?))).collect()
}

/// Updates `told` to `now`, and returns the events for the difference.
fn changes(told: &mut BTreeMap<NodeId, Incarnation>, now: BTreeMap<NodeId, Incarnation>) -> Vec<Info> {
    let was = std::mem::replace(told, now);
    let gone = was.iter().filter(|(node, incarnation)| told.get(*node) != Some(*incarnation));
    let come = told.iter().filter(|(node, incarnation)| was.get(*node) != Some(*incarnation));
    let gone = gone.map(|(node, &incarnation)| Info::NodeDown { node: node.clone(), incarnation });
    let come = come.map(|(node, &incarnation)| Info::NodeUp { node: node.clone(), incarnation });
    gone.chain(come).collect()
}
