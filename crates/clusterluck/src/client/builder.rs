//! Client configuration and connection.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use gossip::{RingName, RingNameError};
use netkernel::{
    Address, AddressError, BindError, BoxFuture, Config, Cookie, CookieError, Kernel, KeyRing, KeyRingError,
    NodeId, Noise, Role, Security, Tcp, Transport, host,
};
use thiserror::Error;

use super::follower::FollowError;
use super::handle::{Client, Parts};
use crate::user_cookie::{self, UserCookieError};

/// Configures a client; see [`Client::builder`].
///
/// Nothing is checked before [`connect`](Builder::connect), which reports the first invalid setting.
#[must_use = "a builder does nothing until it connects"]
pub struct Builder {
    cookie: Option<Secret>,
    keys_file: Option<PathBuf>,
    security: Box<Secure>,
    /// It replaces `security` and the cookies.
    custom_security: Option<Arc<dyn Security>>,
    ring: Option<String>,
    seeds: Vec<String>,
    within: Duration,
    transport: Box<dyn FnOnce(netkernel::Builder) -> netkernel::Builder + Send>,
}

/// Builds the client's connection security from its cookies.
type Secure = dyn FnOnce(&KeyRing) -> Result<Arc<dyn Security>, ConnectError> + Send;

/// The source of the cookie.
enum Secret {
    Given(Cookie),
    File(PathBuf),
}

impl Builder {
    pub(super) fn new() -> Self {
        Self {
            cookie: None,
            keys_file: None,
            security: Box::new(|keys| Ok(Arc::new(Noise::with_keys(keys)))),
            custom_security: None,
            ring: None,
            seeds: Vec::new(),
            within: WITHIN,
            transport: Box::new(|config| config.transport(Tcp)),
        }
    }

    /// The cluster's secret. Without this or [`cookie_file`](Self::cookie_file) the client uses the
    /// [user's own](crate::user_cookie), which is created if necessary.
    pub fn cookie(mut self, cookie: Cookie) -> Self {
        self.cookie = Some(Secret::Given(cookie));
        self
    }

    /// The file that holds the cluster's secret. It must be readable only by its owner.
    pub fn cookie_file(mut self, path: impl AsRef<Path>) -> Self {
        self.cookie = Some(Secret::File(path.as_ref().to_owned()));
        self
    }

    /// The file `keys` in a node's data directory, which holds its cookies during a rotation. The client uses all of them in
    /// addition to its own cookie, and reads the file once. If the file does not exist, no rotation has happened, and the client
    /// uses only its own cookie.
    pub fn keys_file(mut self, path: impl AsRef<Path>) -> Self {
        self.keys_file = Some(path.as_ref().to_owned());
        self
    }

    /// Enables mutual TLS, for clusters that use it. `folder` holds this client's files, as [`netkernel::Tls`]
    /// describes. Any certificate signed by the cluster's authority is accepted.
    #[cfg(feature = "tls")]
    pub fn tls(mut self, folder: impl AsRef<Path>) -> Self {
        let folder = folder.as_ref().to_owned();
        self.security = Box::new(|keys| Ok(Arc::new(netkernel::Tls::client(folder, keys)?)));
        self.custom_security = None;
        self
    }

    /// Your own [`Security`], for a cluster whose [nodes have one](crate::Builder::security). It replaces TLS, and no cookie is read.
    pub fn security(mut self, security: impl Security) -> Self {
        self.custom_security = Some(Arc::new(security));
        self
    }

    /// A seed node, as `host:port`. One is enough; more seeds provide failover.
    pub fn seed(mut self, address: impl Into<String>) -> Self {
        self.seeds.push(address.into());
        self
    }

    /// The ring to connect to. Nodes of other rings are skipped. Default: the ring of the first node that answers.
    pub fn ring(mut self, name: impl Into<String>) -> Self {
        self.ring = Some(name.into());
        self
    }

    /// How long to wait for a first answer. Default 5 s.
    pub fn within(mut self, limit: Duration) -> Self {
        self.within = limit;
        self
    }

    /// The transport for connections. Default TCP.
    pub fn transport(mut self, transport: impl Transport) -> Self {
        self.transport = Box::new(|config| config.transport(transport));
        self
    }

    /// Disables encryption, so that a simulation can compare the bytes of two runs.
    #[cfg(feature = "sim")]
    pub(crate) fn unsealed(mut self) -> Self {
        self.security = Box::new(|_| Ok(Arc::new(netkernel::Insecure)));
        self
    }

    /// Connects, and returns once the ring is known.
    ///
    /// # Errors
    ///
    /// [`ConnectError`] gives the cause; nothing keeps running.
    ///
    /// # Cancel safety
    ///
    /// Dropping it leaves nothing running.
    pub async fn connect(self) -> Result<Client, ConnectError> {
        self.connect_boxed().await
    }

    /// An `async fn` is compiled in the crate that awaits it. The box keeps a whole client out of each program's build.
    fn connect_boxed(self) -> BoxFuture<'static, Result<Client, ConnectError>> {
        Box::pin(self.connect_client())
    }

    async fn connect_client(self) -> Result<Client, ConnectError> {
        if self.seeds.is_empty() {
            return Err(ConnectError::NoSeed);
        }
        let ring = self.ring.as_deref().map(RingName::new).transpose()?;
        let seed = |text: &String| {
            text.parse::<Address>().map_err(|source| ConnectError::Address { address: text.clone(), source })
        };
        let seeds = self.seeds.iter().map(seed).collect::<Result<Vec<_>, _>>()?;
        let security = match self.custom_security {
            Some(security) => security,
            None => (self.security)(&keys(self.cookie, self.keys_file.as_deref())?)?,
        };
        let random = || host::try_random().map_err(|_| BindError::Randomness);
        // This id is not a valid host name. With TLS, a client's certificate must name its id only if it could be one.
        let id = NodeId::new(format!("client:{:016x}{:016x}", random()?, random()?))
            .expect("a prefix and 32 digits are a valid id");
        let config = Config::builder(id, security).role(Role::Client);
        let config = (self.transport)(config).build().expect("no limit is set");
        let kernel = Kernel::bind(config).await?;
        let start = usize::from(random()? as u16);
        Client::connect(Parts { kernel, seeds, ring, start }, self.within).await
    }
}

/// The cookies to use, loaded as a node loads those in its data directory.
fn keys(cookie: Option<Secret>, file: Option<&Path>) -> Result<KeyRing, ConnectError> {
    let kept = file.map(KeyRing::read_file).transpose()?.flatten();
    let cookie = match (cookie, &kept) {
        (Some(Secret::Given(cookie)), _) => cookie,
        (Some(Secret::File(path)), _) => Cookie::read_file(path)?,
        (None, Some(kept)) => return Ok(kept.clone()),
        (None, None) => user_cookie::read_or_make()?,
    };
    let Some(mut keys) = kept else { return Ok(KeyRing::new(cookie)) };
    // A retired cookie is not used.
    let _is_in = keys.start_with(cookie);
    Ok(keys)
}

impl fmt::Debug for Builder {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Builder").field("seeds", &self.seeds).finish_non_exhaustive()
    }
}

/// Why a client failed to connect.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum ConnectError {
    /// No seed was given.
    #[error("no seed node was given; name one as host:port")]
    NoSeed,
    /// The ring's name is invalid.
    #[error(transparent)]
    Ring(#[from] RingNameError),
    /// An address is invalid.
    #[error("`{address}` is not an address: {source}")]
    Address {
        /// The address given.
        address: String,
        /// The parse error.
        source: AddressError,
    },
    /// The cookie cannot be read.
    #[error(transparent)]
    Cookie(#[from] CookieError),
    /// The key file cannot be read.
    #[error(transparent)]
    Keys(#[from] KeyRingError),
    /// No cookie was given, and the user's own is unavailable.
    #[error(transparent)]
    UserCookie(#[from] UserCookieError),
    /// The certificates cannot be used.
    #[cfg(feature = "tls")]
    #[error(transparent)]
    Tls(#[from] netkernel::TlsError),
    /// The client's kernel could not start.
    #[error(transparent)]
    Bind(#[from] BindError),
    /// No node reported a ring in time.
    #[error("no node reported the ring within {within:?}")]
    NobodyAnswered {
        /// The timeout.
        within: Duration,
        /// The last attempt's error, if an attempt has ended.
        source: Option<Arc<FollowError>>,
    },
}

const WITHIN: Duration = Duration::from_secs(5);
