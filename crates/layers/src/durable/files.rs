//! The operator's commands that export and import. They need none of the program's types, and no open store on this node.

use std::sync::Arc;
use std::time::Duration;

use control::server::Commands;
use control::{BackupPart, DescribeImport, ExportKinds, Failure, ImportRows};
use durable::seams::export::Selection;
use durable::seams::tools::ToolsCaller;

use super::DurableLayer;
use super::names::failure;

impl DurableLayer {
    pub(super) fn add_file_commands(self: &Arc<Self>, commands: &mut Commands) {
        commands.add(self, Self::export);
        commands.add(self, Self::describe_import);
        commands.add(self, |layer, ImportRows { batch, wait_ms }| async move {
            layer.service.caller().import(&batch, Duration::from_millis(wait_ms)).await.map_err(failure)
        });
    }

    async fn export(self: Arc<Self>, command: ExportKinds) -> Result<BackupPart, Failure> {
        let ExportKinds { kinds, with_rows, prefix, cursor } = command;
        if cursor.is_none() {
            for kind in &kinds {
                self.check_kind(kind).await?;
            }
        }
        self.backup_part(cursor, Some(Selection { kinds, with_rows, prefix })).await
    }

    async fn describe_import(self: Arc<Self>, command: DescribeImport) -> Result<String, Failure> {
        let DescribeImport { kind, key, method } = command;
        self.check_kind(&kind).await?;
        self.service.caller().describe_import(&kind, &key, method).await.map_err(failure)
    }
}
