//! How a value gets from the writer's build to the reader's, for each place.

use std::sync::Arc;

use anyhow::{Context, Result, bail, ensure};
use durable::{AsStored, Store};
use futures_util::future::{BoxFuture, FutureExt, join_all};
use genserver::System;
use netkernel::{Address, Cookie, Kernel, MemoryNetwork, Net, Noise};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use sim::SECOND;
use table::Tables;
use tokio::time::{sleep, timeout};

use super::oracle::{Likeness, compare};
use super::program::reader::DeskMethods as _;
use super::program::writer::DeskMethods as _;
use super::program::{REMINDER_DELAY, reader, writer};
use super::types::Case;
use crate::builds::Site;
use workflow::names::Signal;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Place {
    PlainCall,
    PlainCast,
    PlainReply,
    Call,
    Cast,
    Reply,
    Receipt,
    Transaction,
    TransactionReply,
    StoredMessage,
    Reminder,
    State,
    Row,
    MapKey,
    Lookup,
    IndexKey,
    Register,
    Event,
    Table,
    Input,
    Signal,
    Step,
    RunResult,
}

impl Place {
    /// Each sample has its own key in each place, so that no failure hides another.
    pub(super) fn key(self, at: usize) -> String {
        format!("{self:?}-{at}")
    }
}

/// One sample in one place.
#[derive(Debug)]
pub(super) struct Trip {
    pub(super) place: Place,
    pub(super) sent: Value,
    pub(super) read: Result<Value, String>,
    /// What the writer's build reads after the reader's has written the value again.
    pub(super) rolled_back: Option<Result<Value, String>>,
}

/// Sends each sample of the case through these places. The site runs the writer's build.
pub(super) async fn send(site: &Site, places: &[Place]) -> Vec<Trip> {
    let samples = Case::current().samples.clone();
    let all: Vec<_> = places.iter().flat_map(|place| (0..samples.len()).map(|at| (*place, at))).collect();

    let nodes = site.with(async |_| Arc::new(Nodes::connect().await.unwrap())).await;
    let write = move |store, place, at| before_deploy(store, Arc::clone(&nodes), place, at).boxed();
    let before = each(site, &all, Box::new(write)).await;
    site.force(reader::build()).await;
    let after = each(site, &all, Box::new(|store, place, at| after_deploy(store, place, at).boxed())).await;
    site.switch_to(writer::build()).await;
    let last = each(site, &all, Box::new(|store, place, at| after_rollback(store, place, at).boxed())).await;

    let trips = all.into_iter().zip(before).zip(after).zip(last);
    let trips = trips.map(|((((place, at), before), after), rolled_back)| {
        let read = before.or(after).unwrap_or_else(|| Err("it is lost".to_owned()));
        Trip { place, sent: samples[at].clone(), read, rolled_back }
    });
    trips.collect()
}

/// `None` if nothing was read in this phase.
type Read = Result<Option<Value>>;

type Phase = Box<dyn Fn(Store, Place, usize) -> BoxFuture<'static, Read> + Send>;

async fn each(site: &Site, all: &[(Place, usize)], phase: Phase) -> Vec<Option<Result<Value, String>>> {
    let all = all.to_vec();
    let reads =
        site.with(move |store| join_all(all.iter().map(|&(place, at)| phase(store.clone(), place, at))));
    reads.await.into_iter().map(|read| read.map_err(|error| format!("{error:#}")).transpose()).collect()
}

async fn before_deploy(store: Store, nodes: Arc<Nodes>, place: Place, at: usize) -> Read {
    let key = place.key(at);
    let item = writer::Item::sample(at);
    let desk = writer::desk(&store, &key);
    let run = writer::run(&store, &key);
    let put = || desk.put(place, at, store.kind("later").key(&key));
    match place {
        Place::PlainCall | Place::PlainCast | Place::PlainReply => return between(&nodes, place, at).await,
        Place::Table => return through_a_table(item).await,
        Place::Reply => return Ok(Some(reader::desk(&store, &key).give(at).await?.json())),
        Place::TransactionReply => {
            let reply = store.atomically(reader::desk(&store, &key).give(at)).await?;
            return Ok(reply.ok().map(|item| item.json()));
        }
        Place::IndexKey => {
            put().await?;
            sleep(SECOND).await;
            return from_the_index(&store, at).await;
        }
        Place::Call | Place::Cast | Place::Transaction => {}
        Place::Receipt => drop(desk.give(at).idempotency_key("once").await?),
        Place::Register => drop(store.registers("items").set(&key, item).await?),
        Place::Input => drop(run.start(&(place, at, vec![item])).await?),
        Place::Signal => {
            run.start(&(place, at, Vec::new())).await?;
            run.send(Signal::named("item"), &item).await?;
        }
        Place::Step | Place::RunResult => {
            run.start(&(place, at, Vec::new())).await?;
            sleep(SECOND).await;
        }
        _ => put().await?,
    }
    Ok(None)
}

async fn after_deploy(store: Store, place: Place, at: usize) -> Read {
    let key = place.key(at);
    let item = writer::Item::sample(at);
    let client = writer::desk(&store, &key);
    let desk = reader::desk(&store, &key);
    let run = reader::run(&store, &key);
    let read = match place {
        Place::Call => return handled(&key, client.take(key.clone(), item).await),
        Place::Transaction => return handled(&key, store.atomically(client.take(key.clone(), item)).await),
        Place::Cast => {
            let sent = client.post(key.clone(), item).await;
            sleep(SECOND).await;
            return handled(&key, sent);
        }
        Place::StoredMessage => return delivered(&store, "later", &key).await,
        Place::Reminder => return delivered(&store, "desks", &key).await,
        Place::Lookup if equal_key(at).is_some() => {
            let item = equal_key(at).unwrap();
            desk.has(item.clone()).await?.then_some(item)
        }
        Place::State | Place::Row | Place::MapKey | Place::Lookup => {
            return handled(&key, desk.rewrite(key.clone()).await);
        }
        Place::Receipt => Some(desk.give(at).idempotency_key("once").await?),
        Place::Register => {
            let registers = store.registers::<reader::Item>("items");
            let item = registers.get(&key).await?.into_value().context("it is lost")?;
            registers.set(&key, item.clone()).await?;
            Some(item)
        }
        Place::Event => store.events(&key).next_stored().await?.map(|event| event.value),
        Place::Input | Place::Signal | Place::Step => {
            run.send(Signal::named("deployed"), &()).await?;
            let Ok(result) = timeout(REMINDER_DELAY, run.result()).await else {
                let summary = run.describe().await?;
                bail!(summary.reason.or(summary.warning.map(|warning| warning.text)).context("it hangs")?);
            };
            Some(result?)
        }
        Place::RunResult => Some(run.result().await?),
        _ => None,
    };
    Ok(read.map(|item| item.json()))
}

async fn after_rollback(store: Store, place: Place, at: usize) -> Read {
    let key = place.key(at);
    let read = match place {
        Place::State | Place::Row => handled(&key, writer::desk(&store, &key).rewrite(key.clone()).await)?,
        Place::Register => {
            store.registers::<writer::Item>("items").get(&key).await?.into_value().map(|item| item.json())
        }
        _ => return Ok(None),
    };
    read.context("it is lost").map(Some)
}

/// What the handler of a call has seen. An error must come before the handler sees a value.
fn handled<T>(key: &str, outcome: Result<T, impl Into<anyhow::Error>>) -> Read {
    let seen = Case::current().seen.borrow_mut().remove(key);
    ensure!(outcome.is_ok() || seen.is_none(), "it has failed after its handler saw {seen:?}");
    outcome.map(|_| seen).map_err(Into::into)
}

/// A stored message is handled, or stays stored with its error.
async fn delivered(store: &Store, kind: &str, key: &str) -> Read {
    let desks = store.kind::<reader::Desk>(kind);
    desks.retry_failing(key).await?;
    sleep(REMINDER_DELAY).await;
    let error = desks.key(key).inspect().await?.pending.pop().and_then(|pending| pending.last_error);
    handled(key, error.map_or(Ok(()), |error| Err(anyhow::Error::msg(error))))
}

/// The sample in the reader's type, if that can hold it.
fn equal_key(at: usize) -> Option<reader::Item> {
    let sent = &Case::current().samples[at];
    reader::Item::of(sent).filter(|item| compare(sent, &item.json()) == Likeness::Equal)
}

async fn from_the_index(store: &Store, at: usize) -> Read {
    let index = store.kind::<reader::Desk>("desks").index::<AsStored<(usize, reader::Item)>>("items");
    let query = match equal_key(at) {
        Some(item) => index.range(AsStored((at, item.clone()))..=AsStored((at, item))),
        None => index.prefix(&at),
    };
    Ok(query.in_stored_order().next().await?.map(|(AsStored((_, item)), _)| item.json()))
}

async fn through_a_table(item: writer::Item) -> Read {
    let tables = Tables::new(System::local(), None);
    tables.table("items").open().await?.set("a", item).await?;
    let read = tables.table::<reader::Item>("items").open().await?.get("a").await;
    tables.shutdown().await;
    Ok(read?.map(|item| item.json()))
}

/// Two nodes for plain gen_servers.
struct Nodes {
    client: System,
    server: System,
}

impl Nodes {
    async fn connect() -> Result<Self> {
        let network = MemoryNetwork::new();
        let (kernel, client) = node(&network, "client").await?;
        let (_, server) = node(&network, "server").await?;
        kernel.connect(server.node(), &Address::new("server", 7_000)?);
        Ok(Self { client, server })
    }
}

async fn between(Nodes { client, server }: &Nodes, place: Place, at: usize) -> Read {
    let key = place.key(at);
    if place == Place::PlainReply {
        let _desk = server.spawn(&key, writer::Desk::default()).await?;
        return Ok(Some(client.addr::<reader::Desk>(server.node(), &key).give(at).await?.json()));
    }
    let _desk = server.spawn(&key, reader::Desk::default()).await?;
    let desk = client.addr::<writer::Desk>(server.node(), &key);
    let item = writer::Item::sample(at);
    if place == Place::PlainCall {
        return handled(&key, desk.take(key.clone(), item).await);
    }
    // A cast has no reply. It may be dropped only if a call with its value is rejected.
    desk.post(key.clone(), item.clone()).await?;
    handled(&key, desk.take(String::new(), item).await)
}

async fn node(network: &MemoryNetwork, name: &str) -> Result<(Kernel, System)> {
    let cookie: Cookie = "0".repeat(64).parse()?;
    let config = netkernel::Config::builder(name.parse()?, Noise::new(&cookie)).transport(network.host(name));
    let kernel = Kernel::bind(config.listen(Address::new(name, 7_000)?).build()?).await?;
    let system = System::new(Arc::new(kernel.clone()), genserver::Config::default());
    kernel.serve(system.dispatch());
    Ok((kernel, system))
}
