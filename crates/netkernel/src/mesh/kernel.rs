//! The kernel: the handle users hold, and what its tasks share.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use netcore::{Address, Dispatch, Node, NodeId, ServerName};
use thiserror::Error;

use super::refused::RefusedReason;
use super::registry::Shared;
use super::{acceptor, dialer, watch};
use crate::config::Config;
use crate::security::KeyRing;

/// A handle to a node's end of the mesh. Clones share the same kernel. Dropping the last one without a
/// [`shutdown`](Kernel::shutdown) cuts all connections and drops queued messages. Pending calls then fail with
/// [`LinkDown`](crate::CallError::LinkDown) if any part was written, and otherwise with
/// [`ShuttingDown`](crate::CallError::ShuttingDown).
///
/// See the [crate's front page](crate) for an example.
#[derive(Clone)]
pub struct Kernel {
    pub(super) shared: Arc<Shared>,
    _stop: Arc<Stop>,
}

/// Why a kernel could not start.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum BindError {
    /// The address cannot be bound.
    #[error("cannot listen at {address}")]
    Listen {
        /// The requested address.
        address: Address,
        /// The operating system's error.
        source: std::io::Error,
    },
    /// The operating system's random number generator failed.
    #[error("the system's random number generator failed")]
    Randomness,
    /// The node listens on a wildcard address, which cannot be dialed. Set an address to advertise.
    #[error("listening at {address} needs an address to advertise to other nodes")]
    Advertise {
        /// The requested address.
        address: Address,
    },
    /// The advertised address is a wildcard or has no port, so it cannot be dialed.
    #[error("{address} cannot be advertised: other nodes cannot connect to it")]
    Undialable {
        /// The address to advertise.
        address: Address,
    },
}

/// The result of a shutdown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stopped {
    /// All messages for connected peers were sent, and both ends closed every session. Messages for disconnected peers were
    /// dropped.
    Drained,
    /// The shutdown timed out and dropped the remaining messages, or a session did not close cleanly, so its peer may have
    /// missed messages.
    Forced,
}

impl Kernel {
    /// Binds the listen address, if one is configured. Nothing is accepted or dialed before [`serve`](Self::serve);
    /// messages for nodes named to [`connect`](crate::Net::connect) wait until then.
    ///
    /// # Errors
    ///
    /// [`BindError`]
    ///
    /// # Panics
    ///
    /// Panics outside a tokio runtime. The kernel's tasks run on the calling runtime.
    pub async fn bind(config: Config) -> Result<Self, BindError> {
        let listener = match &config.listen {
            None => None,
            Some(address) => {
                let bound = config.transport.bind(address).await;
                Some(bound.map_err(|source| BindError::Listen { address: address.clone(), source })?)
            }
        };
        let address = match (&config.advertise, &listener) {
            (Some(address), _) if is_everywhere(address) || address.port() == 0 => {
                return Err(BindError::Undialable { address: address.clone() });
            }
            (Some(address), _) => address.clone(),
            (None, Some(listener)) => dialable(listener.local_address())?,
            (None, None) => Address::new("0.0.0.0", 0).expect("the address of nobody is well-formed"),
        };
        let node = Node { id: config.id.clone(), address, incarnation: config.incarnation };
        let shared = Arc::new(Shared::new(config, node, listener)?);
        Ok(Self { shared: Arc::clone(&shared), _stop: Arc::new(Stop(shared)) })
    }

    /// Starts accepting and dialing, and passes incoming messages to `dispatch`. Only the first call has an effect.
    ///
    /// The kernel keeps `dispatch` until it stops.
    pub fn serve(&self, dispatch: Arc<dyn Dispatch>) {
        if !self.shared.set_dispatch(dispatch) {
            return;
        }
        if let Some(listener) = self.shared.take_listener() {
            self.shared.spawn(acceptor::run(Arc::clone(&self.shared), listener));
        }
        self.shared.spawn_service(watch::run(Arc::clone(&self.shared)));
        #[cfg(feature = "metrics")]
        self.shared.spawn_service(self.shared.sampler());
        for link in self.shared.all_links() {
            dialer::begin(&self.shared, &link);
        }
    }

    /// The bound address, if this node listens. It may differ from the advertised address.
    #[must_use]
    pub fn listens_at(&self) -> Option<Address> {
        self.shared.listens_at.clone()
    }

    /// Returns the nonzero counts of rejected connections by reason, since the kernel was bound. They are also logged, with a
    /// rate limit.
    #[must_use]
    pub fn refused(&self) -> Vec<(RefusedReason, u64)> {
        self.shared.refused.counts()
    }

    /// Whether a call to this node would be sent now: there is a session with it, or it is this node.
    #[must_use]
    pub fn is_connected(&self, id: &NodeId) -> bool {
        *id == self.shared.config.id || self.shared.link(id).is_some_and(|link| link.takes_calls())
    }

    /// Accepts these cookies from now on, and dials with the first. Sessions continue without message loss, because each end
    /// proves its cookies to the other. A session whose peer has none of them ends two seconds later. Check
    /// [`PeerStatus::keys`](crate::PeerStatus::keys) beforehand to find such peers.
    ///
    /// Returns `false` and changes nothing if the mesh is not secured by cookies.
    pub fn set_keys(&self, keys: &KeyRing) -> bool {
        if !self.shared.config.security.set_keys(keys) {
            return false;
        }
        // A session created meanwhile sends its own proofs.
        self.shared.all_links().iter().for_each(|link| link.prove_keys());
        let shared = Arc::clone(&self.shared);
        self.shared.spawn_service(async move {
            tokio::time::sleep(WITHOUT_KEYS).await;
            shared.all_links().iter().for_each(|link| link.end_without_keys());
        });
        true
    }

    /// Fails the calls to a node that the layer above has declared down. Sent calls fail with
    /// [`LinkDown`](crate::CallError::LinkDown), and queued calls with [`NotConnected`](crate::CallError::NotConnected). If a
    /// session still exists, as with a silent host, later calls fail too until the node is heard again. Without a session,
    /// [`Dispatch::is_down`] decides. Casts keep waiting.
    ///
    /// Nothing happens if the node was heard within the last second ([`Builder::probe`](crate::Builder::probe)).
    pub fn fail_calls(&self, id: &NodeId) {
        if let Some(link) = self.shared.link(id) {
            link.fail_calls();
        }
    }

    /// Fails the queued calls to some [system servers](ServerName::system) of a node with
    /// [`NotConnected`](crate::CallError::NotConnected), so that their callers can take another route. The session, sent calls and
    /// later calls are unaffected.
    pub fn fail_queued_calls(&self, id: &NodeId, servers: &[ServerName]) {
        if let Some(link) = self.shared.link(id) {
            link.fail_queued_calls(servers);
        }
    }

    /// For how long the session with a node has received nothing. `None` without a session, or if no call waits for the node.
    #[must_use]
    pub fn unanswered_for(&self, id: &NodeId) -> Option<Duration> {
        self.shared.link(id)?.unanswered_for()
    }

    /// Stops accepting and dialing, flushes the queues, closes every session gracefully and waits for all tasks. Anything that
    /// remains after `within` is dropped. Event streams end even if other handles exist.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the shutdown continues without a deadline. Call it again to enforce one.
    pub async fn shutdown(&self, within: Duration) -> Stopped {
        let shared = &self.shared;
        // Handshakes look at this after they have claimed a link: either they see it, or their claims are found below.
        shared.closing.cancel();
        shared.tasks.close();
        shared.all_links().iter().for_each(|link| link.shut_down());
        let drained = tokio::time::timeout(within, shared.tasks.wait()).await.is_ok();
        if !drained {
            // Concurrent and later callers get the same result.
            shared.is_drained.store(false, Ordering::Relaxed);
        }
        shared.stop();
        shared.tasks.wait().await;
        shared.services.close();
        shared.services.wait().await;
        shared.links().clear();
        shared.events.close();
        if shared.is_drained.load(Ordering::Relaxed) { Stopped::Drained } else { Stopped::Forced }
    }
}

/// The grace period of a session whose key was retired. Its peer may be about to prove another key, and an operator who retires
/// their own key must get an answer.
const WITHOUT_KEYS: Duration = Duration::from_secs(2);

/// Ends the kernel with its last handle.
struct Stop(Arc<Shared>);

impl Drop for Stop {
    fn drop(&mut self) {
        self.0.stop();
    }
}

impl fmt::Debug for Kernel {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Kernel").field("node", &self.shared.node()).finish_non_exhaustive()
    }
}

/// A listener's address for advertising, unless it is a wildcard.
fn dialable(address: Address) -> Result<Address, BindError> {
    if is_everywhere(&address) { Err(BindError::Advertise { address }) } else { Ok(address) }
}

fn is_everywhere(address: &Address) -> bool {
    address.host().parse().is_ok_and(|ip: std::net::IpAddr| ip.is_unspecified())
}
