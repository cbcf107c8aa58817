//! The names that most programs need: `use clusterluck::prelude::*;`.
//!
//! serde's derive macros refer to the crate `serde`, so a program that uses them depends on it too.

#[cfg(feature = "durable")]
pub use durable::{Durable, DurableAddr, DurableCx};
pub use genserver::{
    Addr, CallError, Cx, Executed, Exit, GenServer, HandleCall, HandleCast, Info, InitError, LocalAddr,
    Outcome, ReplyTo, Request, Routes, Wire,
};
pub use keyed::{KeyAddr, Keyed};
#[cfg(feature = "locks")]
pub use lock::Locks;
pub use netkernel::{Cookie, NodeId};
pub use serde::{Deserialize, Serialize};
#[cfg(feature = "table")]
pub use table::Table;

pub use crate::{Builder, Client, Cluster, Wire};
