//! A last turn that gets the replies of all other calls, and commits with them.

use bytes::Bytes;
use genserver::{Request, System, Tagged, Wire};
use serde::{Deserialize, Serialize};
use shards::encode;

use super::calls::{Calls, Replies};
use crate::error::Error;
use crate::format::wire::Part;

/// The call by which a server [concludes](crate::Transaction::concluded_by) a transaction. With the reply `Err` nothing commits.
///
/// A server that rejects it without changing anything stays in memory, with its tasks. One that a constant declares is treated as after any `Err`.
#[derive(Debug, Serialize, Deserialize)]
pub struct Conclusion {
    ticket: u64,
    replies: Vec<Bytes>,
}

impl Conclusion {
    pub(super) fn new(ticket: u64) -> Self {
        Self { ticket, replies: Vec::new() }
    }

    /// The number that the transaction's caller has chosen.
    #[must_use]
    pub fn ticket(&self) -> u64 {
        self.ticket
    }

    /// The replies to the transaction's other calls.
    ///
    /// # Errors
    ///
    /// [`Error::UnreadableReply`] if they are not the replies of these calls.
    pub fn replies<C: Calls>(&self, system: &System, calls: &C) -> Result<C::Replies, Error> {
        calls.replies(&mut Replies { system: system.clone(), rest: self.replies.clone().into_iter() })
    }

    /// The part with the replies in its message. `None` if it is no conclusion.
    pub(crate) fn complete(part: &Part, replies: &[Bytes]) -> Option<Part> {
        let Self { ticket, .. } =
            part.message.is::<Self>().then(|| postcard::from_bytes(&part.message.body).ok())??;
        let body = encode(&Self { ticket, replies: replies.to_vec() });
        Some(Part { message: Tagged { body, ..part.message.clone() }, ..part.clone() })
    }
}

impl Wire for Conclusion {
    const TAG: &'static str = "clusterluck.durable.conclusion";
}

impl Request for Conclusion {
    type Reply = Result<(), String>;
}
