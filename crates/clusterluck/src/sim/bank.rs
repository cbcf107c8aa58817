//! Random load on durable servers, with exact checks: a bank whose accounts count, pay each other, set reminders, fail and close.

mod account;
mod recording;
mod registers;

use std::collections::BTreeMap;
use std::time::Duration;

use durable::Durable;
use genserver::Executed;

pub use self::account::Account;
use self::account::{Books, Order};
pub use self::recording::Recording;
pub use self::registers::registers;
use super::history::Model;
use super::{Random, Result, SECOND, World};

/// Reads accounts and gives them orders, five times a second. The orders of an account must return 1, 2, 3 in real-time order.
///
/// It runs for ever, and panics outside a simulation. Once the world has settled it only reads and counts.
pub async fn load(accounts: Durable<Account>) {
    let world = World::current().expect("a workload runs in a simulation");
    let mut random = world.random();
    loop {
        tokio::time::sleep(Duration::from_millis(1 + random.below(360))).await;
        let (key, order) = choose(&accounts, &mut random, world.is_settled());
        record(&world, &accounts, &key, order, random.one_in(8)).await;
    }
}

/// Adds failed turns and deletions to a [`load`], twice a second. The [`audit`] finds what they must not leave behind.
///
/// An order that fails changes its account, sets a reminder and sends a message, and none of that may take effect. Two further
/// accounts count, set reminders and are closed: then they must count from 1 again, and their reminders must not fire.
///
/// It runs for ever, and panics outside a simulation. Once the world has settled it only reads.
pub async fn rollbacks_and_deletions(accounts: Durable<Account>) {
    let world = World::current().expect("a workload runs in a simulation");
    let mut random = world.random();
    loop {
        tokio::time::sleep(Duration::from_millis(1 + random.below(1_000))).await;
        let order = match random.below(if world.is_settled() { 1 } else { 6 }) {
            0 => Order::Read,
            1 | 2 => Order::Remind(Duration::from_millis(random.below(3_000))),
            3 => Order::Close,
            _ => {
                let [from, to] = [(); 2].map(|()| accounts.key(name(random.below(ACCOUNTS))));
                let result = from.call(Order::Fail(to)).await;
                world.always(result.is_err(), "the caller of a failed turn gets an error");
                continue;
            }
        };
        let key = name(ACCOUNTS + random.below(SHORT_LIVED));
        record(&world, &accounts, &key, order, random.one_in(8)).await;
    }
}

async fn record(world: &World, accounts: &Durable<Account>, key: &str, order: Order, is_repeated: bool) {
    let history = world.history::<Orders>();
    let operation = history.begin(key, Effect::of(&order));
    let idempotency_key = is_repeated.then(|| history.unique().to_string());
    let (result, is_same) = place(accounts, key, order, idempotency_key).await;
    world.always(is_same, "calls with one idempotency key get one reply");
    match result {
        Ok(orders) => operation.done(orders),
        Err(error) => operation.failed(error.executed(), error),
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

type Reply = std::result::Result<u64, durable::Error>;

/// With an idempotency key it makes two calls, which are one operation. The flag says whether their replies agree.
async fn place(
    accounts: &Durable<Account>,
    key: &str,
    order: Order,
    idempotency_key: Option<String>,
) -> (Reply, bool) {
    let Some(name) = idempotency_key else { return (accounts.key(key).call(order).await, true) };
    let call = || accounts.key(key).call(order.clone()).idempotency_key(&name);
    let (first, second) = (call().await, call().await);
    let is_same = is_one_reply(&first, &second);
    if second.as_ref().is_err_and(|error| error.executed() == Executed::No) {
        (first, is_same)
    } else {
        (second.or_else(|error| first.or(Err(error))), is_same)
    }
}

/// A fault may fail either call, but neither may take the other for a different request.
fn is_one_reply(first: &Reply, second: &Reply) -> bool {
    match (first, second) {
        (Ok(first), Ok(second)) => first == second,
        _ => ![first, second].contains(&&Err(durable::Error::IdempotencyKeyReused)),
    }
}

/// Checks that every payment has arrived once and in order, and that every reminder has fired once. Nothing of a failed turn may
/// have taken effect, and no reminder of a closed account. Call it when no [`load`] pays any more. It waits for reminders that a
/// wrong clock has set late.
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

/// The part of the [`audit`] that also holds under load: nothing has arrived twice, out of order, or from a failed turn.
///
/// # Errors
///
/// The first promise that is broken.
pub async fn violation(accounts: &Durable<Account>) -> Result {
    Ok(first_violation(&books(accounts).await?)?)
}

async fn books(accounts: &Durable<Account>) -> Result<BTreeMap<String, Account>> {
    let mut books = BTreeMap::new();
    for key in (0..ACCOUNTS + SHORT_LIVED).map(name) {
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

/// The sequential model of an account: how many orders it has executed.
#[derive(Default, Clone, PartialEq, Eq, Hash)]
struct Orders(u64);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Effect {
    Read,
    Count,
    Close,
}

impl Effect {
    fn of(order: &Order) -> Self {
        match order {
            Order::Read | Order::Fail(_) => Self::Read,
            Order::Count | Order::Remind(_) | Order::Pay(..) => Self::Count,
            Order::Close => Self::Close,
        }
    }
}

impl Model for Orders {
    type Input = Effect;
    type Output = u64;

    fn apply(&mut self, effect: &Effect) -> u64 {
        self.0 += u64::from(*effect != Effect::Read);
        if *effect == Effect::Close { std::mem::take(&mut self.0) } else { self.0 }
    }
}

const ACCOUNTS: u64 = 8;
/// The accounts that are closed. They neither pay nor are paid, so that the books still balance.
const SHORT_LIVED: u64 = 2;
/// The nemesis sets clocks off by up to a minute, in both directions.
const AUDIT_ROUNDS: u32 = 30;

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use genserver::{Cx, GenServer, HandleCall, ReplyTo, Routes, Wire};

    use super::account::Event;
    use super::*;
    use crate::sim::Simulation;
    use crate::sim::history::{Operation, Outcome, Promise};

    /// Takes an account's orders, and fails none.
    #[derive(serde::Serialize, serde::Deserialize)]
    struct Lenient;

    impl Wire for Lenient {
        const TAG: &'static str = "lenient";
    }

    impl GenServer for Lenient {
        fn routes(routes: &mut Routes<Self>) {
            routes.call::<Order>();
        }
    }

    impl HandleCall<Order> for Lenient {
        async fn call(
            &mut self,
            order: Order,
            reply: ReplyTo<u64>,
            _cx: &mut Cx<Self>,
        ) -> genserver::Outcome {
            if matches!(order, Order::Fail(_)) {
                reply.send(0)
            } else {
                genserver::Outcome::fail("no other order")
            }
        }
    }

    #[test]
    fn the_load_finds_the_reply_of_a_failed_turn() {
        let simulation = Simulation::new(|world| async move {
            let service = |builder: crate::Builder| async {
                let cluster = builder.start().await?;
                durable::names::Server::named("accounts")
                    .declare(cluster.durable_service(), durable::Kind::new(|_| Lenient))?;
                let store = cluster.open_store(None, |store| store.shards(1)).await?;
                Ok(store)
            };
            world.start(1, service).await?.each(|store| rollbacks_and_deletions(store.kind("accounts")));
            world.run_for(30 * SECOND).await;
            Ok(())
        });
        assert_eq!(simulation.try_run(0..1).unwrap_err().rule(), "the caller of a failed turn gets an error");
    }

    #[test]
    fn a_repeated_call_must_not_get_another_reply_or_be_taken_for_another_request() {
        let seconds = [Ok(1), Ok(2), Err(durable::Error::IdempotencyKeyReused)];
        assert_eq!(seconds.map(|second| is_one_reply(&Ok(1), &second)), [true, false, false]);
    }

    #[test]
    fn an_account_that_counts_on_after_it_was_closed_is_not_linearizable() {
        let passes = |last| {
            let operation = |(position, (effect, orders)): (u64, _)| {
                let mut operation = Operation::begun(effect, 2 * position);
                (operation.outcome, operation.ended) = (Outcome::Done(orders), 2 * position + 1);
                operation
            };
            let steps = [(Effect::Count, 1), (Effect::Close, 2), (Effect::Count, last)];
            Orders::check(&(0..).zip(steps).map(operation).collect::<Vec<_>>()).is_ok()
        };
        assert_eq!([1, 3].map(passes), [true, false]);
    }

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

    #[test]
    fn the_audit_finds_each_trace_of_a_failed_turn_and_of_a_closed_account() {
        let found = |account| balance(&BTreeMap::from([("a".into(), account)])).unwrap_err();
        let after = |event| {
            let mut account = Account::default();
            account.apply(event);
            account
        };
        let mut failed = Account::default();
        failed.spoil();
        assert!(found(failed).contains("the state of a failed turn"));
        assert!(found(after(Event::OfFailedTurn)).contains("of a failed turn has arrived"));
        let mut reopened = after(Event::Reminder { order: 1 });
        assert!(
            matches!(reopened.close(), genserver::Outcome::Continue),
            "closing must not erase the evidence"
        );
        assert!(found(reopened).contains("after its account was closed"));
    }
}
