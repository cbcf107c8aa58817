//! The bank's durable server, which records each broken promise that it can see.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use durable::{DurableAddr, DurableCx};
use genserver::{Cx, GenServer, HandleCall, HandleCast, Outcome, ReplyTo, Request, Routes, Wire};
use serde::{Deserialize, Serialize};

use crate::sim::World;

/// A durable server for [`load`](super::load) and [`audit`](super::audit). Declare it with `Kind::new(Account::new)`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Account {
    /// How many orders it has executed.
    pub(super) orders: u64,
    pub(super) cents: i64,
    /// By the other account: how many payments went there, and how many came from there.
    pub(super) paid: BTreeMap<String, u64>,
    pub(super) received: BTreeMap<String, u64>,
    /// The orders whose reminders have not fired.
    pub(super) reminders: BTreeSet<u64>,
    /// The first broken promise. It is part of the state, so it counts only if its turn commits.
    pub(super) violation: Option<String>,
}

impl Account {
    /// An empty account.
    #[must_use]
    pub fn new(_key: &str) -> Self {
        Self::default()
    }

    fn require(&mut self, holds: bool, violation: impl FnOnce() -> String) -> Outcome {
        if !holds {
            self.violation.get_or_insert_with(violation);
        }
        Outcome::Continue
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) enum Order {
    Read,
    Count,
    Remind(Duration),
    Pay(DurableAddr<Account>, i64),
    /// Changes the state, sets a reminder and sends a message to this account. Then the turn fails.
    Fail(DurableAddr<Account>),
    /// Deletes the account with its reminders.
    Close,
}

#[derive(Serialize, Deserialize)]
pub(super) enum Event {
    Reminder { order: u64 },
    Payment { from: String, number: u64, cents: i64 },
    OfFailedTurn,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Books;

impl Wire for Account {
    const TAG: &'static str = "clusterluck.sim.account";
}

impl Wire for Order {
    const TAG: &'static str = "clusterluck.sim.order";
}

impl Wire for Event {
    const TAG: &'static str = "clusterluck.sim.event";
}

impl Wire for Books {
    const TAG: &'static str = "clusterluck.sim.books";
}

impl Request for Order {
    type Reply = u64;
}

impl Request for Books {
    type Reply = Account;
}

impl GenServer for Account {
    fn routes(routes: &mut Routes<Self>) {
        routes.call::<Order>().call::<Books>().cast::<Event>();
    }
}

impl HandleCall<Order> for Account {
    async fn call(&mut self, order: Order, reply: ReplyTo<u64>, cx: &mut Cx<Self>) -> Outcome {
        self.orders += u64::from(!matches!(order, Order::Read));
        let mut outcome = Outcome::Continue;
        match order {
            Order::Read | Order::Count => {}
            Order::Close => outcome = self.close(),
            Order::Fail(other) => {
                self.spoil();
                cx.remind("failed", Duration::ZERO, Event::OfFailedTurn);
                cx.send(&other, Event::OfFailedTurn);
                outcome = Outcome::fail("the order was to fail");
            }
            Order::Remind(delay) => {
                self.reminders.insert(self.orders);
                cx.remind(&self.orders.to_string(), delay, Event::Reminder { order: self.orders });
            }
            Order::Pay(to, cents) => {
                let number = self.paid.entry(to.key().map_or("", |key| key.name()).to_owned()).or_default();
                (*number, self.cents) = (*number + 1, self.cents - cents);
                let payment = Event::Payment { from: cx.key().to_owned(), number: *number, cents };
                cx.send(&to, payment);
            }
        }
        may_hang().await;
        reply.send(self.orders);
        outcome
    }
}

impl HandleCall<Books> for Account {
    async fn call(&mut self, _: Books, reply: ReplyTo<Self>, _cx: &mut Cx<Self>) -> Outcome {
        reply.send(self.clone())
    }
}

impl HandleCast<Event> for Account {
    async fn cast(&mut self, event: Event, _cx: &mut Cx<Self>) -> Outcome {
        let outcome = self.apply(event);
        may_hang().await;
        outcome
    }
}

impl Account {
    /// The change that a failed turn makes.
    pub(super) fn spoil(&mut self) {
        self.require(false, || "the state of a failed turn was kept".to_owned());
    }

    /// An account that has seen a broken promise stays, for the audit.
    pub(super) fn close(&mut self) -> Outcome {
        if self.violation.is_none() {
            return Outcome::Stop;
        }
        self.orders = 0;
        Outcome::Continue
    }

    pub(super) fn apply(&mut self, event: Event) -> Outcome {
        match event {
            Event::OfFailedTurn => {
                self.require(false, || "a message or reminder of a failed turn has arrived".to_owned())
            }
            Event::Reminder { order } => {
                let was_set = self.reminders.remove(&order);
                self.require(was_set, || {
                    format!("the reminder of order {order} has fired twice, or after its account was closed")
                })
            }
            Event::Payment { from, number, cents } => {
                let last = self.received.insert(from.clone(), number).unwrap_or(0);
                self.cents += cents;
                self.require(number == last + 1, || {
                    format!("payment {number} of {from} has followed payment {last}")
                })
            }
        }
    }
}

/// A handler hangs after it has changed the state, so a turn that is ended there must be rolled back.
async fn may_hang() {
    if let Some(world) = World::current() {
        world.may_hang().await;
    }
}
