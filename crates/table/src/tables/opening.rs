//! Opening a table: which definition applies, and whether the program, the file and the other nodes agree on it.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::Shared;
use crate::definition::Definition;
use crate::error::OpenError;
use crate::loading::{Loaded, TableFile};
use crate::raw::Raw;
use crate::settings::Settings;
use crate::wire::{Opened, overview};

impl Shared {
    /// The table, if it is open already. A dropped one is created again, or closed if it has another type.
    pub(super) async fn reopen(&self, name: &str, given: &Settings) -> Result<Option<Arc<Raw>>, OpenError> {
        let open = self.open().get(name).map(|table| (Arc::clone(&table.raw), table.stop.clone()));
        let Some((raw, stop)) = open else { return Ok(None) };
        if raw.is_dropped() && raw.settings.tag != given.tag {
            stop.cancel();
            raw.events.closed().await;
            self.open_mut().remove(name);
            return Ok(None);
        }
        if raw.is_dropped() {
            let definition = self.define(name, given).await?;
            check(name, HERE, &definition.settings, given, true)?;
        } else {
            check(name, HERE, &raw.settings, given, self.catalog.get(name).is_some())?;
        }
        Ok(Some(raw))
    }

    /// The table's definition, and its file unless it stays dropped.
    pub(super) async fn load(
        &self,
        name: &str,
        file: &TableFile,
        given: Settings,
    ) -> Result<(Definition, Option<Loaded>), OpenError> {
        let (synced, others) = tokio::join!(self.catalog.sync(), self.ask_others(name, &given));
        synced?;
        match self.catalog.get(name) {
            // The peer's table differs from the one in this node's file.
            None if self.catalog.guard().rejected.contains_key(name) => {}
            None => others?,
            Some(latest) if latest.is_dropped() => {}
            Some(latest) => check(name, "in this cluster", &latest.settings, &given, true)?,
        }
        let mut loaded = file.open().await?;
        if let Some(stored) = loaded.definition.clone() {
            // The catalog may have been lost.
            self.catalog.insert(name, stored).await?;
        }
        let definition = match (&loaded.definition, self.catalog.get(name)) {
            (Some(stored), Some(latest)) if stored.generation < latest.generation => {
                drop(loaded);
                file.remove().await?;
                if latest.is_dropped() {
                    return Ok((Definition { settings: given, ..latest }, None));
                }
                loaded = file.open().await?;
                latest
            }
            (Some(stored), latest) => {
                check(name, HERE, &stored.settings, &given, latest.is_some())?;
                latest.unwrap_or_else(|| stored.clone())
            }
            (None, _) => self.define(name, &given).await?,
        };
        if definition.is_dropped() {
            drop(loaded);
            file.remove().await?;
            return Ok((definition, None));
        }
        check(name, "in this cluster", &definition.settings, &given, true)?;
        if definition.settings.copies != given.copies {
            let (stored, given) = (definition.settings.copies, given.copies);
            tracing::info!(table = name, stored, given, "the table's stored replication factor applies");
        }
        Ok((definition, Some(loaded)))
    }

    /// The latest definition, after a dropped table has been created again. It stays dropped until a majority answers.
    async fn define(&self, name: &str, given: &Settings) -> Result<Definition, OpenError> {
        let Some(latest) = self.catalog.get(name) else { return Ok(Definition::first(given.clone())) };
        if !latest.is_dropped() {
            return Ok(latest);
        }
        self.catalog.create_when_synced(name, &latest, given.clone()).await?;
        let latest = self.catalog.get(name).unwrap_or(latest);
        Ok(if latest.is_dropped() { Definition { settings: given.clone(), ..latest } } else { latest })
    }

    /// Checks that other nodes have opened the table with the same settings. Those that do not answer soon are skipped.
    async fn ask_others(&self, name: &str, given: &Settings) -> Result<(), OpenError> {
        let Some(net) = self.system.net() else { return Ok(()) };
        let some: Vec<_> = self.catalog.peers().into_iter().take(ASKED_MAX).collect();
        for (node, reply) in net.multicall(&some, &overview(), &Bytes::new(), ANSWERED_WITHIN).await {
            let open = reply.ok().and_then(|reply| postcard::from_bytes::<Vec<Opened>>(&reply).ok());
            for opened in open.iter().flatten().filter(|opened| opened.name == name) {
                check(name, &format!("on node `{node}`"), &opened.settings, given, false)?;
            }
        }
        Ok(())
    }
}

/// Checks that a table is opened with its own settings. For a table in the catalog, the catalog decides the replication factor.
fn check(
    name: &str,
    at: &str,
    known: &Settings,
    given: &Settings,
    is_in_catalog: bool,
) -> Result<(), OpenError> {
    if known.tag == given.tag && (is_in_catalog || known.copies == given.copies) {
        return Ok(());
    }
    let (name, at) = (name.to_owned(), at.to_owned());
    Err(OpenError::Unlike { name, at, known: Box::new(known.clone()), given: Box::new(given.clone()) })
}

const HERE: &str = "on this node";
/// How many nodes are asked for their settings of a table.
const ASKED_MAX: usize = 16;
const ANSWERED_WITHIN: Duration = Duration::from_secs(2);
