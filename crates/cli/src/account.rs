//! The durable server of the demo's last act. A node runs it with `start --demo-accounts`.

use clusterluck::genserver::{Cx, GenServer, HandleCall, Outcome, ReplyTo, Request, Routes, Wire};
use serde::{Deserialize, Serialize};

pub(crate) const KIND: &str = "accounts";

/// It has no code that stores it or recognises a retry.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Account {
    pub(crate) deposits: u64,
    pub(crate) cents: u64,
}

/// Its reply is the account after it.
#[derive(Serialize, Deserialize)]
pub(crate) struct Deposit {
    pub(crate) cents: u32,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Balance;

impl Wire for Account {
    const TAG: &'static str = "account";
}

impl Wire for Deposit {
    const TAG: &'static str = "deposit";
}

impl Wire for Balance {
    const TAG: &'static str = "balance";
}

impl Request for Deposit {
    type Reply = Account;
}

impl Request for Balance {
    type Reply = Account;
}

impl GenServer for Account {
    fn routes(routes: &mut Routes<Self>) {
        routes.call::<Deposit>().call::<Balance>();
    }
}

impl HandleCall<Deposit> for Account {
    async fn call(&mut self, deposit: Deposit, reply: ReplyTo<Self>, _cx: &mut Cx<Self>) -> Outcome {
        self.deposits += 1;
        self.cents += u64::from(deposit.cents);
        reply.send(*self)
    }
}

impl HandleCall<Balance> for Account {
    async fn call(&mut self, _: Balance, reply: ReplyTo<Self>, _cx: &mut Cx<Self>) -> Outcome {
        reply.send(*self)
    }
}
