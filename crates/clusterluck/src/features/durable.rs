//! Durable servers and registers.

use durable::names::Name;
use durable::{Caller, Calls, Durable, OpenError, Service, Settings, Store, Transaction};

use crate::client::Client;
use crate::cluster::Cluster;

impl Cluster {
    /// Calls the durable store, also from a member that keeps no replicas. Give such a member the weight 0.
    ///
    /// An [`App`](crate::app::App) opens the store on the other members.
    #[must_use]
    pub fn durable_store(&self) -> Caller {
        self.durable_service().caller()
    }

    /// Where a program without an app declares its kinds.
    #[doc(hidden)]
    #[must_use]
    pub fn durable_service(&self) -> &Service {
        &self.layers().durable.service
    }

    /// Opens this node's files, so that it keeps replicas. It is for the command line and the Python package, which learn of a store
    /// after their node has started. Without a founder, only a node without seeds founds a store.
    #[doc(hidden)]
    pub async fn open_store(
        &self,
        founder: Option<&str>,
        change: impl FnOnce(Settings) -> Settings,
    ) -> Result<Store, OpenError> {
        let mut settings = change(self.layers().durable.settings());
        if let Some(founder) = founder {
            settings = self.with_founder(
                settings,
                founder,
                &overriding("the program", founder_variable().as_deref()),
            );
        }
        let opening = self.durable_service().open(settings);
        #[cfg(feature = "service")]
        let opening = crate::service::Exporter::during(self.run_settings().2, opening);
        opening.await
    }

    /// `setting` is where an operator changes the founder.
    pub(crate) fn with_founder(&self, settings: Settings, id: &str, setting: &str) -> Settings {
        settings.founder(self.layers().durable.node().as_str() == id).named_founder(id, setting)
    }

    /// Opens the store for `clusterluck start`. Unless the arguments are invalid, a failure is retried in the background.
    #[doc(hidden)]
    pub async fn open_durable_or_retry(&self, founder: &str) -> Result<(), OpenError> {
        let setting = match founder_variable().filter(|variable| variable != founder) {
            Some(variable) => overriding("`--durable`", Some(&variable)),
            None => format!("`--durable` or {FOUNDER_VARIABLE}"),
        };
        let layer = std::sync::Arc::clone(&self.layers().durable);
        let settings = self.with_founder(layer.settings(), founder, &setting);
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
