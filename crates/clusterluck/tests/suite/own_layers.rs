//! Nodes and clients with the program's own security and store.

use std::sync::Arc;

use clusterluck::control::{self, AddKey, ListKeys};
use clusterluck::gossip::{MemoryStore, Store};
use clusterluck::netkernel::{Insecure, MemoryNetwork};
use clusterluck::{Client, StartError};

use crate::common::{SECOND, agree, builder, cookie, node};

#[tokio::test(start_paused = true)]
async fn a_custom_security_replaces_the_cookie() {
    let network = MemoryNetwork::new();
    let start = |name| builder(&network, name).cookie_file("no such file").security(Insecure).start();
    let nodes = [start("a").await.unwrap(), start("b").await.unwrap()];
    let seed = nodes[0].address().to_string();
    nodes[1].meet(seed.clone()).await.unwrap();
    agree(&nodes, 2).await;
    assert!(node(&network, "c").await.meet(seed.clone()).await.is_err());

    let client = || Client::builder().transport(network.host("client")).seed(seed.clone());
    assert!(client().cookie_file("no such file").security(Insecure).connect().await.is_ok());
    assert!(client().cookie(cookie(false)).connect().await.is_err());
}

#[tokio::test(start_paused = true)]
async fn a_node_with_a_custom_security_rotates_no_cookie() {
    let network = MemoryNetwork::new();
    let node = builder(&network, "a").security(Insecure).start().await.unwrap();
    let operator =
        control::Client::connect_by(Insecure, network.host("operator"), &node.address(), None, 5 * SECOND)
            .await
            .unwrap();
    let added = operator.run(&AddKey { cookie: cookie(true).reveal().to_owned() }).await;
    assert!(added.unwrap_err().to_string().contains("custom security"));
    assert!(operator.run(&ListKeys {}).await.unwrap().keys.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_node_restarts_from_a_custom_store() {
    let network = MemoryNetwork::new();
    let store: Arc<dyn Store> = Arc::new(MemoryStore::new());
    let stored = || builder(&network, "a").gossip_store(Arc::clone(&store));
    let first = stored().weight(7).start().await.unwrap();
    first.shutdown(SECOND).await;

    let second = stored().start().await.unwrap();
    assert_eq!(second.view().member(&second.id()).unwrap().weight, 7);
}

#[tokio::test(start_paused = true)]
async fn a_custom_store_does_not_open_the_folder_of_another_node() {
    let network = MemoryNetwork::new();
    let folder = tempfile::tempdir().unwrap();
    let _owner = builder(&network, "a").data_dir(folder.path()).start().await.unwrap();
    let other = builder(&network, "b").data_dir(folder.path()).gossip_store(Arc::new(MemoryStore::new()));
    assert!(matches!(other.start().await, Err(StartError::StoreAndDataDir)));
}
