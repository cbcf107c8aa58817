//! The pure core: who serves a key, as a state machine without clock, network or servers.
//!
//! A key is served by whoever holds it. It moves, or is started, only when every present member has said, under the same
//! placement, what it holds. There is no leader, no directory, no lease and nothing on disk, and in a settled cluster a new
//! key costs no message.
//!
//! ```text
//!            message, the key is mine, all agree, nobody has it      Take by b             handled all it had accepted
//!  (nothing) ──────────────────────────────────────────────▶ active ──────────▶ draining ───────▶ copy for b
//!      │                                                       ▲                                      │ Received by b
//!      └─ message, the key is mine ─▶ waiting ── all agree ────┤                                      ▼
//!                                                  └─ Take ────┘ state                             (nothing)
//! ```
//!
//! Members ask each other four things ([`Request`]). Each is repeated until it is answered, and harmless when repeated.
//!
//! 1. When its placement changes, a node asks every present member which of its keys that one holds.
//! 2. Whoever holds a key serves it, also when it is another's by now, until that one takes it.
//! 3. The owner takes or starts a key only when all present members have answered under the same placement. Until then it
//!    sends callers to the holder it knows of, or lets them wait. Members that do not answer for [long](Limits::patience) are
//!    not waited for.
//! 4. Whoever gives a key away keeps a copy until the other has received it. A copy counts only when nobody holds the key.
//! 5. An [`Epoch`] numbers the placements that a node has seen. An answer is void once the node that asked is in a later epoch.
//!    It is void, too, once anyone tells of a later epoch of the member that answered.
//! 6. A node leaves when it holds nothing and all agree that it owns nothing.
//! 7. A key that was a node's own in every placement since all agreed last cannot be at another node. It starts at once.
//!
//! In a partition both sides run a key, because each side agrees among itself. When it heals, the owner takes the other state and
//! [merges](Action::Merge) the two.
//!
//! To read on: [`Machine`] has the keys, and advances those that wait. `exchange` is what members ask each other. `agreement`
//! knows who has answered. The simulator of the feature `sim` shows that each [`Rule`] is needed.

mod agreement;
mod exchange;
mod limits;
mod directory;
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

/// How often a [`Machine`] that is not settled wants to be told that time passes.
pub const TICK: Duration = Duration::from_millis(10);
