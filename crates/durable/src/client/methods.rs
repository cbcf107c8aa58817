//! Gives a [`DurableAddr`] the typed methods that `#[server]` generates.

use genserver::methods::{Address, Calls, Casts};
use genserver::{GenServer, HandleCall, HandleCast, Request, Wire};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::address::DurableAddr;
use super::call::DurableCall;

impl<S: GenServer> Address for DurableAddr<S> {
    type Server = S;
}

#[diagnostic::do_not_recommend]
impl<S: HandleCall<M>, M: Request<Reply: Serialize + DeserializeOwned> + Wire> Calls<M> for DurableAddr<S> {
    type Pending = DurableCall<M::Reply>;

    fn pending(address: &Self, message: M) -> Self::Pending {
        address.call(message)
    }
}

#[diagnostic::do_not_recommend]
impl<S: HandleCast<M>, M: Wire> Casts<M> for DurableAddr<S> {
    type Pending = DurableCall<()>;

    fn pending(address: &Self, message: M) -> Self::Pending {
        address.cast(message)
    }
}
