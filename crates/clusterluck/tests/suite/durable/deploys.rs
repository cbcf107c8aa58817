//! Rolling deploys and rollbacks of a program whose state has changed.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use clusterluck::client;
use clusterluck::durable::{Kind, Store};
use clusterluck::prelude::*;
use clusterluck::sim::{self, SECOND, Simulation};

use self::new::OrderMethods;
use super::one_seed::in_a_world;
use crate::kinds::serve;

mod old {
    use super::*;

    #[derive(Default, Serialize, Deserialize, Wire)]
    pub(super) struct Order {
        changes: u64,
    }

    #[clusterluck::server]
    impl Order {
        async fn change(&mut self) -> (u64, Option<u64>) {
            self.changes += 1;
            (self.changes, None)
        }
    }

    pub(super) async fn build(builder: Builder) -> sim::Result<Store> {
        let (cluster, store) = open(builder).await?;
        serve(&cluster, "orders", |_: &str| Order::default())?;
        Ok(store)
    }
}

mod new {
    use super::*;

    #[derive(Default, Serialize, Deserialize, Wire)]
    pub(super) struct Order {
        /// The changes that this build has made.
        #[serde(default)]
        new_changes: u64,
        changes: u64,
    }

    #[clusterluck::server]
    impl Order {
        pub(super) async fn change(&mut self) -> (u64, Option<u64>) {
            (self.changes, self.new_changes) = (self.changes + 1, self.new_changes + 1);
            (self.changes, Some(self.new_changes))
        }
    }

    pub(super) async fn build(builder: Builder) -> sim::Result<Store> {
        let (cluster, store) = open(builder).await?;
        let orders = Kind::new(|_: &str| Order::default());
        serve(
            &cluster,
            "orders",
            orders.index("changes", |order: &Order| Some((order.changes, order.new_changes))),
        )?;
        Ok(store)
    }
}

async fn open(builder: Builder) -> sim::Result<(Cluster, Store)> {
    super::node::open(builder, durable::Settings::default().shards(2)).await
}

#[derive(Default)]
struct Books {
    /// For each key, all changes and those of the new build.
    counts: BTreeMap<String, (u64, u64)>,
    /// The changes that the old build has made to a state with the new field.
    kept: u64,
    /// The load changes this many keys.
    busy_keys: usize,
}

async fn load(client: Arc<Client>, books: Arc<Mutex<Books>>) {
    for number in 0.. {
        tokio::time::sleep(SECOND / 10).await;
        let Some(key) = usize::checked_rem(number, books.lock().unwrap().busy_keys) else { continue };
        let key = key.to_string();
        let order = client.durable::<new::Order>("orders").key(&key);
        let (changes, new_changes) = order.change().await.expect("no call fails");
        let books = &mut *books.lock().unwrap();
        let counts = books.counts.entry(key).or_default();
        *counts = (counts.0 + 1, counts.1 + u64::from(new_changes.is_some()));
        assert_eq!((changes, new_changes.unwrap_or(counts.1)), *counts, "no change and no field is lost");
        books.kept += u64::from(new_changes.is_none() && counts.1 > 0);
    }
}

#[test]
fn a_field_and_an_index_are_deployed_rolled_back_and_deployed_again_under_load() {
    in_a_world(|world| async move {
        let nodes = world.start(3, old::build).await?;
        let clients =
            world.start(1, |builder: client::Builder| async { Ok(builder.connect().await?) }).await?;
        let books = Arc::new(Mutex::new(Books { busy_keys: 8, ..Books::default() }));
        let shared = Arc::clone(&books);
        clients.each(move |client| load(client, Arc::clone(&shared)));
        world.run_for(2 * SECOND).await;

        nodes.deploy(new::build).await?;
        nodes.deploy(old::build).await?;
        // The index must also catch up with keys that only the old build has changed.
        books.lock().unwrap().busy_keys = 4;
        nodes.deploy(new::build).await?;
        books.lock().unwrap().busy_keys = 0;
        world.run_for(SECOND).await;

        let index = clients.on("c1", |client| async move {
            client.durable::<new::Order>("orders").index::<(u64, u64)>("changes").take(100).await
        });
        let indexed = index.await??;
        let Books { counts, kept, .. } = &*books.lock().unwrap();
        let mut expected: Vec<_> = counts.iter().map(|(key, counts)| (*counts, key.clone())).collect();
        expected.sort();
        assert_eq!(indexed, expected);
        assert!(*kept >= 8 && counts.values().all(|(_, new_changes)| *new_changes > 0), "{kept}, {counts:?}");
        Ok(())
    });
}

#[test]
fn a_deploy_stops_at_the_first_node_that_does_not_become_ready() {
    let simulation = Simulation::new(|world| async move {
        let nodes = world.start(1, |_: ::sim::Machine| async { Ok(()) }).await?;
        nodes.deploy(|_: ::sim::Machine| async { Err("a bad build".into()) }).await
    });
    let report = simulation.self_check(0).try_run(0..1).unwrap_err();
    assert!(report.rule() == "not ready" && report.to_string().contains("a bad build"), "{report}");
}
