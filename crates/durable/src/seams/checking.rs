//! The check of a store's data against a program that does not run yet.

use std::fmt;
use std::sync::Arc;

use genserver::{GenServer, Wire};
use netkernel::BoxFuture;

use crate::client::caller::Caller;
pub use crate::data_check::Progress;
use crate::data_check::{self, DataCheck};
use crate::error::Error;
use crate::format::value_type::ValueType;
use crate::kind::Kind;
use crate::program::{self, workflow_schema};
use crate::verdict::WORKFLOW_PREFIX;

/// The declarations of a new build.
#[derive(Default)]
pub struct Program(program::Program);

impl Program {
    /// Adds a kind of durable servers.
    pub fn kind<S: GenServer + Wire>(&mut self, name: &str, kind: Kind<S>) {
        self.0.add_kind(name, Arc::new(kind.with_schema()));
    }

    /// Adds registers.
    pub fn register<T: Wire>(&mut self, name: &str) {
        self.0.add_registers(name, ValueType::of::<T>());
    }

    /// Adds the name of a workflow. Its runs have a check of their own.
    pub fn workflow(&mut self, name: &str) {
        self.0.schemas.by_name.insert([WORKFLOW_PREFIX, name].concat(), workflow_schema().encode());
    }

    /// As [`Service::retire`](crate::Service::retire).
    pub fn retire(&mut self, name: &str) {
        self.0.schemas.retired.insert(name.to_owned());
    }

    /// Reads all values of its kinds and registers. It reports its progress each second, and at its end.
    pub fn check<'a>(
        &'a self,
        store: &'a Caller,
        progress: Progress<'a>,
    ) -> BoxFuture<'a, Result<DataCheck, Error>> {
        Box::pin(data_check::run(&self.0, store, progress))
    }
}

impl fmt::Debug for Program {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_list().entries(self.0.schemas.by_name.keys()).finish()
    }
}
