//! Clusters whose program a test can replace. The tests of the crate `workflow` use them too.

use std::ops::Deref;
use std::sync::{Arc, Mutex};

use durable::names::Server;
use durable::{Contents, Durable, Kind, Settings, SpawnError, Store};
use genserver::{GenServer, Wire};
use sim::{SECOND, World};

use super::node::{self, Builder};
use super::one_seed::in_a_world;

/// What a program declares.
pub(super) type Build = Arc<dyn Fn(&App) -> sim::Result + Send + Sync>;

/// A node. It dereferences to its store.
pub(super) struct App {
    pub(super) member: node::Cluster,
    pub(super) store: Store,
}

impl App {
    /// Declares a kind, and returns its handle.
    pub(super) fn serve<S: GenServer + Wire>(
        &self,
        name: &'static str,
        kind: impl Into<Kind<S>>,
    ) -> Result<Durable<S>, SpawnError> {
        Server::named(name).declare(&self.member, kind.into())?;
        Ok(self.kind(name))
    }
}

impl Deref for App {
    type Target = Store;

    fn deref(&self) -> &Store {
        &self.store
    }
}

/// Nodes whose build a test can change.
pub(super) type Site = crate::simulated::Site<App, (Build, Settings)>;

impl Site {
    /// `backup` is restored on the first node.
    pub(super) async fn start(
        world: &World,
        count: usize,
        program: (Build, Settings),
        backup: Option<Arc<Vec<u8>>>,
    ) -> sim::Result<Self> {
        Self::restoring(world, count, program, Arc::new(Mutex::new(backup))).await
    }

    /// A backup that the test puts there is restored at the next start of the first node, and is writable at once.
    pub(super) async fn restoring(
        world: &World,
        count: usize,
        program: (Build, Settings),
        backup: Arc<Mutex<Option<Arc<Vec<u8>>>>>,
    ) -> sim::Result<Self> {
        Self::restoring_without(Some(durable::Rule::RestoreReadOnly), world, count, program, backup).await
    }

    /// With `None` the restored store is read-only, as in production.
    pub(super) async fn restoring_without(
        rule: Option<durable::Rule>,
        world: &World,
        count: usize,
        program: (Build, Settings),
        backup: Arc<Mutex<Option<Arc<Vec<u8>>>>>,
    ) -> sim::Result<Self> {
        // So every test shows that the trusted types read back.
        world.set_limit("bytes of a value that is not read back", 1);
        let boot = move |builder: Builder, (build, settings): (Build, Settings)| {
            let backup = Arc::clone(&backup);
            async move {
                let member = node::start(builder).await?;
                let id = member.caller().system().node().clone();
                if let Some(backup) = backup.lock().unwrap().take_if(|_| id.as_str() == "n1") {
                    durable::restore(
                        &backup[..],
                        "/data".as_ref(),
                        &id,
                        &settings.clone().without(rule),
                        drop,
                    )?;
                }
                let app = App { store: member.open(settings).await?, member };
                build(&app)?;
                Ok(app)
            }
        };
        let site = Self::with_setup(world, count, program, boot).await?;
        site.with(async |store| store.ready(30 * SECOND).await).await?;
        Ok(site)
    }

    /// Runs on the first node.
    pub(super) async fn with<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
        &self,
        body: impl FnOnce(Store) -> F + Send + 'static,
    ) -> T {
        self.on("n1", |app| body(app.store.clone())).await.unwrap()
    }

    /// The next start of a node runs this program.
    pub(super) fn prepare(&self, build: Build, settings: impl FnOnce(Settings) -> Settings) {
        self.change_setup(|next| *next = (build, settings(next.1.clone())));
    }

    /// Restarts all nodes at once with a build.
    pub(super) async fn switch_to(&self, build: Build) {
        self.prepare(build, |same| same);
        self.restart().await;
    }

    /// Like `switch_to`, for a test of what happens to values that do not fit: an operator accepts all that is refused.
    pub(super) async fn force(&self, build: Build) {
        self.prepare(build, |same| same);
        self.kill_and_start().await;
        self.with(async |store| {
            let Err(refusal) = store.ready(30 * SECOND).await else { return };
            super::rollout::accept(&store, &refusal.to_string()).await.unwrap();
            tokio::time::sleep(2 * SECOND).await;
            store.ready(30 * SECOND).await.unwrap();
        })
        .await;
    }

    pub(super) async fn restart(&self) {
        self.kill_and_start().await;
        self.with(async |store| store.ready(30 * SECOND).await).await.unwrap();
    }

    async fn kill_and_start(&self) {
        self.world.members().iter().for_each(|node| self.world.kill(node));
        self.world.members().iter().for_each(|node| self.world.restart(node));
        self.world.run_for(2 * SECOND).await;
    }

    pub(super) async fn backup(&self) -> (Vec<u8>, Contents) {
        self.on("n1", async |app| {
            let (mut backup, mut file) = (app.member.caller().backup().await.unwrap(), Vec::new());
            while let Some(chunk) = backup.chunk().await.unwrap() {
                file.extend(chunk);
            }
            (file, backup.contents())
        })
        .await
        .unwrap()
    }

    /// The texts of the first node's problems.
    pub(super) async fn problems(&self) -> String {
        self.problems_of("n1").await
    }

    pub(super) async fn problems_of(&self, node: &str) -> String {
        let status = self.on(node, |app| async move { app.store.status() }).await.unwrap().unwrap();
        status.problems.iter().map(|problem| format!("{problem:?}\n")).collect()
    }
}

pub(super) fn shards(count: u16) -> Settings {
    Settings::default().shards(count)
}

/// Runs a test on nodes with two shards.
pub(super) fn on_build<F>(
    count: usize,
    build: Build,
    test: impl Fn(Site) -> F + Clone + Send + Sync + 'static,
) where
    F: Future<Output = sim::Result> + Send + 'static,
{
    in_a_world(move |world| {
        let (build, test) = (Arc::clone(&build), test.clone());
        async move { test(Site::start(&world, count, (build, shards(2)), None).await?).await }
    });
}

/// Runs `fill` on one node, and `check` on another with `shard_count` shards that is restored from its backup.
pub(super) fn through_a_backup<F, G>(
    (first, second): (Build, Build),
    shard_count: u16,
    fill: impl Fn(Arc<Site>) -> F + Clone + Send + Sync + 'static,
    check: impl Fn(Site) -> G + Clone + Send + Sync + 'static,
) where
    F: Future<Output = sim::Result> + Send + 'static,
    G: Future<Output = sim::Result> + Send + 'static,
{
    let file = Arc::<Mutex<Vec<u8>>>::default();
    let taken = Arc::clone(&file);
    on_build(1, first, move |site| {
        let (site, fill, taken) = (Arc::new(site), fill.clone(), Arc::clone(&taken));
        async move {
            fill(Arc::clone(&site)).await?;
            let (file, _) = site.backup().await;
            *taken.lock().unwrap() = file;
            Ok(())
        }
    });
    let file = Arc::new(file.lock().unwrap().clone());
    in_a_world(move |world| {
        let (program, file, check) =
            ((Arc::clone(&second), shards(shard_count)), Arc::clone(&file), check.clone());
        async move { check(Site::start(&world, 1, program, Some(file)).await?).await }
    });
}
