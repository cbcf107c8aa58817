//! Reports seed discovery to readiness and to operators.

use std::fmt;
use std::sync::Arc;

use control::server::{BoxFuture, Commands, Layer};
use control::{Done, Failure, Finding, IsAt, Meet, NodeStatus, Severity};
use gossip::discovery::{is_at, place_of};
use netkernel::{Address, NodeId};

use super::Base;

pub(crate) struct Discovery(Base);

impl Discovery {
    pub(super) fn new(base: &Base) -> Self {
        Self(base.clone())
    }

    async fn meet(self: Arc<Self>, Meet { id, host, port, wait_ms }: Meet) -> Result<Done, Failure> {
        let Base { kernel, gossip, lookup, .. } = &self.0;
        gossip.view().ring_name().ok_or(Failure::NotInRing)?;
        let name = Address::new(&host, port).map_err(invalid)?;
        let id = (!id.is_empty()).then(|| NodeId::new(&id)).transpose().map_err(invalid)?;
        let address = place_of(kernel, lookup, (&name, id.as_ref())).await?;
        let operation = match &id {
            None => gossip.meet(&address).await?,
            Some(id) => gossip.meet_node(id, &address).await?,
        };
        Ok(Done::of(gossip, operation, wait_ms).await)
    }

    async fn check_address(self: Arc<Self>, IsAt { node }: IsAt) -> Result<bool, Failure> {
        let Base { kernel, gossip, lookup, .. } = &self.0;
        let id = NodeId::new(&node.id).map_err(invalid)?;
        let given = Address::new(&node.host, node.port).map_err(invalid)?;
        let view = gossip.view();
        let Some(member) = view.member(&id) else { return Ok(false) };
        let found = is_at(kernel, lookup, member, &given).await;
        found.map_err(|reason| Failure::Failed {
            reason: format!("{given}: {reason}; omit the address, or correct it"),
        })
    }
}

impl Layer for Discovery {
    fn status<'a>(&'a self, status: &'a mut NodeStatus) -> BoxFuture<'a, ()> {
        let search = self.0.search.borrow();
        if !search.was_ready {
            let problem = format!("has not reached any of its seeds: {}", search.reason());
            let advice = "it keeps trying";
            status.findings.push(Finding::new("not-joined", Severity::NotReady, "the node", problem, advice));
        }
        Box::pin(async {})
    }

    fn unmet_seeds(&self) -> Option<String> {
        let search = self.0.search.borrow();
        (!search.has_met && !search.may_be_alone).then(|| search.reason())
    }

    fn register(self: Arc<Self>, commands: &mut Commands) {
        commands.add(&self, Self::meet);
        commands.add(&self, Self::check_address);
    }
}

fn invalid(error: impl fmt::Display) -> Failure {
    Failure::Invalid { reason: error.to_string() }
}
