//! The handles by which a program starts, signals and lists runs.

mod commands;
pub(crate) mod deploy;
pub(crate) mod kind;
mod operating;
mod pages;
pub(crate) mod queue;
mod request;
mod run;
pub(crate) mod selection;
mod settings;
pub(crate) mod summaries;
pub mod testing;
pub(crate) mod updates;
pub(crate) mod views;
pub mod worker;

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::SystemTime;

use durable::{Caller, Durable, Query};

pub use self::request::Command;
pub use self::run::Run;
use crate::format::summary::Status;
use crate::format::wire::KIND_PREFIX;
use crate::server::{self, Server};

/// The runs of one kind, with the input `I` and the result `O`. Cloning is cheap.
///
/// A tool that lacks these types uses [`durable::Value`] for both.
pub struct Workflows<I, O> {
    pub(crate) store: Caller,
    name: Arc<str>,
    pub(crate) runs: Durable<Server>,
    types: PhantomData<fn(I) -> O>,
}

impl<I, O> Workflows<I, O> {
    /// The runs of a kind that the members have declared, from a node or a client. The types are checked for each value.
    ///
    /// This is for a name that is known only at run time. Otherwise use [`Caller::get`] with a [`Flow`](crate::names::Flow).
    #[must_use]
    pub fn new(store: &Caller, name: &str) -> Self {
        let runs = store.kind(&[KIND_PREFIX, name].concat());
        Self { store: store.clone(), name: name.into(), runs, types: PhantomData }
    }

    /// The name of the kind.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The run of a key of 1 to 255 bytes. Nothing is sent.
    pub fn key(&self, key: impl Into<String>) -> Run<I, O> {
        Run { kind: self.clone(), key: key.into() }
    }

    /// The keys of the runs with a status, by the time of their start.
    pub fn list(&self, status: Status) -> Query<(Status, SystemTime), String> {
        self.runs.index(server::BY_STATUS).prefix(&status)
    }

    /// The keys of the runs with a [label](crate::Workflow::set_label), by the time at which they got it.
    pub fn labelled(&self, label: &str) -> Query<(String, SystemTime), String> {
        self.runs.index(server::BY_LABEL).prefix(label)
    }

    /// The time and text of each run's latest [warning](crate::Warning), with its key. That run may never have started.
    pub fn warnings(&self) -> Query<(SystemTime, String), String> {
        self.runs.index(server::WARNING_INDEX)
    }

    /// The keys that have [set messages aside](Run::set_aside), each with the time of the latest and a text for people.
    pub fn set_aside(&self) -> Query<(SystemTime, String), String> {
        self.runs.index(server::SET_ASIDE_INDEX)
    }
}

impl<I, O> Clone for Workflows<I, O> {
    fn clone(&self) -> Self {
        Self {
            store: self.store.clone(),
            name: Arc::clone(&self.name),
            runs: self.runs.clone(),
            types: PhantomData,
        }
    }
}

impl<I, O> fmt::Debug for Workflows<I, O> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("Workflows").field(&self.runs).finish()
    }
}
