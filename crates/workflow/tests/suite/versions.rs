//! Stores that are held at an earlier version, as during an upgrade.

use std::sync::Arc;

use sim::{SECOND, World};

use super::builds::{Build, Site, empty_backup, shards};
use super::flows::Ran;
use super::frozen::Frozen;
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

/// Runs `write` on a store that is held at a version, and `check` twice: there, and on the [frozen](super::frozen) result of `write`.
pub(super) fn from_version<F, G>(
    (version, name): (u32, &str),
    build: impl FnOnce(&Ran) -> Build,
    write: impl Fn(Arc<Site>, Ran) -> F + Clone + Send + Sync + 'static,
    check: impl Fn(Arc<Site>, Ran) -> G + Clone + Send + Sync + 'static,
) where
    F: Future<Output = sim::Result> + Send + 'static,
    G: Future<Output = sim::Result> + Send + 'static,
{
    let (ran, name) = (Ran::default(), format!("{version}-{name}"));
    let build = build(&ran);
    let held = (ran.clone(), name.clone(), write, check.clone());
    at_version(version, Arc::clone(&build), move |site| {
        let (site, (ran, name, write, check)) = (Arc::new(site), held.clone());
        async move {
            write(Arc::clone(&site), ran.cleared()).await?;
            site.freeze(&name, || ran.all()).await;
            check(site, ran).await
        }
    });
    in_a_world(move |world| {
        let (frozen, build, ran, check) =
            (Frozen::<Vec<String>>::read(&name), Arc::clone(&build), ran.cleared(), check.clone());
        async move {
            for note in &frozen.outside {
                ran.note(note);
            }
            check(Arc::new(frozen.restore(&world, build).await?), ran).await
        }
    });
}
