//! The servers and the workflow of the story.

use std::time::Duration;

use clusterluck::app::prelude::*;
use clusterluck::durable::{Caller, Log, Map, Member};
use clusterluck::genserver::Resources;
use clusterluck::sim::{self, SECOND, World};
use clusterluck::workflow::{KIND_PREFIX, Status};

use super::check::{ACCOUNTS, State};
use super::load::Load;
use crate::harness::{TURN_TIMEOUT, app};
use crate::holds::retry_held_runs;

pub(super) const BOOKS: Server<Book> = Server::named("books");
pub(super) const SHELVES: Server<Shelf> = Server::named("shelves");
pub(super) const ORDERS: Flow<(), ()> = Flow::named("orders");

pub(super) fn declare(load: &Load) -> App {
    app(2)
        .archive(load.objects.archive().keep(KEEP))
        .resource(load.clone())
        .server_with(BOOKS, durable::Kind::default().turn_timeout(TURN_TIMEOUT))
        .server(SHELVES)
        .workflow_with(ORDERS, workflow::Kind::new(order).retention(DECADE))
}

pub(super) fn declare_on(member: &Member, load: &Load) -> sim::Result {
    BOOKS.declare(member, durable::Kind::default())?;
    SHELVES.declare(member, durable::Kind::default())?;
    ORDERS.declare(
        member,
        workflow::Kind::new(order).retention(DECADE).resources(&Resources::default().with(load.clone())),
    )?;
    Ok(())
}

/// A book lists the ids of its account's transfers, and sends each to its mirror.
#[derive(Default, Serialize, Deserialize, Wire)]
pub(super) struct Book {
    ids: Log<u64>,
}

#[clusterluck::server]
impl Book {
    pub(super) async fn enter(&mut self, id: u64, cx: &mut Cx<Self>) {
        self.ids.push(id);
        let mirror = cx.get(BOOKS).key(format!("mirror {}", cx.key()));
        cx.send(&mirror, BookMirror { id });
        World::current().expect("it runs in a simulation").may_hang().await;
    }

    #[cast]
    fn mirror(&mut self, id: u64) {
        self.ids.push(id);
    }

    pub(super) async fn ids(&self) -> Vec<u64> {
        self.ids.range(..).take(usize::MAX).await.into_iter().map(|(_, id)| id).collect()
    }
}

/// All of its rows have the value of its last turn.
#[derive(Default, Serialize, Deserialize, Wire)]
pub(super) struct Shelf {
    round: u64,
    rows: Map<u64, u64>,
}

#[clusterluck::server]
impl Shelf {
    pub(super) async fn fill(&mut self) {
        self.round += 1;
        for row in 0..self.round {
            self.rows.insert(row, self.round).await;
        }
    }

    /// Its round, and the values of its rows.
    pub(super) async fn contents(&self) -> (u64, Vec<u64>) {
        let rows = self.rows.range(..).take(usize::MAX).await;
        (self.round, rows.into_iter().map(|(_, value)| value).collect())
    }
}

async fn order(wf: Workflow, (): ()) -> Result<(), Failure> {
    for name in ["charge", "ship"] {
        let call = async |step: workflow::Step| {
            wf.resource::<Load>().note_step(wf.key(), name, step.idempotency_key());
            tokio::time::sleep(SECOND / 2).await;
            Ok(())
        };
        wf.step(name, call).await?;
    }
    Ok(())
}

/// Reads everything, as soon as the messages have arrived and the runs have ended, or else when that is overdue.
pub(super) async fn read_when_done(store: &Caller) -> sim::Result<State> {
    let began = tokio::time::Instant::now();
    loop {
        tokio::time::sleep(SECOND).await;
        let mut state = State::default();
        for account in 0..ACCOUNTS {
            state.books.push(store.get(BOOKS).key(account.to_string()).ids().await?);
            state.mirrors.push(store.get(BOOKS).key(format!("mirror {account}")).ids().await?);
        }
        for key in store.kind::<()>(&[KIND_PREFIX, ORDERS.name()].concat()).keys("").take(usize::MAX).await? {
            let status = store.get(ORDERS).key(&key).describe().await?.status;
            if status == Status::Paused {
                retry_held_runs(store, ORDERS.name()).await?;
            }
            if status != Status::Completed {
                state.unfinished.push(key);
            }
        }
        if (state.books == state.mirrors && state.unfinished.is_empty()) || began.elapsed() > PATIENCE {
            return Ok(state);
        }
    }
}

/// Short enough that a seed prunes, and that a gap is no longer reported at its end.
const KEEP: Duration = Duration::from_secs(12);
/// Clocks leap by up to a year, in both directions.
const DECADE: Duration = Duration::from_secs(10 * 365 * 86_400);
/// Three crashes in a row hold an item back for a minute.
const PATIENCE: Duration = Duration::from_secs(40 + 60);
