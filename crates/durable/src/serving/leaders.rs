//! The application that this crate gives to the shards.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use shards::{Application, Broken, Leadership, Serving, ShardId, Splitting};
use tokio::time::Instant;

use super::{outlook, start};
use crate::catalog;
use crate::elements::garbage;
use crate::leader::Leader;
use crate::node::Node;
use crate::reminders::{crashes, overdue};
use crate::status::{DueItem, Problem, Status};
use crate::sync::locked;

/// Runs durable servers on the shards that this node leads.
pub(crate) struct Leaders {
    node: Arc<Node>,
    shards: Mutex<BTreeMap<ShardId, Weak<Leader>>>,
}

impl Leaders {
    pub(crate) fn new(node: Arc<Node>) -> Self {
        Self { node, shards: Mutex::default() }
    }

    fn all(&self) -> Vec<Arc<Leader>> {
        locked(&self.shards).values().filter_map(Weak::upgrade).collect()
    }

    /// Keeps the running turns from being blamed for the end of this process.
    pub(crate) async fn prepare_to_stop(&self, within: Duration) {
        let commits: Vec<_> = self.all().iter().filter_map(|leader| crashes::remove_marks(leader)).collect();
        let deadline = Instant::now() + within.min(PREPARATION_MAX);
        for commit in commits {
            let _without_a_quorum = tokio::time::timeout_at(deadline, commit).await;
        }
    }

    pub(crate) async fn due_items(&self) -> Result<Vec<DueItem>, Broken> {
        let mut items = Vec::new();
        for leader in self.all() {
            if !leader.term.is_read_only && !leader.state().is_over() {
                items.extend(overdue::sample(&leader).await?);
            }
        }
        Ok(items)
    }

    pub(crate) async fn garbage_rows(&self) -> Result<u64, Broken> {
        let mut rows = 0;
        for leader in self.all() {
            if !leader.state().is_over() {
                rows += garbage::count(&leader).await?;
            }
        }
        Ok(rows)
    }

    /// An election counts too.
    pub(crate) fn is_busy(&self) -> bool {
        let leaders = self.all();
        leaders.is_empty()
            || self.node.client.admission.holds_any()
            || leaders.iter().any(|leader| outlook::is_busy(leader))
    }

    pub(crate) async fn next_due(
        &self,
        may_be_late: fn(&str, &str) -> bool,
    ) -> Result<Option<Instant>, Broken> {
        let mut times = Vec::from_iter(self.is_busy().then(Instant::now));
        for leader in self.all() {
            times.extend(outlook::next_due(&leader, may_be_late).await?);
        }
        Ok(times.into_iter().min())
    }

    pub(crate) fn report(&self, status: &mut Status) {
        if let Some(problem) = self.node.client.admission.problem() {
            status.problems.retain(|problem| !matches!(problem, Problem::MissingKind { .. }));
            // Without any leader, the node's other problems say more.
            let has_leader = status.shards.iter().any(|shard| shard.is_serving);
            status.problems.extend(
                Some(problem).filter(|problem| has_leader || matches!(problem, Problem::Refused { .. })),
            );
        }
        for leader in self.all() {
            let state = leader.state();
            if state.is_over() {
                continue;
            }
            status.counts.active_keys += state.mailboxes.len() as u64;
            status.counts.locked_keys += state.locks.len() as u64;
            let totals = state.gate.totals();
            status.counts.log_entries += totals.entries;
            status.counts.log_rows += totals.rows;
            status.counts.log_bytes += totals.bytes;
            status.problems.extend(state.locks.problems());
            status.counts.outbox_bytes += state.gate.counters.outbox_bytes;
            status.problems.extend(state.failing.list().map(Problem::Failing));
            status.problems.extend(state.mailboxes.stuck());
            status.problems.extend(state.overdue.problems());
            status.problems.extend(state.backlogs.problems(leader.term.shard));
            status.counts.clean_up_backlog = status.counts.clean_up_backlog.max(state.backlogs.longest());
            status.counts.garbage_collections += state.garbage.len() as u64;
            status.problems.extend(state.outbox.full_inboxes());
            status.problems.extend(state.unreadable.problems().chain(state.indexes.problems()));
            state.streams.problems(&leader.node).into_iter().for_each(|problem| status.add_once(problem));
            catalog::add_streams(&mut status.streams, state.streams.infos(&leader.node));
        }
    }
}

impl Application for Leaders {
    fn kinds(&self) -> Vec<String> {
        // A node that has nothing leads last, whatever the others lack.
        if self.node.client.admission.is_refused() { Vec::new() } else { self.node.kinds() }
    }

    fn kind_versions(&self) -> Vec<String> {
        if self.node.client.admission.is_refused() { Vec::new() } else { self.node.kind_versions() }
    }

    fn lead(&self, term: Leadership) -> Result<Arc<dyn Serving>, Broken> {
        let leader = start(Arc::clone(&self.node), term)?;
        locked(&self.shards).insert(leader.term.shard, Arc::downgrade(&leader));
        Ok(leader)
    }

    fn splitting(&self) -> Option<&dyn Splitting> {
        Some(self)
    }
}

/// Time for one commit.
const PREPARATION_MAX: Duration = Duration::from_millis(500);
