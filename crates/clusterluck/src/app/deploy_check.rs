//! The check before a deploy, for all types and workflows of an app.

use std::io::Read;
use std::path::Path;
use std::time::Duration;

use durable::{Caller, RestoreError, Settings, Value};
use netkernel::{Cookie, NodeId, host};
use workflow::{DeployCheck, KIND_PREFIX, Workflows};

use super::{App, CheckError};
use crate::builder::Builder;
use crate::cluster::Cluster;
use crate::start_error::StartError;

impl App {
    /// [Reads the stored values](Self::check_data) of a cluster with this app's types, and replays its unfinished runs against this
    /// app's workflows. It lists those that a deploy would affect.
    ///
    /// It executes no operation, and changes nothing. Call it in a test of the new code:
    ///
    /// ```no_run
    /// # async fn test(app: clusterluck::app::App) -> Result<(), Box<dyn std::error::Error>> {
    /// let client = clusterluck::Client::builder().seed("10.0.0.1:7022").connect().await?;
    /// let check = app.check_deploy(client.durable_store()).await?;
    /// assert!(check.is_clean(), "{check}");
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// [`CheckError`]
    pub async fn check_deploy(self, store: &Caller) -> Result<DeployCheck, CheckError> {
        let (mut check, mut removed) = (DeployCheck::default(), workflow_kinds(store).await?);
        let declarations;
        (check.data, declarations) = self.stored_types.check(self.declarations.check()?, store).await?;
        for declaration in declarations {
            let Some((name, check_runs)) =
                self.flows.iter().find(|(name, _)| declaration.label == ("workflow", *name))
            else {
                continue;
            };
            removed.retain(|stored| stored != name);
            check.extend(check_runs(declaration.settings, store, &self.resources).await?);
        }
        for name in removed {
            check.extend(Workflows::<Value, Value>::new(store, &name).check_removal().await?);
        }
        Ok(check)
    }

    /// Like [`check_deploy`](Self::check_deploy), for the data in a [backup](Caller::backup).
    ///
    /// It restores the backup into `folder`, which must have no store, and opens it on a node that meets no other and executes nothing.
    /// **Delete the folder afterwards**: it has all the data.
    ///
    /// # Errors
    ///
    /// [`CheckError`]
    pub async fn check_backup(
        self,
        backup: impl Read + Send + 'static,
        folder: impl AsRef<Path>,
    ) -> Result<DeployCheck, CheckError> {
        let (folder, id) = (folder.as_ref().to_owned(), NodeId::new(ID).expect("it is a valid id"));
        let cookie = Cookie::generate().map_err(StartError::from)?;
        let cluster = Builder::new(ID.to_owned()).cookie(cookie).data_dir(&folder).start().await?;
        let check = async {
            let restore = move || {
                durable::restore(backup, &folder, &id, &Settings::default().shards(1).copies(1), drop)
            };
            host::blocking(restore)
                .await
                .map_err(|error| RestoreError::Read(std::io::Error::other(error)))??;
            self.check_deploy(&open_inert(&cluster).await?).await
        };
        let check = check.await;
        cluster.shutdown(PATIENCE).await;
        check
    }
}

async fn open_inert(cluster: &Cluster) -> Result<Caller, CheckError> {
    let store = cluster.open_store(None, |same| same).await.map_err(StartError::from)?;
    store.ready(PATIENCE).await.map_err(workflow::Error::from)?;
    for name in workflow_kinds(&store).await? {
        Workflows::<Value, Value>::spawn_inert(cluster.durable_service(), &name).map_err(StartError::from)?;
    }
    Ok(Caller::clone(&store))
}

/// Those that have runs.
async fn workflow_kinds(store: &Caller) -> Result<Vec<String>, workflow::Error> {
    let kinds = store.catalog().await?.kinds.into_iter().filter(|kind| kind.has_keys);
    Ok(kinds.filter_map(|kind| Some(kind.name.strip_prefix(KIND_PREFIX)?.to_owned())).collect())
}

const ID: &str = "check";
const PATIENCE: Duration = Duration::from_secs(60);
