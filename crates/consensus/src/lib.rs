//! Raft groups over any log, state machine and transport.
//!
//! A [`Replica`] is one member of a group. Its owner supplies a [`Log`], a [`StateMachine`] and a [`Transport`], and passes
//! incoming messages to [`Replica::handle`] and [`Replica::install`].
//!
//! ```
//! use bytes::Bytes;
//! use consensus::{Error, Replica, StateMachine};
//!
//! /// Commits a command if this replica is the leader, and returns the state machine's reply.
//! async fn write<M: StateMachine>(replica: &Replica<M>, command: Bytes) -> Result<Bytes, Error> {
//!     let term = replica.leading().ok_or(Error::NotLeader { leader: replica.status().leader })?;
//!     let (_position, reply) = replica.propose(term, command).await?;
//!     Ok(reply)
//! }
//! ```
//!
//! # What the owner decides
//!
//! A replica has no timers, so an idle group sends nothing. Its owner makes these decisions, or has a [`Host`] make them.
//!
//! | decision | call |
//! |---|---|
//! | the leader seems to be gone | [`Replica::campaign`] |
//! | followers need to hear from the leader | [`Replica::heartbeat`] |
//! | the state machine has stored a checkpoint | [`Replica::compact`] |
//! | the group moves to other nodes | [`Replica::add_learner`], [`Replica::set_voters`], [`Replica::hand_over`] |
//!
//! To found a group, give its first replica an empty log and a stored state that has a position and a membership. Or start
//! all voters empty, and call [`Replica::found`] on one.
//!
//! # Rules
//!
//! - A leader accepts entries only within its [lease](Config::lease). An idle leader confirms itself before it appends.
//! - A [`ReplicaId`] names one log. A node that loses its log must come back under a new id, because it has forgotten its vote.
//! - A replica whose log is [in doubt](Log::is_in_doubt) takes no part until its owner calls [`Replica::bound_doubt`].
//! - A leader that has begun a hand-over never serves again in that term, even if the hand-over is lost.
//! - A restarted leader must win a new election.
//! - Followers alone can commit, so a leader could outrun its own disk. [`Pressure`] bounds the memory of every replica.
//!
//! The algorithm is Raft with pre-vote, joint consensus and leadership transfer (Ongaro, *Consensus: Bridging Theory and
//! Practice*, 2014), as implemented by openraft. No type of openraft is public, stored or sent. It logs at `debug` and
//! below, with the target `openraft`. [`Outages`] logs unreachable replicas, and the owner logs [`Status::failure`].
#![cfg_attr(docsrs, feature(doc_cfg))]

mod config;
mod doubt;
mod error;
mod host;
mod log;
mod machine;
mod outages;
mod raft;
mod replica;
mod status;
#[cfg(feature = "test-util")]
pub mod testing;
mod transport;
mod types;

use std::pin::Pin;

pub use config::Config;
pub use error::Error;
pub use host::{Host, Reopening};
pub use log::{Flushed, Log, LogState, LogWrite, MemoryLog};
pub use machine::{Applied, Pressure, Snapshot, StateMachine};
pub use outages::Outages;
pub use replica::Replica;
pub use status::{Role, Status};
pub use transport::{Request, Response, Transport, Unreachable};
pub use types::{Entry, Membership, Payload, Position, ReplicaId, Term, Vote};

/// The future that the methods of [`Log`], [`StateMachine`] and [`Transport`] return.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;
