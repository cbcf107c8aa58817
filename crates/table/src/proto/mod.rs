//! The protocol, as a state machine without clock, network or disk.
//!
//! A table has 1,024 partitions. A row belongs to one of them by its hash, and the ring gives each partition a *replica set*. A
//! replica consists of its records and `seen`, the set of all events that it has merged. Any replica can coordinate a request.
//!
//! ```text
//!  client              coordinator a                      replicas b, c
//!    │  set k = v           │                                  │
//!    ├─────────────────────▶│  Read k ───────────────────────▶ │   the values of a quorum will be replaced
//!    │                      │ ◀─────────────────────── Found   │
//!    │                      │  next event of a                 │
//!    │                      │  Store k ──────────────────────▶ │   all replicas write to their disks
//!    │                      │ ◀────────────────────── Stored   │
//!    │◀──────────────── Done┤                                  │   a quorum has it on disk
//! ```
//!
//! 1. **Writes.** A write takes its coordinator's next event. It is replicated while the coordinator's own commit is in flight.
//!    It replaces only values that were read while its caller still waited.
//! 2. **Removals** take no event and leave no tombstone: a value that a replica has seen and does not have was removed. A record
//!    that replaces an event which has not arrived yet remembers that event until it does.
//! 3. **Anti-entropy.** A replica sends its `seen`. Its peer returns the missing records, its own `seen`, and its live events.
//!    The replica drops the values that the peer has seen and no longer has.
//! 4. **New replicas** do not count until they have synced with every member that answers. They proceed without silent members
//!    only if they have synced with a quorum of the current or the previous replica set, or if a single member is silent.
//!    Otherwise they wait until the members return or are removed. A replica that may replace a lost one also waits for the
//!    silent nodes of its set.
//! 5. **Hand-off.** A former replica keeps its data until all new replicas have it.
//! 6. **Replica sets must match.** A replica rejects a coordinator with another replica set.
//! 7. **Restarts.** A replica whose checksum fails is treated as lost, and one that has missed a ring change as new. Any other
//!    syncs before it serves reads, and asks its peers for the latest event with its id. An event must never stand for two
//!    values, so it takes a new id if a peer has a later event, if a peer does not answer within two seconds, or if the replica
//!    set has changed. If the peers are far ahead, its disk was restored to an older state. A slightly older state is
//!    indistinguishable from a crash.
//! 8. **TTLs** count down by each replica's own clock. A restarted node verifies its clock with its peers before it expires
//!    anything.
//!
//! [`Machine`] owns a node's replicas. `replica` has the states of one, `sources` the rule for a new one, `container` its data,
//! and `siblings` the values of one key. `requests` is the coordinator, `serving` its peers, `claims` the fencing, `storing` the
//! group commit, `exchange` the anti-entropy, and `clocks` the expiry. The simulator of the feature `sim` shows that each [`Rule`]
//! is needed.

mod claims;
mod clocks;
mod container;
mod exchange;
mod loading;
mod machine;
mod messages;
mod pages;
mod placement;
mod ports;
mod record;
mod replica;
mod requests;
mod rules;
mod serving;
mod siblings;
#[doc(hidden)]
pub mod signed;
mod sources;
mod status;
mod storing;

pub use loading::{LoadError, Stored};
pub use machine::Machine;
pub use messages::{Known, Life, Message, Page, Piece, Summary};
pub use pages::change;
pub use placement::{Holding, Placement};
pub use ports::{
    Action, Answer, Batch, Claimed, Context, Copies, Entry, Failure, Found, Input, NotStored, Notice,
    Request, Select, Timed,
};
pub use record::{Dots, Record};
pub use rules::Rule;
pub use siblings::CopyId;
pub use status::{Counts, Status};

pub(crate) use pages::Change;
pub(crate) use ports::Stage;
#[cfg(feature = "sim")]
pub(crate) use rules::{Limits, Rules};

/// The size limit of a value, together with the concurrent values that its write does not replace.
pub const VALUE_BYTES_MAX: usize = 4 << 20;
