//! The traits that all kinds of address share. The typed methods that [`server`](crate::server) generates are built on them.
//!
//! A typed method returns what the address's own `call` or `cast` returns, so it has the same options and errors:
//!
//! | address | a call returns | a cast returns |
//! |---|---|---|
//! | [`LocalAddr`], [`Addr`] | [`Call`] | [`Cast`] |
//! | [`KeyAddr`] | [`KeyCall`] | [`KeyCast`] |
//! | `DurableAddr` | `DurableCall` | `DurableCall` |

use genserver::{Addr, Call, Cast, GenServer, HandleCall, HandleCast, LocalAddr, Request, Wire};
use keyed::{KeyAddr, KeyCall, KeyCast};
use serde::Serialize;
use serde::de::DeserializeOwned;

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

macro_rules! address {
    ($address:ty, calls [$($request:tt)*] => $call:ty, casts [$($message:tt)*] => $cast:ty) => {
        impl<S: GenServer> Address for $address {
            type Server = S;
        }

        #[diagnostic::do_not_recommend]
        impl<S: HandleCall<M>, M: $($request)*> Calls<M> for $address {
            type Pending = $call;

            fn pending(address: &Self, message: M) -> $call {
                address.call(message)
            }
        }

        #[diagnostic::do_not_recommend]
        impl<S: HandleCast<M>, M: $($message)*> Casts<M> for $address {
            type Pending = $cast;

            fn pending(address: &Self, message: M) -> $cast {
                address.cast(message)
            }
        }
    };
}

address!(LocalAddr<S>, calls [Request] => Call<M>, casts [Send + 'static] => Cast<M>);
address!(
    Addr<S>,
    calls [Request<Reply: Serialize + DeserializeOwned> + Wire] => Call<M>,
    casts [Wire] => Cast<M>
);
address!(
    KeyAddr<S>,
    calls [Request<Reply: Serialize + DeserializeOwned> + Wire] => KeyCall<M>,
    casts [Wire] => KeyCast<M>
);
#[cfg(feature = "durable")]
address!(
    durable::DurableAddr<S>,
    calls [Request<Reply: Serialize + DeserializeOwned> + Wire] => durable::DurableCall<M::Reply>,
    casts [Wire] => durable::DurableCall<()>
);
