//! The cluster-wide name registry. Each name is a keyed server that records the registered gen_server.

mod registration;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use control::{Event, Events};
use genserver::{Addr, CallError, GenServer, HandleCast, LocalAddr, Pid, System};
use keyed::{Key, KeyError, Keyed, Kind, Servers, SpawnError};
use netkernel::{NodeId, PeerEvent, Role};
use thiserror::Error;
use tokio::time::Instant;

pub use self::registration::Name;
use self::registration::{Claim, Find, Free};

/// The cluster-wide name registry, from `Cluster::spawn_names`. A name refers to one gen_server at a time. Clones
/// share the registry.
#[derive(Clone)]
pub struct Names(Arc<Shared>);

struct Shared {
    system: System,
    servers: Servers,
    names: Keyed<Name>,
    /// The names of this node's servers.
    held: Mutex<BTreeMap<String, Held>>,
    /// How many of them had a running server at the last check.
    open: AtomicUsize,
}

/// The local server that is registered under a name.
#[derive(Clone)]
struct Held {
    pid: Pid,
    is_open: Arc<dyn Fn() -> bool + Send + Sync>,
    notify: Option<Notify>,
}

/// Casts to the server. Returns `false` if its mailbox is full or closed.
type Notify = Arc<dyn Fn(NameLost) -> bool + Send + Sync>;

/// The cast to a server that has lost its name, if it was registered with [`Names::register_and_notify`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct NameLost {
    /// The name.
    pub name: String,
    /// The server that has it now.
    pub by: Pid,
}

/// Why a name could not be registered.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum RegisterError {
    /// The name is invalid.
    #[error(transparent)]
    Name(#[from] KeyError),
    /// Another server is registered under the name.
    #[error("the name is registered by {by}")]
    Taken {
        /// That server.
        by: Pid,
    },
    /// The name's owner on the ring did not answer. The name may have been registered.
    #[error("the name's owner did not answer")]
    Owner(#[from] CallError),
}

/// The server that has a name, for a caller without a registry. `names` are the servers of [`KIND`].
///
/// # Errors
///
/// [`CallError`] of the name's owner on the ring.
pub async fn find(names: &Keyed<Name>, name: &str) -> Result<Option<Pid>, CallError> {
    names.key(name).call(Find).await
}

impl Names {
    /// Starts the registry on a node, which must then run [`reclaim`](Self::reclaim).
    #[doc(hidden)]
    pub fn spawn(system: &System, servers: &Servers) -> Result<Self, SpawnError> {
        let kind = Kind::new(|_: &str| Name::default()).idle(Duration::MAX).merge(Name::merge);
        Ok(Self(Arc::new(Shared {
            system: system.clone(),
            servers: servers.clone(),
            names: servers.spawn(KIND, kind)?,
            held: Mutex::default(),
            open: AtomicUsize::new(0),
        })))
    }

    /// Registers a local server under a name, until the server exits. Registering the same server again has no effect.
    ///
    /// If another server has the name, this waits for up to a second, because that server may have just exited.
    ///
    /// # Errors
    ///
    /// [`RegisterError`]
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the name may have been registered.
    pub async fn register<S: GenServer>(
        &self,
        name: &str,
        server: &LocalAddr<S>,
    ) -> Result<(), RegisterError> {
        self.register_with(name, server, None).await
    }

    /// Like [`register`](Self::register), and casts [`NameLost`] to the server once if another server gets the name. That happens
    /// after a partition in which both sides have registered it. The server keeps running; its handler may stop it.
    ///
    /// # Errors
    ///
    /// [`RegisterError`]
    pub async fn register_and_notify<S: HandleCast<NameLost>>(
        &self,
        name: &str,
        server: &LocalAddr<S>,
    ) -> Result<(), RegisterError> {
        let notified = server.clone();
        self.register_with(name, server, Some(Arc::new(move |lost| notified.try_cast(lost).is_ok()))).await
    }

    async fn register_with<S: GenServer>(
        &self,
        name: &str,
        server: &LocalAddr<S>,
        notify: Option<Notify>,
    ) -> Result<(), RegisterError> {
        Key::new(KIND, name)?;
        let (pid, server) = (server.pid().clone(), server.clone());
        let held = Held { pid: pid.clone(), is_open: Arc::new(move || server.is_open()), notify };
        let before = self.held().get(name).cloned();
        if let Some(other) = before.filter(|other| other.pid != pid && (other.is_open)()) {
            return Err(RegisterError::Taken { by: other.pid });
        }
        // Prune whenever the number of names has doubled, so that the amortised cost of a name is constant.
        if self.held().len() > 2 * self.0.open.load(Ordering::Relaxed) {
            self.forget_ended();
        }
        // From now on it is claimed again after each change of the members.
        self.held().insert(name.to_owned(), held);
        let mut claimed = self.claim(name, &pid, Instant::now() + CLAIM_WAIT).await;
        if claimed.is_ok()
            && let Some(node) = self.relayed_owner(name)
        {
            // The owner cannot monitor the server without a session, so it would free the name in silence.
            let _freed_anyway = self.0.names.key(name).call(Free(pid.clone())).await;
            claimed = Err(CallError::NotConnected { node }.into());
        }
        if claimed.is_err() {
            self.forget(name, &pid);
        }
        claimed
    }

    /// Unregisters a local server's name. Returns `false` if the server did not have it.
    ///
    /// # Errors
    ///
    /// [`CallError`] of the name's owner on the ring.
    pub async fn unregister<S: GenServer>(
        &self,
        name: &str,
        server: &LocalAddr<S>,
    ) -> Result<bool, CallError> {
        self.forget(name, server.pid());
        self.0.names.key(name).call(Free(server.pid().clone())).await
    }

    /// The server that is registered under the name, on any node. The server type `S` is not checked.
    ///
    /// # Errors
    ///
    /// [`CallError`] of the name's owner on the ring.
    pub async fn whereis<S: GenServer>(&self, name: &str) -> Result<Option<Addr<S>>, CallError> {
        let pid = find(&self.0.names, name).await?;
        Ok(pid.map(|pid| self.0.system.addr_of_instance(pid.node(), pid.incarnation(), pid.number())))
    }

    /// If another server has the name, it retries until the deadline.
    async fn claim(&self, name: &str, pid: &Pid, until: Instant) -> Result<(), RegisterError> {
        while let Some(by) = self.0.names.key(name).call(Claim(pid.clone())).await? {
            if Instant::now() >= until {
                return Err(RegisterError::Taken { by });
            }
            tokio::time::sleep(PAUSE).await;
        }
        Ok(())
    }

    /// Reclaims the names of this node's servers whenever members or connections change, so that the successor of a lost owner
    /// learns them.
    #[doc(hidden)]
    pub async fn reclaim(self, mut events: Events) {
        let mut all_claimed = true;
        loop {
            let within = if all_claimed { VERIFIED_EVERY } else { SETTLED };
            match tokio::time::timeout(within, changed(&mut events)).await {
                Ok(false) => return,
                // Changes arrive in bursts.
                Ok(true) => tokio::time::sleep(SETTLED).await,
                // A claim may have been answered just before the two sides' names were merged.
                Err(_elapsed) if all_claimed => {
                    all_claimed = self.claim_all(|held| held.notify.is_some()).await;
                    continue;
                }
                Err(_elapsed) => {}
            }
            all_claimed = self.claim_all(|_| true).await;
            self.wake_all().await;
        }
    }

    /// A name that has moved to this node is idle, and monitors its server only after its first message. If that server's
    /// node is gone, no claim sends such a message.
    async fn wake_all(&self) {
        for name in self.0.servers.active_keys(KIND) {
            if let Err(error) = self.0.names.key(&name).call(Find).await {
                tracing::debug!(target: LOG, name, error = error.to_string(), "a locally registered name is unreachable");
            }
        }
    }

    /// Claims the selected names. Returns `false` if a claim or a notification must be retried.
    async fn claim_all(&self, select: fn(&Held) -> bool) -> bool {
        self.forget_ended();
        let all: Vec<(String, Held)> = self
            .held()
            .iter()
            .filter(|(_, held)| select(held))
            .map(|(name, held)| (name.clone(), held.clone()))
            .collect();
        // All names share one wait, so that lost names do not delay the others.
        let until = Instant::now() + CLAIM_WAIT;
        let mut all_claimed = true;
        for (name, Held { pid, notify, .. }) in all {
            // Its server may have unregistered it since, or may do so during the claim.
            let is_held = || self.held().get(&name).is_some_and(|held| held.pid == pid);
            if !is_held() {
                continue;
            }
            match self.claim(&name, &pid, until).await {
                Ok(()) if !is_held() => {
                    let freed = self.0.names.key(&name).call(Free(pid.clone())).await;
                    tracing::debug!(target: LOG,
                        name,
                        server = pid.to_string(),
                        ?freed,
                        "a name was unregistered during re-registration"
                    );
                }
                Ok(()) => {}
                Err(RegisterError::Taken { by }) => {
                    let lost = NameLost { name: name.clone(), by: by.clone() };
                    if is_held() && notify.is_some_and(|notify| !notify(lost)) {
                        all_claimed = false;
                        continue;
                    }
                    tracing::warn!(target: LOG, name, server = pid.to_string(), %by, "another server has taken over a name");
                    self.forget(&name, &pid);
                }
                Err(error) => {
                    tracing::debug!(target: LOG,
                        name,
                        server = pid.to_string(),
                        error = error.to_string(),
                        "cannot re-register a name yet"
                    );
                    all_claimed = false;
                }
            }
        }
        all_claimed
    }

    fn forget(&self, name: &str, pid: &Pid) {
        let mut held = self.held();
        if held.get(name).is_some_and(|held| held.pid == *pid) {
            held.remove(name);
        }
    }

    /// The owner of a name, if this node reaches it only through another member.
    fn relayed_owner(&self, name: &str) -> Option<NodeId> {
        let net = self.0.system.net()?;
        self.0.names.key(name).owner().filter(|owner| net.is_relayed(owner))
    }

    fn forget_ended(&self) {
        let mut held = self.held();
        held.retain(|_, held| (held.is_open)());
        self.0.open.store(held.len(), Ordering::Relaxed);
    }

    fn held(&self) -> MutexGuard<'_, BTreeMap<String, Held>> {
        self.0.held.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Waits for a change that may have lost a name. Returns `false` once the node has stopped.
async fn changed(events: &mut Events) -> bool {
    loop {
        match events.recv().await {
            // Tags may change often. A change of the ring has an event of its own.
            Ok(Some(Event::Ring(gossip::Event::Changed { .. }))) => {}
            Ok(Some(Event::Ring(_))) | Err(_) => return true,
            // Clients and operators keep no names.
            Ok(Some(Event::Link(PeerEvent::Up { peer }))) if peer.role == Role::Node => return true,
            Ok(Some(_)) => {}
            Ok(None) => return false,
        }
    }
}

impl fmt::Debug for Names {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Names").field("held", &self.held().len()).finish()
    }
}

/// The kind of the keyed servers.
pub const KIND: &str = "$names";
/// A supervisor may restart a server before the name's owner learns that the previous instance has exited.
const CLAIM_WAIT: Duration = Duration::from_secs(1);
const PAUSE: Duration = Duration::from_millis(20);
/// The longest delay of a notification while the members do not change.
const VERIFIED_EVERY: Duration = Duration::from_secs(10);
/// Related changes arrive within this time.
const SETTLED: Duration = Duration::from_millis(100);
const LOG: &str = "clusterluck::names";
