//! The protocol that decides which node serves a key, as a state machine without clock, network or servers.
//!
//! A key moves or starts only when every present member has listed its keys under the same placement. There is no leader,
//! directory service, lease or disk. In a settled cluster a new key costs no message.
//!
//! ```text
//!           message          all agree           Take by b            mailbox empty
//!  Absent ──────────▶ Waiting ────────▶ Active ───────────▶ Draining ──────────────▶ HandedOff
//!                      │   ▲            │ │  ▲                                           │ Received by b
//!                 Take ▼   │ answer     │ ▼  │ a second server is found, and answers     ▼
//!                     Fetching          │ Merging                                      Absent
//!                                       ▼ the server stops
//!                                     Ended ───▶ Absent, once no member has a backup
//! ```
//!
//! Members send each other four [`Request`]s. Each is idempotent, and is retried until it is answered.
//!
//! 1. When its placement changes, a node asks every present member for the keys that belong to it.
//! 2. A node serves a key that it has, even if the key has another owner, until that owner takes it.
//! 3. The owner takes or starts a key only when all present members have answered under the same placement. Until then it
//!    redirects callers to the key's server, or lets them wait. Silent members [time out](Limits::patience).
//! 4. A node that hands off a key keeps a backup until the receiver acknowledges it. A backup is used only if no node has the key.
//! 5. An [`Epoch`] numbers the placements that a node has seen. An answer is void once the asking node is in a later epoch, or
//!    once any member reports a later epoch of the answering node.
//! 6. A node leaves when it has no key, and all members agree that it owns none.
//! 7. A key that belonged to a node in every placement since the last agreement cannot be elsewhere. It starts at once.
//!
//! In a partition both sides run a key, because each side agrees by itself. Afterwards the owner takes the other state and
//! [merges](Action::Merge) the two.
//!
//! `keys` has the states and their transitions, and [`Machine`] advances them. `exchange` handles requests and answers,
//! `agreement` tracks which members have answered, and `directory` what they have. The simulator of the feature `sim` shows that
//! each [`Rule`] is needed.

mod agreement;
mod directory;
mod exchange;
mod keys;
mod limits;
mod lists;
mod machine;
mod ports;
mod rules;

use std::time::Duration;

pub use limits::{Counts, Limits};
pub use machine::Machine;
pub use ports::{Action, Answer, Epoch, Input, Keys, Mark, Request, State};
pub use rules::Rule;

#[cfg(feature = "sim")]
pub(crate) use rules::Rules;

/// How often a [`Machine`] that is not settled needs a tick.
pub const TICK: Duration = Duration::from_millis(10);
