//! The task of an open table. It runs one driver for each generation, and deletes the file between them.
//!
//! ```text
//!            the catalog has a later generation
//!  serving ─────────────────────────────────────▶ dropped
//!     ▲        created again with the same type      │
//!     └──────────────────────────────────────────────┘
//! ```

use std::sync::Arc;
use std::time::Duration;

use netcore::host;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::definition::Definition;
use crate::driver::{Driver, Event, Placing};
use crate::error::OpenError;
use crate::health::causes;
use crate::loading::{Loaded, Seed, TableFile};
use crate::proto::{Counts, Machine};
use crate::raw::{Raw, ReplicaSets};

pub(crate) struct Lifecycle {
    pub(crate) raw: Arc<Raw>,
    pub(crate) file: TableFile,
    pub(crate) events: mpsc::Receiver<Event>,
    pub(crate) placing: Placing,
    pub(crate) stop: CancellationToken,
}

impl Lifecycle {
    /// The driver of a file. A new file becomes one of this definition.
    pub(crate) async fn driver(
        &mut self,
        loaded: Loaded,
        definition: Definition,
    ) -> Result<Driver, OpenError> {
        loaded.initialize(&definition).await?;
        let machine = Machine::new(self.raw.system.node().clone(), Seed::random()?.0, loaded.stored)?;
        self.raw.catalog.protect(&self.raw.name, definition.clone(), machine.bytes() > 0).await?;
        self.raw.apply(definition);
        Ok(Driver::new(Arc::clone(&self.raw), machine, loaded.store))
    }

    /// Runs until `stop` is cancelled. Without a driver the table begins as a dropped one.
    pub(crate) async fn run(mut self, mut first: Option<Driver>) {
        loop {
            if let Some(driver) = first.take() {
                driver.run(&mut self.events, self.placing.clone(), self.stop.clone()).await;
                if !self.raw.is_superseded() {
                    return;
                }
                self.delete().await;
            }
            let Some(definition) = self.created().await else { return };
            match self.create(definition).await {
                Ok(driver) => first = Some(driver),
                Err(error) => {
                    tracing::error!(
                        table = self.raw.name,
                        error = causes(&error),
                        "the table cannot be created"
                    );
                    let _stopped = tokio::time::timeout(RETRY_AFTER, self.stop.cancelled()).await;
                }
            }
        }
    }

    async fn delete(&mut self) {
        let table = &self.raw.name;
        self.raw.replica_sets.send_replace(ReplicaSets::default());
        self.raw.counts.send_replace(Counts::default());
        match self.file.remove().await {
            Ok(()) => tracing::info!(table, "the table was dropped: this node has deleted its data"),
            // The file has its generation, so its data is never used again.
            Err(error) => {
                tracing::error!(table, error = causes(&error), "a dropped table's file was not deleted");
            }
        }
        self.raw.apply(self.raw.definition().dropped());
    }

    /// Rejects all requests until the table exists again with the same type. `None` if it is closed first.
    async fn created(&mut self) -> Option<Definition> {
        let mut definitions = self.raw.catalog.definitions.subscribe();
        while !self.stop.is_cancelled() {
            if let Some(definition) = self.raw.catalog.get(&self.raw.name)
                && !definition.is_dropped()
                && definition.settings.tag == self.raw.settings.tag
            {
                return Some(definition);
            }
            host::select! {
                () = self.stop.cancelled() => {}
                Ok(()) = definitions.changed() => {}
                Some(event) = self.events.recv() => event.reject(),
            }
        }
        None
    }

    async fn create(&mut self, definition: Definition) -> Result<Driver, OpenError> {
        self.file.remove().await?;
        let loaded = self.file.open().await?;
        self.driver(loaded, definition).await
    }
}

/// The retry interval for a failing disk.
const RETRY_AFTER: Duration = Duration::from_secs(1);
