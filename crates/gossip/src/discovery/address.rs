//! Checks an address that an operator gives for a member.

use std::net::IpAddr;
use std::time::Duration;

use netcore::{Address, ConnectError, Net};

use super::dns::{Lookup, look_up};
use crate::view::Member;

/// Whether `given` is the member's address, under any name of its host. The member may be down.
///
/// # Errors
///
/// Returns the reason if `given` cannot be resolved.
pub async fn is_at(net: &dyn Net, lookup: &Lookup, member: &Member, given: &Address) -> Result<bool, String> {
    if is_same(given, &member.address) {
        return Ok(true);
    }
    if given.port() != member.address.port() {
        return Ok(false);
    }
    let (found, advertised) = tokio::join!(look_up(lookup, given), look_up(lookup, &member.address));
    let found = found?;
    // The name of a dead member may be gone.
    let advertised = advertised.unwrap_or_default();
    if found.iter().any(|address| advertised.iter().any(|other| is_same(address, other))) {
        return Ok(true);
    }
    // A member may listen on more interfaces than it advertises.
    for address in &found {
        match net.dial(address, Some(&member.id), ANSWERS_WITHIN).await {
            Ok(_) => return Ok(true),
            Err(ConnectError::Myself { .. }) if member.id == net.local().id => return Ok(true),
            Err(_) => {}
        }
    }
    Ok(false)
}

fn is_same(one: &Address, other: &Address) -> bool {
    let is_same_host = match (one.host().parse::<IpAddr>(), other.host().parse::<IpAddr>()) {
        (Ok(one), Ok(other)) => one.to_canonical() == other.to_canonical(),
        _ => one.host().eq_ignore_ascii_case(other.host()),
    };
    is_same_host && one.port() == other.port()
}

/// Several round trips around the world.
const ANSWERS_WITHIN: Duration = Duration::from_secs(2);
