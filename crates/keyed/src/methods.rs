//! Gives a [`KeyAddr`] the typed methods that `#[server]` generates.

use genserver::methods::{Address, Calls, Casts};
use genserver::{GenServer, HandleCall, HandleCast, Request, Wire};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::address::{KeyAddr, KeyCall, KeyCast};

impl<S: GenServer> Address for KeyAddr<S> {
    type Server = S;
}

#[diagnostic::do_not_recommend]
impl<S: HandleCall<M>, M: Request<Reply: Serialize + DeserializeOwned> + Wire> Calls<M> for KeyAddr<S> {
    type Pending = KeyCall<M>;

    fn pending(address: &Self, message: M) -> Self::Pending {
        address.call(message)
    }
}

#[diagnostic::do_not_recommend]
impl<S: HandleCast<M>, M: Wire> Casts<M> for KeyAddr<S> {
    type Pending = KeyCast<M>;

    fn pending(address: &Self, message: M) -> Self::Pending {
        address.cast(message)
    }
}
