//! The settings of a machine. [`Config`](crate::Config) is their public face.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use netcore::{Address, NodeId};

use crate::message::PROTOCOL;
use crate::proto::liveness::{Detector, Never, RemovalPolicy};
use crate::proto::roster::Protocols;
use crate::proto::rules::Rules;
use crate::ring_name::RingName;

/// The settings of a machine.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Settings {
    /// This node.
    pub id: NodeId,
    /// Where it listens.
    pub address: Address,
    /// The ring to found when nothing is stored; `None` stays outside until asked to join.
    pub ring: Option<RingName>,
    /// Whether a start puts a node back into the ring it left, or was removed from before this start.
    pub rejoins: bool,
    /// The fingerprint of all settings that determine key placement.
    pub layout: u64,
    /// The weight of this node when it founds or joins a ring, and of nodes inserted without one.
    pub weight: u32,
    /// This node's failure domain.
    pub zone: Option<Box<str>>,
    /// The application's tags for this node.
    pub tags: BTreeMap<String, String>,
    /// The anti-entropy interval. Each round uses the member being probed, or a random one.
    pub sync_ms: u64,
    /// How long a restarted node only answers, if no exchange with a member completes sooner.
    pub quiet_ms: u64,
    /// The timeout of a meet.
    pub meet_ms: u64,
    /// How long a leave waits for acknowledgement.
    pub leave_ms: u64,
    /// The maximum delay before other nodes' changes are stored.
    pub flush_ms: u64,
    /// The clock skew that raises an event.
    pub skew_ms: u64,
    /// The failure detector.
    pub detector: Detector,
    /// The policy for removing down members.
    pub removal: Arc<dyn RemovalPolicy>,
    /// The member limit for inserts.
    pub members_max: usize,
    /// The largest frame to send, in bytes.
    pub frame_bytes_max: usize,
    /// The limit on the membership state, in stored bytes. A frame that could exceed it is dropped.
    pub known_bytes_max: usize,
    /// The limit on actors, and on separate runs of their events. A frame that would exceed it is dropped.
    pub context_runs_max: usize,
    /// The minimum age for collecting a tombstone. It exceeds the lifetime of any message.
    pub tombstone_ms: u64,
    /// How long a floor is kept.
    pub floor_ms: u64,
    /// The supported protocol versions.
    pub protocols: Protocols,
    /// Extra record data, as a later version would write it.
    pub extension: Bytes,
    pub(crate) rules: Rules,
}

impl Settings {
    /// The default pace for a node of this id and address.
    #[must_use]
    pub fn new(id: NodeId, address: Address) -> Self {
        Self {
            id,
            address,
            ring: None,
            rejoins: false,
            layout: 0,
            weight: hashring::WEIGHT_DEFAULT,
            zone: None,
            tags: BTreeMap::new(),
            sync_ms: 1_000,
            quiet_ms: 3_000,
            meet_ms: 5_000,
            leave_ms: 5_000,
            flush_ms: 1_000,
            skew_ms: 10_000,
            detector: Detector::default(),
            removal: Arc::new(Never),
            members_max: 10_000,
            frame_bytes_max: 3 * 1024 * 1024,
            known_bytes_max: 256 * 1024 * 1024,
            context_runs_max: 64 * 1024,
            tombstone_ms: 10 * MINUTE_MS,
            floor_ms: 7 * 24 * 60 * MINUTE_MS,
            protocols: Protocols { oldest: PROTOCOL, newest: PROTOCOL },
            extension: Bytes::new(),
            rules: Rules::default(),
        }
    }

    /// How long a retired actor is remembered: four weeks by default. A removed node that returns later is taken for a new one.
    pub(crate) fn retired_ms(&self) -> u64 {
        self.floor_ms.saturating_mul(RETIRED_FLOORS)
    }

    /// Disables a rule, to show why it is needed.
    #[cfg(feature = "sim")]
    #[must_use]
    pub fn without(self, rule: crate::proto::rules::Rule) -> Self {
        Self { rules: Rules::without(rule), ..self }
    }
}

const MINUTE_MS: u64 = 60 * 1_000;

/// A retired actor is remembered four times as long as a floor, because it takes only sixteen bytes.
const RETIRED_FLOORS: u64 = 4;
