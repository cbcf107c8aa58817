//! Remote servers: message encoding and dispatch.
//!
//! A message for a server is the body of one of netkernel's calls or casts:
//!
//! ```text
//! layout u8 = 1
//! target     0                                    the server netkernel's envelope names
//!            1, incarnation varint, number varint   one instance, whatever its name
//! tag        length varint, UTF-8                 at most 64 bytes
//! version    varint
//! chain      count u8, then the pids of the servers that wait for the call, oldest first   at most 32
//! message    a value, to the end
//! ```
//!
//! The last link of the chain may be no pid: its node is empty, and its numbers are 0. Its name then holds the
//! [signatures](crate::signature) of the message and of the expected reply, each after its length.
//!
//! A reply is its [value](values::body), alone or [after its signature](values::signature::reply).

pub(crate) mod body;
pub(crate) mod held;
pub(crate) mod inbox;
pub(crate) mod monitors;
pub(crate) mod refusal;
