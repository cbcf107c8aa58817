//! The traits that all kinds of address share. The typed methods that [`server`](crate::server) generates are built on them.
//!
//! A typed method returns what the address's own `call` or `cast` returns, so it has the same options and errors:
//!
//! | address | a call returns | a cast returns |
//! |---|---|---|
//! | [`LocalAddr`], [`Addr`] | [`Call`] | [`Cast`] |
//! | [`ByKey`] | [`HolderCall`] | [`ReplicaCast`] |
//! | [`KeyAddr`] | [`KeyCall`] | [`KeyCast`] |
//! | `DurableAddr` | `DurableCall` | `DurableCall` |
//!
//! [`LocalAddr`]: genserver::LocalAddr
//! [`Addr`]: genserver::Addr
//! [`Call`]: genserver::Call
//! [`Cast`]: genserver::Cast
//! [`ByKey`]: crate::ByKey
//! [`HolderCall`]: crate::HolderCall
//! [`ReplicaCast`]: crate::ReplicaCast
//! [`KeyAddr`]: keyed::KeyAddr
//! [`KeyCall`]: keyed::KeyCall
//! [`KeyCast`]: keyed::KeyCast

pub use genserver::methods::{Address, Calls, Casts};
