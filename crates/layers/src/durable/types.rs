//! The operator's commands about the types of stored values. They need no open store on this node.

use std::sync::Arc;

use control::server::Commands;
use control::{AcceptChange, Failure, MigrateKind, MigrationInfo, PatchKey};
use durable::seams::tools::ToolsCaller;
use netkernel::host;

use super::DurableLayer;
use super::names::failure;

impl DurableLayer {
    pub(super) fn add_type_commands(self: &Arc<Self>, commands: &mut Commands) {
        commands.add(self, |layer, AcceptChange { kind, id }| async move {
            layer.service.caller().accept(&kind, &id).await.map_err(failure)
        });
        commands.add(self, Self::migrate);
        commands.add(self, |layer, PatchKey { kind, key, patch }| async move {
            layer.check_kind(&kind).await?;
            layer.service.caller().kind::<()>(&kind).key(key).patch(&patch).await.map_err(failure)
        });
    }

    async fn migrate(self: Arc<Self>, command: MigrateKind) -> Result<MigrationInfo, Failure> {
        let MigrateKind { kind, only_counts, run } = command;
        if run.is_none() {
            self.check_kind(&kind).await?;
        }
        let mut info = MigrationInfo::default();
        info.run = run.unwrap_or_else(host::random);
        let migration =
            self.service.caller().poll_migration(&kind, info.run, only_counts).await.map_err(failure)?;
        info.is_done = migration.is_done;
        info.is_current = migration.is_current;
        info.keys = migration.keys;
        info.versions = migration.versions.into_iter().collect();
        info.converted = migration.converted;
        info.rows = migration.rows;
        info.failed = migration.failed;
        info.failures = migration.failures;
        Ok(info)
    }
}
