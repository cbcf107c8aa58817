//! Groups in memory, on virtual time.

mod corpus;
mod doubt;
mod elections;
mod group;
mod host;
mod membership;
mod storage;
mod writes;
