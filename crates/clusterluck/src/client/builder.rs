//! How a client is set up.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use gossip::{RingName, RingNameError};
use netkernel::{
    Address, AddressError, BindError, Config, Cookie, CookieError, Kernel, KeyRing, KeyRingError, NodeId,
    Noise, Role, Security, Tcp, Transport, host,
};
use thiserror::Error;

use super::follower::FollowError;
use super::handle::{Client, Parts};
use crate::user_cookie::{self, UserCookieError};

/// Sets up a client; see [`Client::builder`].
///
/// Nothing is checked before [`connect`](Builder::connect), which reports the first invalid setting.
#[must_use = "a builder does nothing until it connects"]
pub struct Builder {
    cookie: Option<Secret>,
    keys_file: Option<PathBuf>,
    security: Box<Secure>,
    ring: Option<String>,
    seeds: Vec<String>,
    within: Duration,
    transport: Box<dyn FnOnce(netkernel::Builder) -> netkernel::Builder + Send>,
}

/// Makes what secures the connections of a client with these cookies.
type Secure = dyn FnOnce(&KeyRing) -> Result<Arc<dyn Security>, ConnectError> + Send;

/// Where the cookie comes from.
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
            ring: None,
            seeds: Vec::new(),
            within: WITHIN,
            transport: Box::new(|config| config.transport(Tcp)),
        }
    }

    /// The cluster's secret. Without this or [`cookie_file`](Self::cookie_file) it is the
    /// [user's own](crate::user_cookie), which is made if there is none.
    pub fn cookie(mut self, cookie: Cookie) -> Self {
        self.cookie = Some(Secret::Given(cookie));
        self
    }

    /// The file that holds the cluster's secret; only its owner may be able to read it.
    pub fn cookie_file(mut self, path: impl AsRef<Path>) -> Self {
        self.cookie = Some(Secret::File(path.as_ref().to_owned()));
        self
    }

    /// The file in which a node keeps its cookies while the cluster's is changed for another: `keys` in the node's data folder. The
    /// client goes by all of them, and by the cookie that it is given. It reads the file once. Where there is none, the cookie has
    /// not been changed yet, and counts alone.
    pub fn keys_file(mut self, path: impl AsRef<Path>) -> Self {
        self.keys_file = Some(path.as_ref().to_owned());
        self
    }

    /// Shows a certificate, and asks the nodes for theirs: for clusters that use TLS. `folder` holds this client's, as
    /// [`netkernel::Tls`] says: any that the cluster's authority has signed.
    #[cfg(feature = "tls")]
    pub fn tls(mut self, folder: impl AsRef<Path>) -> Self {
        let folder = folder.as_ref().to_owned();
        self.security = Box::new(|keys| Ok(Arc::new(netkernel::Tls::client(folder, keys)?)));
        self
    }

    /// A seed node, as `host:port`. One is enough; more seeds provide failover.
    pub fn seed(mut self, address: impl Into<String>) -> Self {
        self.seeds.push(address.into());
        self
    }

    /// The ring to be a client of: nodes of another are passed over. Without it, the ring of the first node that
    /// answers.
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

    /// Seals no session, so that a simulation can compare the bytes of two runs.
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
        if self.seeds.is_empty() {
            return Err(ConnectError::NoSeed);
        }
        let ring = self.ring.as_deref().map(RingName::new).transpose()?;
        let seed = |text: &String| {
            text.parse::<Address>().map_err(|source| ConnectError::Address { address: text.clone(), source })
        };
        let seeds = self.seeds.iter().map(seed).collect::<Result<Vec<_>, _>>()?;
        let keys = keys(self.cookie, self.keys_file.as_deref())?;
        let random = || host::try_random().map_err(|_| BindError::Randomness);
        // No host is called so. Under TLS a client's certificate has to name its id if it may be a host's.
        let id = NodeId::new(format!("client:{:016x}{:016x}", random()?, random()?))
            .expect("a prefix and 32 digits are a valid id");
        let config = Config::builder(id, (self.security)(&keys)?).role(Role::Client);
        let config = (self.transport)(config).build().expect("no limit is set");
        let kernel = Kernel::bind(config).await?;
        let start = usize::from(random()? as u16);
        Client::connect(Parts { kernel, seeds, ring, start }, self.within).await
    }
}

/// The cookies to go by, as a node finds those in its data folder.
fn keys(cookie: Option<Secret>, file: Option<&Path>) -> Result<KeyRing, ConnectError> {
    let kept = file.map(KeyRing::read_file).transpose()?.flatten();
    let cookie = match (cookie, &kept) {
        (Some(Secret::Given(cookie)), _) => cookie,
        (Some(Secret::File(path)), _) => Cookie::read_file(path)?,
        (None, Some(kept)) => return Ok(kept.clone()),
        (None, None) => user_cookie::read_or_make()?,
    };
    let Some(mut keys) = kept else { return Ok(KeyRing::new(cookie)) };
    // One that is retired stays out.
    let _is_in = keys.start_with(cookie);
    Ok(keys)
}

impl fmt::Debug for Builder {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Builder").field("seeds", &self.seeds).finish_non_exhaustive()
    }
}

/// Why there is no client.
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
    /// The file of keys cannot be read.
    #[error(transparent)]
    Keys(#[from] KeyRingError),
    /// No cookie was given, and there is none of the user's own.
    #[error(transparent)]
    UserCookie(#[from] UserCookieError),
    /// The certificates cannot be used.
    #[cfg(feature = "tls")]
    #[error(transparent)]
    Tls(#[from] netkernel::TlsError),
    /// This end could not be set up.
    #[error(transparent)]
    Bind(#[from] BindError),
    /// No node reported a ring in time.
    #[error("no node reported the ring within {within:?}")]
    NobodyAnswered {
        /// How long was waited.
        within: Duration,
        /// The last attempt's error, if an attempt has ended.
        source: Option<Arc<FollowError>>,
    },
}

const WITHIN: Duration = Duration::from_secs(5);
