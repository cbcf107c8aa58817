//! The work for one operation, counted: it does not grow with the operations beside it, and a value is encoded only as often as needed.

use std::cell::Cell;
use std::future::pending;
use std::pin::pin;
use std::time::Duration;

use durable::{Settings, Store};
use futures_util::future::select;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use sim::SECOND;
use worker::Worker;
use workflow::__testing::visits;
use workflow::names::{Flow, Queue, Task};
use workflow::{Failure, Kind, Limits, Workflow};

use super::node;
use super::one_seed::in_a_world;

const MAPS: Flow<(Item, u32), ()> = Flow::named("maps");
const CHILDREN: Flow<u32, ()> = Flow::named("children");
const ECHOES: Flow<(), ()> = Flow::named("echoes");
const QUEUE: Queue = Queue::named("queue");
const WAIT: Task<u32, ()> = Task::named("wait");
const ECHO: Task<Counted, Counted> = Task::named("echo");

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
enum Item {
    Step,
    QueuedStep,
    Task,
    Child,
    Sleep,
}

/// Each item ends in a turn of its own, while the later ones are pending.
async fn map(wf: Workflow, (item, width): (Item, u32)) -> Result<(), Failure> {
    let (wf, children) = (&wf, &wf.get(CHILDREN));
    let body = |number: u32| async move {
        match item {
            Item::Step => wf.step("step", move |_| wait(number)).await,
            Item::QueuedStep => wf.step("step", |_| wait(1)).queue(QUEUE).await,
            Item::Task => wf.task("task", WAIT, &1).await,
            Item::Child => wf.child("child", children, &number).await,
            Item::Sleep => wf.sleep("sleep", number * GAP).await,
        }
    };
    let items = async { wf.map("items", 1..=width, width as usize, body).await.map(drop) };
    if !matches!(item, Item::Child | Item::Sleep) {
        return items.await;
    }
    // A stall of the simulated disk outlasts the time for which this function would stay in memory, and a replay visits all items.
    select(pin!(items), wf.step("stay in memory", |_| pending())).await.factor_first().0
}

async fn wait(gaps: u32) -> Result<(), Failure> {
    tokio::time::sleep(gaps * GAP).await;
    Ok(())
}

async fn child(wf: Workflow, gaps: u32) -> Result<(), Failure> {
    wf.step("step", move |_| wait(gaps)).await
}

async fn echo(wf: Workflow, (): ()) -> Result<(), Failure> {
    wf.task("echo", ECHO, &Counted).await.map(drop)
}

async fn program(builder: node::Builder) -> sim::Result<Store> {
    let (member, store) = node::open(builder, Settings::default().shards(1)).await?;
    MAPS.declare(&member, Kind::new(map).check_replay(false))?;
    CHILDREN.declare(&member, Kind::new(child).check_replay(false))?;
    ECHOES.declare(&member, Kind::new(echo).check_replay(false))?;
    QUEUE.declare(&member, Limits::new().concurrency(1))?;
    WAIT.declare(&member, Limits::new().concurrency(1))?;
    ECHO.declare(&member, Limits::new())?;
    let worker = Worker::new().task(WAIT, |gaps, _| wait(gaps)).task(ECHO, async |value, _| Ok(value));
    worker.start(&store)?.detach();
    store.ready(30 * SECOND).await?;
    Ok(store)
}

/// With one pass over the pending operations for each item, an item of the wider map would have 30 visits more.
fn assert_visits_do_not_grow(item: Item) {
    in_a_world(move |world| async move {
        let nodes = world.start(1, program).await?;
        let test = nodes.on("n1", async move |store| {
            let mut each = Vec::new();
            for width in [20, 80] {
                let before = visits();
                store.get(MAPS).key(width.to_string()).execute(&(item, width)).await?;
                each.push((visits() - before) / u64::from(width));
            }
            assert_eq!(each[1] > 0, cfg!(debug_assertions), "only such a build counts");
            assert!(each[1] <= each[0] + 15, "{each:?} visits for each item");
            Ok(())
        });
        test.await?
    });
}

#[test]
fn a_step_costs_no_more_beside_many_others() {
    assert_visits_do_not_grow(Item::Step);
}

#[test]
fn a_queued_step_costs_no_more_beside_many_others() {
    assert_visits_do_not_grow(Item::QueuedStep);
}

#[tier::slow]
#[test]
fn a_task_costs_no_more_beside_many_others() {
    assert_visits_do_not_grow(Item::Task);
}

#[test]
fn a_child_costs_no_more_beside_many_others() {
    assert_visits_do_not_grow(Item::Child);
}

#[test]
fn a_sleep_costs_no_more_beside_many_others() {
    assert_visits_do_not_grow(Item::Sleep);
}

thread_local! {
    /// A simulation runs on one thread.
    static ENCODED: Cell<u32> = const { Cell::new(0) };
    static DECODED: Cell<u32> = const { Cell::new(0) };
}

/// Like an id, it asks for the form.
struct Counted;

impl Serialize for Counted {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        ENCODED.set(ENCODED.get() + 1);
        let is_readable = serializer.is_human_readable();
        serializer.serialize_bool(is_readable)
    }
}

impl<'de> Deserialize<'de> for Counted {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        DECODED.set(DECODED.get() + 1);
        bool::deserialize(deserializer).map(|_| Self)
    }
}

/// The writer of the input or the result encodes it and reads it back. Its reader decodes it, and encodes it again to see that nothing
/// is lost. The function then decodes the recorded result.
#[test]
fn a_task_encodes_its_values_only_to_send_and_to_check_them() {
    in_a_world(|world| async move {
        let nodes = world.start(1, program).await?;
        let test = nodes.on("n1", async |store| {
            ENCODED.set(0);
            DECODED.set(0);
            store.get(ECHOES).key("a").execute(&()).await?;
            assert_eq!((ENCODED.get(), DECODED.get()), (4, 5));
            Ok(())
        });
        test.await?
    });
}

/// Between the ends of two items.
const GAP: Duration = Duration::from_millis(10);
