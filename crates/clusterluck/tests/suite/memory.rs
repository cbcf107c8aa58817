//! A node frees its memory and its files, however it ends.

use std::sync::Arc;

use clusterluck::genserver::{Cx, GenServer, InitError};
use clusterluck::netkernel::MemoryNetwork;
use clusterluck::sim::bank::{self, Account};
use clusterluck::sim::workload::{self, Probe};
use clusterluck::sim::{self, SECOND, Simulation};
use clusterluck::{Builder, Cluster, client};

use crate::common::builder;
use crate::kinds::serve;

/// Leaves a reference with its system, which keeps it until the last handle of that node is gone.
struct Marker(Arc<()>);

impl GenServer for Marker {
    async fn init(&mut self, cx: &mut Cx<Self>) -> Result<(), InitError> {
        cx.system().set_host(Arc::clone(&self.0)).unwrap();
        Ok(())
    }
}

/// Starts every layer.
async fn start(builder: Builder, marker: Arc<()>) -> sim::Result<Cluster> {
    let cluster = builder.start().await?;
    cluster.spawn("marker", Marker(marker)).await?;
    cluster.table::<u64>("values").open().await?;
    cluster.spawn_keyed("probes", Probe::new)?;
    cluster.open_store(Some("n1"), |store| store.shards(1)).await?;
    serve(&cluster, "accounts", Account::new)?;
    cluster.locks(["n1"]).await?;
    Ok(cluster)
}

#[test]
fn nodes_and_clients_are_freed_after_a_crash_a_shutdown_and_the_end_of_a_run() {
    let marker = Arc::new(());
    let weak = Arc::downgrade(&marker);
    let simulation = Simulation::new(move |world| {
        let (of_nodes, of_clients) = (weak.upgrade().unwrap(), weak.upgrade().unwrap());
        async move {
            let nodes = world.start(3, move |builder| start(builder, Arc::clone(&of_nodes))).await?;
            let connect = move |builder: client::Builder| {
                let marker = Arc::clone(&of_clients);
                async move {
                    let client = builder.connect().await?;
                    client.spawn("marker", Marker(marker)).await?;
                    Ok(client)
                }
            };
            let clients = world.start(1, connect).await?;
            clients.each(|client| workload::keyed(client.keyed("probes")));
            clients.each(|client| bank::load(client.durable("accounts")));
            nodes.each(
                |node| async move { workload::table(node.table("values").open().await.unwrap()).await },
            );
            nodes.each(|node| async move { workload::lock(node.locks(["n1"]).await.unwrap()).await });
            world.run_for(2 * SECOND).await;
            world.shutdown("n3").await;
            world.crash("n2");
            Ok(())
        }
    });
    simulation.self_check(0).run(0..1);
    assert_eq!(Arc::strong_count(&marker), 1);
}

#[test]
fn a_node_whose_runtime_ends_without_a_shutdown_unlocks_its_files() {
    let (folder, marker) = (tempfile::tempdir().unwrap(), Arc::new(()));
    for _ in 0..2 {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let builder = builder(&MemoryNetwork::new(), "n1").data_dir(folder.path());
        let cluster = runtime.block_on(start(builder, Arc::clone(&marker))).unwrap();
        drop((runtime, cluster));
        assert_eq!(Arc::strong_count(&marker), 1);
    }
}
