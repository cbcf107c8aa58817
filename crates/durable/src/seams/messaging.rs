//! Messages that no limit rejects, and calls that travel as messages.

use genserver::{Cx, GenServer, HandleCast, Tagged, Wire, trace};

use crate::client::address::DurableAddr;
use crate::client::call::DurableCall;
pub use crate::client::call::PreparedCall;
use crate::client::transaction::Refused;
use crate::effects::{DurableCx, Effect, Effects, SentType};
use crate::error::Error;
pub use crate::format::wire::Answered;
use crate::format::wire::{Ask, AskTrailer, Message, Withdraw, tagged};

/// Further ways to [send](DurableCx::send).
pub trait MessagingCx<S: GenServer> {
    /// Like [`send`](DurableCx::send), even to a full inbox. The sender's stored data must limit how many such messages are on their way.
    fn send_unlimited<T: HandleCast<M>, M: Wire>(&mut self, to: &DurableAddr<T>, message: M);

    /// Like [`send_unlimited`](Self::send_unlimited), for a small message. Within a shard it skips the outbox where it can.
    fn send_direct<T: HandleCast<M>, M: Wire>(&mut self, to: &DurableAddr<T>, message: M);

    /// Whether [`send`](DurableCx::send) would find room for a message to this key. A server that asks first may
    /// [send it](Self::send_unlimited) without the risk of a rollback.
    fn has_room_for<T>(&mut self, to: &DurableAddr<T>) -> bool;

    /// Sends a call as [`send_unlimited`](Self::send_unlimited) does. Its answer is a message with this ticket.
    fn send_call(&mut self, call: PreparedCall, ticket: u64)
    where
        S: HandleCast<Answered>;

    /// Withdraws a call that this key has [sent](Self::send_call) to `kind/key`, unless it has begun. The call's answer tells which.
    fn withdraw_call(&mut self, to: &str, ticket: u64);
}

impl<S: GenServer> MessagingCx<S> for Cx<S> {
    fn send_unlimited<T: HandleCast<M>, M: Wire>(&mut self, to: &DurableAddr<T>, message: M) {
        self.send(to, message);
        Effects::of(self).push(Ok(Effect::Unlimited));
    }

    fn send_direct<T: HandleCast<M>, M: Wire>(&mut self, to: &DurableAddr<T>, message: M) {
        self.send_unlimited(to, message);
        Effects::of(self).push(Ok(Effect::Direct));
    }

    fn has_room_for<T>(&mut self, to: &DurableAddr<T>) -> bool {
        // With a malformed key the turn does not commit.
        to.parsed().ok().is_none_or(|key| Effects::of(self).link.has_room_for(&key))
    }

    fn send_call(&mut self, PreparedCall { part, signatures, declared, trace }: PreparedCall, ticket: u64) {
        let trailer = AskTrailer { signatures, stores_signatures: true };
        let effects = Effects::of(self);
        let (declared, from) = (declared.map(str::to_owned), effects.link.key.clone());
        let ask = Ask { message: part.message, refusals: part.refusals, declared, trace, from, ticket };
        let message =
            Tagged { tag: Ask::TAG.to_owned(), version: Ask::VERSION, body: shards::encode(&(ask, trailer)) };
        effects.push(Ok(Effect::Send(Message { to: part.key, message }, SentType::default())));
        effects.push(Ok(Effect::Unlimited));
    }

    fn withdraw_call(&mut self, to: &str, ticket: u64) {
        // A malformed key has got no call.
        let Ok(to) = to.parse() else { return };
        let effects = Effects::of(self);
        let message = tagged(&Withdraw { from: effects.link.key.clone(), ticket, replaces_call: false });
        effects.push(Ok(Effect::Send(Message { to, message }, SentType::default())));
        effects.push(Ok(Effect::Unlimited));
    }
}

/// A call that a turn sends as a message, or that an earlier release has sent in another form.
pub trait MessagingCall<R> {
    /// For [`send_call`](MessagingCx::send_call). `None` for a cast, and for a call that no transaction would take.
    #[must_use]
    fn prepared(&self) -> Option<PreparedCall>;

    /// The reply in the answer to this call, and whether that is a refusal.
    fn reply_in(&self, answered: &Answered) -> Result<Result<R, Refused<R>>, Error>;

    /// If the idempotency key is used, sends the message of `older`, whose receipt an earlier release may have stored.
    #[must_use]
    fn or_older_form(self, older: Self) -> Self;
}

impl<R> MessagingCall<R> for DurableCall<R> {
    fn prepared(&self) -> Option<PreparedCall> {
        let part = self.part().ok().filter(|part| !part.is_cast)?;
        Some(PreparedCall {
            part,
            signatures: self.signatures.clone(),
            declared: self.declared,
            trace: trace::encode(&trace::capture()).into(),
        })
    }

    fn reply_in(&self, answered: &Answered) -> Result<Result<R, Refused<R>>, Error> {
        let encoded = answered.reply.clone()?;
        let reply = self.decode(&self.client.system, &encoded)?;
        Ok(if self.part()?.refusals.include(&encoded) {
            Err(Refused { position: 0, reply })
        } else {
            Ok(reply)
        })
    }

    fn or_older_form(mut self, older: Self) -> Self {
        self.older = older.message.ok().map(|(_, message)| Box::new((message, older.signatures)));
        self
    }
}
