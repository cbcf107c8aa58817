//! What one write, transfer, run and permit costs, counted in the simulation and compared with `costs.txt`.
//!
//! A benchmark's noise hides a growth of a tenth. `UPDATE_COSTS=1` writes the file, so that each change shows in a diff.
#![expect(unsafe_code, reason = "a counting allocator is one")]
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

#[expect(dead_code, reason = "the tests of `durable` use the rest")]
#[path = "../../durable/tests/suite/node.rs"]
mod node;

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;
use std::fmt::Write;
use std::sync::{Arc, Mutex};

use durable::macros::Wire;
use durable::names::Server;
use durable::{Settings, Store};
use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize};
use sim::{Nodes, SECOND, Simulation};
use workflow::names::{Flow, Queue};
use workflow::{Failure, Kind, Limits, Workflow};

thread_local! {
    /// A simulation runs on one thread.
    static ALLOCATIONS: Cell<u64> = const { Cell::new(0) };
}

struct Counting;

// SAFETY: every request is handed to the system's allocator unchanged.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        ALLOCATIONS.set(ALLOCATIONS.get() + 1);
        // SAFETY: the caller's promise, passed on.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        // SAFETY: the caller's promise, passed on.
        unsafe { System.dealloc(pointer, layout) }
    }
}

#[global_allocator]
static COUNTING: Counting = Counting;

const ACCOUNTS: Server<Account> = Server::named("accounts");
const STEPS: Flow<(u32, bool), ()> = Flow::named("steps");
const QUEUE: Queue = Queue::named("queue");

#[derive(Default, Serialize, Deserialize, Wire)]
struct Account {
    balance: i64,
}

#[durable::macros::server]
impl Account {
    async fn add(&mut self, amount: i64) {
        self.balance += amount;
    }
}

async fn steps(wf: Workflow, (count, is_queued): (u32, bool)) -> Result<(), Failure> {
    for _ in 0..count {
        let step = wf.step("empty", async |_| Ok(())).repeated();
        if is_queued { step.queue(QUEUE) } else { step }.await?;
    }
    Ok(())
}

async fn program(builder: node::Builder) -> sim::Result<Store> {
    let member = node::start(builder).await?;
    let store = member.open(Settings::default().shards(2)).await?;
    ACCOUNTS.declare(&member, durable::Kind::default())?;
    QUEUE.declare(&member, Limits::new().concurrency(100))?;
    STEPS.declare(&member, Kind::new(steps).check_replay(false))?;
    Ok(store)
}

#[derive(Clone, Copy)]
enum Work {
    Write,
    Transfer,
    Run,
    Permit { is_beside_queue: bool },
}

const ROWS: [(&str, Work); 5] = [
    ("write", Work::Write),
    ("transfer between shards", Work::Transfer),
    ("run of three steps", Work::Run),
    ("permit in the queue's shard", Work::Permit { is_beside_queue: true }),
    ("permit in another shard", Work::Permit { is_beside_queue: false }),
];
const COLUMNS: [&str; 6] = ["turns", "entries", "rows", "log bytes", "messages", "allocations"];

/// A key of a kind that begins with `prefix`, and lies in the queue's shard or in the other one.
fn key(kind: &str, prefix: &str, is_beside_queue: bool) -> String {
    let shard = |key: &str| shards::StoreInfo { id: 0, shards: 2, copies: 3 }.shard_of(key);
    let fits = |key: &String| {
        (shard(&format!("{kind}/{key}")) == shard("workflow-queue:queue/queue")) == is_beside_queue
    };
    (10..100).map(|number| format!("{prefix}-{number}")).find(fits).unwrap()
}

async fn repeat(store: &Store, work: Work, caller: u32, times: u32) -> sim::Result {
    let [payer, payee] =
        [true, false].map(|side| store.get(ACCOUNTS).key(key("accounts", &caller.to_string(), side)));
    let run =
        |nth, side| store.get(STEPS).key(key("workflow:steps", &format!("{caller}-{times}-{nth}"), side));
    for nth in 0..times {
        match work {
            Work::Write => payer.add(1).await?,
            Work::Transfer => _ = store.atomically((payer.add(-1), payee.add(1))).await?,
            Work::Run => run(nth, true).execute(&(3, false)).await?,
            Work::Permit { is_beside_queue } => {
                return Ok(run(times, is_beside_queue).execute(&(times, true)).await?);
            }
        }
    }
    Ok(())
}

/// In the order of [`COLUMNS`], over all nodes.
async fn totals(nodes: &Nodes<Store>) -> sim::Result<[u64; 6]> {
    let mut totals = [0, 0, 0, 0, 0, ALLOCATIONS.get()];
    for node in ["n1", "n2", "n3"] {
        let own = nodes.on(node, async |store| {
            let counts = store.status().unwrap().counts;
            let sent =
                store.system().net().unwrap().peers().iter().map(|peer| peer.traffic.messages_sent).sum();
            [counts.turns, counts.log_entries, counts.log_rows, counts.log_bytes, sent]
        });
        totals.iter_mut().zip(own.await?).for_each(|(total, own)| *total += own);
    }
    Ok(totals)
}

async fn measure(nodes: &Nodes<Store>, work: Work, callers: u32, times: u32) -> sim::Result<[f64; 6]> {
    let before = totals(nodes).await?;
    let load = nodes.on("n1", async move |store| {
        try_join_all((0..callers).map(|caller| repeat(&store, work, caller, times))).await
    });
    load.await??;
    // The clean-up counts too.
    tokio::time::sleep(SECOND * 6 / 10).await;
    let after = totals(nodes).await?;
    Ok(std::array::from_fn(|at| {
        f64::from(u32::try_from(after[at] - before[at]).unwrap()) / f64::from(callers * times)
    }))
}

async fn table(nodes: &Nodes<Store>) -> sim::Result<String> {
    let mut table =
        format!("{:<28}{:>8}{}\n", "for one", "callers", COLUMNS.map(|name| format!("{name:>13}")).concat());
    for (name, work) in ROWS {
        measure(nodes, work, 32, 1).await?;
        for (callers, times) in [(1, 200), (32, 25)] {
            let costs = measure(nodes, work, callers, times).await?;
            writeln!(table, "{name:<28}{callers:>8}{}", costs.map(|cost| format!("{cost:>13.3}")).concat())?;
        }
    }
    Ok(table)
}

/// Another compiler or feature moves a count a little. The file does not follow, so small changes add up until they fail.
fn agree(recorded: &str, measured: &str) -> bool {
    let [recorded, measured] = [recorded, measured].map(|table| Vec::from_iter(table.split_whitespace()));
    let is_close = |(old, new): (&&str, &&str)| match (old.parse::<f64>(), new.parse::<f64>()) {
        (Ok(old), Ok(new)) => (new - old).abs() <= 0.02 * old + 0.0015,
        _ => old == new,
    };
    recorded.len() == measured.len() && recorded.iter().zip(&measured).all(is_close)
}

#[tier::slow]
#[test]
fn the_costs_are_the_recorded_ones() {
    let measured = Arc::<Mutex<String>>::default();
    let result = Arc::clone(&measured);
    let simulation = Simulation::new(move |world| {
        let result = Arc::clone(&result);
        async move {
            let nodes = world.start(3, program).await?;
            // Replicas and leaders move to their places.
            world.run_for(30 * SECOND).await;
            let table = table(&nodes).await?;
            *result.lock().unwrap() = table;
            Ok(())
        }
    });
    simulation.self_check(0).watchdog(300 * SECOND).run(0..1);
    let measured = measured.lock().unwrap();
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/costs.txt");
    if std::env::var_os("UPDATE_COSTS").is_some() {
        std::fs::write(file, &*measured).unwrap();
    }
    let recorded = std::fs::read_to_string(file).unwrap();
    assert!(
        agree(&recorded, &measured),
        "if this change is worth it, run with UPDATE_COSTS=1\n{recorded}\n{measured}"
    );
}

#[test]
fn one_more_row_or_a_missing_count_is_noticed() {
    let verdicts = ["run 21.00 705", "run 22.00 700", "run 21.00 600", "run 21.00"]
        .map(|new| agree("run 21.00 700", new));
    assert_eq!(verdicts, [true, false, false, false]);
}
