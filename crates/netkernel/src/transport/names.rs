//! Name resolution, with a cache of the last known addresses.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use netcore::Address;

/// The last known addresses of the host names that a kernel dials.
#[derive(Debug, Default)]
pub(super) struct Names(Mutex<BTreeMap<Address, Vec<SocketAddr>>>);

/// The addresses to try for a name.
#[derive(Debug)]
pub(super) struct Found {
    pub(super) addresses: Vec<SocketAddr>,
    /// Why the name could not be looked up. The addresses are its last known ones then.
    pub(super) error: Option<io::Error>,
}

impl Names {
    /// Awaits `lookup`, and falls back to the last known addresses. A failure usually means that the name server is down, not
    /// the peer.
    pub(super) async fn find(
        &self,
        name: &Address,
        lookup: impl Future<Output = io::Result<Vec<SocketAddr>>>,
    ) -> Found {
        let error = match tokio::time::timeout(LOOKUP_MAX, lookup).await {
            Ok(Ok(addresses)) if !addresses.is_empty() => {
                self.keep(name, &addresses);
                return Found { addresses, error: None };
            }
            Ok(Ok(_)) => io::Error::new(io::ErrorKind::NotFound, "the name has no address"),
            Ok(Err(error)) => error,
            Err(_elapsed) => io::Error::new(io::ErrorKind::TimedOut, "the DNS lookup timed out"),
        };
        let known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        Found { addresses: known.get(name).cloned().unwrap_or_default(), error: Some(error) }
    }

    fn keep(&self, name: &Address, addresses: &[SocketAddr]) {
        if name.host().parse::<IpAddr>().is_ok() {
            return;
        }
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if known.len() >= NAMES_MAX && !known.contains_key(name) {
            // Any will do: each is kept again when it is dialed next.
            known.pop_first();
        }
        known.insert(name.clone(), addresses.to_vec());
    }
}

/// A resolver typically allows 5 s per server, three servers and two attempts (resolv.conf(5)). A shorter timeout would expire
/// before a working server was asked, and leave the resolver's thread running.
const LOOKUP_MAX: Duration = Duration::from_secs(30);
/// As many as a kernel has sessions, by default.
const NAMES_MAX: usize = 4_096;

#[cfg(test)]
mod tests {
    use super::*;

    fn name(host: &str) -> Address {
        Address::new(host, 7_022).unwrap()
    }

    fn at(last: u8) -> Vec<SocketAddr> {
        vec![SocketAddr::from(([10, 0, 0, last], 7_022))]
    }

    #[tokio::test(start_paused = true)]
    async fn a_name_is_found_though_the_first_name_servers_are_down() {
        let names = Names::default();
        for seconds in [5, 10, 25] {
            let lookup = async {
                tokio::time::sleep(Duration::from_secs(seconds)).await;
                Ok(at(1))
            };
            let found = names.find(&name("peer"), lookup).await;
            assert!(found.error.is_none() && found.addresses == at(1), "after {seconds} s: {found:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_name_that_cannot_be_looked_up_stands_for_its_last_addresses() {
        let names = Names::default();
        for moved in [1, 2] {
            names.find(&name("peer"), std::future::ready(Ok(at(moved)))).await;
            for no_answer in [Err(io::ErrorKind::Other.into()), Ok(vec![])] {
                let found = names.find(&name("peer"), std::future::ready(no_answer)).await;
                assert!(found.error.is_some() && found.addresses == at(moved), "{found:?}");
            }
            let found = names.find(&name("peer"), std::future::pending()).await;
            assert!(found.error.is_some() && found.addresses == at(moved), "{found:?}");
        }
        let never = names.find(&name("stranger"), std::future::pending()).await;
        assert_eq!((never.addresses, never.error.unwrap().kind()), (vec![], io::ErrorKind::TimedOut));
    }

    #[tokio::test]
    async fn the_names_that_are_kept_are_bounded() {
        let names = Names::default();
        for number in 0..2 * NAMES_MAX {
            names.find(&name(&format!("peer-{number}")), std::future::ready(Ok(at(1)))).await;
        }
        names.find(&name("10.0.0.1"), std::future::ready(Ok(at(1)))).await;
        let known = names.0.lock().unwrap();
        assert_eq!((known.len(), known.contains_key(&name("10.0.0.1"))), (NAMES_MAX, false));
    }
}
