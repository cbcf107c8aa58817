//! Lookups in nginx's layout, beside `pingora-ketama`.

use std::net::{Ipv4Addr, SocketAddr};

use bench::{Measure, Report, Target};
use hashring::Ring;
use peer_pingora::{Bucket, Continuum};

use crate::keys::Keys;
use crate::lookups::{OURS, each};

const PINGORA: &str = "pingora-ketama 0.9.1";

/// One owner, including the key's hash.
pub fn owners(report: &mut Report, keys: &Keys, count: u32) {
    let name = format!("owner of a key in nginx's ketama, {count} × 160");
    if !report.wants(&name) {
        return;
    }
    let servers = (1..=count).map(|number| SocketAddr::from((Ipv4Addr::from(10 << 24 | number), 8080)));
    let ours = Ring::nginx(servers.clone().map(|server| (server, 1))).expect("within the limits");
    let buckets: Vec<Bucket> = servers.map(|server| Bucket::new(server, 1)).collect();
    let pingora = Continuum::new(&buckets);
    keys.each(1 << 16, |key| assert_eq!(ours.owner(key).copied(), pingora.node(key)));

    let mut measure = Measure::new(&name, "ns").target(Target::ratio_to(PINGORA, 1.0));
    measure.contender(OURS, each(keys, |key| ours.owner(key).copied()));
    measure.contender(PINGORA, each(keys, |key| pingora.node(key)));
    report.run(measure);
}
