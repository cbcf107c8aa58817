//! The servers and workflows of the story.

use std::time::Duration;

use clusterluck::app::prelude::*;
use clusterluck::durable::{Caller, Stream, WhenFull};
use clusterluck::sim::{self, SECOND, World};
use clusterluck::workflow::names::Signal;

use super::check::{KEYS, Tallies};
use super::load::Load;
use crate::harness::{TURN_TIMEOUT, app};

pub(super) const TALLIES: Server<Tally> = Server::named("tallies");
pub(super) const CARTS: Server<Cart> = Server::named("carts");
const COUNTS: EventStream<u64> = EventStream::named("counts");
pub(super) const ENDLESS: Flow<(), ()> = Flow::named("endless");
pub(super) const BRIEF: Flow<(), ()> = Flow::named("brief");
pub(super) const TICKS: Flow<(), ()> = Flow::named("ticks");

pub(super) fn declare(load: &Load) -> App {
    let consumer = load.clone();
    let counts = Stream::new().limit(STREAM_BYTES).when_full(WhenFull::DropOldest);
    app(2)
        .resource(load.clone())
        .server_with(TALLIES, durable::Kind::default().turn_timeout(TURN_TIMEOUT))
        .server(CARTS)
        .stream_with(COUNTS, counts.consumer("slow", move |batch| consumer.clone().consume(batch)))
        .workflow_with(ENDLESS, workflow::Kind::new(endless).retention(DECADE))
        .workflow_with(BRIEF, workflow::Kind::new(|_, ()| async { Ok(()) }).retention(RETENTION))
        .workflow_with(TICKS, workflow::Kind::new(|_, ()| async { Ok(()) }).retention(DECADE))
}

/// A tally lists the ids of its turns, and sends each to its mirror.
#[derive(Default, Serialize, Deserialize, Wire)]
pub(super) struct Tally(Vec<u64>);

#[clusterluck::server]
impl Tally {
    pub(super) async fn add(&mut self, id: u64, refuses: bool, cx: &mut Cx<Self>) -> Result<(), ()> {
        self.0.push(id);
        COUNTS.emit(cx, &id);
        let mirror = cx.get(TALLIES).key(format!("mirror {}", cx.key()));
        cx.send(&mirror, TallyMirror { id });
        World::current().expect("it runs in a simulation").may_hang().await;
        if refuses { Err(()) } else { Ok(()) }
    }

    #[cast]
    fn mirror(&mut self, id: u64) {
        self.0.push(id);
    }

    fn ids(&self) -> Vec<u64> {
        self.0.clone()
    }
}

/// It lives for a few turns.
#[derive(Default, Serialize, Deserialize, Wire)]
pub(super) struct Cart(Log<u64>);

#[clusterluck::server]
impl Cart {
    /// Replaces its items, and returns whether all earlier ones were there.
    pub(super) async fn refill(&mut self, count: u64) -> bool {
        let was_whole = self.0.range(..).take(usize::MAX).await.len() as u64 == self.0.len();
        for item in 0..count {
            self.0.push(item);
        }
        self.0.keep_last(count);
        was_whole
    }
}

pub(super) async fn read(store: &Caller) -> sim::Result<Tallies> {
    let mut tallies = Tallies::default();
    for key in 0..KEYS {
        tallies.ids.extend(store.get(TALLIES).key(key.to_string()).ids().await?);
        tallies.mirrored.extend(store.get(TALLIES).key(format!("mirror {key}")).ids().await?);
    }
    Ok(tallies)
}

/// Only `terminate` ends it.
async fn endless(wf: Workflow, (): ()) -> Result<(), Failure> {
    for round in 1..=ROUNDS {
        let work = async |_| {
            wf.resource::<Load>().note_step(wf.key(), round);
            tokio::time::sleep(SECOND / 10).await;
            Ok(())
        };
        wf.step("work", work).input(&round).await?;
        wf.sleep("rest", SECOND / 5).await?;
    }
    wf.receive(Signal::named("never")).await
}

pub(super) const RETENTION: Duration = Duration::from_secs(2);
/// Clocks leap by up to a year, in both directions.
const DECADE: Duration = Duration::from_secs(10 * 365 * 86_400);
/// About four events.
const STREAM_BYTES: u64 = 200;
const ROUNDS: u64 = 4;
