//! The state of a register, and its messages.

use genserver::{Request, Tagged, Wire};
use keyed::Key;
use serde::{Deserialize, Serialize};
use shards::encode;

use super::wire::Message;
use crate::error::Error;
use crate::version::Version;

/// The server of one register.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Register {
    pub(crate) value: Option<Tagged>,
    pub(crate) version: Version,
}

impl Wire for Register {
    const TAG: &'static str = "$register";
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Get;

impl Wire for Get {
    const TAG: &'static str = "$register get";
}

impl Request for Get {
    type Reply = Register;
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Put {
    pub(crate) value: Option<Tagged>,
    pub(crate) expected: Option<Version>,
}

impl Wire for Put {
    const TAG: &'static str = "$register put";
}

impl Request for Put {
    /// The new version, or the one that was not expected.
    type Reply = Result<Version, Version>;
}

/// The message by which a turn sets or removes a register.
pub(crate) fn message(registers: &str, key: &str, value: Option<Tagged>) -> Result<Message, Error> {
    let body = encode(&Put { value, expected: None });
    let message = Tagged { tag: Put::TAG.to_owned(), version: Put::VERSION, body };
    Ok(Message { to: Key::new(&format!("{KIND_PREFIX}{registers}"), key)?, message })
}

/// Begins the kind of all registers, and of no other server.
pub(crate) const KIND_PREFIX: &str = "$";
