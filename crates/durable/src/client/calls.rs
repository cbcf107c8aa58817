//! What a transaction can consist of, and the types of its replies.

use std::sync::Arc;

use bytes::Bytes;
use genserver::System;
use genserver::signature::Signatures;

use super::DeclaredTag;
use crate::client::call::DurableCall;
use crate::client::registers::Write;
use crate::error::Error;
use crate::format::wire::Part;
use crate::version::Version;

/// The calls of a [transaction](crate::Caller::atomically): a call or cast, a write or read of a register, or a tuple, array or
/// `Vec` of these. They may be nested.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be part of a transaction",
    label = "not a call of a durable server",
    note = "pass calls without awaiting them, such as `(stock.key(\"tea\").take(1), wallet.charge(30))`, or a `Vec` of them"
)]
pub trait Calls: Send + 'static {
    /// The replies, in the shape of the calls. Each that is a `Result` is `Ok`.
    type Replies;
    /// The reply of the call that has refused. For a register it is the version that was not expected.
    type Refusal;

    #[doc(hidden)]
    fn add_to(&self, parts: &mut Parts) -> Result<(), Error>;

    #[doc(hidden)]
    fn replies(&self, replies: &mut Replies) -> Result<Self::Replies, Error>;

    /// `before` is the number of calls before the one that has refused. These calls count it down.
    #[doc(hidden)]
    fn refusal(&self, before: &mut usize, reply: &mut Replies) -> Option<Self::Refusal>;
}

/// No other crate can name it, which seals [`Calls`].
#[derive(Debug, Default)]
pub struct Parts {
    pub(super) parts: Vec<Part>,
    pub(super) declared: Vec<DeclaredTag>,
    pub(super) signatures: Vec<Signatures>,
    /// The writes that may have to be merged with their registers, by position.
    pub(super) mergeable: Vec<(usize, Write)>,
}

/// Encoded replies, in the order of their calls.
#[derive(Debug)]
pub struct Replies {
    pub(super) system: System,
    pub(super) rest: std::vec::IntoIter<Bytes>,
}

impl<R: 'static> Calls for DurableCall<R> {
    type Replies = R;
    type Refusal = R;

    fn add_to(&self, parts: &mut Parts) -> Result<(), Error> {
        parts.parts.push(self.part()?);
        parts.declared.push(self.declared);
        parts.signatures.push(self.signatures.clone());
        Ok(())
    }

    fn replies(&self, replies: &mut Replies) -> Result<R, Error> {
        self.decode(&replies.system, &replies.rest.next().ok_or(Error::UnreadableReply)?)
    }

    fn refusal(&self, before: &mut usize, reply: &mut Replies) -> Option<R> {
        let is_this = *before == 0;
        *before = before.wrapping_sub(1);
        is_this.then(|| self.replies(reply).ok())?
    }
}

impl Calls for Write {
    type Replies = Version;
    type Refusal = Version;

    fn add_to(&self, parts: &mut Parts) -> Result<(), Error> {
        parts.mergeable.extend(self.mergeable().map(|write| (parts.parts.len(), write)));
        self.call()?.add_to(parts)
    }

    fn replies(&self, replies: &mut Replies) -> Result<Version, Error> {
        self.call()?.replies(replies)?.map_err(|_| Error::UnreadableReply)
    }

    fn refusal(&self, before: &mut usize, reply: &mut Replies) -> Option<Version> {
        self.call().ok()?.refusal(before, reply)?.err()
    }
}

/// So that the same calls can be tried again.
impl<C: Calls + Sync> Calls for Arc<C> {
    type Replies = C::Replies;
    type Refusal = C::Refusal;

    fn add_to(&self, parts: &mut Parts) -> Result<(), Error> {
        C::add_to(self, parts)
    }

    fn replies(&self, replies: &mut Replies) -> Result<C::Replies, Error> {
        C::replies(self, replies)
    }

    fn refusal(&self, before: &mut usize, reply: &mut Replies) -> Option<C::Refusal> {
        C::refusal(self, before, reply)
    }
}

macro_rules! lists {
    ($([$($parameters:tt)*] $list:ty;)*) => {
        $(impl<C: Calls, $($parameters)*> Calls for $list {
            type Replies = Vec<C::Replies>;
            type Refusal = C::Refusal;

            fn add_to(&self, parts: &mut Parts) -> Result<(), Error> {
                self.iter().try_for_each(|calls| calls.add_to(parts))
            }

            fn replies(&self, replies: &mut Replies) -> Result<Self::Replies, Error> {
                self.iter().map(|calls| calls.replies(replies)).collect()
            }

            fn refusal(&self, before: &mut usize, reply: &mut Replies) -> Option<C::Refusal> {
                self.iter().find_map(|calls| calls.refusal(before, reply))
            }
        })*
    };
}

lists! {
    [] Vec<C>;
    [const N: usize] [C; N];
}

macro_rules! tuples {
    ($(($($name:ident $at:tt),*))*) => {
        $(impl<$($name: Calls),*> Calls for ($($name,)*) {
            type Replies = ($($name::Replies,)*);
            type Refusal = ($(Option<$name::Refusal>,)*);

            fn add_to(&self, parts: &mut Parts) -> Result<(), Error> {
                $(self.$at.add_to(parts)?;)*
                Ok(())
            }

            fn replies(&self, replies: &mut Replies) -> Result<Self::Replies, Error> {
                Ok(($(self.$at.replies(replies)?,)*))
            }

            fn refusal(&self, before: &mut usize, reply: &mut Replies) -> Option<Self::Refusal> {
                let refusal = ($(self.$at.refusal(before, reply),)*);
                [$(refusal.$at.is_some()),*].contains(&true).then_some(refusal)
            }
        })*
    };
}

tuples! {
    (A 0)
    (A 0, B 1)
    (A 0, B 1, C 2)
    (A 0, B 1, C 2, D 3)
    (A 0, B 1, C 2, D 3, E 4)
    (A 0, B 1, C 2, D 3, E 4, F 5)
    (A 0, B 1, C 2, D 3, E 4, F 5, G 6)
    (A 0, B 1, C 2, D 3, E 4, F 5, G 6, H 7)
}
