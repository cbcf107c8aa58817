//! Counters, kept for snapshots. With feature `metrics` they also go to the `metrics` facade, as they happen.

use std::sync::atomic::{AtomicU64, Ordering};

use netcore::{NodeId, Role};

#[cfg(feature = "metrics")]
mod sampler;

#[cfg(feature = "metrics")]
pub(crate) use sampler::run as sample;

/// A count that only grows.
pub(crate) struct Counter {
    value: AtomicU64,
    #[cfg(feature = "metrics")]
    facade: metrics::Counter,
}

impl Counter {
    pub(crate) fn add(&self, more: u64) {
        self.value.fetch_add(more, Ordering::Relaxed);
        #[cfg(feature = "metrics")]
        self.facade.increment(more);
    }

    pub(crate) fn value(&self) -> u64 {
        self.value.load(Ordering::Relaxed)
    }
}

/// Which node a counter belongs to, and which of its peers.
#[derive(Clone, Copy)]
#[cfg_attr(not(feature = "metrics"), expect(dead_code, reason = "a counter without a facade has no labels"))]
pub(crate) struct Labels<'a> {
    node: &'a NodeId,
    peer: Option<&'a str>,
}

impl<'a> Labels<'a> {
    pub(crate) fn of_node(node: &'a NodeId) -> Self {
        Self { node, peer: None }
    }

    /// A peer's labels. Clients keep using new ids, and a facade never frees a label, so all peers of their role share one.
    pub(crate) fn of_peer(node: &'a NodeId, peer: &'a NodeId, role: Role) -> Self {
        let peer = match role {
            Role::Node => peer.as_str(),
            Role::Control => "control",
            _ => "client",
        };
        Self { node, peer: Some(peer) }
    }

    /// A counter with this name and further labels.
    #[cfg(feature = "metrics")]
    pub(crate) fn counter(self, name: &'static str, more: &[(&'static str, &'static str)]) -> Counter {
        Counter { value: AtomicU64::new(0), facade: metrics::counter!(name, self.with(more)) }
    }

    /// A counter. Only a facade needs its name.
    #[cfg(not(feature = "metrics"))]
    #[expect(clippy::unused_self, reason = "the labels are for the facade")]
    pub(crate) fn counter(self, _name: &'static str, _more: &[(&'static str, &'static str)]) -> Counter {
        Counter { value: AtomicU64::new(0) }
    }

    #[cfg(feature = "metrics")]
    fn with(self, more: &[(&'static str, &'static str)]) -> Vec<metrics::Label> {
        let mut labels = vec![metrics::Label::new("node", self.node.as_str().to_owned())];
        labels.extend(self.peer.map(|peer| metrics::Label::new("peer", peer.to_owned())));
        labels.extend(more.iter().map(|(key, value)| metrics::Label::from_static_parts(key, value)));
        labels
    }
}
