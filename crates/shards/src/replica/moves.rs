//! A shard's leader executes the steps of its [`Placement`].

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use consensus::{ReplicaId, Role, Status};
use netkernel::{NodeId, host};

use super::Node;
use super::peers::SILENCE;
use super::placement::{Layout, Placement, Step};
use super::shard::{RETRY, Shard};
use crate::format::{ReplicaRequest, Request};

impl Shard {
    /// Moves replicas and leadership to where they belong. Returns when it has begun a hand-over.
    pub(super) async fn place(&self, node: &Node) {
        self.load_factor(node).await;
        let mut layouts = node.layout.subscribe();
        loop {
            let (layout, status) = (Arc::clone(&layouts.borrow_and_update()), self.replica.status());
            let step = self.placement(&layout, &status).next_step(self.replica.id());
            if matches!(step, Step::Add { .. } | Step::SetVoters(_)) {
                host::select! {
                    biased;
                    () = self.archive_snapshots(&status) => {}
                    _never_closed = layouts.changed() => continue,
                }
            }
            let has_progressed = match step {
                // In this task, so that no replica is added between the check of the versions and their entry.
                Step::Rest if !self.commit_configuration(node, &layout, &status).await => false,
                Step::Rest => {
                    let _never_closed = layouts.changed().await;
                    continue;
                }
                // Its parent fills it on this node.
                Step::HandOver(_) if self.is_closed() => false,
                Step::HandOver(successors) => {
                    if let Some(to) = successors.into_iter().find(|id| status.is_caught_up(*id, LAG_MAX))
                        && self.replica.hand_over(to).await.is_ok()
                    {
                        return;
                    }
                    // A voter that has restarted hears nothing from an idle leader.
                    self.replica.heartbeat().await;
                    false
                }
                Step::SetVoters(voters) => self.replica.set_voters(voters).await.is_ok(),
                Step::RemoveLearners(learners) => self.replica.remove_learners(learners).await.is_ok(),
                Step::Add { keep, new } => self.add(node, &status, keep, &new).await.is_some(),
            };
            if has_progressed {
                node.news.notify_one();
            }
            tokio::time::sleep(if has_progressed { Duration::from_millis(5) } else { RETRY }).await;
        }
    }

    /// A replica lacks the entries before its snapshot. The archive gets them before that replica votes, or another is removed.
    async fn archive_snapshots(&self, status: &Status) {
        let is_urgent = status.membership.is_joint() || self.awaited_voters().is_some();
        if let Some(checkpoint) = self.machine.rows.stored().applied.position.filter(|_| !is_urgent) {
            self.uploads.flush(checkpoint.index).await;
        }
    }

    /// Takes one step towards voters on the nodes `new`. `None` if it has to wait.
    async fn add(
        &self,
        node: &Node,
        status: &Status,
        keep: BTreeSet<ReplicaId>,
        new: &[NodeId],
    ) -> Option<()> {
        let mut target = status.membership.nodes.clone();
        target.retain(|id, _| keep.contains(id));
        for to in new {
            let since = self.replica.status().last_index.unwrap_or(0);
            let request = ReplicaRequest::Host { generation: self.generation, since };
            let request = Request::Replica { store: self.store.id, shard: self.number, request };
            // Only the node's own answer shows that a learner is lost. Its last heartbeat may be older than the learner.
            let (id, version): (_, u32) = node.ask(to, &request, SILENCE).await.ok()?;
            // That heartbeat may even be of an earlier process, with another release.
            (version >= node.disk.version()).then_some(())?;
            // Any other change of membership before the one that adds it would make its node delete the new replica.
            if !status.membership.nodes.contains_key(&id) {
                let is_lost =
                    |(other, at): &(&ReplicaId, &NodeId)| *at == to && !status.membership.is_voter(**other);
                if let Some((lost, _)) = status.membership.nodes.iter().find(is_lost) {
                    return self.replica.remove_learners(BTreeSet::from([*lost])).await.ok();
                }
                self.replica.add_learner(id, to.clone()).await.ok()?;
            }
            target.insert(id, to.clone());
        }
        target.keys().ne(&status.membership.voter_ids()).then_some(())?;
        self.host.promote(&target, LAG_MAX).await.ok()?.is_none().then_some(())
    }

    pub(super) fn placement<'a>(&self, layout: &'a Layout, status: &'a Status) -> Placement<'a> {
        Placement {
            layout,
            shard: self.number,
            copies: layout.copies(self.store).into(),
            membership: &status.membership,
        }
    }

    /// Whether it leads, and all replicas have nearly all entries.
    pub(super) fn has_no_laggard(&self) -> bool {
        self.replica.leading().is_some() && {
            let status = self.replica.status();
            status.membership.nodes.keys().all(|id| status.is_caught_up(*id, LAG_MAX))
        }
    }

    /// Whether it leads or is handing over, and another voter could lead.
    pub(super) fn awaits_successor(&self, layout: &Layout) -> bool {
        let status = self.replica.status();
        let (placement, me) = (self.placement(layout, &status), self.replica.id());
        let could_lead = |(id, node): (&ReplicaId, &NodeId)| {
            let is_staying = layout.present.get(node).is_some_and(|present| !present.is_stopping);
            *id != me && status.membership.is_voter(*id) && placement.is_alive(*id) && is_staying
        };
        // The successor may need this replica's vote, and its first entry.
        (status.role == Role::Leader || status.leader.is_none())
            && !self.is_closed()
            && status.membership.nodes.iter().any(could_lead)
    }
}

/// A follower of a busy shard is always a few entries behind.
const LAG_MAX: u64 = 16;
