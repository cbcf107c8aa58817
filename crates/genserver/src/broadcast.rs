//! One message for many servers of any types, for a higher layer that knows the recipients.

use std::fmt;

use bytes::Bytes;
use netcore::{Incarnation, NodeId, Refusal};
use values::signature::read::{self, Role};

use crate::address::Addr;
use crate::error::CastFailure;
use crate::message::Wire;
use crate::pid::Pid;
use crate::process::Encoded;
use crate::remote::body::{self, Signed, Target};
use crate::remote::held::Held;
use crate::remote::monitors::ServerKey;
use crate::remote::refusal;
use crate::server::GenServer;
use crate::system::System;

/// A cast that is encoded once, for any number of servers, of any types. Each must have a [route](crate::Routes::cast)
/// for it.
///
/// ```
/// # use genserver::*;
/// # use serde::{Deserialize, Serialize};
/// # #[derive(Serialize, Deserialize)] struct Add(u64);
/// # impl Wire for Add { const TAG: &'static str = "add"; }
/// # struct Counter;
/// # impl GenServer for Counter { fn routes(routes: &mut Routes<Self>) { routes.cast::<Add>(); } }
/// # impl HandleCast<Add> for Counter {
/// #     async fn cast(&mut self, _: Add, _: &mut Cx<Self>) -> Outcome { Outcome::Continue }
/// # }
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let system = System::local();
/// # let counters = [system.spawn_unnamed(Counter).await?, system.spawn_unnamed(Counter).await?];
/// let add = Broadcast::new(&Add(7))?;
/// for counter in &counters {
///     add.deliver(&system, counter.pid().number())?;
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Broadcast(Bytes);

impl Broadcast {
    /// Encodes the message.
    ///
    /// # Errors
    ///
    /// [`CastFailure::Encode`]
    pub fn new<M: Wire>(message: &M) -> Result<Self, CastFailure> {
        let encoded = body::encode_signed(None, &[], Target::Named, &[], message, None);
        encoded.map(Self).map_err(|error| CastFailure::unencodable(M::TAG, M::VERSION, &error))
    }

    /// Wraps the result of [`into_bytes`](Self::into_bytes) on another node, without validating it.
    #[must_use]
    pub fn from_bytes(bytes: Bytes) -> Self {
        Self(bytes)
    }

    /// The encoded message.
    #[must_use]
    pub fn into_bytes(self) -> Bytes {
        self.0
    }

    /// The message's tag and version. `None` if the bytes are malformed.
    #[must_use]
    pub fn identity(&self) -> Option<(&str, u16)> {
        body::split(&self.0).ok().map(|(header, _)| (header.tag, header.version))
    }

    /// Decodes the message. `None` if it is no `M`, or does not fit that type, which is logged. Addresses in it belong to
    /// `system`.
    #[must_use]
    pub fn decode<M: Wire>(&self, system: &System) -> Option<M> {
        let (header, message) = body::split(&self.0).ok()?;
        let is_ours = (header.tag, header.version) == (M::TAG, M::VERSION);
        let signature = Signed::new(header.signatures, message).signature;
        let read = is_ours.then(|| system.scope(|| read::value(message, signature, Role::Message)))?;
        if let Err(unread) = &read {
            tracing::warn!(tag = M::TAG, error = unread.text(), "a cast cannot be decoded");
        }
        read.ok()
    }

    /// Delivers the message to the local server with this [number](Pid::number) in the node's current incarnation.
    ///
    /// # Errors
    ///
    /// [`Refusal::NoProc`] if there is none, [`Refusal::Overloaded`] if its mailbox is full. Any other refusal means that
    /// the server cannot handle the message.
    pub fn deliver(&self, system: &System, number: u64) -> Result<(), Refusal> {
        let (header, message) = body::split(&self.0).map_err(|_| refusal::undecodable("", 0))?;
        let key = ServerKey::Number { incarnation: system.incarnation(), number };
        let server = system.find(&key).ok_or(Refusal::NoProc)?;
        let encoded = Encoded::of(&header, Held::after(&header, &self.0, message));
        server.check_cast(&encoded)?;
        server.take_cast(encoded)
    }
}

impl System {
    /// The address of one instance on any node, from the parts of its [`Pid`].
    #[must_use]
    pub fn addr_of_instance<S: GenServer>(
        &self,
        node: &NodeId,
        incarnation: Incarnation,
        number: u64,
    ) -> Addr<S> {
        Addr::instance(self.clone(), Pid::new(node.clone(), incarnation, number, None))
    }
}

impl fmt::Debug for Broadcast {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Broadcast").field("bytes", &self.0.len()).finish()
    }
}
