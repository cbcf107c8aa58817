//! The volume of the data directory, which all layers share.

use std::io::ErrorKind;
use std::path::PathBuf;
use std::time::Duration;

use control::server::{BoxFuture, Layer};
use control::{Finding, NodeStatus, Severity};

use super::Base;

pub(crate) struct Disk(Option<PathBuf>);

impl Disk {
    pub(super) fn new(base: &Base) -> Self {
        Self(base.data_dir.clone())
    }
}

impl Layer for Disk {
    fn status<'a>(&'a self, status: &'a mut NodeStatus) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let Some(folder) = self.0.clone() else { return };
            let space = netkernel::host::blocking(move || storage::free_space(&folder));
            let space = match tokio::time::timeout(MEASURED_WITHIN, space).await {
                Ok(Ok(Ok(space))) => space,
                Ok(Ok(Err(error))) if error.source.kind() == ErrorKind::NotFound => {
                    let problem = format!("has vanished from {}", error.path.display());
                    let advice = "put it back, or restart the node as after a lost disk";
                    let finding = Finding::new("cannot-open", Severity::NotReady, SUBJECT, problem, advice);
                    return status.findings.push(finding);
                }
                // Not every platform can measure it. A disk that refuses writes is reported by the layer that writes.
                _ => return,
            };
            if space.available_bytes < RESERVE_BYTES.min(space.total_bytes / 20) {
                let (available, total) = (space.available_bytes >> 10, space.total_bytes >> 10);
                let problem = format!("has {available} of {total} KiB free");
                let advice = "free space on its volume, or enlarge the volume";
                status.findings.push(Finding::new("disk-full", Severity::Fault, SUBJECT, problem, advice));
            }
        })
    }
}

const SUBJECT: &str = "the data directory";
/// A table's file grows by this much at once. On a small volume the limit is 5 %.
const RESERVE_BYTES: u64 = 64 << 20;
const MEASURED_WITHIN: Duration = Duration::from_millis(100);
