//! The store's settings, and its view of the cluster.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use netkernel::NodeId;

use crate::archive::Archive;
use crate::error::OpenError;
use crate::format::rows::{self, Write};
use crate::format::{DEPTH_MAX, NamedFounder, OLDEST_SERVED, StoreInfo, VERSION};

/// The members of the cluster, as this node sees them. A wrong answer costs needless moves, and never safety.
pub trait Topology: Send + Sync + 'static {
    /// All members, including this node and those that are down.
    fn members(&self) -> Vec<NodeId>;

    /// For each shard, the members that may keep a replica, most preferred first. It is called twice a second.
    fn preferences(&self, shards: u16) -> Preferences;

    /// Whether every seed of this node has answered, so that `members` hides no existing store.
    fn has_met_seeds(&self) -> bool;

    /// Whether other machines can reach this node, although it has no seeds by which to find them, and expects no number of them.
    /// It then founds a store only [on command](crate::Host::init).
    fn may_miss_members(&self) -> bool {
        false
    }

    /// Whether its seeds have named only this node, as a DNS name does while an orchestrator starts the first of several nodes.
    fn is_first_to_start(&self) -> bool {
        false
    }
}

/// For each shard, the members that may keep a replica, most preferred first.
pub type Preferences = Arc<Vec<Vec<NodeId>>>;

/// How a node opens the store. The shards and the replication factor count only when the store is founded.
#[derive(Debug, Clone)]
pub struct Settings {
    pub(crate) is_founder: bool,
    pub(crate) named_founder: Option<NamedFounder>,
    pub(crate) founding_members: usize,
    pub(crate) shards: u16,
    pub(crate) grows: bool,
    pub(crate) copies: u8,
    /// Whether the program has set `shards` or `copies`.
    is_chosen: bool,
    /// Whether it has set `copies`. Otherwise a restored store keeps its own.
    pub(crate) has_copies: bool,
    pub(crate) archive: Option<Archive>,
    pub(crate) journal_bytes: u64,
    pub(crate) shard_bytes: u64,
    pub(crate) audit_period: Duration,
    pub(crate) holds_version: bool,
    /// The versions of the store that this release serves.
    pub(crate) versions: RangeInclusive<u32>,
    pub(crate) rules: Rules,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            is_founder: false,
            named_founder: None,
            founding_members: 1,
            shards: 16,
            grows: false,
            copies: 3,
            is_chosen: false,
            has_copies: false,
            archive: None,
            journal_bytes: JOURNAL_BYTES,
            // A replica of this size is rebuilt within minutes.
            shard_bytes: 4 << 30,
            audit_period: AUDIT_PERIOD,
            holds_version: false,
            versions: OLDEST_SERVED..=VERSION,
            rules: Rules::default(),
        }
    }
}

impl Settings {
    /// Whether this node founds the store if no member has one. Exactly one node of a cluster is the founder.
    #[must_use]
    pub fn founder(mut self, is_founder: bool) -> Self {
        self.is_founder = is_founder;
        self
    }

    /// The founder's id, and the setting that names it, for messages. It does not make this node the [founder](Self::founder).
    #[doc(hidden)]
    #[must_use]
    pub fn named_founder(mut self, id: &str, setting: &str) -> Self {
        self.named_founder = Some(NamedFounder { id: id.to_owned(), setting: setting.to_owned() });
        self
    }

    /// How many members the founder waits for, because each of them may have a store already. Default 1.
    #[must_use]
    pub fn founding_members(mut self, members: usize) -> Self {
        self.founding_members = members;
        self
    }

    /// The archive and whether the version is held, so that a node can report what its own settings override.
    #[doc(hidden)]
    #[must_use]
    pub fn overridable(&self) -> (Option<&Archive>, bool) {
        (self.archive.as_ref(), self.holds_version)
    }

    /// Founds the store with about one shard for each member, and lets its shards split as the cluster or its data grows. It replaces
    /// [`shards`](Self::shards). The application must be [`Splitting`](crate::Splitting).
    #[must_use]
    pub fn growing(mut self) -> Self {
        self.grows = true;
        self
    }

    /// The size above which a shard of a [growing](Self::growing) store splits, for tests.
    #[doc(hidden)]
    #[must_use]
    pub fn shard_bytes(mut self, bytes: u64) -> Self {
        self.shard_bytes = bytes;
        self
    }

    /// A fixed number of shards: a power of two from 1 to 256. Default 16. Only an operator splits them.
    #[must_use]
    pub fn shards(mut self, shards: u16) -> Self {
        (self.shards, self.is_chosen) = (shards, true);
        self.grows = false;
        self
    }

    /// The replication factor of a new store: 1, 3 or 5. Default 3, or that of the backup that it is restored from.
    #[must_use]
    pub fn copies(mut self, copies: u8) -> Self {
        (self.copies, self.is_chosen) = (copies, true);
        self.has_copies = true;
        self
    }

    /// Backs the store up continuously, so that it can be restored to any time. Give every node the same archive.
    ///
    /// An archive that is slow or away never delays a write. A new store is founded only when its archive has answered that it has none.
    #[must_use]
    pub fn archive(mut self, archive: Archive) -> Self {
        self.archive = Some(archive);
        self
    }

    /// For a unit test, which must not write to the archive of production.
    #[doc(hidden)]
    #[must_use]
    pub fn without_archive(mut self) -> Self {
        self.archive = None;
        self
    }

    /// How much of the Raft log this node keeps for replicas that lag. They get a snapshot beyond that. Default 256 MiB.
    ///
    /// While a replica catches up from a snapshot, its leader keeps more, within an eighth of the volume's free space.
    #[must_use]
    pub fn journal_bytes(mut self, bytes: u64) -> Self {
        self.journal_bytes = bytes;
        self
    }

    /// Keeps the store at its version, so that every node can still be rolled back to the release before. One such node is enough.
    ///
    /// By default the version rises as soon as all nodes with the store run a release that knows it. That cannot be undone.
    ///
    /// A folder below the version of the release before cannot be held, and [does not open](OpenError::HeldVersion) with this setting.
    #[must_use]
    pub fn hold_version(mut self, holds: bool) -> Self {
        self.holds_version = holds;
        self
    }

    /// How often, on average, the replicas of a changed shard that this node leads compare hashes of their rows. Each comparison reads
    /// the whole shard. Default one hour, at least a second, and at most a year.
    #[must_use]
    pub fn audit_period(mut self, period: Duration) -> Self {
        self.audit_period = period.clamp(Duration::from_secs(1), Duration::from_secs(365 * 86_400));
        self
    }

    /// Disables one safety rule, so that a test can show that its checker notices.
    #[cfg(feature = "sim")]
    #[must_use]
    pub fn without(mut self, rule: impl Into<Option<Rule>>) -> Self {
        self.rules = Rules::without(rule);
        self
    }

    /// Has the node act as a release that serves other versions of the store, so that a test can upgrade it. Its rows stay the same.
    #[cfg(feature = "sim")]
    #[must_use]
    pub fn pretend_versions(mut self, versions: RangeInclusive<u32>) -> Self {
        self.versions = versions;
        self
    }

    pub(crate) fn oldest_version(&self) -> u32 {
        *self.versions.start()
    }

    pub(crate) fn newest_version(&self) -> u32 {
        *self.versions.end()
    }

    /// The identity of a new store with these settings, and the first rows of each shard.
    pub(crate) fn new_store(&self, members: usize) -> (StoreInfo, Vec<Write>) {
        let shards = if self.grows { 1 << depth_for(members) } else { self.shards };
        let rows = Vec::from_iter(self.grows.then(|| (rows::GROWS, Some(Bytes::new()))));
        (StoreInfo { id: netkernel::host::random(), shards, copies: self.copies }, rows)
    }

    /// A second `open` must not seem to have changed what the first has set.
    pub(crate) fn check_against(&self, first: &Self) -> Result<(), OpenError> {
        if let (Some(ignored), Some(founder)) = (&self.named_founder, &first.named_founder)
            && ignored.id != founder.id
        {
            tracing::warn!(
                founder = founder.id,
                set_by = founder.setting,
                ignored = ignored.id,
                "two settings name different founders of the durable store"
            );
        }
        let Self { shards, copies, .. } = *first;
        let archive = |settings: &Self| settings.archive.as_ref().map(|at| (at.to_string(), at.keep));
        let reason = if self.is_chosen && (self.shards, self.copies) != (shards, copies) {
            format!(
                "the durable store is already open with {shards} shards and {copies} replicas: set them where it is first opened or declared"
            )
        } else if self.archive.is_some() && archive(self) != archive(first) {
            "the durable store is already open without this archive: set it where the store is first opened or declared".to_owned()
        } else {
            return Ok(());
        };
        Err(OpenError::Settings { reason })
    }

    /// Finds the mistakes that opening a store would, without touching a file.
    ///
    /// # Errors
    ///
    /// [`OpenError::Settings`]
    pub fn check(&self) -> Result<(), OpenError> {
        let Self { shards, copies, .. } = *self;
        let reason = if !shards.is_power_of_two() || shards > 256 {
            format!("a durable store cannot have {shards} shards: expected a power of two from 1 to 256")
        } else if !COPIES.contains(&copies) {
            format!("a durable store cannot have {copies} replicas: expected 1, 3 or 5")
        } else if let Some(Err(mistake)) = self.archive.as_ref().map(Archive::check) {
            mistake.to_string()
        } else {
            return Ok(());
        };
        Err(OpenError::Settings { reason })
    }
}

/// The depth that gives about one shard to each member, and two beyond four members, where leaders are harder to spread evenly.
pub(crate) fn depth_for(members: usize) -> u8 {
    let shards = if members > 4 { 2 * members } else { members.max(1) };
    u8::try_from(shards.ilog2()).map_or(DEPTH_MAX, |depth| depth.min(DEPTH_MAX))
}

impl StoreInfo {
    pub(crate) fn is_valid(self) -> bool {
        Settings::default().shards(self.shards).copies(self.copies).check().is_ok()
    }
}

/// A safety rule of the store. Each has a simulation test that fails without it. Those of Raft are in the crate `consensus`.
///
/// This crate applies `ConfirmReads`, `FailedEntryEndsServers`, `BarrierEntry`, `ReplicateFirst`, `AskWhenInDoubt`, `FenceOldMembers`, `RestoreReadOnly`, those from
/// `ResendChanges` to `CheckDepth`, and those of the archive. The crate `durable` applies and tests the others, and exports this type under its own name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Rule {
    /// A reply leaves only after its turn is committed.
    ReplyAfterCommit,
    /// A turn that changed nothing replies only after a quorum has confirmed the leader.
    ConfirmReads,
    /// An entry that fails ends all servers of its shard, because their states rest on it.
    FailedEntryEndsServers,
    /// A new leader starts servers only after an entry of its own is applied.
    BarrierEntry,
    /// A receipt commits with its turn, and answers the retries of that call.
    Receipts,
    /// A shard drops the messages of another shard that it has already stored.
    DeliverOnce,
    /// A shard serves only after it has had a replica on each member, up to the replication factor.
    ReplicateFirst,
    /// A replica that may have lost the last record of its journal asks all other voters before it takes part.
    AskWhenInDoubt,
    /// A transaction locks its keys in one order.
    LockInOrder,
    /// A transaction is decided only after every other shard has committed its prepared turns.
    AwaitPrepares,
    /// A leader that has not run a turn refuses to prepare it.
    FencePrepares,
    /// A new leader locks the prepared keys before it serves.
    RelockPrepared,
    /// A prepared key waits for the decision, however long that takes.
    AwaitDecision,
    /// A home tells a decision, or that there is none, only after a quorum has confirmed it.
    ConfirmDecisions,
    /// A decision is kept until every other shard has committed the outcome.
    KeepDecisions,
    /// A handler's refusal of a transaction waits at its shard's gate.
    ConfirmRefusals,
    /// A split sends the rows again that have changed since it copied them.
    ResendChanges,
    /// A shard splits only when no other shard waits for anything from it.
    SplitWhenQuiet,
    /// A child serves only after its parent has committed the split of this attempt.
    ChildAwaitsDecision,
    /// Every leader of a parent announces its split until the child is open.
    ParentAwaitsChild,
    /// Each attempt of a split has a higher generation, so that its child replaces an abandoned one.
    AttemptsRise,
    /// A child continues with the time and the numbers of its parent.
    InheritCounters,
    /// A shard hides the rows that it has given away.
    HideForeignRows,
    /// A shard refuses a request for another depth.
    CheckDepth,
    /// A child gets no message while an older one waits in the queue for its parent.
    OlderMessagesFirst,
    /// Readers, consumers and backups skip the events of the other half of a split.
    SkipForeignEvents,
    /// A new leader's stamps are above that of its log's last entry.
    StampsRise,
    /// A leader's stamps are above those of the requests that it has received.
    StampRequests,
    /// A caller's stamps are above those of the replies that it has received.
    StampReplies,
    /// Only committed entries are uploaded.
    ArchiveOnlyCommitted,
    /// An idle shard commits and uploads stamps, so that the writes of the others can be restored.
    IdleShardsTick,
    /// A call that was sent as a message can be withdrawn only until its turn begins.
    WithdrawOnlyWaiting,
    /// A member whose files are below the oldest version that this release serves counts as cut off.
    FenceOldMembers,
    /// A restored store is read-only until an operator makes it writable.
    RestoreReadOnly,
}

#[cfg(feature = "sim")]
pub(crate) type Rules = sim::Rules<Rule>;

#[cfg(not(feature = "sim"))]
pub(crate) type Rules = netkernel::host::AllRules;

/// The replication factors.
pub(crate) const COPIES: [u8; 3] = [1, 3, 5];
/// Minutes of writes at full speed. A start verifies the whole journal, so more would slow every restart.
const JOURNAL_BYTES: u64 = 256 << 20;
/// Rows that differ despite good checksums are rare, and an audit reads every row.
const AUDIT_PERIOD: Duration = Duration::from_secs(3_600);
