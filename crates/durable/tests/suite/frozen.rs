//! Backups of stores that were held at an earlier version, in `tests/golden/held`. The tests of the crate `workflow` use them too.
//!
//! Tests wrote them at commit 89d652bb ("all: delete the old ways to open a store, declare a kind and send a signal"), whose gates, rows
//! and journals were those of release 0.1.6. That commit has the code that wrote each file. No later build can write them again.

use std::fs;
use std::sync::Arc;
use std::time::SystemTime;

use netkernel::host::time_of_day;
use serde::de::DeserializeOwned;
use sim::World;

use super::builds::{Build, Site, shards};

/// A backup, and the state `T` of the world around its store.
pub(super) struct Frozen<T> {
    pub(super) outside: T,
    time: SystemTime,
    backup: Vec<u8>,
}

impl<T: DeserializeOwned> Frozen<T> {
    /// The file has a line of JSON with the time and `outside`, and then the backup.
    pub(super) fn read(name: &str) -> Self {
        let path = format!("{}/tests/golden/held/{name}.zlib", env!("CARGO_MANIFEST_DIR"));
        let bytes = miniz_oxide::inflate::decompress_to_vec_zlib(&fs::read(path).unwrap()).unwrap();
        let (line, backup) = bytes.split_at(bytes.iter().position(|byte| *byte == b'\n').unwrap() + 1);
        let (time, outside) = serde_json::from_slice(line).unwrap();
        Self { outside, time, backup: backup.to_vec() }
    }

    /// Restores it on one node, at the time of the backup.
    pub(super) async fn restore(&self, world: &World, build: Build) -> sim::Result<Site> {
        world.run_for(self.time.duration_since(time_of_day())?).await;
        Site::start(world, 1, (build, shards(2)), Some(Arc::new(self.backup.clone()))).await
    }
}
