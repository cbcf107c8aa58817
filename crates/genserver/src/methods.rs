//! The traits that all kinds of address share. The typed methods that `#[server]` generates are built on them.

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::address::{Addr, Call, Cast, LocalAddr};
use crate::message::{Request, Wire};
use crate::server::{GenServer, HandleCall, HandleCast};

/// The address of a server.
pub trait Address {
    /// The server's type.
    type Server: GenServer;
}

/// An address that can be called with `M`.
#[diagnostic::on_unimplemented(
    message = "`{M}` cannot be sent through `{Self}`",
    note = "a `local` message needs the server's `LocalAddr`"
)]
pub trait Calls<M>: Address {
    /// The call. Await it for the reply.
    type Pending: IntoFuture;

    /// Prepares the call, as the address's `call` does.
    fn pending(address: &Self, message: M) -> Self::Pending;
}

/// An address that `M` can be cast to.
#[diagnostic::on_unimplemented(
    message = "`{M}` cannot be sent through `{Self}`",
    note = "a `local` message needs the server's `LocalAddr`"
)]
pub trait Casts<M>: Address {
    /// The cast. Await it to send the message.
    type Pending: IntoFuture;

    /// Prepares the cast, as the address's `cast` does.
    fn pending(address: &Self, message: M) -> Self::Pending;
}

impl<S: GenServer> Address for LocalAddr<S> {
    type Server = S;
}

#[diagnostic::do_not_recommend]
impl<S: HandleCall<M>, M: Request> Calls<M> for LocalAddr<S> {
    type Pending = Call<M>;

    fn pending(address: &Self, message: M) -> Self::Pending {
        address.call(message)
    }
}

#[diagnostic::do_not_recommend]
impl<S: HandleCast<M>, M: Send + 'static> Casts<M> for LocalAddr<S> {
    type Pending = Cast<M>;

    fn pending(address: &Self, message: M) -> Self::Pending {
        address.cast(message)
    }
}

impl<S: GenServer> Address for Addr<S> {
    type Server = S;
}

#[diagnostic::do_not_recommend]
impl<S: HandleCall<M>, M: Request<Reply: Serialize + DeserializeOwned> + Wire> Calls<M> for Addr<S> {
    type Pending = Call<M>;

    fn pending(address: &Self, message: M) -> Self::Pending {
        address.call(message)
    }
}

#[diagnostic::do_not_recommend]
impl<S: HandleCast<M>, M: Wire> Casts<M> for Addr<S> {
    type Pending = Cast<M>;

    fn pending(address: &Self, message: M) -> Self::Pending {
        address.cast(message)
    }
}
