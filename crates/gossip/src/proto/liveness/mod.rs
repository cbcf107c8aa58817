//! Failure detection, as a pure state machine.
//!
//! SWIM (Das, Gupta and Motivala, *SWIM: Scalable Weakly-consistent Infection-style Process Group Membership
//! Protocol*, 2002) with the extensions of Lifeguard (Dadgar, Phillips and Currey, *Lifeguard: SWIM-ing with
//! Situational Awareness*, 2017), over sessions that exist anyway:
//!
//! ```text
//!   a            b            c, d, e                  everyone
//!   │ Ping       │               │
//!   ├───────────▶│ (no Ack within 500 ms)
//!   │ PingReq b  │               │
//!   ├────────────┼──────────────▶│ Ping ──▶ b          …no Ack by the end of the second:
//!   │◀───────────┼───────────────┤ Nack: "I am fine, b is not"
//!   │ Suspect b, by a ─────────────────────────────────▶ a timer starts; each that found the same itself
//!   │                                                    shortens it, b may refute: Alive, counter + 1
//!   │ Down b ──────────────────────────────────────────▶ …until the timer ends
//! ```
//!
//! Reports about members are piggybacked on every message, and also sent separately while they are new. Each probe mentions one
//! down member, so that a node that missed the report learns or corrects it. A member is down immediately if two nodes saw its
//! session close and its port refuse connections. Down members are still probed, because a partition may heal.
//!
//! Nothing here edits the roster. [`RemovalPolicy`] decides whether a member that is down is removed.

mod detector;
mod mark;
mod news;
mod outage;
mod pace;
mod peers;
mod policy;
mod probing;
mod refuting;
mod signal;
mod stops;
mod suspicion;
mod swim;
mod watch;

pub use detector::{Detector, FailureDetector, Input, Liveness, NoDetector, Output};
pub(crate) use mark::Mark;
pub(crate) use outage::Outages;
pub use pace::{Pace, PaceError};
pub use policy::{Absent, Never, Outage, RemovalPolicy, RemoveAfter};
pub use signal::{Claim, Report, Signal, Talk};
pub use swim::Swim;
pub(crate) use watch::Watch;
