//! The canonical encoding: equal values give equal bytes, and only those bytes decode.
//!
//! ```text
//! clock     1  entries                    entries   n  { actor  count } × n
//! context   2  entries  runs              runs      n  { actor  missing before it  length − 1 } × n
//! set       3  entries  siblings          siblings  n  { actor  count − counter  bytes  value } × n
//! stamped   4  n  { actor  count  first  last − first } × n
//! ```
//!
//! Numbers are LEB128, and actors follow [`ActorCodec`]. An integer actor is encoded as the difference from the previous one,
//! with its length in half a byte, because random ids give large differences. Actors are never back-referenced, since a short
//! input could then expand to many copies of a long actor. The first byte identifies both the type and the layout version.

mod actor;
mod error;
mod forms;
mod input;
mod token;

pub use actor::ActorCodec;
pub use error::DecodeError;
pub use input::{Input, Malformed, write_number, write_wide};
