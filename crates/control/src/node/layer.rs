//! The one interface between a node and its features.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use genserver::MessageInfo;
use netkernel::{Dispatch, ServerName};

use super::commands::Commands;
use crate::metrics::Metric;
use crate::protocol::calls::CallKey;
use crate::protocol::failure::Failure;
use crate::protocol::status::{NodeStatus, Remaining};

/// A boxed future, so that [`Layer`] can be a trait object.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// A feature of a node, such as tables or locks.
///
/// Routing, metrics, readiness, `doctor`, `ok-to-stop`, `remove`, `leave`, `ring plan` and shutdown know a feature only through
/// this trait. A layer reports facts about its own node. Their consequences for the cluster are decided in one place for all
/// layers.
///
/// Only [`status`](Self::status) has no default, so that no layer can keep data without reporting it.
pub trait Layer: Send + Sync + 'static {
    /// Adds the data that this layer keeps on the node, and its problems. `status` holds the entries of earlier layers.
    /// It completes within two seconds, regardless of other nodes.
    fn status<'a>(&'a self, status: &'a mut NodeStatus) -> BoxFuture<'a, ()>;

    /// The data to hand off to other members before this node can leave the ring. It is not empty while the ring places any of
    /// this layer's data here. A drain sets the node's weight to 0, and then polls this.
    fn remaining(&self) -> Vec<Remaining> {
        Vec::new()
    }

    /// A counter that changes while data moves, for a layer whose [`remaining`](Self::remaining) units are large. A drain fails only
    /// if neither has changed for a while.
    fn progress(&self) -> u64 {
        0
    }

    /// Why no other node was met, if this layer has seeds to meet. A node that knows of no other then cannot leave.
    fn unmet_seeds(&self) -> Option<String> {
        None
    }

    /// The first half of a graceful stop, before the gen_servers stop. The other members know that this node is draining.
    fn hand_over(&self, _within: Duration) -> BoxFuture<'_, ()> {
        Box::pin(async {})
    }

    /// Waits for long work that has begun on this node, after all layers have handed over.
    fn finish_work(&self, _within: Duration) -> BoxFuture<'_, ()> {
        Box::pin(async {})
    }

    /// Stops the layer, after the gen_servers have stopped. Returns false if work was aborted.
    fn stop(&self, _within: Duration) -> BoxFuture<'_, bool> {
        Box::pin(async { true })
    }

    /// The receiver of messages for a system server, if that server belongs to this layer.
    fn dispatch(&self, _server: &ServerName) -> Option<Arc<dyn Dispatch>> {
        None
    }

    /// Sends an operator's message to the server of a key, if its kind belongs to this layer. The result is the reply in JSON.
    fn call_key<'a>(&'a self, _call: &'a CallKey) -> Option<BoxFuture<'a, Result<String, Failure>>> {
        None
    }

    /// The messages that the servers of a kind accept, if it belongs to this layer.
    fn messages(&self, _kind: &str) -> Option<Vec<MessageInfo>> {
        None
    }

    /// The layer's metrics.
    fn metrics(&self) -> Vec<Metric> {
        Vec::new()
    }

    /// The metrics for which the layer must ask other nodes. They are fetched beside each check of the node's health.
    /// It completes within two seconds, and omits the values that it could not get.
    fn fetch_metrics(&self) -> BoxFuture<'_, Vec<Metric>> {
        Box::pin(async { Vec::new() })
    }

    /// Registers the control commands that this layer answers.
    fn register(self: Arc<Self>, _commands: &mut Commands) {}
}
