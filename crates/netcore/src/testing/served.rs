//! A server of the layer under test, as the suite of [`Dispatch`](crate::Dispatch) sees it.

use std::fmt;

use bytes::Bytes;

use crate::net::BoxFuture;
use crate::node::ServerName;

/// A server behind the [`Dispatch`](crate::Dispatch) under test. Its mailbox holds from 20 to 100,000 messages.
pub trait Served: Send {
    /// Its name.
    fn name(&self) -> ServerName;

    /// Encodes a cast that carries this number.
    fn cast_body(&self, number: u32) -> Bytes;

    /// Encodes a call that carries this number.
    fn call_body(&self, number: u32) -> Bytes;

    /// Encodes the reply that carries this number.
    fn reply_body(&self, number: u32) -> Bytes;

    /// Returns a cast that the dispatch permanently rejects although the server exists, if there is such a cast.
    fn refused_body(&self) -> Option<Bytes> {
        None
    }

    /// Lets the server handle its next message, and completes when it has. The server handles messages only through this
    /// method, but may dequeue one early. Unanswered calls must not block it.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the server must not have handled a message.
    fn next(&mut self) -> BoxFuture<'_, Taken>;

    /// Terminates the server, and discards its mailbox.
    fn end(&mut self) -> BoxFuture<'_, ()>;
}

/// A message that a server has handled, with its number.
#[derive(Debug)]
pub enum Taken {
    /// A cast.
    Cast(u32),
    /// A call, with its responder.
    Call(u32, Box<dyn Asked>),
}

/// A call that a server has handled. Dropping it leaves the call unanswered.
pub trait Asked: Send + fmt::Debug {
    /// Answers with this number.
    fn reply(self: Box<Self>, number: u32);

    /// Returns whether the call was cancelled.
    fn is_cancelled(&self) -> bool;

    /// Completes when the call is cancelled.
    fn cancelled(&mut self) -> BoxFuture<'_, ()>;
}
