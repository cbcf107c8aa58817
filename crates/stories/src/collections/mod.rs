//! Maps, logs, an index and streams under a nemesis, with absent keys, pages with states, scans and counts.

mod catalogue;
pub mod check;
mod load;
pub mod shelf;

use std::time::Duration;

use clusterluck::Builder;
use clusterluck::durable::names::EventStream;
use clusterluck::durable::{Kind, Store, Stream};
use clusterluck::sim::{self, SECOND, World};

use self::check::CONSUMERS;
use self::load::{INDEX, Load};
use self::shelf::{SHELVES, SHORT_STREAM, Shelf, WHOLE_STREAM};
use crate::harness::{COMPARED, Plan, Stage, Story, TURN_TIMEOUT, app};

pub const STORY: Story = Story {
    name: "collections",
    branches: &[
        COMPARED,
        load::GAP,
        load::ABSENT,
        load::EXISTS,
        load::SET_ASIDE,
        load::COUNTED,
        "a message to a key without a state is dropped",
        "a read needs no other thread",
        "a read is repeated on another thread",
        "garbage is swept",
        "an index is built",
        "an index is dropped",
        "a stream is full",
        "a stream is trimmed",
        "a snapshot has several pages",
    ],
    storm: Duration::from_secs(12),
    recovery: Duration::from_secs(20),
    run: |world, plan| Box::pin(run(world, plan)),
};

/// Marks a node whose build has no index.
#[derive(Clone)]
struct LacksIndex;

/// In two of four seeds, some starts during the storm run a build without the index.
async fn run(world: World, plan: Plan) -> sim::Result<Stage> {
    let load = Load::new(&world);
    let shared = load.clone();
    let stage = Stage::start(&world, move |builder| member(builder, shared.clone())).await?;
    let stage = stage.audit(catalogue::fill).await?;
    stage.everywhere(&load, Load::write);
    stage.everywhere(&load, Load::query);
    stage.everywhere(&load, Load::follow);
    stage.on_the_client(&load, Load::read);
    world.nemesis(plan.faults, plan.storm).await;
    load.end_storm();
    for node in stage.nodes.names() {
        let lacks_index =
            stage.nodes.on(&node, |store| async move { store.system().host::<LacksIndex>().is_some() });
        if lacks_index.await == Ok(true) {
            world.kill(&node);
            world.restart(&node);
        }
    }
    world.settle(plan.recovery).await?;
    stage.audit(|caller| load.audit(caller)).await
}

async fn member(builder: Builder, load: Load) -> sim::Result<Store> {
    let world = World::current().expect("it runs in a simulation");
    let node = catalogue::declare(app(2)).start(builder).await?;
    let (store, service) = (node.store().clone(), node.durable_service());
    let consumed = |stream: Stream<u64>, name| {
        let load = load.clone();
        stream.consumer(name, move |batch| load.clone().consume(name, batch))
    };
    EventStream::named(WHOLE_STREAM).declare(service, Stream::<u64>::new())?;
    let short = Stream::new().limit(SHORT_STREAM_BYTES).timeout(SECOND / 2);
    EventStream::named(SHORT_STREAM).declare(service, CONSUMERS.into_iter().fold(short, consumed))?;
    let mut kind = Kind::default().turn_timeout(TURN_TIMEOUT);
    if world.seed() % 4 >= 2 && load.is_stormy() && world.random().one_in(2) {
        let _is_first = store.system().set_host(LacksIndex);
    } else {
        kind = kind.index(INDEX, Shelf::indexed);
    }
    SHELVES.declare(service, kind)?;
    Ok(store)
}

const SHORT_STREAM_BYTES: u64 = 200;
