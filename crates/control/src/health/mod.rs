//! Decisions from the layers' reports: whether a node is ready, whether members can depart, and the drain.
//!
//! `census` collects the status of all members, and `readiness` and `risk` are functions of a census. `drain` hands a node's data
//! over before it leaves. `checks` refreshes the readiness and findings that the metrics show.

pub(crate) mod census;
pub(crate) mod checks;
pub(crate) mod drain;
pub(crate) mod readiness;
pub(crate) mod risk;
