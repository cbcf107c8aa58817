//! Settings of a ring, and its nodes in bulk.

use alloc::vec::Vec;
use core::fmt;

use crate::error::RingError;
use crate::layout::Layout;
use crate::members::Members;
use crate::node::{NodeSpec, RingNode};
use crate::ring::{HashRing, NODES_MAX, POINTS_MAX, WEIGHT_DEFAULT, WEIGHT_MAX, check_names};
use crate::snapshot::{RestoreError, Snapshot};

/// A builder for a ring's settings and initial nodes.
///
/// ```
/// use hashring::{HashRing, NodeSpec};
///
/// let ring = HashRing::builder()
///     .default_weight(40)
///     .seed(0x5eed)
///     .nodes([NodeSpec::new("a"), NodeSpec::new("b").weight(80)])
///     .build()?;
/// assert_eq!(ring.point_count(), 120);
/// # Ok::<(), hashring::RingError>(())
/// ```
#[derive(Clone)]
#[must_use = "a builder does nothing until `build` is called"]
pub struct Builder<N> {
    default_weight: Option<u32>,
    relative: bool,
    seed: u64,
    nodes: Vec<NodeSpec<N>>,
}

impl<N: RingNode> Builder<N> {
    pub(crate) fn new() -> Self {
        Builder { default_weight: None, relative: false, seed: 0, nodes: Vec::new() }
    }

    /// The weight of nodes that are inserted without one: by default [`WEIGHT_DEFAULT`], or 1 with relative weights.
    pub fn default_weight(mut self, points: u32) -> Self {
        self.default_weight = Some(points);
        self
    }

    /// Makes the ring's weights relative, as in nginx: weight 1 is an ordinary node of 160 points, and weight 2 has twice its
    /// share. Otherwise a weight is a number of points, and small weights [spread keys unevenly](HashRing::check_points).
    ///
    /// Prefer `1, 2` to `1000, 2000`, because each unit takes 2 kB. Like the seed, this setting is part of the fingerprint, and
    /// [`restore`](Self::restore) needs it again.
    pub fn relative_weights(mut self) -> Self {
        self.relative = true;
        self
    }

    /// Sets the hash seed, 0 by default. Rings must have the same seed to agree on keys.
    ///
    /// A secret random seed makes it harder to craft keys that all map to one node. This is not a cryptographic guarantee,
    /// because XXH3 is not a keyed hash. If an attacker chooses keys and sees which node answers, use a keyed hash and call
    /// [`owner_at`](HashRing::owner_at).
    ///
    /// An attacker who chooses ids and knows the seed can place points anywhere, including on other points. That harms only the
    /// balance, not correctness or speed.
    pub fn seed(mut self, seed: u64) -> Self {
        self.seed = seed;
        self
    }

    /// Adds nodes. Duplicates of an id are applied in order, like repeated inserts.
    pub fn nodes(mut self, nodes: impl IntoIterator<Item = NodeSpec<N>>) -> Self {
        self.nodes.extend(nodes);
        self
    }

    /// Builds the ring, sorting its points once.
    ///
    /// # Errors
    ///
    /// Fails if a weight, an id, a zone name, or the number of nodes or points exceeds its limit. Also fails if weights are
    /// relative, and all are 0.
    pub fn build(self) -> Result<HashRing<N>, RingError> {
        let ring = self.assemble()?;
        if ring.inner.layout.is_relative() && !ring.is_empty() && ring.point_count() == 0 {
            return Err(RingError::NoWeight);
        }
        Ok(ring)
    }

    /// Restores a ring from a snapshot, with this builder's default weight. Nodes added to the builder are ignored.
    ///
    /// # Errors
    ///
    /// Fails if the fingerprint differs, because the ring had another seed, layout or unit of weights, or the snapshot was
    /// altered. Also fails if a limit is exceeded.
    pub fn restore(mut self, snapshot: Snapshot<N>) -> Result<HashRing<N>, RestoreError> {
        self.nodes = snapshot.into_members(&self.layout())?;
        self.assemble().map_err(RestoreError::Ring)
    }

    fn assemble(self) -> Result<HashRing<N>, RingError> {
        let weight = self.effective_default_weight();
        if weight > WEIGHT_MAX {
            return Err(RingError::WeightTooLarge { weight });
        }
        HashRing::with_members(self.layout(), weight, self.nodes)
    }
}

impl<N> Builder<N> {
    fn layout(&self) -> Layout {
        let layout = Layout::new(self.seed);
        if self.relative { layout.relative() } else { layout }
    }

    fn effective_default_weight(&self) -> u32 {
        self.default_weight.unwrap_or(if self.relative { 1 } else { WEIGHT_DEFAULT })
    }
}

impl<N: fmt::Debug> fmt::Debug for Builder<N> {
    /// Without the seed, which may be a secret.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Builder")
            .field("default_weight", &self.effective_default_weight())
            .field("nodes", &self.nodes)
            .finish_non_exhaustive()
    }
}

impl<N: RingNode> HashRing<N> {
    /// Builds a ring of these nodes. Duplicates of an id are applied in order, like repeated inserts.
    pub(crate) fn with_members(
        layout: Layout,
        default_weight: u32,
        nodes: Vec<NodeSpec<N>>,
    ) -> Result<Self, RingError> {
        if layout.fleet().is_some() {
            return Err(RingError::NeedsLayoutV1);
        }
        let nodes = merge_specs(nodes);
        if nodes.len() > NODES_MAX {
            return Err(RingError::TooManyNodes);
        }
        let (mut members, mut points) = (Members::new(), 0);
        for (rank, NodeSpec { node, weight, zone }) in nodes.into_iter().enumerate() {
            let weight = weight.unwrap_or(default_weight);
            check_names(node.ring_id().as_ref(), zone.as_ref())?;
            if weight > WEIGHT_MAX {
                return Err(RingError::WeightTooLarge { weight });
            }
            points += layout.point_count(weight);
            members.insert(rank, node, weight, zone);
        }
        if points > POINTS_MAX as u64 {
            return Err(RingError::TooManyPoints { points });
        }
        Ok(Self::assemble(layout, default_weight, members))
    }
}

/// Sorts by id and merges the specs of each id. Later specs override earlier ones.
fn merge_specs<N: RingNode>(mut nodes: Vec<NodeSpec<N>>) -> Vec<NodeSpec<N>> {
    let by_id = |a: &NodeSpec<N>, b: &NodeSpec<N>| a.node.ring_id().as_ref().cmp(b.node.ring_id().as_ref());
    nodes.sort_by(by_id);
    nodes.dedup_by(|later, earlier| {
        let same = by_id(later, earlier).is_eq();
        if same {
            core::mem::swap(later, earlier);
            earlier.weight = earlier.weight.or(later.weight);
            earlier.zone = earlier.zone.take().or_else(|| later.zone.take());
        }
        same
    });
    nodes
}
