//! A node's gossip settings and attributes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use bytes::Bytes;
use hashring::{HashRing, LAYOUT_VERSION, WEIGHT_DEFAULT, WEIGHT_MAX};
use netcore::{Address, AddressError, Node};
use thiserror::Error;

use crate::discovery::{Wanted, dns};
use crate::liveness::{Detector, Never, PaceError, RemovalPolicy};
use crate::message::PROTOCOL;
use crate::proto::{Protocols, Settings, TAG_BYTES_MAX, ZONE_BYTES_MAX, tag_bytes};
use crate::ring_name::RingName;
use crate::view::RingMember;

/// A node's gossip settings and attributes.
///
/// The layout seed determines key placement, and must match on all nodes of a ring. Nodes with different seeds reject each
/// other with [`ConfigMismatch`](crate::Event::ConfigMismatch). All other settings may differ.
///
/// ```
/// use gossip::{Config, RingName};
///
/// let config = Config::builder().ring(RingName::new("ring")?).weight(320).tag("zone", "eu").build()?;
/// assert_eq!(config.weight(), 320);
/// assert!(Config::builder().weight(u32::MAX).build().is_err());
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug, Clone)]
pub struct Config {
    ring: Option<RingName>,
    seeds: BTreeSet<Address>,
    pub(crate) lookup: Option<Resolver>,
    expected_members: usize,
    pub(crate) rejoins: Option<bool>,
    layout_seed: u64,
    weight: u32,
    zone: Option<String>,
    tags: BTreeMap<String, String>,
    sync_every: Duration,
    flush_within: Duration,
    meet_within: Duration,
    leave_within: Duration,
    members_max: usize,
    inbox_frames: usize,
    detector: Detector,
    pub(crate) removal: Option<Arc<dyn RemovalPolicy>>,
    protocols: Protocols,
    extension: Bytes,
}

impl Config {
    /// Returns a builder with the default settings.
    pub fn builder() -> Builder {
        Builder { config: Self::default(), seeds: Vec::new() }
    }

    /// The weight of this node when it founds or joins a ring, and of nodes inserted without one, in points.
    #[must_use]
    pub fn weight(&self) -> u32 {
        self.weight
    }

    /// The seed that determines key placement, together with the members.
    #[must_use]
    pub fn layout_seed(&self) -> u64 {
        self.layout_seed
    }

    pub(crate) fn inbox_frames(&self) -> usize {
        self.inbox_frames
    }

    pub(crate) fn wanted(&self) -> Wanted {
        Wanted {
            seeds: self.seeds.clone(),
            lookup: self.lookup.clone().map_or_else(dns::as_given, |resolver| resolver.0),
            members: self.expected_members,
            rejoins: self.rejoins() && self.removal.is_some(),
        }
    }

    fn rejoins(&self) -> bool {
        self.rejoins.unwrap_or(!self.seeds.is_empty())
    }

    /// An empty ring of this layout.
    pub(crate) fn empty_ring(&self) -> HashRing<RingMember> {
        let ring = HashRing::builder().seed(self.layout_seed).default_weight(self.weight).build();
        ring.expect("the weight was checked, and no nodes are over no limit")
    }

    pub(crate) fn settings(&self, node: Node) -> Settings {
        let millis = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX / 4).max(1);
        let mut settings = Settings::new(node.id, node.address);
        settings.ring.clone_from(&self.ring);
        settings.rejoins = self.rejoins();
        settings.layout = layout_fingerprint(self.layout_seed);
        settings.weight = self.weight;
        settings.zone = self.zone.as_deref().map(Into::into);
        settings.tags.clone_from(&self.tags);
        settings.sync_ms = millis(self.sync_every);
        settings.flush_ms = millis(self.flush_within);
        settings.meet_ms = millis(self.meet_within);
        settings.leave_ms = millis(self.leave_within);
        settings.members_max = self.members_max;
        settings.detector = self.detector.clone();
        settings.removal = self.removal.clone().unwrap_or_else(|| Arc::new(Never));
        settings.protocols = self.protocols;
        settings.extension = self.extension.clone();
        settings
    }
}

impl Default for Config {
    fn default() -> Self {
        Self {
            ring: None,
            seeds: BTreeSet::new(),
            lookup: None,
            expected_members: EXPECTED_MEMBERS,
            rejoins: None,
            layout_seed: 0,
            weight: WEIGHT_DEFAULT,
            zone: None,
            tags: BTreeMap::new(),
            sync_every: SYNC_EVERY,
            flush_within: FLUSH_WITHIN,
            meet_within: MEET_WITHIN,
            leave_within: LEAVE_WITHIN,
            members_max: MEMBERS_MAX,
            inbox_frames: INBOX_FRAMES,
            detector: Detector::default(),
            removal: None,
            protocols: Protocols { oldest: PROTOCOL, newest: PROTOCOL },
            extension: Bytes::new(),
        }
    }
}

/// Builds a [`Config`].
#[derive(Debug, Clone)]
#[must_use = "a builder does nothing until `build` is called"]
pub struct Builder {
    config: Config,
    seeds: Vec<String>,
}

impl Builder {
    /// Sets the ring to found if no state is stored. Without it, a new node stays outside any ring until it joins one.
    pub fn ring(mut self, ring: RingName) -> Self {
        self.config.ring = Some(ring);
        self
    }

    /// Adds seeds: nodes to meet, as `host:port`. A node ignores its own address, so all nodes may have the same list. A new node
    /// also needs a [ring](Self::ring).
    ///
    /// Seeds are resolved and retried for as long as the node runs: every few seconds while a member is missing, and once a minute
    /// otherwise. [`Gossip::joined`](crate::Gossip::joined) waits for the first answer.
    ///
    /// The network gets each name as it is, unless [`dns`](Self::dns) or [`lookup`](Self::lookup) is set.
    pub fn seeds(mut self, seeds: impl IntoIterator<Item: ToString>) -> Self {
        self.seeds.extend(seeds.into_iter().map(|seed| seed.to_string()));
        self
    }

    /// Resolves the seeds with the system's resolver, so that a name stands for all its addresses.
    pub fn dns(mut self) -> Self {
        self.config.lookup = Some(Resolver::system());
        self
    }

    /// Resolves the seeds with this function. A lookup times out after 10 s.
    pub fn lookup<F, A>(mut self, lookup: F) -> Self
    where
        F: Fn(Address) -> A + Send + Sync + 'static,
        A: Future<Output = io::Result<Vec<Address>>> + Send + 'static,
    {
        self.config.lookup = Some(Resolver(Arc::new(move |name| Box::pin(lookup(name)))));
        self
    }

    /// Sets the minimum expected number of members, including this node. While there are fewer, the seeds are resolved every few
    /// seconds. Default 2.
    pub fn expect(mut self, members: usize) -> Self {
        self.config.expected_members = members;
        self
    }

    /// Sets whether a node that left or was removed rejoins its last ring at startup, as a new incarnation. By default it does if
    /// it has [seeds](Self::seeds). Otherwise it stays out until it [joins](crate::Gossip::join).
    ///
    /// With a [removal policy](Self::removal), it also rejoins at runtime if it was removed while paused or partitioned. Any other
    /// removal applies until the next start.
    pub fn rejoin(mut self, rejoins: bool) -> Self {
        self.config.rejoins = Some(rejoins);
        self
    }

    /// Sets the seed that determines key placement. It must match on all nodes of the ring. Default 0.
    pub fn layout_seed(mut self, seed: u64) -> Self {
        self.config.layout_seed = seed;
        self
    }

    /// Sets this node's weight when it founds or joins a ring, and the default weight of nodes that it inserts. A member of
    /// weight 0 owns no keys. Default 160.
    pub fn weight(mut self, points: u32) -> Self {
        self.config.weight = points;
        self
    }

    /// This node's failure domain, at most 255 bytes.
    pub fn zone(mut self, zone: impl Into<String>) -> Self {
        self.config.zone = Some(zone.into());
        self
    }

    /// Adds a label that other members can see. All labels together are limited to 4 KiB.
    pub fn tag(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
        self.config.tags.insert(key.into(), value.into());
        self
    }

    /// Sets the anti-entropy interval, which determines idle traffic and how soon a missed rumour is repaired. Default 1 s. A
    /// round may run up to a quarter later or 250 ms earlier, to share a probe of the failure detector. Otherwise it picks a
    /// random member.
    pub fn sync_every(mut self, pause: Duration) -> Self {
        self.config.sync_every = pause;
        self
    }

    /// Sets how long changes from other nodes may wait before they are stored. Default 1 s.
    pub fn flush_within(mut self, delay: Duration) -> Self {
        self.config.flush_within = delay;
        self
    }

    /// Sets the timeout of a meet. Default 5 s.
    pub fn meet_within(mut self, limit: Duration) -> Self {
        self.config.meet_within = limit;
        self
    }

    /// Sets how long a leave waits for acknowledgement. Default 5 s.
    pub fn leave_within(mut self, limit: Duration) -> Self {
        self.config.leave_within = limit;
        self
    }

    /// Sets the maximum ring size that an insert on this node may produce. It does not limit meets, or inserts on other nodes.
    /// Default 10,000.
    pub fn members_max(mut self, members: usize) -> Self {
        self.config.members_max = members;
        self
    }

    /// Sets the failure detector. The default is [`Swim`](crate::liveness::Swim) with
    /// [`Pace::lan`](crate::liveness::Pace::lan).
    pub fn detector(mut self, detector: Detector) -> Self {
        self.config.detector = detector;
        self
    }

    /// Sets the policy for removing down members. The default is [`Never`].
    pub fn removal(mut self, policy: impl RemovalPolicy + 'static) -> Self {
        self.config.removal = Some(Arc::new(policy));
        self
    }

    /// Enables the next protocol version, and writes `extension` into this node's records, for testing mixed-version rings.
    #[cfg(feature = "sim")]
    pub fn later_version(mut self, extension: &'static [u8]) -> Self {
        self.config.protocols.newest = PROTOCOL + 1;
        self.config.extension = Bytes::from_static(extension);
        self
    }

    /// Sets the inbox capacity in frames. Excess frames are rejected, and the protocol repairs the loss. Default 4,096.
    pub fn inbox_frames(mut self, frames: usize) -> Self {
        self.config.inbox_frames = frames;
        self
    }

    /// Validates the settings and builds the configuration.
    ///
    /// # Errors
    ///
    /// [`ConfigError`], naming the setting that is out of its range.
    pub fn build(mut self) -> Result<Config, ConfigError> {
        for (index, seed) in self.seeds.iter().enumerate() {
            let seed = dns::parse(seed).map_err(|source| ConfigError::Seed { index, source })?;
            self.config.seeds.insert(seed);
        }
        let Config { weight, zone, tags, sync_every, inbox_frames, .. } = &self.config;
        if *weight > WEIGHT_MAX {
            return Err(ConfigError::WeightTooLarge { weight: *weight });
        }
        if let Some(bytes) = zone.as_ref().map(String::len).filter(|bytes| *bytes > ZONE_BYTES_MAX) {
            return Err(ConfigError::ZoneTooLong { bytes });
        }
        if tag_bytes(tags) > TAG_BYTES_MAX {
            return Err(ConfigError::TagsTooLarge { bytes: tag_bytes(tags) });
        }
        if *sync_every < Duration::from_millis(10) {
            return Err(ConfigError::SyncTooOften);
        }
        if *sync_every > Duration::from_secs(3_600) {
            return Err(ConfigError::SyncTooSeldom);
        }
        if let Some(pace) = self.config.detector.pace() {
            pace.check()?;
        }
        if *inbox_frames == 0 {
            return Err(ConfigError::NoInbox);
        }
        if *inbox_frames > INBOX_FRAMES_MAX {
            return Err(ConfigError::InboxTooLarge);
        }
        Ok(self.config)
    }
}

/// A setting that is out of range.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ConfigError {
    /// The weight is over the limit of a ring.
    #[error("weight {weight} is over the limit of {WEIGHT_MAX}")]
    WeightTooLarge {
        /// The requested weight, in points.
        weight: u32,
    },
    /// The name of the zone is too long.
    #[error("a zone of {bytes} bytes is over the limit of {ZONE_BYTES_MAX}")]
    ZoneTooLong {
        /// Its length, in bytes.
        bytes: usize,
    },
    /// The tags exceed their total size limit.
    #[error("tags of {bytes} bytes are over the limit of {TAG_BYTES_MAX}")]
    TagsTooLarge {
        /// Keys and values together, in bytes.
        bytes: usize,
    },
    /// The anti-entropy interval is too short.
    #[error("sync_every is under 10 ms")]
    SyncTooOften,
    /// The anti-entropy interval is too long.
    #[error("sync_every is over an hour")]
    SyncTooSeldom,
    /// The failure detector's pace is invalid.
    #[error(transparent)]
    Pace(#[from] PaceError),
    /// The inbox capacity is zero.
    #[error("inbox_frames is 0")]
    NoInbox,
    /// The inbox capacity is too large.
    #[error("inbox_frames is over {INBOX_FRAMES_MAX}")]
    InboxTooLarge,
    /// A seed is not `host:port`.
    #[error("the seed at index {index} is not an address")]
    Seed {
        /// Its position among the seeds, from 0.
        index: usize,
        /// Its fault.
        source: AddressError,
    },
}

/// Resolves the seeds.
#[derive(Clone)]
pub(crate) struct Resolver(dns::Lookup);

impl Resolver {
    pub(crate) fn system() -> Self {
        Self(dns::system())
    }
}

impl fmt::Debug for Resolver {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Resolver").finish_non_exhaustive()
    }
}

/// Everything that must match because keys would move. Versioned by its label.
fn layout_fingerprint(seed: u64) -> u64 {
    let mut hasher = blake3::Hasher::new_derive_key("clusterluck gossip v1 layout");
    hasher.update(&u64::from(LAYOUT_VERSION).to_le_bytes());
    hasher.update(&seed.to_le_bytes());
    let bytes: [u8; 8] = hasher.finalize().as_bytes()[..8].try_into().expect("a range of eight");
    u64::from_le_bytes(bytes)
}

/// A cluster has at least two nodes.
const EXPECTED_MEMBERS: usize = 2;

/// Repairs a missed rumour within seconds, at negligible idle cost.
const SYNC_EVERY: Duration = Duration::from_secs(1);

/// Batches a burst of changes into one disk write.
const FLUSH_WITHIN: Duration = Duration::from_secs(1);

/// Ten attempts.
const MEET_WITHIN: Duration = Duration::from_secs(5);

/// An operator waits this long.
const LEAVE_WITHIN: Duration = Duration::from_secs(5);

/// Twice the largest ring simulated.
const MEMBERS_MAX: usize = 10_000;

/// One second of peak traffic for a node in the largest ring.
const INBOX_FRAMES: usize = 4_096;

/// A minute's work of a busy node.
const INBOX_FRAMES_MAX: usize = 1 << 20;
