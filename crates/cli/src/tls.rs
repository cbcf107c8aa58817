//! TLS certificates, for clusters that require them.

use std::sync::Arc;

use anyhow::{Result, anyhow};
use clusterluck::netkernel::{Address, Cookie, KeyRing, Noise, Security, Tls, TlsError};

use crate::args::Options;
use crate::cookie::reason;

/// The security of a command's connections.
pub(crate) fn security(options: &Options, cookie: &Cookie) -> Result<Arc<dyn Security>> {
    let Some(folder) = &options.tls else { return Ok(Arc::new(Noise::new(cookie))) };
    let tls = Tls::client(folder, &KeyRing::new(cookie.clone())).map_err(|error| unusable(&error))?;
    Ok(Arc::new(tls))
}

/// Why the certificates are unusable, with the suggested fix.
pub(crate) fn unusable(error: &TlsError) -> anyhow::Error {
    match error {
        TlsError::Unreadable { path, source } => anyhow!(
            "cannot read {} ({}): give --tls a folder with tls.crt, tls.key and ca.crt",
            path.display(),
            reason(source)
        ),
        error => anyhow!("{error}"),
    }
}

/// The error if only one of the command and the node uses TLS. `theirs` is the node's security mode.
pub(crate) fn mixed(address: &Address, theirs: u8) -> anyhow::Error {
    if theirs == TLS {
        anyhow!(
            "the node at {address} uses TLS: give --tls the folder of a certificate, or set CLUSTERLUCK_TLS"
        )
    } else {
        anyhow!("the node at {address} does not use TLS: omit --tls, and unset CLUSTERLUCK_TLS")
    }
}

/// The mode's number on the wire.
const TLS: u8 = 2;
