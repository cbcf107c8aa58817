//! Declares a service once, and runs it on a laptop, in a cluster or in a simulation.
//!
//! ```
//! use clusterluck::app::prelude::*;
//!
//! const COUNTERS: Server<Counter> = Server::named("counters");
//!
//! #[derive(Default, Serialize, Deserialize, Wire)]
//! struct Counter {
//!     total: u64,
//! }
//!
//! #[clusterluck::server]
//! impl Counter {
//!     async fn add(&mut self, n: u64) -> u64 {
//!         self.total += n;
//!         self.total
//!     }
//! }
//!
//! # #[cfg(feature = "service")]
//! # async fn program() -> Result<(), Box<dyn std::error::Error>> {
//! let node = App::new().server(COUNTERS).open("data").await?;
//! println!("{}", node.get(COUNTERS).key("ada").add(2).await?);
//! # Ok(())
//! # }
//! ```
//!
//! A [constant](durable::names) has a name and its types. `get` turns it into a handle: on a [`Node`], on a
//! [`Client`](crate::Client), on a handler's `cx` and in a workflow.

mod data_check;
mod declarations;
#[cfg(feature = "workflow")]
mod deploy_check;
mod node;
pub mod prelude;
#[cfg(feature = "sim")]
mod testing;
#[cfg(feature = "workflow")]
mod workflows;

use std::any::Any;
use std::fmt;
use std::time::Duration;

use durable::names::{Changes, EventStream, Index, Register, Server, SortKey};
use durable::seams::hosting::HostingService;
use durable::{Feed, Kind, Settings, Stream};
use genserver::{DefaultOrCreate, GenServer, Resources, Wire};
use netkernel::BoxFuture;
use serde::Serialize;
use serde::de::DeserializeOwned;

pub use self::data_check::CheckError;
use self::data_check::StoredTypes;
use self::declarations::Declarations;
pub use self::node::Node;
#[cfg(feature = "sim")]
pub use self::testing::{Test, TestBuilder, TestError};
use crate::builder::Builder;
use crate::features::durable::{FOUNDER_VARIABLE, founder_variable, overriding};
use crate::start_error::StartError;

/// The durable servers, streams and workflows of a service. Every node of its cluster declares the same.
///
/// The order of the declarations does not matter. They are checked at the start, and need no other node.
#[must_use = "nothing runs until `open` or `start` is awaited"]
pub struct App {
    declarations: Declarations,
    resources: Resources,
    settings: Settings,
    founder: Option<String>,
    stored_types: StoredTypes,
    #[cfg(feature = "workflow")]
    flows: Vec<(&'static str, Box<workflows::CheckRuns>)>,
    #[cfg(feature = "worker")]
    workers: Vec<worker::Worker>,
}

impl Default for App {
    fn default() -> Self {
        Self {
            declarations: Declarations::default(),
            resources: Resources::default(),
            settings: Settings::default().growing(),
            founder: None,
            stored_types: StoredTypes::default(),
            #[cfg(feature = "workflow")]
            flows: Vec::new(),
            #[cfg(feature = "worker")]
            workers: Vec::new(),
        }
    }
}

impl App {
    /// A service that has nothing yet.
    pub fn new() -> Self {
        Self::default()
    }

    /// Declares a kind of durable servers. If their type has a constructor, a key is absent until that creates it. Otherwise it
    /// begins with the default state.
    ///
    /// **A handler that returns `Err` rolls its turn back**: its state, collections, reminders, messages and events.
    pub fn server<S: GenServer + Wire + DefaultOrCreate>(self, server: Server<S>) -> Self {
        self.server_with(server, Kind::default())
    }

    /// Like [`server`](Self::server), with a first state or settings: `.server_with(CARTS, Kind::default().delete_after(WEEK))`.
    pub fn server_with<S: GenServer + Wire>(mut self, server: Server<S>, kind: impl Into<Kind<S>>) -> Self {
        self.declarations.add(
            ("server", server.name()),
            kind.into(),
            move |kind| server.check(kind),
            move |kind, node, resources| server.declare(node, kind.resources(resources)),
        );
        self.stored_types.adders.push((("server", server.name()), |program, name, kind| {
            program.kind::<S>(name, *kind.downcast().expect("extensions keep the type"));
        }));
        self
    }

    /// Declares an index of one of the servers. Keys that are already stored are indexed in the background.
    pub fn index<S: GenServer + Wire, K: SortKey>(mut self, index: Index<S, K>) -> Self {
        let owner = ("server", index.kind().name());
        self.declarations.extend(owner, ("index", index.name()), move |kind: Kind<S>| kind.indexed_by(index));
        self
    }

    /// Declares a stream of events, without consumers.
    pub fn stream<E: Serialize + DeserializeOwned + 'static>(self, stream: EventStream<E>) -> Self {
        self.stream_with(stream, Stream::new())
    }

    /// Like [`stream`](Self::stream), with consumers or settings: `.stream_with(SALES, Stream::new().consumer("export", export))`.
    pub fn stream_with<E: Serialize + DeserializeOwned + 'static>(
        mut self,
        stream: EventStream<E>,
        settings: Stream<E>,
    ) -> Self {
        self.declarations.add(
            ("stream", stream.name()),
            settings,
            move |settings| stream.check(settings),
            move |settings, node, _| stream.declare(node, settings),
        );
        self
    }

    /// Declares the feed of a kind or a collection, for outside readers. It has all existing keys, and then each change.
    pub fn changes<T: 'static>(self, changes: Changes<T>) -> Self {
        self.changes_with(changes, Feed::new())
    }

    /// Like [`changes`](Self::changes), with consumers or settings: `.changes_with(CHANGES, Feed::new().mirror("warehouse", upsert))`.
    pub fn changes_with<T: 'static>(mut self, changes: Changes<T>, feed: Feed<T>) -> Self {
        let label = changes.field().map_or(("feed", "changes"), |field| ("feed of the field", field));
        self.declarations.add_beside(
            ("server", changes.kind()),
            label,
            feed,
            move |feed| changes.check(feed),
            move |feed, node, _| changes.declare(node, feed),
        );
        self
    }

    /// Declares registers, so that handlers can write them, and deploys are checked against them. A caller whose constant has another type is rejected.
    pub fn register<T: Wire>(mut self, register: Register<T>) -> Self {
        self.declarations.add(
            ("register", register.name()),
            register,
            |_| Ok(()),
            |register, node, _| {
                register.declare(node);
                Ok(())
            },
        );
        self.stored_types
            .adders
            .push((("register", register.name()), |program, name, _| program.register::<T>(name)));
        self
    }

    /// Gives all servers and workflows a value that is not stored, such as an HTTP client. They get it by its type, from
    /// `cx.resource()` and `wf.resource()`. It replaces an earlier value of that type.
    pub fn resource<T: Any + Send + Sync>(mut self, resource: T) -> Self {
        self.resources = self.resources.with(resource);
        self
    }

    /// Gives a new store a fixed number of shards: a power of two from 1 to 256. By default it has about one for each member, and
    /// they split as the cluster or its data grows.
    pub fn shards(self, shards: u16) -> Self {
        self.settings(|settings| settings.shards(shards))
    }

    /// Backs the store up continuously to a folder or an S3 bucket, so that it can be restored to any time: `.archive(Archive::folder("/mnt/backup"))`.
    /// The variable `CLUSTERLUCK_ARCHIVE` replaces it.
    pub fn archive(self, archive: durable::Archive) -> Self {
        self.settings(|settings| settings.archive(archive))
    }

    /// Changes any of the store's [`Settings`] but its founder: `.settings(|store| store.copies(5))`.
    pub fn settings(mut self, change: impl FnOnce(Settings) -> Settings) -> Self {
        self.settings = change(self.settings);
        self
    }

    /// Names the node that founds the store. It overrides the variable `CLUSTERLUCK_DURABLE`. It must be the same on all nodes.
    ///
    /// By default a node without seeds is the founder. That suits one node. In a cluster, give every node seeds and name the founder.
    /// Without seeds or [`expect`](Builder::expect), a founder that other machines can reach waits for `clusterluck durable init`.
    pub fn founder(mut self, id: impl Into<String>) -> Self {
        self.founder = Some(id.into());
        self
    }

    /// Runs the service with its data in a folder, which is created if necessary.
    ///
    /// By default the node has the id `local`, and is alone. It listens at `127.0.0.1:7022`, where the command line finds it, or at
    /// a free port if that one is taken. The variables of [`Builder::from_env`] make it a member of a cluster, and
    /// `CLUSTERLUCK_DATA_DIR` replaces the folder.
    ///
    /// # Errors
    ///
    /// [`StartError`]. The stored data is unchanged.
    #[cfg(feature = "service")]
    pub async fn open(self, folder: impl AsRef<std::path::Path>) -> Result<Node, StartError> {
        control::first_process::obey_signals();
        let builder = Builder::in_folder(folder.as_ref(), std::env::vars_os())?;
        self.start(builder).await
    }

    /// Runs the service on a node that the program or a simulation has configured. The node needs a data directory.
    ///
    /// It does not wait for other nodes. Calls do, and so does [`ready`](durable::Caller::ready).
    /// If its types would lose or hide stored data, a node that is alone fails here. Any other is [not ready](durable::Problem::Refused).
    ///
    /// # Errors
    ///
    /// [`StartError`]. The stored data is unchanged.
    pub async fn start(self, builder: Builder) -> Result<Node, StartError> {
        self.start_boxed(builder).await
    }

    /// An `async fn` is compiled in the crate that awaits it. The box keeps the store out of each program's build.
    fn start_boxed(self, builder: Builder) -> BoxFuture<'static, Result<Node, StartError>> {
        let Self { declarations, resources, settings, founder, stored_types, .. } = self;
        #[cfg(feature = "worker")]
        let workers = self.workers;
        Box::pin(async move {
            let declarations = declarations.check()?;
            settings.check()?;
            #[cfg(feature = "worker")]
            workers.iter().try_for_each(worker::Worker::check).map_err(StartError::Worker)?;
            warn_of_disagreements(&settings, &builder);
            let setting = founder_setting(founder.is_some(), &builder);
            let founder = founder.or_else(|| builder.founder.clone());
            let settings = match &founder {
                Some(founder) => settings.named_founder(founder, &setting),
                None => settings,
            };
            let mut builder = builder.declare(|cluster| async move {
                let layer = &cluster.layers().durable;
                for declaration in declarations {
                    declaration.apply(&layer.service, &resources)?;
                }
                stored_types.retired.iter().for_each(|name| layer.service.retire(name));
                layer.service.open_early(layer.complete(settings, founder.as_deref())).await?;
                #[cfg(feature = "worker")]
                for worker in workers {
                    worker.start(&layer.service.caller()).map_err(StartError::Worker)?.detach();
                }
                Ok(())
            });
            // The builder may open the store too, and the first settings count.
            builder.declarations.rotate_right(1);
            #[cfg(feature = "service")]
            let starting = crate::service::Exporter::start_app(builder.probes.clone(), builder.start());
            #[cfg(not(feature = "service"))]
            let starting = builder.start();
            let cluster = starting.await?;
            if let Err(refused) = cluster.durable_service().confirm(true).await {
                cluster.shutdown(Duration::from_secs(1)).await;
                return Err(refused.into());
            }
            Ok(Node::of(cluster))
        })
    }
}

/// Where an operator changes the founder.
fn founder_setting(is_named_by_app: bool, builder: &Builder) -> String {
    let variable = builder.variables.get("DURABLE").cloned().or_else(founder_variable);
    match is_named_by_app {
        true => overriding("`App::founder`", variable.as_deref()),
        false if variable == builder.founder => FOUNDER_VARIABLE.to_owned(),
        false => overriding("the `Builder`", variable.as_deref()),
    }
}

fn warn_of_disagreements(settings: &Settings, builder: &Builder) {
    let (archive, holds_version) = settings.overridable();
    if let (Some(in_code), Some(applied)) = (archive, &builder.archive) {
        builder.warn_of_disagreement("ARCHIVE", &in_code.to_string(), &applied.to_string());
    }
    if holds_version {
        builder.warn_of_disagreement("HOLD_STORE_VERSION", "true", "true");
    }
}

impl fmt::Debug for App {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("App").field("settings", &self.settings).finish_non_exhaustive()
    }
}
