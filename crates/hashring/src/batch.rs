//! Batched lookups.

use crate::layout::Token;
use crate::node::RingNode;
use crate::ring::HashRing;

impl<N: RingNode> HashRing<N> {
    /// Returns the owners of several tokens. For a ring that does not fit in the CPU cache, this is faster than
    /// separate lookups, because the memory accesses overlap. A good batch size is 16.
    ///
    /// It returns nodes instead of indices, because a ring change would invalidate an index.
    ///
    /// ```
    /// let ring = hashring::HashRing::from_nodes(["ash", "birch", "cedar"])?;
    /// let keys = ["one", "two", "three"];
    /// let owners = ring.owners_batch(keys.map(|key| ring.token(key.as_bytes())));
    /// assert_eq!(owners[0], ring.owner(b"one"));
    /// # Ok::<(), hashring::RingError>(())
    /// ```
    pub fn owners_batch<const COUNT: usize>(&self, tokens: [Token; COUNT]) -> [Option<&N>; COUNT] {
        let inner = &*self.inner;
        inner.points.find_batch(tokens.map(Token::get)).map(|slot| inner.members.node(slot))
    }
}
