//! A store written with public items only, and the conformance suite of stores.

use std::fmt;
use std::sync::{Arc, Mutex};

use gossip::{Config, FileStore, Gossip, MemoryStore, StartError, Store, StoreError, testing};
use netkernel::MemoryNetwork;

use super::common::{id, kernel, ring, start_with};

/// A connection to a database with one row.
#[derive(Debug, Clone, Default)]
struct Database {
    row: Arc<Mutex<Option<Vec<u8>>>>,
    flaw: Option<Flaw>,
}

#[derive(Debug, Clone, Copy)]
enum Flaw {
    Offline,
    NeverEmpty,
    TextColumn,
    SmallColumn,
    KeepsTail,
}

fn flawed(flaw: Flaw) -> Database {
    Database { flaw: Some(flaw), ..Database::default() }
}

impl Store for Database {
    fn load(&self) -> Result<Option<Vec<u8>>, StoreError> {
        let row = self.row.lock().unwrap().clone();
        match self.flaw {
            Some(Flaw::Offline) => Err(StoreError::backend(fmt::Error)),
            Some(Flaw::NeverEmpty) => Ok(Some(row.unwrap_or_default())),
            _ => Ok(row),
        }
    }

    fn save(&self, state: &[u8]) -> Result<(), StoreError> {
        let mut row = self.row.lock().unwrap();
        let mut value = state.to_vec();
        match self.flaw {
            Some(Flaw::TextColumn) => value = String::from_utf8_lossy(state).into_owned().into_bytes(),
            Some(Flaw::SmallColumn) => value.truncate(65_535),
            Some(Flaw::KeepsTail) => value.extend(row.iter().flatten().skip(state.len())),
            _ => {}
        }
        *row = Some(value);
        Ok(())
    }
}

#[test]
fn all_stores_conform() {
    testing::store(&MemoryStore::new());
    let folder = tempfile::tempdir().unwrap();
    testing::durable_store(|| FileStore::new(folder.path().join("state")));
    let database = Database::default();
    testing::durable_store(|| database.clone());
}

#[test]
fn the_suite_rejects_flawed_stores() {
    for flaw in [Flaw::Offline, Flaw::NeverEmpty, Flaw::TextColumn, Flaw::SmallColumn, Flaw::KeepsTail] {
        assert!(std::panic::catch_unwind(|| testing::store(&flawed(flaw))).is_err(), "{flaw:?}");
    }
}

#[test]
#[should_panic(expected = "a reopened store must return the last save")]
fn the_suite_rejects_a_store_that_is_not_durable() {
    testing::durable_store(MemoryStore::new);
}

#[tokio::test(start_paused = true)]
async fn a_node_restarts_from_a_custom_store() {
    let network = MemoryNetwork::new();
    let database = Database::default();
    let config = Config::builder().ring(ring("ring")).build().unwrap();
    let node = start_with(&network, "a", config.clone(), Arc::new(database.clone())).await;
    node.gossip.update(&id("a"), 7).await.unwrap();
    node.stop().await;
    let node = start_with(&network, "a", config, Arc::new(database)).await;
    assert_eq!(node.gossip.view().member(&id("a")).unwrap().weight, 7);
}

#[tokio::test(start_paused = true)]
async fn the_error_of_a_database_keeps_its_type() {
    let net = Arc::new(kernel(&MemoryNetwork::new(), "a").await);
    let error = Gossip::start(net, Config::default(), Arc::new(flawed(Flaw::Offline))).await.unwrap_err();
    assert!(matches!(error, StartError::Store(StoreError::Backend { source }) if source.is::<fmt::Error>()));
}
