//! Random load on durable servers, with exact checks: a bank whose accounts count, pay each other and set reminders.

mod recording;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use durable::{Durable, DurableAddr, DurableCx};
use genserver::{Cx, Executed, GenServer, HandleCall, HandleCast, Outcome, ReplyTo, Request, Routes, Wire};
use serde::{Deserialize, Serialize};

pub use self::recording::Recording;
use super::history::Model;
use super::{Random, Result, SECOND, World};

/// A durable server for [`load`] and [`audit`]: `store.spawn("accounts", Account::new)`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Account {
    /// How many orders it has executed.
    orders: u64,
    cents: i64,
    /// By the other account: how many payments went there, and how many came from there.
    paid: BTreeMap<String, u64>,
    received: BTreeMap<String, u64>,
    /// The orders whose reminders have not fired.
    reminders: BTreeSet<u64>,
    /// The first broken promise. It is part of the state, so it counts only if its turn commits.
    violation: Option<String>,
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

/// Reads accounts and gives them orders, five times a second. The orders of an account must return 1, 2, 3 in real-time order.
///
/// It runs for ever, and panics outside a simulation. Once the world has settled it only reads and counts.
pub async fn load(accounts: Durable<Account>) {
    let world = World::current().expect("a workload runs in a simulation");
    let (history, mut random) = (world.history::<Orders>(), world.random());
    loop {
        tokio::time::sleep(Duration::from_millis(1 + random.below(360))).await;
        let (key, order) = choose(&accounts, &mut random, world.is_settled());
        let operation = history.begin(&key, !matches!(order, Order::Read));
        let idempotency_key = random.one_in(8).then(|| history.unique().to_string());
        let (result, is_same) = place(&accounts, &key, order, idempotency_key).await;
        world.always(is_same, "calls with one idempotency key get one reply");
        match result {
            Ok(orders) => operation.done(orders),
            Err(error) => operation.failed(error.executed(), error),
        }
    }
}

fn choose(accounts: &Durable<Account>, random: &mut Random, is_settled: bool) -> (String, Order) {
    let (key, other) = (name(random.below(ACCOUNTS)), name(random.below(ACCOUNTS)));
    let order = match random.below(if is_settled { 4 } else { 8 }) {
        0 | 1 => Order::Read,
        2 | 3 => Order::Count,
        4 => Order::Remind(Duration::from_millis(random.below(3_000))),
        _ => Order::Pay(accounts.key(other), 1 + random.below(100).cast_signed()),
    };
    (key, order)
}

/// With an idempotency key it makes two calls, which are one operation. The flag says whether their replies agree.
async fn place(
    accounts: &Durable<Account>,
    key: &str,
    order: Order,
    idempotency_key: Option<String>,
) -> (std::result::Result<u64, durable::Error>, bool) {
    let Some(name) = idempotency_key else { return (accounts.key(key).call(order).await, true) };
    let call = || accounts.key(key).call(order.clone()).idempotency_key(&name);
    let (first, second) = (call().await, call().await);
    let is_same = first.is_err() || second.is_err() || first == second;
    if second.as_ref().is_err_and(|error| error.executed() == Executed::No) {
        (first, is_same)
    } else {
        (second.or_else(|error| first.or(Err(error))), is_same)
    }
}

/// Checks that every payment has arrived once and in order, and that every reminder has fired once. Call it when no [`load`] pays any
/// more. It waits for reminders that a wrong clock has set late.
///
/// # Errors
///
/// The first promise that is broken.
pub async fn audit(accounts: &Durable<Account>) -> Result {
    for _ in 0..AUDIT_ROUNDS {
        violation(accounts).await?;
        if balance(&books(accounts).await?).is_ok() {
            return Ok(());
        }
        tokio::time::sleep(5 * SECOND).await;
    }
    Ok(balance(&books(accounts).await?)?)
}

/// The part of the [`audit`] that also holds under load: nothing has arrived twice or out of order.
///
/// # Errors
///
/// The first promise that is broken.
pub async fn violation(accounts: &Durable<Account>) -> Result {
    Ok(first_violation(&books(accounts).await?)?)
}

async fn books(accounts: &Durable<Account>) -> Result<BTreeMap<String, Account>> {
    let mut books = BTreeMap::new();
    for key in (0..ACCOUNTS).map(name) {
        books.insert(key.clone(), accounts.key(key).call(Books).await?);
    }
    Ok(books)
}

fn first_violation(books: &BTreeMap<String, Account>) -> std::result::Result<(), String> {
    books
        .iter()
        .find_map(|(key, account)| Some(format!("{key}: {}", account.violation.as_ref()?)))
        .map_or(Ok(()), Err)
}

fn balance(books: &BTreeMap<String, Account>) -> std::result::Result<(), String> {
    first_violation(books)?;
    for (key, account) in books {
        if let Some(order) = account.reminders.first() {
            return Err(format!("{key}: the reminder of order {order} has not fired"));
        }
        for (other, theirs) in books {
            let [paid, received] = [account.paid.get(other), theirs.received.get(key)]
                .map(|count| count.map_or(0, |count| *count));
            if paid != received {
                return Err(format!(
                    "{key} has made {paid} payments to {other}, which has received {received}"
                ));
            }
        }
    }
    match books.values().map(|account| account.cents).sum() {
        0 => Ok(()),
        sum => Err(format!("the accounts add up to {sum} cents, not to 0")),
    }
}

fn name(number: u64) -> String {
    format!("account{number}")
}

/// The sequential model of an account. An input says whether the order counts.
#[derive(Default, Clone, PartialEq, Eq, Hash)]
struct Orders(u64);

impl Model for Orders {
    type Input = bool;
    type Output = u64;

    fn apply(&mut self, counts: &bool) -> u64 {
        self.0 += u64::from(*counts);
        self.0
    }
}

#[derive(Clone, Serialize, Deserialize)]
enum Order {
    Read,
    Count,
    Remind(Duration),
    Pay(DurableAddr<Account>, i64),
}

#[derive(Serialize, Deserialize)]
enum Event {
    Reminder { order: u64 },
    Payment { from: String, number: u64, cents: i64 },
}

#[derive(Serialize, Deserialize)]
struct Books;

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
        match order {
            Order::Read | Order::Count => {}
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
        reply.send(self.orders)
    }
}

impl HandleCall<Books> for Account {
    async fn call(&mut self, _: Books, reply: ReplyTo<Self>, _cx: &mut Cx<Self>) -> Outcome {
        reply.send(self.clone())
    }
}

impl HandleCast<Event> for Account {
    async fn cast(&mut self, event: Event, _cx: &mut Cx<Self>) -> Outcome {
        self.apply(event)
    }
}

impl Account {
    fn apply(&mut self, event: Event) -> Outcome {
        match event {
            Event::Reminder { order } => {
                let was_set = self.reminders.remove(&order);
                self.require(was_set, || format!("the reminder of order {order} has fired twice"))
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

const ACCOUNTS: u64 = 8;
/// The nemesis sets clocks off by up to a minute, in both directions.
const AUDIT_ROUNDS: u32 = 30;

#[cfg(test)]
mod tests {
    use super::*;

    /// The verdict after `a` has made two payments of a cent to `b`, `b` has set a reminder, and `b` has got these events.
    fn verdict(events: &[u64], cents: i64) -> std::result::Result<(), String> {
        let a = Account { cents: -2, paid: BTreeMap::from([("b".into(), 2)]), ..Account::default() };
        let mut b = Account { reminders: BTreeSet::from([1]), ..Account::default() };
        for &number in events {
            let payment = Event::Payment { from: "a".into(), number, cents };
            b.apply(if number == 0 { Event::Reminder { order: 1 } } else { payment });
        }
        balance(&BTreeMap::from([("a".into(), a), ("b".into(), b)]))
    }

    #[test]
    fn the_audit_finds_each_broken_promise() {
        assert_eq!(verdict(&[0, 1, 2], 1), Ok(()));
        for (events, cents, expected) in [
            (&[1, 2][..], 1, "has not fired"),
            (&[0, 0, 1, 2], 1, "has fired twice"),
            (&[0, 1], 1, "which has received 1"),
            (&[0, 1, 1, 2], 1, "payment 1 of a has followed payment 1"),
            (&[0, 2, 1], 1, "payment 2 of a has followed payment 0"),
            (&[0, 1, 2], 2, "add up to 2 cents"),
        ] {
            let found = verdict(events, cents).unwrap_err();
            assert!(found.contains(expected), "{found}");
        }
    }
}
