//! The settings of a kernel.

mod builder;
mod check;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use netcore::{Address, Incarnation, NodeId, Role};

pub use builder::Builder;
pub use check::ConfigError;

use crate::proto::credit::{CAST_OVERHEAD_BYTES, LINK_BYTES};
use crate::proto::hello::Receives;
use crate::proto::reassembly::MESSAGES_MAX as UNFINISHED_MAX;
use crate::security::Security;
use crate::transport::{Tcp, Transport};

/// The configuration of a kernel. Security has no default, and must be chosen explicitly.
///
/// Some limits are constants, because both ends must agree on them or there is no reason to tune them:
///
/// | | |
/// |---|---|
/// | credit of a server | 4,096 casts or 2 MiB |
/// | credit of a link | 16 MiB |
/// | names of servers in a session | 4,096 |
/// | unfinished messages of a session | 1,024 |
/// | queued priority casts | 64 KiB |
/// | byte streams of a session | 256 |
/// | unread bytes of a stream | 64 KiB, plus a shared 16 MiB for streams whose windows have grown |
/// | a piece of a large message | 64,380 bytes |
/// | bulk data in flight | 64 KiB to 16 MiB, depending on the round trip |
///
/// The [wire format](crate::wire_v1) says which of them a peer can rely on.
///
/// ```
/// use netkernel::{Config, ConfigError, Cookie, NodeId, Noise};
///
/// let cookie = Cookie::generate()?;
/// let config = Config::builder(NodeId::new("a")?, Noise::new(&cookie)).listen("127.0.0.1:0".parse()?).build()?;
/// assert_eq!(config.id().as_str(), "a");
/// // Invalid settings are rejected before anything starts.
/// let refused = Config::builder(NodeId::new("a")?, Noise::new(&cookie)).message_bytes_max(16 << 20).build();
/// assert!(matches!(refused, Err(ConfigError::Exceeds { .. })));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone)]
pub struct Config {
    pub(crate) id: NodeId,
    pub(crate) incarnation: Incarnation,
    pub(crate) role: Role,
    pub(crate) listen: Option<Address>,
    pub(crate) advertise: Option<Address>,
    pub(crate) transport: Arc<dyn Transport>,
    pub(crate) security: Arc<dyn Security>,
    pub(crate) limits: Arc<Limits>,
}

/// The limits of a kernel's links and handshakes.
#[derive(Debug, Clone)]
pub(crate) struct Limits {
    pub(crate) message_bytes_max: usize,
    pub(crate) queue_bytes_soft: usize,
    pub(crate) queue_bytes_max: usize,
    pub(crate) offline_messages_max: usize,
    pub(crate) offline_bytes_max: usize,
    pub(crate) offline_age_max: Duration,
    pub(crate) offline_policy: OfflinePolicy,
    pub(crate) reassembly_bytes_max: usize,
    pub(crate) control_frames_max: usize,
    pub(crate) calls_max: usize,
    pub(crate) heartbeat_idle: Duration,
    pub(crate) heartbeat_busy: Duration,
    pub(crate) heartbeat_timeout: Duration,
    pub(crate) write_stall: Duration,
    pub(crate) handshake_first: Duration,
    pub(crate) handshake_whole: Duration,
    pub(crate) handshakes_max: usize,
    pub(crate) handshakes_per_host_max: usize,
    pub(crate) sessions_max: usize,
    pub(crate) dials_max: usize,
    pub(crate) backoff_first: Duration,
    pub(crate) backoff_max: Duration,
    pub(crate) probe: Duration,
}

impl Limits {
    /// The limits that the other end of a session has to keep.
    pub(crate) fn receives(&self) -> Receives {
        Receives {
            message_bytes: self.message_bytes_max as u64,
            unfinished_bytes: self.reassembly_bytes_max as u64,
            unfinished_messages: UNFINISHED_MAX as u64,
        }
    }

    /// The bytes of one peer's casts that may wait here for mailboxes: its whole credit, plus one message of the maximum size.
    /// Casts queued while it was disconnected count towards its credit.
    pub(crate) fn held_bytes_max(&self) -> usize {
        let overhead = 2 * CAST_OVERHEAD_BYTES as usize;
        LINK_BYTES as usize + self.message_bytes_max + overhead
    }
}

impl Config {
    /// Returns a builder with the default settings for this node id. Without [`listen`](Builder::listen), the node only dials.
    pub fn builder(id: NodeId, security: impl Security) -> Builder {
        Builder::new(Self {
            id,
            incarnation: Incarnation::default(),
            role: Role::Node,
            listen: None,
            advertise: None,
            transport: Arc::new(Tcp),
            security: Arc::new(security),
            limits: Arc::default(),
        })
    }

    /// The name of the node.
    #[must_use]
    pub fn id(&self) -> &NodeId {
        &self.id
    }
}

/// The overflow policy of the queue for a disconnected peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
#[non_exhaustive]
pub enum OfflinePolicy {
    /// The new message is returned to its sender as [`SendError::Busy`](crate::SendError::Busy).
    #[default]
    FailNew,
    /// The oldest cast in the queue is dropped, and counted.
    DropOldest,
}

/// The setters document the reasons for these values.
impl Default for Limits {
    fn default() -> Self {
        Self {
            message_bytes_max: 4 << 20,
            queue_bytes_soft: 1 << 20,
            queue_bytes_max: 8 << 20,
            offline_messages_max: 1_024,
            offline_bytes_max: 8 << 20,
            offline_age_max: Duration::from_secs(30),
            offline_policy: OfflinePolicy::FailNew,
            reassembly_bytes_max: 8 << 20,
            control_frames_max: 4_096,
            calls_max: 65_536,
            heartbeat_idle: Duration::from_secs(15),
            heartbeat_busy: Duration::from_secs(2),
            heartbeat_timeout: Duration::from_secs(5),
            write_stall: Duration::from_secs(10),
            handshake_first: Duration::from_millis(500),
            handshake_whole: Duration::from_secs(3),
            handshakes_max: 128,
            handshakes_per_host_max: 32,
            sessions_max: 4_096,
            dials_max: 8,
            backoff_first: Duration::from_millis(100),
            backoff_max: Duration::from_secs(5),
            probe: Duration::from_secs(1),
        }
    }
}

impl fmt::Debug for Config {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("Config")
            .field("id", &self.id)
            .field("incarnation", &self.incarnation)
            .field("role", &self.role)
            .field("listen", &self.listen)
            .field("advertise", &self.advertise)
            .field("transport", &self.transport)
            .field("security", &self.security)
            .field("limits", &self.limits)
            .finish()
    }
}
