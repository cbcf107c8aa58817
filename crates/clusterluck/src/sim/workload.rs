//! Random load on one node, recorded in the world's histories. Start it with [`Nodes::each`](super::Nodes::each).
//!
//! Each function runs for ever, and panics outside a simulation.

use std::time::Duration;

use genserver::{Cx, GenServer, HandleCall, Outcome, ReplyTo, Request, Routes, Wire};
use keyed::Keyed;
use serde::{Deserialize, Serialize};

use super::history::{AtMostOnce, Call};
use super::{Random, World};

/// Sets, removes and reads keys of a table, five times a second. It checks [`Values`](super::history::Values).
///
/// Half of the operations compete for a few keys. The others spread over many, so that a lost write is read before it is
/// overwritten. Once the world has settled, it reads every key before it writes again.
#[cfg(feature = "table")]
pub async fn table(table: table::Table<u64>) {
    use super::history::{Access, Values};

    const HOT_KEYS: u64 = 4;
    const COLD_KEYS: u64 = 40;
    let world = world();
    let (history, mut random) = (world.history::<Values>(), world.random());
    let mut unread = 0..HOT_KEYS + COLD_KEYS;
    loop {
        let (number, access) = match world.is_settled().then(|| unread.next()).flatten() {
            Some(number) => (number, Access::Read),
            None => {
                rest(&mut random, REST_MS_MAX).await;
                let is_hot = random.one_in(2);
                let number = if is_hot { random.below(HOT_KEYS) } else { HOT_KEYS + random.below(COLD_KEYS) };
                match random.below(16) {
                    0 if is_hot => (number, Access::Remove),
                    0..7 => (number, Access::Set(history.unique())),
                    _ => (number, Access::Read),
                }
            }
        };
        let key = format!("{}{number}", if number < HOT_KEYS { "hot" } else { "cold" });
        let operation = history.begin(format!("{}/{key}", table.name()), access);
        let result = match access {
            Access::Set(value) => table.set(&key, value).await.map(|()| Vec::new()),
            Access::Remove => table.remove(&key).await.map(|()| Vec::new()),
            _ => table.read(&key).await.map(table::Read::into_values),
        };
        match result {
            Ok(values) => operation.done(values),
            Err(error) => operation.failed(error.executed(), error),
        }
    }
}

/// Calls keyed [`Probe`]s, five times a second. It checks [`AtMostOnce`].
pub async fn keyed(probes: Keyed<Probe>) {
    let world = world();
    let (history, mut random) = (world.history::<AtMostOnce>(), world.random());
    loop {
        rest(&mut random, REST_MS_MAX).await;
        let (key, call) = (format!("probe{}", random.below(12)), history.unique());
        let operation = history.begin(&key, Call::Send(call));
        match probes.key(&key).call(Visit { call, work_ms: random.below(10) }).await {
            Ok(()) => operation.done(()),
            Err(error) => operation.failed(error.executed(), error),
        }
    }
}

/// Competes for one lock, about once a second. It checks [`Exclusive`](super::history::Exclusive).
///
/// Now and then it holds the lock for seven seconds. Open the locks with a shorter lease, so that it has to be renewed.
#[cfg(feature = "locks")]
pub async fn lock(locks: lock::Locks) {
    use netkernel::Executed;

    use super::history::{Exclusive, Locking};

    const NAME: &str = "door";
    let world = world();
    let (history, mut random) = (world.history::<Exclusive>(), world.random());
    loop {
        rest(&mut random, 5 * REST_MS_MAX).await;
        let acquiring = history.begin(NAME, Locking::Acquire);
        let lock = match locks.write(NAME).await {
            Ok(lock) => lock,
            Err(error) => {
                acquiring.failed(Executed::No, error);
                continue;
            }
        };
        let token = lock.token();
        acquiring.done(token);
        let (uses, pause_ms) = if random.one_in(30) { (28, 250) } else { (2, 50) };
        for _ in (0..uses).take_while(|used| lock.is_held() && (*used < 2 || !world.is_settled())) {
            history.begin(NAME, Locking::Use).done(token);
            tokio::time::sleep(Duration::from_millis(pause_ms)).await;
        }
        let releasing = history.begin(NAME, Locking::Release);
        match lock.release().await {
            Ok(()) => releasing.done(token),
            Err(error) => releasing.failed(Executed::Maybe, error),
        }
    }
}

/// A keyed server that records each call that it handles: `cluster.spawn_keyed("probes", Probe::new)`.
#[derive(Debug, Serialize, Deserialize)]
pub struct Probe {
    key: String,
}

impl Probe {
    /// The server of one key.
    #[must_use]
    pub fn new(key: &str) -> Self {
        Self { key: key.to_owned() }
    }
}

impl Wire for Probe {
    const TAG: &'static str = "clusterluck.sim.probe";
}

impl GenServer for Probe {
    fn routes(routes: &mut Routes<Self>) {
        routes.call::<Visit>();
    }
}

#[derive(Serialize, Deserialize)]
struct Visit {
    call: u64,
    work_ms: u64,
}

impl Wire for Visit {
    const TAG: &'static str = "clusterluck.sim.visit";
}

impl Request for Visit {
    type Reply = ();
}

impl HandleCall<Visit> for Probe {
    async fn call(&mut self, visit: Visit, reply: ReplyTo<()>, _cx: &mut Cx<Self>) -> Outcome {
        world().history::<AtMostOnce>().begin(&self.key, Call::Handle(visit.call)).done(());
        tokio::time::sleep(Duration::from_millis(visit.work_ms)).await;
        world().may_hang().await;
        reply.send(())
    }
}

fn world() -> World {
    World::current().expect("a workload runs in a simulation")
}

async fn rest(random: &mut Random, most_ms: u64) {
    tokio::time::sleep(Duration::from_millis(1 + random.below(most_ms))).await;
}

const REST_MS_MAX: u64 = 360;
