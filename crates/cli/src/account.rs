//! The durable server of the demo's last two acts. A node runs it with `start --demo-accounts`.

use clusterluck::durable::names::Server;
use clusterluck::durable::{Kind, Service, SpawnError};
use clusterluck::genserver::{Cx, GenServer, HandleCall, Outcome, ReplyTo, Request, Routes, Wire};
use serde::{Deserialize, Serialize};

pub(crate) const KIND: &str = "accounts";

/// Lets a node run the accounts.
pub(crate) fn declare(node: &Service) -> Result<(), SpawnError> {
    Server::<Account>::named(KIND).declare(node, Kind::default())
}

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

/// Its reply is the balance after it, or the balance that is too low. The second refuses a transaction.
#[derive(Serialize, Deserialize)]
pub(crate) struct Withdraw {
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

impl Wire for Withdraw {
    const TAG: &'static str = "withdraw";
}

impl Wire for Balance {
    const TAG: &'static str = "balance";
}

impl Request for Deposit {
    type Reply = Account;
}

impl Request for Withdraw {
    type Reply = Result<u64, u64>;
}

impl Request for Balance {
    type Reply = Account;
}

impl GenServer for Account {
    fn routes(routes: &mut Routes<Self>) {
        routes.call::<Deposit>().call::<Withdraw>().call::<Balance>();
    }
}

impl HandleCall<Deposit> for Account {
    async fn call(&mut self, deposit: Deposit, reply: ReplyTo<Self>, _cx: &mut Cx<Self>) -> Outcome {
        self.deposits += 1;
        self.cents += u64::from(deposit.cents);
        reply.send(*self)
    }
}

impl HandleCall<Withdraw> for Account {
    async fn call(
        &mut self,
        Withdraw { cents }: Withdraw,
        reply: ReplyTo<Result<u64, u64>>,
        _cx: &mut Cx<Self>,
    ) -> Outcome {
        let rest = self.cents.checked_sub(cents.into()).ok_or(self.cents);
        reply.send(rest.inspect(|rest| self.cents = *rest))
    }
}

impl HandleCall<Balance> for Account {
    async fn call(&mut self, _: Balance, reply: ReplyTo<Self>, _cx: &mut Cx<Self>) -> Outcome {
        reply.send(*self)
    }
}
