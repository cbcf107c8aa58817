//! Random transactions and plain calls on ledgers, and a checker of strict serializability that also takes your own histories.

mod ledger;

use std::collections::BTreeMap;
use std::time::Duration;

use durable::{Caller, DurableAddr, Error};
use genserver::Executed;

pub use self::ledger::Ledger;
use self::ledger::{Post, Verb};
pub use super::history::{Appends, Observed, StrictlySerializable};
use super::{Random, Result, SECOND, World};

/// Runs transactions and plain calls on the [`Ledger`]s of a kind, about ten a second, while `goes_on` returns true. It checks
/// [`StrictlySerializable`], and that each read of all ledgers finds the same sum.
///
/// A transaction has 1 to 3 keys. One key is contended, and two share a shard. Some transactions only read, are refused, fail,
/// time out, are repeated with an idempotency key, send a message or set a reminder. Once the world has settled they only read,
/// append and refuse.
///
/// # Panics
///
/// Outside a simulation.
pub async fn load(caller: Caller, kind: &str, mut goes_on: impl FnMut() -> bool) {
    let ledgers = Ledgers::new(caller, kind);
    let mut random = ledgers.world.random();
    while goes_on() {
        ledgers.record(&ledgers.choose(&mut random)).await;
        tokio::time::sleep(Duration::from_millis(random.below(200))).await;
    }
}

/// Reads all ledgers, so that the history shows a lost last write. Then it checks that each message and reminder of a committed
/// transaction has arrived. Call it once the world has settled. It waits for reminders that a wrong clock has set late.
///
/// # Errors
///
/// The ledgers cannot be read, or a message or reminder is missing.
///
/// # Panics
///
/// Outside a simulation.
pub async fn audit(caller: Caller, kind: &str) -> Result {
    let ledgers = Ledgers::new(caller, kind);
    for _ in 0..AUDIT_ROUNDS {
        let read = ledgers.record(&ledgers.read_all()).await.ok_or("the ledgers cannot be read")?;
        if on_their_way(&read).all(|count| count <= 0) {
            return Ok(());
        }
        tokio::time::sleep(5 * SECOND).await;
    }
    Err("a message or reminder of a committed transaction has not arrived".into())
}

struct Ledgers {
    world: World,
    caller: Caller,
    all: Vec<DurableAddr<Ledger>>,
}

/// One operation of the history.
struct Plan {
    id: u64,
    posts: Vec<(DurableAddr<Ledger>, Post)>,
    is_plain: bool,
    /// It is sent twice, with one idempotency key.
    is_repeated: bool,
    timeout: Duration,
}

/// The ledgers before the turns. A refusal has only the ledger that has refused.
type Reply = std::result::Result<BTreeMap<String, Ledger>, (String, Ledger)>;

impl Ledgers {
    fn new(caller: Caller, kind: &str) -> Self {
        let kind = caller.kind::<Ledger>(kind);
        let mut all = Vec::from(["a", "b", "c", "d", "e", "~hot"].map(|name| kind.key(name)));
        all.push(kind.key_beside("twin", &all[0]));
        Self { world: World::current().expect("a workload runs in a simulation"), caller, all }
    }

    fn plan(&self, verbs: Vec<(DurableAddr<Ledger>, Verb)>) -> Plan {
        let id = self.world.history::<StrictlySerializable>().unique();
        let posts = verbs.into_iter().map(|(to, verb)| (to, Post { id, cents: 0, verb })).collect();
        Plan { id, posts, is_plain: false, is_repeated: false, timeout: 5 * SECOND }
    }

    fn read_all(&self) -> Plan {
        self.plan(self.all.iter().map(|ledger| (ledger.clone(), Verb::Read)).collect())
    }

    fn choose(&self, random: &mut Random) -> Plan {
        if random.one_in(12) {
            return self.read_all();
        }
        let (is_plain, is_stormy) = (random.one_in(4), !self.world.is_settled());
        let count = if is_plain { 1 } else { [1, 2, 2, 3, 3][random.index(5)] };
        let keys = random.sample(self.all.clone(), count);
        let mut verb = || match random.below(if is_stormy { 32 } else { 26 }) {
            0..8 => Verb::Read,
            // A plain call commits its changes even if it returns `Err`.
            8..13 if !is_plain => Verb::AppendIfEven,
            26..29 => Verb::Send(self.all[random.index(self.all.len())].clone()),
            29..31 => Verb::Remind(Duration::from_millis(random.below(300))),
            31 => Verb::Fail,
            _ => Verb::Append,
        };
        let mut plan = self.plan(keys.into_iter().map(|key| (key, verb())).collect());
        let mut writes = plan.posts.iter_mut().filter(|(_, post)| !matches!(post.verb, Verb::Read));
        if let Some((_, payer)) = writes.next() {
            for (_, payee) in writes {
                payee.cents = 1 + random.below(100).cast_signed();
                payer.cents -= payee.cents;
            }
        }
        // Short timeouts abandon transactions at each step, and keep callers busy while a shard is down.
        if is_stormy && !random.one_in(4) {
            plan.timeout = Duration::from_millis(1 + random.below(1 << 11) / (1 << random.below(6)));
        }
        Plan { is_plain, is_repeated: random.one_in(8), ..plan }
    }

    /// Returns the ledgers that a committed operation has read.
    async fn record(&self, plan: &Plan) -> Option<BTreeMap<String, Ledger>> {
        let writes = plan.posts.iter().filter(|(_, post)| !matches!(post.verb, Verb::Read));
        let appends = Appends::new(plan.id, writes.map(|(to, _)| name(to)));
        let operation = self.world.history::<StrictlySerializable>().begin("ledgers", appends);
        let mut result = self.send(plan).await;
        if plan.is_repeated {
            let second = self.send(plan).await;
            let is_same = result.is_err() || second.is_err() || result == second;
            self.world.always(is_same, "transactions with one idempotency key get one reply");
            if result.as_ref().is_err_and(|error| second.is_ok() || error.executed() == Executed::No) {
                result = second;
            }
        }
        match result {
            Ok(Ok(read)) => {
                let lists = read.iter().map(|(key, ledger)| (key.clone(), ledger.ids.clone()));
                operation.done(Observed::Committed(lists.collect()));
                if let Some(claim) = broken_sum(&read).filter(|_| read.len() == self.all.len()) {
                    self.world.always(false, claim);
                }
                return Some(read);
            }
            Ok(Err((key, ledger))) => operation.done(Observed::Refused([(key, ledger.ids)].into())),
            Err(error) => operation.failed(error.executed(), error),
        }
        None
    }

    async fn send(&self, plan: &Plan) -> std::result::Result<Reply, Error> {
        let mut calls: Vec<_> = plan.posts.iter().map(|(to, post)| to.call(post.clone())).collect();
        let id = plan.id.to_string();
        let replies = if let Some(call) = calls.pop_if(|_| plan.is_plain) {
            let call = call.timeout(plan.timeout);
            vec![if plan.is_repeated { call.idempotency_key(id) } else { call }.await?]
        } else {
            let transaction = self.caller.atomically(calls).timeout(plan.timeout);
            match if plan.is_repeated { transaction.idempotency_key(id) } else { transaction }.await? {
                Ok(replies) => replies,
                Err(refused) => {
                    let (Ok(ledger) | Err(ledger)) = refused.reply;
                    return Ok(Err((name(&plan.posts[refused.position].0), ledger)));
                }
            }
        };
        let named = |((to, _), reply): (&(_, Post), std::result::Result<_, _>)| {
            (name(to), reply.expect("a committed turn has not refused"))
        };
        Ok(Ok(plan.posts.iter().zip(replies).map(named).collect()))
    }
}

fn name(ledger: &DurableAddr<Ledger>) -> String {
    ledger.key().map_or("", |key| key.name()).to_owned()
}

/// The claim that a consistent view of all ledgers breaks.
fn broken_sum(all: &BTreeMap<String, Ledger>) -> Option<&'static str> {
    if all.values().map(|ledger| ledger.cents).sum::<i64>() != 0 {
        return Some("a read of all ledgers finds the same sum");
    }
    on_their_way(all)
        .any(|count| count < 0)
        .then_some("only committed messages and reminders arrive, and only once")
}

/// For each message and reminder, how often it was sent less how often it has arrived.
fn on_their_way(all: &BTreeMap<String, Ledger>) -> impl Iterator<Item = i64> {
    let mut counts = BTreeMap::<&str, i64>::new();
    for (echo, count) in all.values().flat_map(|ledger| &ledger.echoes) {
        *counts.entry(echo).or_default() += count;
    }
    counts.into_values()
}

/// The nemesis sets clocks off by up to a minute, in both directions.
const AUDIT_ROUNDS: u32 = 30;

#[cfg(test)]
mod tests {
    use super::*;

    fn found(cents: i64, received: [i64; 2]) -> Option<&'static str> {
        let ledger = |cents, [one, other]: [i64; 2]| Ledger {
            cents,
            echoes: [("1/a".into(), one), ("2/a".into(), other)].into(),
            ids: Vec::new(),
        };
        broken_sum(
            &[("a".into(), ledger(-5, [1, 1])), ("b".into(), ledger(cents, received.map(|count| -count)))]
                .into(),
        )
    }

    #[test]
    fn a_read_of_all_ledgers_finds_a_wrong_sum_and_a_stray_message() {
        assert_eq!([found(5, [0, 0]), found(5, [1, 1])], [None, None]);
        assert!(found(0, [0, 0]).unwrap().contains("same sum"));
        assert!(found(5, [2, 1]).unwrap().contains("only once"));
    }

    #[test]
    fn a_doubled_message_does_not_make_up_for_a_lost_one() {
        assert!(found(5, [2, 0]).unwrap().contains("only once"));
    }
}
