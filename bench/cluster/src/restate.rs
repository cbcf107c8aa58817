//! Three nodes of Restate, whose log syncs each record on two of them, and handlers in its Rust SDK.
//!
//! Each caller has its own HTTP connection. [`crate::objects`] says how to install the server.

use std::process::Command;
use std::time::Duration;

use clusterluck::host;
use testkit::until_ok;

use crate::counter::random_key;
use crate::load::{self, Call, Figures};
use crate::objects::Objects;
use crate::{CALLERS, Failure, WARM_UP, peer_program};

/// The numbers of partitions that are tried. On few cores, its default of 24 takes more than twice the CPU time for a run.
pub fn partitions() -> [usize; 2] {
    [1, std::thread::available_parallelism().map_or(1, usize::from).max(3)]
}

pub struct Restate {
    objects: Objects,
    path: fn(usize) -> String,
}

impl Restate {
    /// `path` gives what a caller posts to.
    pub async fn start(partitions: usize, path: fn(usize) -> String) -> Result<Self, Failure> {
        let service = Command::new(peer_program("restate-service")?);
        let settings = format!("default-num-partitions = {partitions}\n{SETTINGS}");
        let this = Self { objects: Objects::restate_with(service, &settings, path).await?, path };
        this.round(CALLERS, WARM_UP).await?;
        Ok(this)
    }

    /// A round that fails is repeated, because a new cluster sometimes answers a new id with 409 Conflict.
    pub async fn round(&self, callers: usize, time: Duration) -> Result<Figures, Failure> {
        let (client, path) = (self.objects.client.clone(), self.path);
        let run = move |Call { caller, .. }| client.clone().post(caller, path(caller));
        until_ok(async || load::round(callers, time, &self.objects.servers, run.clone()).await).await
    }
}

/// The path that adds to one of `KEYS` counters.
pub fn random_counter<const KEYS: usize>(_caller: usize) -> String {
    format!("/Counter/{}/add", random_key(KEYS))
}

/// The path of a new run with three steps.
pub fn new_run(_caller: usize) -> String {
    format!("/Steps/{:x}/run", host::random())
}

/// Each saves CPU time, and none affects durability.
const SETTINGS: &str = "disable-prometheus = true
rocksdb-perf-level = 'disable'
networking.disable-compression = true
log-server.rocksdb-disable-statistics = true
worker.storage.rocksdb-disable-statistics = true";
