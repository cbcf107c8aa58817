//! Why a node did not start, with the flag that fixes it.

use std::io;
use std::path::Path;

use anyhow::anyhow;
use clusterluck::StartError;
use clusterluck::gossip::{self, StoreError};
use clusterluck::netkernel::{BindError, NodeId};

use crate::cookie::{self, reason};
use crate::tls;

pub(super) fn explain(error: StartError, id: &NodeId, data_dir: Option<&Path>) -> anyhow::Error {
    match error {
        StartError::Bind(BindError::Listen { address, source }) => anyhow!(
            "cannot listen at {address} ({}): give another address with --listen; port 0 takes any free port",
            reason(&source)
        ),
        StartError::Bind(BindError::Advertise { address }) => {
            anyhow!(
                "listening at {address} needs --advertise <host:port>, the address at which other nodes reach it"
            )
        }
        StartError::Bind(error @ BindError::Undialable { .. }) => {
            anyhow!("{error}: give --advertise <host:port> a name or address of this machine, and its port")
        }
        StartError::UserCookie(error) => cookie::own_cookie_error(&error),
        StartError::Tls(error) => tls::unusable(&error),
        StartError::DataDir { path, source } => {
            anyhow!("cannot create the data directory {path} ({}): {}", reason(&source), cure(&source))
        }
        StartError::Gossip(error) if data_dir.is_some() => {
            let folder = data_dir.unwrap_or(Path::new(""));
            let cure = match &error {
                gossip::StartError::Store(StoreError::Io { source, .. }) => cure(source),
                gossip::StartError::OtherRing { .. } => "omit --ring, or give another with --data-dir",
                _ => ANOTHER_FOLDER,
            };
            anyhow::Error::new(error).context(format!(
                "cannot start `{id}` from the data directory {}, which is unchanged; {cure}",
                folder.display()
            ))
        }
        other => anyhow::Error::new(other).context(format!("cannot start `{id}`")),
    }
}

/// The advice for an unusable data directory. Switching to another directory would lose the node's state.
fn cure(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => "free space on its disk",
        io::ErrorKind::PermissionDenied => "make the node's user its owner (chown)",
        _ => ANOTHER_FOLDER,
    }
}

const ANOTHER_FOLDER: &str = "give another with --data-dir";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folder_that_the_system_refuses_is_mended_and_not_replaced() {
        let said = |kind: io::ErrorKind| cure(&kind.into());
        assert_eq!(said(io::ErrorKind::StorageFull), "free space on its disk");
        assert!(said(io::ErrorKind::PermissionDenied).contains("chown"));
        assert_eq!(said(io::ErrorKind::NotADirectory), ANOTHER_FOLDER);
    }
}
