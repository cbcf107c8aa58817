//! The components of a running node: how they are connected, and the order in which they stop.

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use control::server::{MESSAGE_BYTES_MAX, Server};
use genserver::System;
use gossip::Gossip;
use gossip::discovery::Search;
use groups::Groups;
use layers::names::Names;
use layers::{Base, Layers};
use netkernel::{Kernel, KeyRing, Net, Stopped};
use routing::DownMembers;
use routing::relay::{Members as _, Relay};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The state that a node's handles share. Dropping it with the last handle stops the node. The layers reference each
/// other, so they would otherwise keep running.
pub(crate) struct Running {
    pub(crate) base: Base,
    pub(crate) relay: Arc<Relay>,
    pub(crate) layers: Layers,
    pub(crate) control: Server,
    pub(crate) names: OnceLock<Names>,
    pub(crate) stop: CancellationToken,
    pub(crate) runtime: tokio::runtime::Handle,
}

/// The components of a node.
pub(crate) struct Parts {
    pub(crate) kernel: Kernel,
    pub(crate) keys: KeyRing,
    pub(crate) has_cookies: bool,
    pub(crate) gossip: Gossip,
    pub(crate) search: Search,
    /// The data directory, if there is one.
    pub(crate) data_dir: Option<PathBuf>,
    pub(crate) pace: gossip::liveness::Pace,
    pub(crate) holds_store_version: bool,
    #[cfg(feature = "durable")]
    pub(crate) archive: Option<durable::Archive>,
    pub(crate) allows_memory: bool,
    /// `None` unless the node's settings state it.
    pub(crate) expected_members: Option<usize>,
}

impl Running {
    /// Also returns the search for seeds and the tracker of down members, whose tasks the caller starts.
    pub(crate) async fn new(parts: Parts) -> (Self, Search, Arc<DownMembers>) {
        let Parts { kernel, keys, has_cookies, gossip, search, data_dir, pace, holds_store_version, .. } =
            parts;
        let away = Arc::new(DownMembers::new(gossip.clone()));
        let relay = Relay::new(kernel.clone(), away.clone());
        let servers =
            System::new(relay.clone(), genserver::Config::default().reply_bytes_max(MESSAGE_BYTES_MAX));
        let stop = CancellationToken::new();
        let groups = Groups::new(servers.clone());
        let base = Base {
            kernel,
            net: relay.clone(),
            gossip,
            servers,
            groups,
            tasks: TaskTracker::new(),
            search: search.progress(),
            lookup: search.lookup(),
            data_dir,
            allows_memory: parts.allows_memory,
            expected_members: parts.expected_members,
            pace,
            holds_store_version,
        };
        let layers = Layers::new(&base);
        #[cfg(feature = "durable")]
        if let Some(archive) = parts.archive {
            layers.durable.set_archive(archive);
        }
        let (members, kernel, routes) = (Arc::clone(&away), base.kernel.clone(), Arc::clone(&relay));
        layers.keyed.fail_calls_across_cuts(move |node| {
            members.is_cut_off(&kernel, node) && routes.has_no_route(node)
        });
        let Base { kernel, gossip, servers, data_dir, .. } = base.clone();
        let operated = control::server::Parts {
            kernel,
            gossip,
            servers,
            layers: layers.all(),
            release: crate::VERSION,
            keys,
            data_dir,
        };
        let control = if has_cookies {
            Server::start(operated).await
        } else {
            Server::start_without_cookies(operated).await
        };
        let runtime = tokio::runtime::Handle::current();
        (Self { base, relay, layers, control, names: OnceLock::new(), stop, runtime }, search, away)
    }

    /// A node that has lost a vital task gives its keys and shards to the others. It keeps running, so that it can report the
    /// cause, and its replicas still count towards their quorums.
    pub(crate) fn hand_over_after_failure(&self) -> impl Future<Output = ()> + use<> {
        let panics = self.base.kernel.panics();
        let gossip = self.base.gossip.clone();
        let layers = self.layers.all();
        async move {
            panics.failed().await;
            tracing::error!(
                part = panics.failure(),
                "this node has lost a task, and is not ready: restart it"
            );
            // A single node has no successor, and serves what it still can.
            if gossip.watch().until(|view| view.members().len() > 1).await.is_none() {
                return;
            }
            // If gossip itself has failed, the others find this node down.
            let _told = tokio::time::timeout(HAND_OVER_MAX, gossip.set_draining(true)).await;
            for layer in layers {
                netkernel::host::catch_panic("the hand-over", layer.hand_over(HAND_OVER_MAX)).await;
            }
        }
    }

    pub(crate) async fn shutdown(&self, within: Duration) -> Stopped {
        let deadline = Instant::now() + within.min(SHUTDOWN_MAX);
        let left = || deadline.saturating_duration_since(Instant::now());
        self.stop.cancel();
        self.control.stop();
        // Callers skip this node from now on. Without peers or without time, it simply stops.
        let _told = tokio::time::timeout(left() / 4, self.base.gossip.set_draining(true)).await;
        let layers = self.layers.all();
        for layer in &layers {
            layer.hand_over(left() * 5 / 8).await;
        }
        for layer in &layers {
            layer.finish_work(left() * 7 / 8).await;
        }
        let mut is_drained = self.base.servers.shutdown(left() * 7 / 8).await == genserver::Stopped::Drained;
        // After the gen_servers, whose handlers may have used them until now.
        for layer in &layers {
            is_drained &= layer.stop(left() / 2).await;
        }
        let gossip = self.base.gossip.shutdown(left() / 2).await.is_ok();
        self.base.tasks.close();
        let ended = async { tokio::join!(self.base.tasks.wait(), self.control.stopped()) };
        let commands = tokio::time::timeout(left(), ended).await.is_ok();
        // Before the kernel, which would wait for the calls that other nodes make through this one.
        self.relay.stop().await;
        match self.base.kernel.shutdown(left()).await {
            Stopped::Drained if is_drained && gossip && commands => Stopped::Drained,
            _ => Stopped::Forced,
        }
    }
}

impl Drop for Running {
    #[expect(clippy::disallowed_methods, reason = "no node is left to report a panic to")]
    fn drop(&mut self) {
        self.stop.cancel();
        self.control.stop();
        let Base { kernel, gossip, servers, .. } = self.base.clone();
        let (relay, layers) = (Arc::clone(&self.relay), self.layers.all());
        let ending = async move {
            kernel.shutdown(Duration::ZERO).await;
            relay.stop().await;
            // No caller is left to receive the timeout.
            let _hurried = gossip.shutdown(Duration::ZERO).await;
            servers.shutdown(Duration::ZERO).await;
            for layer in layers {
                layer.stop(Duration::ZERO).await;
            }
        };
        self.base.tasks.spawn_on(ending, &self.runtime);
    }
}

/// For each layer. The one that has failed may never finish, and the next waits for it.
const HAND_OVER_MAX: Duration = Duration::from_secs(5);
/// A limit that keeps the deadline from overflowing.
const SHUTDOWN_MAX: Duration = Duration::from_secs(30 * 24 * 3_600);
