//! libmemcached's weighted ketama.

use alloc::format;
use alloc::vec::Vec;

use md5::{Digest, Md5};

use super::{Entry, Fleet, Source, check_point_count, weight};
use crate::{KeyHasher, NodeSpec, Ring, RingError, RingNode};

impl<N: RingNode> Ring<N> {
    /// Creates a ring that places keys like libmemcached with `MEMCACHED_BEHAVIOR_KETAMA_WEIGHTED`.
    ///
    /// A server's id is `host:port`, with the host spelled as in the other clients. The port 11211 is optional, and a Unix socket
    /// is `/path:0`. List the servers in the same order as there, because the earlier server wins a colliding point.
    ///
    /// A server's number of points depends on all weights. So a change can also move keys between other servers.
    /// libmemcached's ejection of a failed server corresponds to [`remove`](Self::remove).
    ///
    /// ```
    /// let ring = hashring::Ring::ketama([("10.0.0.1:11211", 1), ("10.0.0.2:11211", 3)])?;
    /// println!("{:?}", ring.owner("user:42"));
    /// # Ok::<(), hashring::RingError>(())
    /// ```
    ///
    /// # Errors
    ///
    /// Fails if an id is listed twice, or a limit is exceeded. Also fails if a weight is 0, which libmemcached reads as 1 and
    /// this crate as draining. Write 1, or drain the server with [`set_weight`](Self::set_weight).
    pub fn ketama(servers: impl IntoIterator<Item = impl Into<NodeSpec<N>>>) -> Result<Self, RingError> {
        let servers: Vec<NodeSpec<N>> = servers.into_iter().map(Into::into).collect();
        let zero = servers.iter().position(|server| weight(server) == 0);
        let ring = Fleet { hasher: KeyHasher::KETAMA, source: Source::Ketama }.build(servers, [])?;
        match zero {
            Some(index) => Err(RingError::AmbiguousWeight { index }),
            None => Ok(Ring::from(ring)),
        }
    }
}

pub(crate) fn hash(key: &[u8]) -> u32 {
    words(Md5::digest(key).into())[0]
}

pub(super) fn points<N: RingNode>(servers: &[NodeSpec<N>]) -> Result<Vec<Entry>, RingError> {
    let total: u64 = servers.iter().map(|server| u64::from(weight(server))).sum();
    let serving = (0..).zip(servers).filter(|(_, server)| weight(server) > 0);
    let count = serving.clone().count();
    check_point_count(count as u64 * u64::from(DIGESTS_PER_SERVER) * 4)?;
    let mut entries = Vec::new();
    for (slot, server) in serving {
        let id = server.node.ring_id();
        let name = id.as_ref().strip_suffix(b":11211").unwrap_or(id.as_ref());
        // The rounding errors of single precision are part of the layout: each of 25 equal servers gets 39 digests.
        let share = weight(server) as f32 / total as f32;
        let digests = (share * f32::from(DIGESTS_PER_SERVER) * count as f32) as u32;
        for number in 0..digests {
            let digest = Md5::new_with_prefix(name).chain_update(format!("-{number}")).finalize();
            entries.extend(words(digest.into()).map(|point| (u64::from(point) << 32, slot)));
        }
    }
    Ok(entries)
}

fn words(digest: [u8; 16]) -> [u32; 4] {
    let (words, _) = digest.as_chunks();
    core::array::from_fn(|ix| u32::from_le_bytes(words[ix]))
}

/// For a server of average weight. A digest gives four points.
const DIGESTS_PER_SERVER: u16 = 40;
