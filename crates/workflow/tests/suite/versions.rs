//! Stores that are held at an earlier version, as during an upgrade.

use std::sync::Arc;

use sim::{SECOND, World};

use super::builds::{Build, Site, empty_backup, shards};
use super::one_seed::in_a_world;

impl Site {
    /// Nodes whose store is held at a version. That of release 0.1.4 is 3.
    pub(super) async fn held_at(
        version: u32,
        world: &World,
        count: usize,
        build: Build,
    ) -> sim::Result<Self> {
        let held = shards(2).hold_version(true);
        Self::start(world, count, (build, held), Some(empty_backup(version).into())).await
    }

    /// Restarts all nodes with a build and without the hold, and waits for the newest version.
    pub(super) async fn raise_version(&self, build: Build) {
        self.prepare(build, |settings| settings.hold_version(false));
        self.restart().await;
        self.world.run_for(2 * SECOND).await;
        assert_eq!(self.with(async |store| store.status()).await.unwrap().version, durable::STORE_VERSION);
    }
}

/// Runs a test on one node, whose store is held at a version.
pub(super) fn at_version<F>(
    version: u32,
    build: Build,
    test: impl Fn(Site) -> F + Clone + Send + Sync + 'static,
) where
    F: Future<Output = sim::Result> + Send + 'static,
{
    in_a_world(move |world| {
        let (build, test) = (Arc::clone(&build), test.clone());
        async move { test(Site::held_at(version, &world, 1, build).await?).await }
    });
}
