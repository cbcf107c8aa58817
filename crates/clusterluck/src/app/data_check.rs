//! The check of a store's data against the types of an app.

use durable::seams::checking::Program;
use durable::{Caller, DataCheck, RestoreError};
use thiserror::Error;

use super::App;
use super::declarations::{AnySettings, Declaration, Label};
use crate::start_error::StartError;

/// Why the check before a deploy has no result. Nothing was changed.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum CheckError {
    /// The app's declarations are invalid, or the node for a backup cannot start.
    #[error(transparent)]
    Start(#[from] StartError),
    /// The backup cannot be restored into the folder.
    #[error(transparent)]
    Restore(#[from] RestoreError),
    /// The runs cannot be read.
    #[cfg(feature = "workflow")]
    #[error(transparent)]
    Read(#[from] workflow::Error),
    /// The store's values cannot be read.
    #[error(transparent)]
    Store(#[from] durable::Error),
}

/// What an app knows about its stored types.
pub(super) struct StoredTypes {
    /// Each adds a declaration to a program, from its name and its settings.
    pub(super) adders: Vec<(Label, Adder)>,
    pub(super) retired: Vec<String>,
    progress: Box<ReportProgress>,
}

type ReportProgress = dyn FnMut(&DataCheck, u64) + Send;

impl Default for StoredTypes {
    fn default() -> Self {
        let log = |check: &DataCheck, keys_total: u64| {
            tracing::info!(
                keys = check.keys,
                keys_total,
                values = check.values,
                "checking the stored values"
            );
        };
        Self { adders: Vec::new(), retired: Vec::new(), progress: Box::new(log) }
    }
}

impl StoredTypes {
    /// Also returns the declarations that it has not needed.
    pub(super) async fn check(
        mut self,
        declarations: Vec<Declaration>,
        store: &Caller,
    ) -> Result<(DataCheck, Vec<Declaration>), CheckError> {
        let (mut program, mut others) = (Program::default(), Vec::new());
        for declaration in declarations {
            let (sort, name) = declaration.label;
            if sort == "workflow" {
                program.workflow(name);
            }
            match self.adders.iter().find(|(label, _)| *label == declaration.label) {
                Some((_, add)) => add(&mut program, name, declaration.settings),
                None => others.push(declaration),
            }
        }
        self.retired.iter().for_each(|name| program.retire(name));
        Ok((program.check(store, &mut *self.progress).await?, others))
    }
}

impl App {
    /// Declares that a kind, a workflow or some registers are gone on purpose: `.retired("accounts")`.
    /// `.retired("customers.fax")` says that of a field, at any depth of the state or its rows.
    ///
    /// A node refuses a deploy in which one name disappears and another appears beside it, unless the old one is retired. Its data stays stored.
    pub fn retired(mut self, name: impl Into<String>) -> Self {
        self.stored_types.retired.push(name.into());
        self
    }

    /// Reads every state, row, register, reminder and waiting message of a cluster with this app's types. It changes nothing.
    ///
    /// With the feature `workflow`, `check_deploy` includes this.
    ///
    /// # Errors
    ///
    /// [`CheckError`]
    pub async fn check_data(self, store: &Caller) -> Result<DataCheck, CheckError> {
        Ok(self.stored_types.check(self.declarations.check()?, store).await?.0)
    }

    /// Shows `progress` a running [check](Self::check_data) each second, with the number of keys in the store. By default that is logged.
    pub fn on_check_progress(mut self, progress: impl FnMut(&DataCheck, u64) + Send + 'static) -> Self {
        self.stored_types.progress = Box::new(progress);
        self
    }
}

/// Adds a declaration to the program of a check.
type Adder = fn(&mut Program, &str, AnySettings);
