//! A forced recovery undoes a split, while another shard and a caller still rely on the child.
//!
//! Each shard has one replica. `n1` has shard 0 and its child, `n2` has shard 1, and `n3` only calls them.

use std::time::Duration;

use durable::macros::Wire;
use durable::names::EventStream;
use durable::{Caller, Change, DurableAddr, DurableCx, Kind, Store};
use genserver::Cx;
use netkernel::Net;
use serde::{Deserialize, Serialize};
use shards::{KeyHash, StoreInfo};
use sim::{SECOND, World};
use tokio::time::timeout;

use super::builds::shards;
use super::node::{Builder, Cluster};
use super::one_seed::in_a_world;

#[derive(Default, Serialize, Deserialize, Wire)]
struct Diary(Vec<u32>);

#[durable::macros::server]
impl Diary {
    #[cast]
    async fn note(&mut self, number: u32) {
        self.0.push(number);
    }

    async fn pass_on(&mut self, to: DurableAddr<Diary>, number: u32, cx: &mut Cx<Self>) {
        cx.send(&to, DiaryNote { number });
    }

    async fn keep(&mut self, takes: Duration) {
        tokio::time::sleep(takes).await;
        self.0.push(0);
    }

    async fn read(&self) -> Vec<u32> {
        self.0.clone()
    }
}

const DIARIES: &str = "diaries";
const NOTES: &str = "notes";
const PARENT: u16 = 0;
const OTHER: u16 = 1;
const CHILD: u16 = 2;

struct App {
    member: Cluster,
    store: Option<Store>,
}

async fn start(node: Builder) -> sim::Result<App> {
    let kernel = node.bind().await?;
    let is_member = kernel.local().id.as_str() != "n3";
    let member = Cluster::new(kernel.clone(), &node.members()[..if is_member { 2 } else { 3 }], "/data")?;
    node.register(kernel, || Box::pin(async {}));
    if !is_member {
        return Ok(App { member, store: None });
    }
    let store = member.open(shards(2).copies(1)).await?;
    EventStream::named(NOTES).declare(&member, durable::Stream::<u32>::new())?;
    durable::names::Server::named(DIARIES).declare(&member, Kind::<Diary>::default())?;
    Ok(App { member, store: Some(store) })
}

type Site = crate::simulated::Site<App>;

impl Site {
    async fn with_child(world: &World) -> sim::Result<Self> {
        let site = Self::new(world, world.start(3, start).await?);
        world.run_for(10 * SECOND).await;
        site.on_survivor(async |store| store.split(PARENT, 1).await).await?;
        world.run_for(5 * SECOND).await;
        let shards = site.on_survivor(async |store| store.status().unwrap().shards).await;
        let leaders = Vec::from_iter(shards.iter().map(|shard| shard.leader.as_ref().unwrap().as_str()));
        assert_eq!(leaders, ["n1", "n2", "n1"]);
        Ok(site)
    }

    async fn on_survivor<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
        &self,
        body: impl FnOnce(Store) -> F + Send + 'static,
    ) -> T {
        self.nodes.on("n2", |app| body(app.store.clone().unwrap())).await.unwrap()
    }

    async fn on_caller<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
        &self,
        body: impl FnOnce(Caller) -> F + Send + 'static,
    ) -> T {
        self.nodes.on("n3", |app| body(app.member.caller().clone())).await.unwrap()
    }

    /// The survivor forgets the split when it restarts.
    async fn undo_split(&self) {
        self.world.lose_disk("n1");
        self.world.kill("n2");
        self.world.restart("n2");
        self.world.restart("n1");
        self.world.run_for(5 * SECOND).await;
        self.on_survivor(async |store| store.recover_accepting_loss().await).await.unwrap();
        self.world.run_for(SECOND).await;
        assert_eq!(self.on_survivor(async |store| store.status().unwrap().shards.len()).await, 2);
    }
}

/// A name in a shard of depth 2.
fn name_in(shard: u16, prefix: &str) -> String {
    let route = StoreInfo { id: 0, shards: 4, copies: 1 }.birth(shard);
    let mut names = (0..).map(|number| format!("{prefix}{number}"));
    names.find(|name| route.owns(KeyHash::of(&format!("{DIARIES}/{name}")))).unwrap()
}

fn diary(caller: &Caller, shard: u16, prefix: &str) -> DurableAddr<Diary> {
    caller.kind::<Diary>(DIARIES).key(name_in(shard, prefix))
}

/// From the other shard, to both halves in turn.
async fn send(store: Store, numbers: std::ops::Range<u32>) {
    for number in numbers {
        for shard in [CHILD, PARENT] {
            diary(&store, OTHER, "a").pass_on(diary(&store, shard, "a"), number).await.unwrap();
        }
    }
}

#[test]
fn messages_for_the_child_reach_its_parent_in_order() {
    in_a_world(|world| async move {
        let site = Site::with_child(&world).await?;
        world.kill("n1");
        site.on_survivor(|store| send(store, 0..20)).await;
        site.undo_split().await;
        site.on_survivor(|store| send(store, 20..40)).await;
        world.run_for(15 * SECOND).await;
        site.on_survivor(|store| send(store, 40..60)).await;
        world.run_for(SECOND).await;
        for shard in [CHILD, PARENT] {
            let notes = site.on_survivor(move |store| diary(&store, shard, "a").read().into_future()).await?;
            assert_eq!(notes, Vec::from_iter(0..60), "for shard {shard}");
        }
        Ok(())
    });
}

#[test]
fn a_member_that_has_never_called_takes_part_in_a_transaction_of_the_child() {
    in_a_world(|world| async move {
        let site = Site::with_child(&world).await?;
        let transaction = site.on_caller(async |caller| {
            caller.atomically((diary(&caller, OTHER, "a").read(), diary(&caller, CHILD, "b").read())).await
        });
        assert!(transaction.await?.is_ok());
        Ok(())
    });
}

#[test]
fn a_key_whose_transaction_ran_in_the_child_is_left_to_an_operator() {
    in_a_world(|world| async move {
        let site = Site::with_child(&world).await?;
        let transaction = site.on_caller(async |caller| {
            let calls = (
                diary(&caller, OTHER, "a").keep(Duration::ZERO),
                diary(&caller, CHILD, "b").keep(3 * SECOND),
            );
            caller.atomically(calls).timeout(4 * SECOND).await
        });
        let fault = async {
            world.run_for(SECOND).await;
            world.kill("n1");
        };
        assert!(tokio::join!(biased; transaction, fault).0.is_err());
        site.undo_split().await;
        world.run_for(5 * SECOND).await;
        let resolve = async |store: Store| {
            store.kind::<Diary>(DIARIES).resolve_prepared(name_in(OTHER, "a"), true).await
        };
        assert!(site.on_survivor(resolve).await?);
        assert_eq!(site.on_survivor(|store| diary(&store, OTHER, "a").read().into_future()).await?, [0]);
        Ok(())
    });
}

#[tier::slow]
#[test]
fn a_watch_reports_the_gap_and_goes_on() {
    in_a_world(|world| async move {
        let site = Site::with_child(&world).await?;
        let watched = site.on_caller(async |caller| {
            let (mut watch, mut keys) = (caller.registers::<u64>("numbers").watch("").await.unwrap(), 0);
            let mut has_missed = false;
            while let Ok(change) = timeout(60 * SECOND, watch.next()).await {
                match change.unwrap() {
                    Change::Missed => has_missed = true,
                    _ => keys += u32::from(has_missed),
                }
            }
            keys
        });
        let write = async {
            world.run_for(SECOND).await;
            site.undo_split().await;
            world.run_for(25 * SECOND).await;
            let set = async |store: Store| {
                for number in 0..20 {
                    store.registers::<u64>("numbers").set(&number.to_string(), number).await.unwrap();
                }
            };
            site.on_survivor(set).await;
        };
        assert_eq!(tokio::join!(biased; watched, write).0, 20);
        Ok(())
    });
}

#[test]
fn a_reader_of_a_stream_is_told_to_begin_again() {
    in_a_world(|world| async move {
        let site = Site::with_child(&world).await?;
        let read = async |store: Store, cursor: Option<String>| {
            let mut events = store.events::<u32>(NOTES);
            events = if let Some(cursor) = cursor { events.after(&cursor) } else { events };
            events.next_stored().await.map(|_| events.cursor())
        };
        let cursor = site.on_survivor(move |store| read(store, None)).await?;
        site.undo_split().await;
        let error = site.on_survivor(move |store| read(store, cursor)).await.unwrap_err();
        assert!(error.to_string().contains("begin again without its cursor"), "{error}");
        site.on_survivor(move |store| read(store, None)).await?;
        Ok(())
    });
}
