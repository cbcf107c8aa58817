//! Finds the address to advertise for a node that listens on all interfaces.

use std::net::{IpAddr, SocketAddr, UdpSocket};

use netcore::Address;

use crate::discovery::{Wanted, dns};

/// The local address of the route to the seeds, in the family of `wildcard`, or the reason why there is none.
pub(super) async fn to_seeds(wildcard: IpAddr, wanted: &Wanted) -> Result<IpAddr, String> {
    let mut reason = "there are no seeds".to_owned();
    let mut loopback = None;
    let mut has_unresolved = false;
    for seed in &wanted.seeds {
        let addresses = dns::look_up(&wanted.lookup, seed).await.unwrap_or_else(|failure| {
            reason = format!("{seed}: {failure}");
            has_unresolved = true;
            Vec::new()
        });
        for address in addresses {
            match source(wildcard, &address) {
                // A host's own name often resolves to loopback, so another seed may know better.
                Some(ip) if ip.is_loopback() => loopback = Some(ip),
                Some(ip) => return Ok(ip),
                None => reason = format!("{seed}: there is no route to {address}"),
            }
        }
    }
    let ip = loopback.filter(|_| !has_unresolved).ok_or(reason)?;
    tracing::warn!(
        ip = ip.to_string(),
        "advertising loopback, where the seeds are: set `advertise` to admit other hosts"
    );
    Ok(ip)
}

/// Connecting a UDP socket only reads the routing table. It sends nothing, and does not block.
fn source(wildcard: IpAddr, to: &Address) -> Option<IpAddr> {
    let ip = to.host().parse().ok().filter(|ip: &IpAddr| ip.is_ipv4() == wildcard.is_ipv4())?;
    let socket = UdpSocket::bind((wildcard, 0)).ok()?;
    socket.connect(SocketAddr::new(ip, to.port())).ok()?;
    Some(socket.local_addr().ok()?.ip())
}
