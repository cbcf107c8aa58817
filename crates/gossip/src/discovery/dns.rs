//! Host name resolution.

use std::io;
use std::net::{IpAddr, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;

use netcore::{Address, AddressError, BoxFuture, host};

/// Finds the addresses of a name and a port.
pub type Lookup = Arc<dyn Fn(Address) -> BoxFuture<'static, io::Result<Vec<Address>>> + Send + Sync>;

/// Reads `host:port`, or `dns:host:port`, which is equivalent.
pub fn parse(text: &str) -> Result<Address, AddressError> {
    text.strip_prefix("dns:").unwrap_or(text).parse()
}

/// Resolves a name to at least one address, or returns the reason for the failure.
pub(crate) async fn look_up(lookup: &Lookup, name: &Address) -> Result<Vec<Address>, String> {
    match tokio::time::timeout(LOOKUP_MAX, lookup(name.clone())).await {
        Ok(Ok(found)) if !found.is_empty() => Ok(found),
        Ok(Ok(_)) => Err("the name has no address".to_owned()),
        Ok(Err(error)) => Err(format!("the name cannot be looked up ({error})")),
        Err(_elapsed) => Err("the DNS lookup timed out".to_owned()),
    }
}

/// Uses the system's resolver. An IP address resolves to itself.
pub fn system() -> Lookup {
    Arc::new(|name| {
        Box::pin(async move {
            if name.host().parse::<IpAddr>().is_ok() {
                return Ok(vec![name]);
            }
            let lookup = host::blocking(move || (name.host(), name.port()).to_socket_addrs());
            let found = lookup.await.map_err(io::Error::other)??;
            Ok(found.map(Address::from).collect())
        })
    })
}

/// Leaves names to the transport.
pub fn as_given() -> Lookup {
    Arc::new(|name| Box::pin(async move { Ok(vec![name]) }))
}

/// A resolver waits 5 s for each of its servers. This allows for a second server, or a second attempt.
pub const LOOKUP_MAX: Duration = Duration::from_secs(10);
