//! Addresses by message type.

use std::fmt;
use std::sync::Arc;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::addr::Addr;
use super::call::Call;
use super::cast::Cast;
use super::destination::{Writer, reader};
use super::local::LocalAddr;
use crate::error::{CastError, CastFailure};
use crate::message::{Request, Wire};
use crate::monitor::sealed::Sealed;
use crate::monitor::{Subject, Watch};
use crate::server::{GenServer, HandleCall, HandleCast};
use crate::system::System;

/// The address of any server that handles casts of `M`. [`ReplyRecipient`] is the same for calls.
///
/// ```
/// # use genserver::*;
/// # struct Alert(&'static str);
/// # struct Pager;
/// # impl GenServer for Pager {}
/// # impl HandleCast<Alert> for Pager { async fn cast(&mut self, _: Alert, _: &mut Cx<Self>) -> Outcome { Outcome::Continue } }
/// # struct Journal;
/// # impl GenServer for Journal {}
/// # impl HandleCast<Alert> for Journal { async fn cast(&mut self, _: Alert, _: &mut Cx<Self>) -> Outcome { Outcome::Continue } }
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let system = System::local();
/// let pager = system.spawn("pager", Pager).await?;
/// let journal = system.spawn("journal", Journal).await?;
///
/// let subscribers: Vec<Recipient<Alert>> = vec![pager.into(), journal.into()];
/// for subscriber in &subscribers {
///     subscriber.cast(Alert("the disk is full")).await?;
/// }
/// # Ok(())
/// # }
/// ```
///
/// | made from | reaches | follows a restart |
/// |---|---|---|
/// | a [`LocalAddr`] | one local instance | no |
/// | [`named`](Self::named) | a local server | yes |
/// | an [`Addr`], if `M` is [`Wire`] | a server of any node | if the address is by name |
///
/// Its messages have the order, the backpressure and the errors of any other address. It can be
/// [monitored](crate::Cx::monitor), and it keeps no server running.
///
/// If `M` is [`Wire`], a recipient can be sent in a message, for example to subscribe on another node. A deserialised recipient
/// sends through the system's network, so the server needs a [route](crate::Routes) for `M`.
///
/// `#[server]` generates a message type for each method. To share one type between such servers, implement [`HandleCast`] for it
/// beside each block, and list it in the block's `fn routes` if other nodes send it.
pub struct Recipient<M: 'static> {
    server: Addr<Unknown>,
    send: Arc<dyn Fn(M) -> Cast<M> + Send + Sync>,
}

/// The address of any server that answers calls of `M`. It is made and used like a [`Recipient`].
pub struct ReplyRecipient<M: Request> {
    server: Addr<Unknown>,
    send: Arc<dyn Fn(M) -> Call<M> + Send + Sync>,
}

/// Stands for the server's type.
enum Unknown {}

impl GenServer for Unknown {}

impl<M: Send + 'static> Recipient<M> {
    /// The local `S` that has this name when a message is sent. Without one, a cast fails with [`CastFailure::NoProc`].
    #[must_use]
    pub fn named<S: HandleCast<M>>(system: &System, name: &str) -> Self {
        let server = system.addr(system.node(), name);
        let destination = Arc::clone(server.destination());
        let send = move |message| match destination.system.whereis::<S>(destination.label()) {
            Some(addr) => addr.cast(message),
            None => {
                let name = destination.label().into_owned();
                let reason = CastFailure::NoProc { node: destination.node.clone(), name };
                Cast::failed(CastError::new(reason, message))
            }
        };
        Self { server, send: Arc::new(send) }
    }

    /// Sends a message, waiting for capacity in the mailbox or in the link's queue.
    pub fn cast(&self, message: M) -> Cast<M> {
        (self.send)(message)
    }

    /// Sends a message if the mailbox or the link's queue has capacity.
    ///
    /// # Errors
    ///
    /// [`CastError`], with the message.
    pub fn try_cast(&self, message: M) -> Result<(), CastError<M>> {
        self.cast(message).now()
    }
}

impl<M: Request> ReplyRecipient<M> {
    /// The local `S` that has this name when a request is sent. Without one, a call fails with
    /// [`NoProc`](crate::CallError::NoProc).
    #[must_use]
    pub fn named<S: HandleCall<M>>(system: &System, name: &str) -> Self {
        let server = system.addr(system.node(), name);
        let destination = Arc::clone(server.destination());
        let send = move |message| match destination.system.whereis::<S>(destination.label()) {
            Some(addr) => addr.call(message),
            None => Call::failed(destination.no_proc()),
        };
        Self { server, send: Arc::new(send) }
    }

    /// Sends a request and waits for its reply.
    pub fn call(&self, message: M) -> Call<M> {
        (self.send)(message)
    }
}

// These are conversions, because a new method of addresses would hide a `#[server]` method of the same name.
impl<S: HandleCast<M>, M: Send + 'static> From<LocalAddr<S>> for Recipient<M> {
    fn from(addr: LocalAddr<S>) -> Self {
        Self { server: addr.addr().retyped(), send: Arc::new(move |message| addr.cast(message)) }
    }
}

impl<S: HandleCast<M>, M: Wire> From<Addr<S>> for Recipient<M> {
    fn from(addr: Addr<S>) -> Self {
        Self { server: addr.retyped(), send: Arc::new(move |message| addr.cast(message)) }
    }
}

impl<S: HandleCall<M>, M: Request> From<LocalAddr<S>> for ReplyRecipient<M> {
    fn from(addr: LocalAddr<S>) -> Self {
        Self { server: addr.addr().retyped(), send: Arc::new(move |message| addr.call(message)) }
    }
}

impl<S: HandleCall<M>, M: Request<Reply: Serialize + DeserializeOwned> + Wire> From<Addr<S>>
    for ReplyRecipient<M>
{
    fn from(addr: Addr<S>) -> Self {
        Self { server: addr.retyped(), send: Arc::new(move |message| addr.call(message)) }
    }
}

impl<'de, M: Wire> Deserialize<'de> for Recipient<M> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let server = Addr::deserialize(deserializer)?;
        let destination = Arc::clone(server.destination());
        let send = move |message| Cast::there(Arc::clone(&destination), message, Writer::of_cast());
        Ok(Self { server, send: Arc::new(send) })
    }
}

impl<'de, M: Request<Reply: Serialize + DeserializeOwned> + Wire> Deserialize<'de> for ReplyRecipient<M> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let server = Addr::deserialize(deserializer)?;
        let destination = Arc::clone(server.destination());
        let send =
            move |message| Call::there(Arc::clone(&destination), message, Writer::of_call(), reader::<M>());
        Ok(Self { server, send: Arc::new(send) })
    }
}

/// The traits that both recipients take from their address. A derive would require them of `M`.
macro_rules! address_traits {
    ($recipient:ident, $bound:path) => {
        impl<M: $bound> Clone for $recipient<M> {
            fn clone(&self) -> Self {
                Self { server: self.server.clone(), send: Arc::clone(&self.send) }
            }
        }

        /// The same node, and the same name or the same instance.
        impl<M: $bound> PartialEq for $recipient<M> {
            fn eq(&self, other: &Self) -> bool {
                self.server == other.server
            }
        }

        impl<M: $bound> Eq for $recipient<M> {}

        impl<M: $bound> fmt::Debug for $recipient<M> {
            fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(formatter, "{}({self})", stringify!($recipient))
            }
        }

        /// `name@node`, or `#number@node`.
        impl<M: $bound> fmt::Display for $recipient<M> {
            fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(&self.server, formatter)
            }
        }

        /// It has the wire form of an [`Addr`].
        impl<M: $bound + Wire> Serialize for $recipient<M> {
            fn serialize<T: Serializer>(&self, serializer: T) -> Result<T::Ok, T::Error> {
                self.server.serialize(serializer)
            }
        }

        impl<M: $bound> Sealed for $recipient<M> {}

        impl<M: $bound> Watch for $recipient<M> {
            fn subject(&self) -> Subject {
                self.server.subject()
            }
        }
    };
}

address_traits!(Recipient, Sized);
address_traits!(ReplyRecipient, Request);
