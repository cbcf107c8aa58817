//! The pure core: the replicated state, the leader's leases, and the holder's view of its session.
//!
//! ```text
//!  holder: Tenure ── ask, release, renew ──▶ leader: Leases ── commands, in one order ──▶ every voter: State
//! ```
//!
//! The core is independent of Raft, which replicates its commands.

mod leases;
mod names;
mod rules;
mod state;
mod tenure;

pub use leases::Leases;
pub(crate) use leases::Renewal;
pub use names::{Kind, Mode, RequestId, SessionId, Token};
pub use rules::Rule;
#[cfg(feature = "sim")]
pub(crate) use rules::Rules;
pub use state::{Ask, Command, Grant, Line, Outcome, Settled, State, Waiter};
pub(crate) use tenure::Debt;
pub use tenure::{Asked, Renewed, Tenure};
