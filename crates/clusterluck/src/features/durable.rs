//! Durable servers and registers.

use std::fmt;
use std::sync::Arc;

use durable::names::Name;
use durable::{Caller, Calls, Durable, OpenError, Registers, Settings, Store, Transaction};
use genserver::Wire;
use layers::DurableLayer;

use crate::client::Client;
use crate::cluster::Cluster;

/// The durable store of a node, before it is opened. From [`Cluster::durable`].
///
/// Its settings apply only to the deprecated [`open`](Self::open). Give them to an [`App`](crate::app::App) instead.
#[must_use = "nothing is opened until `open` is awaited"]
pub struct OpenDurable {
    layer: Arc<DurableLayer>,
    settings: Settings,
    #[cfg(feature = "service")]
    probes: Option<netkernel::Address>,
}

impl OpenDurable {
    /// Names the node that founds the store, the same on every node. It does so once every member and every seed
    /// has answered that it has no store. Without this, only a node without seeds founds a store.
    pub fn founder(self, id: impl AsRef<str>) -> Self {
        self.founder_from(id.as_ref(), &overriding("the program", founder_variable().as_deref()))
    }

    /// `setting` is where an operator changes it.
    pub(crate) fn founder_from(mut self, id: &str, setting: &str) -> Self {
        self.settings = self.settings.founder(self.layer.node().as_str() == id).named_founder(id, setting);
        self
    }

    /// The number of shards of a new store: a power of two from 1 to 256. Default 16. An operator can split them later.
    pub fn shards(mut self, shards: u16) -> Self {
        self.settings = self.settings.shards(shards);
        self
    }

    /// The replication factor of a new store: 1, 3 or 5. Default 3. [`Store::set_replication_factor`] changes it later.
    pub fn copies(mut self, copies: u8) -> Self {
        self.settings = self.settings.copies(copies);
        self
    }

    /// Changes any other of the [`Settings`].
    pub fn settings(mut self, change: impl FnOnce(Settings) -> Settings) -> Self {
        self.settings = change(self.settings);
        self
    }

    /// Opens this node's files, so that it keeps replicas. It does not wait for other nodes: calls do, and so does
    /// [`ready`](Caller::ready).
    ///
    /// # Errors
    ///
    /// [`OpenError`]. The node does not retry by itself: call this again, or exit.
    #[deprecated(since = "0.1.4", note = "declare the service with `clusterluck::app::App`")]
    pub async fn open(self) -> Result<Store, OpenError> {
        self.open_late().await
    }

    /// For the command line and the Python package, which learn of a store after their node has started.
    #[doc(hidden)]
    pub async fn open_late(self) -> Result<Store, OpenError> {
        let opening = self.layer.service.open(self.settings);
        #[cfg(feature = "service")]
        let opening = crate::service::Exporter::during(self.probes, opening);
        opening.await
    }

    /// Calls the store without opening it here, from a member that keeps no replicas. Give such a member the weight 0.
    #[must_use]
    pub fn caller(self) -> Caller {
        self.layer.service.caller()
    }
}

impl Cluster {
    /// The store of durable servers and registers. It needs the feature `durable` and a [data directory](crate::Builder::data_dir).
    ///
    /// An [`App`](crate::app::App) opens it. A member that keeps no replicas calls it through [`OpenDurable::caller`].
    pub fn durable(&self) -> OpenDurable {
        let layer = Arc::clone(&self.layers().durable);
        OpenDurable {
            settings: layer.settings(),
            layer,
            #[cfg(feature = "service")]
            probes: self.run_settings().2,
        }
    }

    /// Opens the store for `clusterluck start`. Unless the arguments are invalid, a failure is retried in the background.
    #[doc(hidden)]
    pub async fn open_durable_or_retry(&self, founder: &str) -> Result<(), OpenError> {
        let setting = match founder_variable().filter(|variable| variable != founder) {
            Some(variable) => overriding("`--durable`", Some(&variable)),
            None => format!("`--durable` or {FOUNDER_VARIABLE}"),
        };
        let OpenDurable { layer, settings, .. } = self.durable().founder_from(founder, &setting);
        if let Some(retry) = layer.open_or_retry(settings).await? {
            self.run(retry);
        }
        Ok(())
    }
}

impl Client {
    /// The handle of a [name](durable::names) that the members have declared. Nothing is sent.
    pub fn get<N: Name>(&self, name: N) -> N::Handle {
        self.durable_store().get(name)
    }

    /// Runs calls to several keys as [one transaction](Caller::atomically): all their turns commit, or none.
    pub fn atomically<C: Calls>(&self, calls: C) -> Transaction<C> {
        self.durable_store().atomically(calls)
    }

    /// The durable servers of a kind that the members have declared.
    ///
    /// This is for a name that is known only at run time. Otherwise use [`get`](Self::get) with a [`Server`](durable::names::Server).
    #[must_use]
    pub fn durable<S>(&self, kind: &str) -> Durable<S> {
        self.durable_store().kind(kind)
    }

    /// The registers of that name in the members' durable store.
    ///
    /// This is for a name that is known only at run time. Otherwise use [`get`](Self::get) with a [`Register`](durable::names::Register).
    #[must_use]
    pub fn registers<T: Wire>(&self, name: &str) -> Registers<T> {
        self.durable_store().registers(name)
    }
}

impl fmt::Debug for OpenDurable {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("OpenDurable").field("settings", &self.settings).finish_non_exhaustive()
    }
}

/// Describes a setting of the founder that overrides the variable, which may have a value.
pub(crate) fn overriding(setting: &str, variable: Option<&str>) -> String {
    match variable {
        Some(value) => format!("{setting}, which overrides {FOUNDER_VARIABLE}={value}"),
        None => format!("{setting}, which overrides {FOUNDER_VARIABLE}"),
    }
}

/// Only for messages: an operator may have set it for a program that reads no variables.
pub(crate) fn founder_variable() -> Option<String> {
    let raw = std::env::var_os(FOUNDER_VARIABLE)?;
    netkernel::input::variable::value(FOUNDER_VARIABLE, &raw).ok()?.map(str::to_owned)
}

pub(crate) const FOUNDER_VARIABLE: &str = "CLUSTERLUCK_DURABLE";
