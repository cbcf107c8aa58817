//! Kinds for the nodes that a test starts without an app.

use clusterluck::Cluster;
use clusterluck::durable::names::Server;
use clusterluck::durable::{Durable, Kind, SpawnError};
use clusterluck::genserver::{GenServer, Wire};

/// Declares a kind, and returns its handle.
pub(crate) fn serve<S: GenServer + Wire>(
    node: &Cluster,
    name: &'static str,
    kind: impl Into<Kind<S>>,
) -> Result<Durable<S>, SpawnError> {
    Server::named(name).declare(node.durable_service(), kind.into())?;
    Ok(node.durable_store().kind(name))
}
