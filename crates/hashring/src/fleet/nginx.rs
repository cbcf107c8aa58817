//! nginx's `hash … consistent`.

use alloc::vec::Vec;

use super::{Entry, Fleet, Source, check_point_count, weight};
use crate::{KeyHasher, NodeSpec, Ring, RingError, RingNode};

impl<N: RingNode> Ring<N> {
    /// Creates a ring that places keys like an nginx upstream with `hash … consistent`.
    ///
    /// A server's id is the address as written in its `server` line, so `web` and `web:80` differ. List the servers in the same
    /// order as there, because the earlier server wins a colliding point. Also list those marked `down`, and skip them with a
    /// [filter](crate::HashRing::filter).
    ///
    /// nginx falls back to round robin for an empty key, and after it has skipped more than 20 points. The ring always hashes.
    ///
    /// ```
    /// let ring = hashring::Ring::nginx([("10.0.0.1:8080", 1), ("10.0.0.2:8080", 3)])?;
    /// let up = ring.filter(|server| *server != "10.0.0.2:8080");
    /// assert_eq!(up.owner("/index.html"), Some(&"10.0.0.1:8080"));
    /// # Ok::<(), hashring::RingError>(())
    /// ```
    ///
    /// # Errors
    ///
    /// Fails if an id is listed twice, every weight is 0, or a limit is exceeded.
    pub fn nginx(servers: impl IntoIterator<Item = impl Into<NodeSpec<N>>>) -> Result<Self, RingError> {
        let servers = servers.into_iter().map(Into::into).collect();
        Fleet { hasher: KeyHasher::CRC32, source: Source::Nginx }.build(servers, []).map(Ring::from)
    }
}

pub(super) fn points<N: RingNode>(servers: &[NodeSpec<N>]) -> Result<Vec<Entry>, RingError> {
    let count = |server| u64::from(weight(server)) * POINTS_PER_WEIGHT;
    check_point_count(servers.iter().map(count).sum())?;
    let mut entries = Vec::new();
    for (slot, server) in (0..).zip(servers) {
        let id = server.node.ring_id();
        let (host, port) = host_and_port(id.as_ref());
        let mut address = crc32fast::Hasher::new();
        address.update(&[host, b"\0", port].concat());
        let mut point = 0_u32;
        for _ in 0..count(server) {
            let mut digest = address.clone();
            digest.update(&point.to_le_bytes());
            point = digest.finalize();
            entries.push((u64::from(point) << 32, slot));
        }
    }
    // nginx drops the loser of a collision, which therefore does not take over when the winner is down.
    entries.sort_unstable();
    entries.dedup_by_key(|&mut (position, _)| position);
    Ok(entries)
}

fn host_and_port(address: &[u8]) -> (&[u8], &[u8]) {
    if let Some((scheme, path)) = address.split_at_checked("unix:".len())
        && scheme.eq_ignore_ascii_case(b"unix:")
    {
        return (path, b"");
    }
    match address.iter().rposition(|byte| !byte.is_ascii_digit()) {
        Some(ix) if address[ix] == b':' => (&address[..ix], &address[ix + 1..]),
        _ => (address, b""),
    }
}

const POINTS_PER_WEIGHT: u64 = 160;
