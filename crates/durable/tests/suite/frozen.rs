//! Backups of stores that were held at an earlier version, in `tests/golden/held`. The tests of the crate `workflow` use them too.
//!
//! The writers beside each test have made them, on the first tree after release 0.1.6. Its gates, rows and journals were those of that
//! release. With `WRITE_GOLDEN=1` a writer saves its file, unless that exists.

use std::io::Write as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::SystemTime;
use std::{env, fs};

use netkernel::host::time_of_day;
use serde::Serialize;
use serde::de::DeserializeOwned;
use sim::{SECOND, World};

use super::builds::{Build, Site, shards};

/// A backup, and the state `T` of the world around its store.
pub(super) struct Frozen<T> {
    pub(super) outside: T,
    time: SystemTime,
    backup: Vec<u8>,
}

impl<T: DeserializeOwned> Frozen<T> {
    pub(super) fn read(name: &str) -> Self {
        let bytes = miniz_oxide::inflate::decompress_to_vec_zlib(&fs::read(path(name)).unwrap()).unwrap();
        let (line, backup) = bytes.split_at(bytes.iter().position(|byte| *byte == b'\n').unwrap() + 1);
        let (time, outside) = serde_json::from_slice(line).unwrap();
        Self { outside, time, backup: backup.to_vec() }
    }

    /// Restores it on one node, at the time of the backup, and waits for the newest version.
    pub(super) async fn restore(&self, world: &World, build: Build) -> sim::Result<Site> {
        world.run_for(self.time.duration_since(time_of_day())?).await;
        let site = Site::start(world, 1, (build, shards(2)), Some(Arc::new(self.backup.clone()))).await?;
        while site.with(async |store| store.status()).await.unwrap().version < durable::STORE_VERSION {
            world.run_for(SECOND / 10).await;
        }
        Ok(site)
    }
}

impl Site {
    /// The file has a line of JSON with the time and `outside`, and then the backup.
    pub(super) async fn freeze<T: Serialize>(&self, name: &str, outside: impl FnOnce() -> T) {
        if env::var_os("WRITE_GOLDEN").is_none() || path(name).exists() {
            return;
        }
        let (backup, _) = self.backup().await;
        let line = serde_json::to_vec(&(time_of_day(), outside())).unwrap();
        let bytes = miniz_oxide::deflate::compress_to_vec_zlib(&[&line, &b"\n"[..], &backup].concat(), 9);
        fs::File::create_new(path(name)).unwrap().write_all(&bytes).unwrap();
    }
}

fn path(name: &str) -> PathBuf {
    format!("{}/tests/golden/held/{name}.zlib", env!("CARGO_MANIFEST_DIR")).into()
}
