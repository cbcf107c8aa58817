//! Sets the mocks of a unit test, and verifies them at its end.

use std::sync::Arc;

use serde::Serialize;
use serde::de::DeserializeOwned;
use workflow::__testing::{Mock, Mocks};
use workflow::Failure;
use workflow::names::Flow;

use super::{TestBuilder, TestError};
use crate::app::App;

impl TestBuilder {
    /// Replaces the code of a workflow's step, blocking step or task. Every attempt has this outcome. Its retry policy still applies.
    ///
    /// A name such as `resize` matches in every scope. A full name such as `photos[2]/resize` matches only there, and takes precedence.
    /// A mocked task needs no worker, and does not wait in its queue.
    ///
    /// The test fails if no step uses the mock, or if `T` is not exactly the step's type.
    pub fn mock_step<I, O, T>(mut self, flow: Flow<I, O>, step: &str, outcome: Result<T, Failure>) -> Self
    where
        T: Serialize + DeserializeOwned + Send + Sync + 'static,
    {
        self.mocks.push(Mock::constant(flow.name(), step, outcome));
        self
    }

    /// Like [`mock_step`](Self::mock_step), with a closure that gets the number of each attempt, from 1. A replay does not call it.
    pub fn mock_step_with<I, O, T: Serialize + DeserializeOwned + 'static>(
        mut self,
        flow: Flow<I, O>,
        step: &str,
        outcome: impl Fn(u32) -> Result<T, Failure> + Send + Sync + 'static,
    ) -> Self {
        self.mocks.push(Mock::by_attempt(flow.name(), step, outcome));
        self
    }
}

pub(super) fn install(app: App, mocks: Vec<Mock>) -> Result<(App, Arc<Mocks>), TestError> {
    let flows = app.declarations.names("workflow");
    let tasks = app.declarations.names("task");
    let mocks = Arc::new(Mocks::new(mocks, &flows, tasks).map_err(|reason| TestError::Mock { reason })?);
    Ok((app.resource(Arc::clone(&mocks)), mocks))
}

/// The mocks of a test that has started. Dropping it verifies them.
#[derive(Debug)]
pub(super) struct Installed(pub(super) Arc<Mocks>);

impl Installed {
    pub(super) fn assert_they_fit(&self) {
        if let Some(mistake) = self.0.mistake() {
            panic!("{mistake}");
        }
    }
}

impl Drop for Installed {
    fn drop(&mut self) {
        if std::thread::panicking() {
            return;
        }
        self.assert_they_fit();
        if let Some(unused) = self.0.unused() {
            panic!("{unused}. If a `?` has ended the test early, use `unwrap` to see its error");
        }
    }
}
