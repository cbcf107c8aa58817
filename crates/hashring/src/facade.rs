//! [`Ring`]: a ring with generic arguments.
//!
//! It is a separate type because callers of [`HashRing`] rely on its concrete parameters for inference, as in
//! `ring.remove(&name.parse()?)`.

use alloc::boxed::Box;
use alloc::rc::Rc;
use alloc::string::String;
use alloc::sync::Arc;
use core::fmt;
use core::ops::{Deref, DerefMut};

use crate::layout::Layout;
use crate::members::Members;
use crate::{Change, Fraction, HashRing, NodeSpec, RingError, RingNode, Zone};

/// A [`HashRing`] that takes strings as node names, has relative weights, and offers the layouts of other systems.
///
/// ```
/// use hashring::Ring;
///
/// let mut ring: Ring<String> = Ring::new();
/// ring.insert("a")?;
/// ring.insert("b")?;
/// ring.set_weight("b", 2)?; // twice the share of `a`
/// ring.remove("a");
/// assert_eq!(ring.owner("user:42").map(String::as_str), Some("b"));
/// # Ok::<(), hashring::RingError>(())
/// ```
///
/// It dereferences to a `HashRing`, which has all other methods. `From` converts in both directions at no cost, and keeps the
/// layout and the unit of weights. To set a seed or restore a snapshot, use a builder with
/// [`relative_weights`](crate::Builder::relative_weights).
#[derive(Clone)]
pub struct Ring<N = String>(HashRing<N>);

impl<N: RingNode> Ring<N> {
    /// Creates an empty ring of layout V1 with [relative weights](crate::Builder::relative_weights).
    pub fn new() -> Self {
        Ring(HashRing::assemble(Layout::new(0).relative(), 1, Members::new()))
    }

    /// Creates a ring of these nodes, each of weight 1. It places keys like [`HashRing::from_nodes`].
    ///
    /// # Errors
    ///
    /// Fails if an id or the ring would exceed its limit.
    pub fn from_nodes(nodes: impl IntoIterator<Item = N>) -> Result<Self, RingError> {
        Self::weighted(nodes.into_iter().map(NodeSpec::new))
    }

    /// Creates a ring of layout V1 with [relative weights](crate::Builder::relative_weights), from pairs such as `("ash", 2)` or
    /// from [`NodeSpec`]s.
    ///
    /// # Errors
    ///
    /// Fails if every weight is 0, or a limit is exceeded.
    pub fn weighted(nodes: impl IntoIterator<Item = impl Into<NodeSpec<N>>>) -> Result<Self, RingError> {
        HashRing::builder().relative_weights().nodes(nodes.into_iter().map(Into::into)).build().map(Ring)
    }

    /// Inserts or updates a node.
    ///
    /// # Errors
    ///
    /// See [`HashRing::insert`].
    pub fn insert(&mut self, node: impl IntoNodeSpec<N>) -> Result<Change, RingError> {
        self.0.insert(node.into_node_spec())
    }

    /// Removes and returns a node, or returns `None` if it is unknown.
    pub fn remove(&mut self, node: &(impl AsRingId<N> + ?Sized)) -> Option<N> {
        let node = self.find(node)?.clone();
        self.0.remove(&node)
    }

    /// Sets a node's weight.
    ///
    /// # Errors
    ///
    /// See [`HashRing::set_weight`].
    pub fn set_weight(
        &mut self,
        node: &(impl AsRingId<N> + ?Sized),
        weight: u32,
    ) -> Result<Change, RingError> {
        let node = self.find(node).ok_or(RingError::UnknownNode)?.clone();
        self.0.set_weight(&node, weight)
    }

    /// Whether the node is in the ring.
    pub fn contains(&self, node: &(impl AsRingId<N> + ?Sized)) -> bool {
        self.find(node).is_some()
    }

    /// Looks up a node by its id.
    pub fn get(&self, id: impl AsRef<[u8]>) -> Option<&N> {
        self.0.get(id.as_ref())
    }

    /// Returns the node's weight.
    pub fn weight_of(&self, node: &(impl AsRingId<N> + ?Sized)) -> Option<u32> {
        self.0.weight_of(self.find(node)?)
    }

    /// Returns the node's zone, if any.
    pub fn zone_of(&self, node: &(impl AsRingId<N> + ?Sized)) -> Option<&Zone> {
        self.0.zone_of(self.find(node)?)
    }

    /// Returns the node's share of all keys. See [`HashRing::ownership`].
    pub fn ownership(&self, node: &(impl AsRingId<N> + ?Sized)) -> Option<Fraction> {
        self.0.ownership(self.find(node)?)
    }

    fn find(&self, node: &(impl AsRingId<N> + ?Sized)) -> Option<&N> {
        self.get(node.as_ring_id())
    }
}

/// A value that names a node of a [`Ring`]: the node itself, or its id as a `str`.
pub trait AsRingId<N> {
    /// Returns the node's id.
    fn as_ring_id(&self) -> impl AsRef<[u8]>;
}

impl<N: RingNode> AsRingId<N> for N {
    fn as_ring_id(&self) -> impl AsRef<[u8]> {
        self.ring_id()
    }
}

impl<N> AsRingId<N> for str {
    fn as_ring_id(&self) -> impl AsRef<[u8]> {
        self
    }
}

/// An argument of [`Ring::insert`]: a node, a node with a weight, or a [`NodeSpec`]. A borrowed node or `str` is cloned.
pub trait IntoNodeSpec<N> {
    /// Returns the spec to insert.
    fn into_node_spec(self) -> NodeSpec<N>;
}

impl<N: RingNode> IntoNodeSpec<N> for N {
    fn into_node_spec(self) -> NodeSpec<N> {
        NodeSpec::new(self)
    }
}

impl<N: RingNode> IntoNodeSpec<N> for &N {
    fn into_node_spec(self) -> NodeSpec<N> {
        NodeSpec::new(self.clone())
    }
}

impl<N> IntoNodeSpec<N> for NodeSpec<N> {
    fn into_node_spec(self) -> NodeSpec<N> {
        self
    }
}

impl<N, T: IntoNodeSpec<N>> IntoNodeSpec<N> for (T, u32) {
    fn into_node_spec(self) -> NodeSpec<N> {
        self.0.into_node_spec().weight(self.1)
    }
}

macro_rules! from_str {
    ($($node:ty)*) => {$(
        impl AsRingId<$node> for &str {
            fn as_ring_id(&self) -> impl AsRef<[u8]> {
                self
            }
        }

        impl IntoNodeSpec<$node> for &str {
            fn into_node_spec(self) -> NodeSpec<$node> {
                NodeSpec::new(self.into())
            }
        }

        impl IntoNodeSpec<$node> for NodeSpec<&str> {
            fn into_node_spec(self) -> NodeSpec<$node> {
                NodeSpec { node: self.node.into(), weight: self.weight, zone: self.zone }
            }
        }
    )*};
}

from_str! { String Box<str> Rc<str> Arc<str> }

impl<N: RingNode> FromIterator<N> for Ring<N> {
    /// # Panics
    ///
    /// Panics if an id or the ring exceeds its limit. [`Ring::from_nodes`] returns the error instead.
    fn from_iter<I: IntoIterator<Item = N>>(nodes: I) -> Self {
        Self::from_nodes(nodes).expect("collected nodes are within the limits of a ring")
    }
}

impl<N> Deref for Ring<N> {
    type Target = HashRing<N>;

    fn deref(&self) -> &HashRing<N> {
        &self.0
    }
}

impl<N> DerefMut for Ring<N> {
    fn deref_mut(&mut self) -> &mut HashRing<N> {
        &mut self.0
    }
}

impl<N> From<HashRing<N>> for Ring<N> {
    fn from(ring: HashRing<N>) -> Self {
        Ring(ring)
    }
}

impl<N> From<Ring<N>> for HashRing<N> {
    fn from(ring: Ring<N>) -> Self {
        ring.0
    }
}

impl<N: RingNode> Default for Ring<N> {
    fn default() -> Self {
        Self::new()
    }
}

impl<N: RingNode> PartialEq for Ring<N> {
    fn eq(&self, other: &Self) -> bool {
        self.0 == other.0
    }
}

impl<N: RingNode> Eq for Ring<N> {}

impl<N: fmt::Debug> fmt::Debug for Ring<N> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
