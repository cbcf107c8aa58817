//! The settings and the start of a [`Node`].

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use netcore::{Address, AddressError, NameError, NodeId};
use netkernel::{BindError, Cookie, Kernel, Noise, Security, Transport};
use thiserror::Error;

use super::short_lived::NoRestarts;
use super::{Node, route};
use crate::config::Resolver;
use crate::liveness::{RemovalPolicy, RemoveAfter};
use crate::{
    Builder, Config, ConfigError, FileStore, Gossip, MemoryStore, NotJoined, RingName, RingNameError,
    StartError, Store,
};

/// Configures a [`Node`]. Only the [cookie](Self::cookie) is required. [`start`](Self::start) validates the settings.
#[must_use = "a builder does nothing until `start` is called"]
pub struct NodeBuilder {
    id: String,
    listen: String,
    advertise: Option<String>,
    ring: Option<String>,
    security: Option<Arc<dyn Security>>,
    transport: Option<Arc<dyn Transport>>,
    state: State,
    gossip: Builder,
    is_short_lived: bool,
}

/// Where a node keeps its members.
enum State {
    Directory(PathBuf),
    Store(Arc<dyn Store>),
}

/// Why a [`Node`] did not start. It is not running, and its port is free.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum NodeError {
    /// The id is invalid.
    #[error("the node's id is invalid")]
    Id(#[source] NameError),
    /// The ring's name is invalid.
    #[error(transparent)]
    Ring(#[from] RingNameError),
    /// The address to listen on or to advertise is invalid.
    #[error("{address:?} is not an address")]
    Address {
        /// The given text.
        address: String,
        /// Its fault.
        source: AddressError,
    },
    /// Neither a cookie nor other security was set.
    #[error("the node has no cookie: give all nodes the same one")]
    NoCookie,
    /// A seed, the tags or another setting of gossip is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The node listens on all interfaces, and its seeds do not show which one to advertise.
    #[error("listening at {address} needs `advertise`, or a route to a seed: {reason}")]
    Advertise {
        /// The listen address.
        address: Address,
        /// Why no route was found.
        reason: String,
    },
    /// The address cannot be bound or advertised.
    #[error(transparent)]
    Bind(#[from] BindError),
    /// The data directory cannot be created.
    #[error("cannot create {}", path.display())]
    DataDir {
        /// The directory.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// The stored state cannot be used.
    #[error(transparent)]
    Gossip(#[from] StartError),
    /// [`NodeBuilder::start_joined`] reached no other node.
    #[error(transparent)]
    NotJoined(#[from] NotJoined),
}

impl NodeBuilder {
    pub(super) fn new(id: String) -> Self {
        Self {
            id,
            listen: LISTEN.to_owned(),
            advertise: None,
            ring: None,
            security: None,
            transport: None,
            state: State::Store(Arc::new(MemoryStore::new())),
            gossip: Config::builder().ring(RingName::new(RING).expect("the name is short and printable")),
            is_short_lived: false,
        }
    }

    /// The listen address, as `host:port`. Port 0 takes any free port. Default `127.0.0.1:0`.
    ///
    /// On `0.0.0.0` or `[::]` without [`advertise`](Self::advertise), the node advertises the local address of its route to the
    /// seeds, so a seed must resolve at the start. With port 0 it then listens only on that address.
    pub fn listen(mut self, address: impl Into<String>) -> Self {
        self.listen = address.into();
        self
    }

    /// The address that other nodes dial, as `host:port`, if it differs from the listen address.
    pub fn advertise(mut self, address: impl Into<String>) -> Self {
        self.advertise = Some(address.into());
        self
    }

    /// Adds seeds, as `host:port`. A DNS name stands for all its addresses. See [`Builder::seeds`].
    pub fn seeds(self, seeds: impl IntoIterator<Item: ToString>) -> Self {
        self.configure(|gossip| gossip.seeds(seeds))
    }

    /// The resolver for the seeds. Default: the system's. A custom [transport](Self::transport) gets them unresolved by default.
    pub fn lookup<F, A>(self, lookup: F) -> Self
    where
        F: Fn(Address) -> A + Send + Sync + 'static,
        A: Future<Output = io::Result<Vec<Address>>> + Send + 'static,
    {
        self.configure(|gossip| gossip.lookup(lookup))
    }

    /// The secret that authenticates the nodes and encrypts their connections. It must match on all nodes.
    #[expect(
        clippy::needless_pass_by_value,
        reason = "the secret is wiped here, unless the caller has cloned it"
    )]
    pub fn cookie(self, cookie: Cookie) -> Self {
        self.security(Noise::new(&cookie))
    }

    /// Secures connections in another way than by a [cookie](Self::cookie).
    pub fn security(mut self, security: impl Security) -> Self {
        self.security = Some(Arc::new(security));
        self
    }

    /// The transport for connections. Default TCP.
    pub fn transport(mut self, transport: impl Transport) -> Self {
        self.transport = Some(Arc::new(transport));
        self
    }

    /// The ring's name. It must match on all nodes. Default `gossip`.
    pub fn ring(mut self, name: impl Into<String>) -> Self {
        self.ring = Some(name.into());
        self
    }

    /// Adds a tag that all members can read. All keys and values together are limited to 4 KiB.
    pub fn tag(self, key: impl Into<String>, value: impl Into<String>) -> Self {
        self.configure(|gossip| gossip.tag(key, value))
    }

    /// Stores the members in this directory, so that a restarted node finds them without a seed. It is created if necessary. By
    /// default nothing is stored.
    pub fn data_dir(mut self, path: impl Into<PathBuf>) -> Self {
        self.state = State::Directory(path.into());
        self
    }

    /// Stores the members here, instead of in a [directory](Self::data_dir).
    pub fn store(mut self, store: Arc<dyn Store>) -> Self {
        self.state = State::Store(store);
        self
    }

    /// Suits nodes that get a new id at each start, such as pods. Set it on all nodes of the ring.
    ///
    /// - [`Node::shutdown`] leaves the ring.
    /// - A majority removes a member that has been down for 30 s. [`removal`](Self::removal) overrides that.
    /// - No member is expected to restart, so the policy sees one that was draining or has stopped as crashed.
    /// - A node that was removed while it was paused or partitioned rejoins.
    pub fn short_lived(mut self) -> Self {
        self.is_short_lived = true;
        self
    }

    /// The policy for removing down members. By default only [short-lived](Self::short_lived) nodes remove any.
    pub fn removal(self, policy: impl RemovalPolicy + 'static) -> Self {
        self.configure(|gossip| gossip.removal(policy))
    }

    /// Changes any other setting of gossip, as in `.configure(|gossip| gossip.weight(320).zone("eu"))`.
    pub fn configure(mut self, change: impl FnOnce(Builder) -> Builder) -> Self {
        self.gossip = change(self.gossip);
        self
    }

    /// Starts the node. It does not wait for its seeds, because it may be the first: see [`Node::joined`].
    ///
    /// # Errors
    ///
    /// [`NodeError`]
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the node stops.
    pub async fn start(self) -> Result<Node, NodeError> {
        let config = self.gossip_config()?;
        let kernel = Kernel::bind(self.mesh_config(&config).await?).await?;
        let started =
            async { Ok(Gossip::start(Arc::new(kernel.clone()), config, self.state.open()?).await?) };
        match Box::pin(started).await {
            Ok(gossip) => {
                kernel.serve(gossip.dispatch());
                Ok(Node { kernel, gossip, is_short_lived: self.is_short_lived })
            }
            Err(error) => {
                kernel.shutdown(Duration::ZERO).await;
                Err(error)
            }
        }
    }

    /// Starts the node, and waits until it has [joined](Node::joined) the others.
    ///
    /// # Errors
    ///
    /// [`NodeError::NotJoined`] if no node was reached `within` that time, or another [`NodeError`].
    pub async fn start_joined(self, within: Duration) -> Result<Node, NodeError> {
        let node = self.start().await?;
        if let Err(error) = node.joined(within).await {
            node.shutdown(STOP_WITHIN).await;
            return Err(error.into());
        }
        Ok(node)
    }

    /// Defaults apply last, so that the order of the setters does not matter.
    fn gossip_config(&self) -> Result<Config, NodeError> {
        let mut gossip = self.gossip.clone();
        if let Some(ring) = &self.ring {
            gossip = gossip.ring(RingName::new(ring.as_str())?);
        }
        let mut config = gossip.build()?;
        if self.transport.is_none() {
            config.lookup.get_or_insert_with(Resolver::system);
        }
        if self.is_short_lived {
            let policy = config.removal.take().unwrap_or_else(|| Arc::new(SHORT_LIVED));
            config.removal = Some(Arc::new(NoRestarts(policy)));
            config.rejoins.get_or_insert(true);
        }
        Ok(config)
    }

    async fn mesh_config(&self, gossip: &Config) -> Result<netkernel::Config, NodeError> {
        let id = NodeId::new(&self.id).map_err(NodeError::Id)?;
        let security = self.security.clone().ok_or(NodeError::NoCookie)?;
        let listen = parse(&self.listen)?;
        let mut mesh = netkernel::Config::builder(id, security).listen(listen.clone());
        if let Some(transport) = &self.transport {
            mesh = mesh.transport(Arc::clone(transport));
        }
        let wildcard = listen.host().parse().ok().filter(IpAddr::is_unspecified);
        if let Some(advertise) = &self.advertise {
            mesh = mesh.advertise(parse(advertise)?);
        } else if listen.host().contains('%') {
            // A link-local address includes an interface name, which differs between machines.
            return Err(BindError::Advertise { address: listen }.into());
        } else if let Some(wildcard) = wildcard
            && self.transport.is_none()
        {
            let found = route::to_seeds(wildcard, &gossip.wanted()).await;
            let ip = found.map_err(|reason| NodeError::Advertise { address: listen.clone(), reason })?;
            let address = SocketAddr::new(ip, listen.port()).into();
            mesh = if listen.port() == 0 { mesh.listen(address) } else { mesh.advertise(address) };
        }
        Ok(mesh.build().expect("the default limits are in range"))
    }
}

impl fmt::Debug for NodeBuilder {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("NodeBuilder").field("id", &self.id).finish_non_exhaustive()
    }
}

impl State {
    fn open(self) -> Result<Arc<dyn Store>, NodeError> {
        match self {
            Self::Store(store) => Ok(store),
            Self::Directory(path) => match storage::create_dir_all(&path) {
                Ok(()) => Ok(Arc::new(FileStore::new(path.join(STATE_FILE)))),
                Err(error) => Err(NodeError::DataDir { path, source: error.source }),
            },
        }
    }
}

fn parse(address: &str) -> Result<Address, NodeError> {
    address.parse().map_err(|source| NodeError::Address { address: address.to_owned(), source })
}

const LISTEN: &str = "127.0.0.1:0";
const STATE_FILE: &str = "gossip.state";
/// Not the default ring of `clusterluck`, where this node would own keys that it does not serve.
const RING: &str = "gossip";
/// A node that has met no other stops after two writes of its state.
const STOP_WITHIN: Duration = Duration::from_secs(5);
/// A removal moves no data, and a live node undoes it, so it can be early and needs no hourly limit.
const SHORT_LIVED: RemoveAfter = RemoveAfter { after: Duration::from_secs(30), max_per_hour: usize::MAX };
