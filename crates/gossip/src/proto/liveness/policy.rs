//! Policies for removing down members.

use std::fmt;
use std::time::Duration;

use netcore::NodeId;

/// Members that are down, as one node sees them.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Outage {
    /// The size of the pre-outage ring, including this node. It counts the members heard from when the first went down, and
    /// those heard from since while a majority was reachable.
    ///
    /// Members that have stopped gracefully are left out. So are those that have restarted during the outage, if the unreachable
    /// members are a majority without them.
    pub members: usize,
    /// How many of those are not down now, this node included.
    pub reachable: usize,
    /// The members that are down, by id.
    pub down: Vec<Absent>,
    /// The number of live members with a lower id. Nodes use it to take turns.
    pub rank: usize,
    /// The number of members that other nodes removed in the last hour. Removals found at startup count as happening then.
    pub removed: usize,
    /// The time from detecting the first failure until all simultaneous failures are detected: the longest suspicion plus one
    /// round of probes. Until then, a node cannot know whether it is in a partition.
    pub settled: Duration,
}

/// A member that is down.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Absent {
    /// The member.
    pub id: NodeId,
    /// How long the member has been down while this node ran without a pause and reached a majority.
    pub since: Duration,
    /// Whether the member stopped gracefully, and is therefore likely to restart.
    pub has_stopped: bool,
}

impl Outage {
    /// Returns whether a strict majority of the pre-outage ring is reachable. Once a partition has [settled](Self::settled), at
    /// most one side has a majority, unless enough nodes joined the other side meanwhile. The pre-outage ring is kept only in
    /// memory, so a node that starts during an outage uses the members that it knows at that time.
    #[must_use]
    pub fn is_majority(&self) -> bool {
        self.reachable * 2 > self.members
    }
}

/// Decides when down members are removed from the ring, which permanently reassigns their keys.
///
/// ```
/// use gossip::liveness::{Outage, RemovalPolicy};
/// use netcore::NodeId;
///
/// /// Removes workers, which hold nothing, and never a storage node.
/// #[derive(Debug)]
/// struct WorkersOnly;
///
/// impl RemovalPolicy for WorkersOnly {
///     fn remove(&self, outage: &Outage) -> Vec<NodeId> {
///         let workers = outage.down.iter().filter(|absent| absent.id.as_str().starts_with("worker-"));
///         workers.filter(|absent| absent.since.as_secs() > 60).map(|absent| absent.id.clone()).collect()
///     }
/// }
/// ```
pub trait RemovalPolicy: fmt::Debug + Send + Sync {
    /// Returns the members to remove now. It is called every `sync_every` while a member is down and no write is pending.
    /// It is not called while a reachable member reports that this side owes its majority to restarted members.
    fn remove(&self, outage: &Outage) -> Vec<NodeId>;
}

/// The default policy, which never removes a member. A down member stays until it is removed manually or leaves.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Never;

impl RemovalPolicy for Never {
    fn remove(&self, _: &Outage) -> Vec<NodeId> {
        Vec::new()
    }
}

/// Removes members that have been down for the time `after`, and at most `max_per_hour` in the whole ring.
///
/// It acts only while a majority of the pre-outage ring is reachable, and only that time counts. A member that stopped
/// gracefully counts neither for nor against that majority. It is never removed, and keeps its place on the ring, so a node
/// whose id will not return must leave.
///
/// A removed node that returns is notified, and stays out until it is inserted again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RemoveAfter {
    /// How long a member must be down; not less than the outage needs to [settle](Outage::settled).
    pub after: Duration,
    /// The maximum number of removals per hour, including manual ones. Further removals wait.
    pub max_per_hour: usize,
}

impl RemovalPolicy for RemoveAfter {
    fn remove(&self, outage: &Outage) -> Vec<NodeId> {
        if !outage.is_majority() {
            return Vec::new();
        }
        // The reachable member with the lowest id acts. If it does not, the next one does a little later.
        let rank = u32::try_from(outage.rank).unwrap_or(u32::MAX);
        let after = self.after.max(outage.settled).saturating_add(TURN.saturating_mul(rank));
        let is_due = |absent: &&Absent| absent.since >= after && !absent.has_stopped;
        let mut due: Vec<_> = outage.down.iter().filter(is_due).collect();
        due.sort_by(|a, b| b.since.cmp(&a.since).then_with(|| a.id.cmp(&b.id)));
        let left = self.max_per_hour.saturating_sub(outage.removed);
        due.into_iter().take(left).map(|absent| absent.id.clone()).collect()
    }
}

/// How long the next in rank waits for the one before. A tombstone spreads in a second.
const TURN: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests {
    use super::*;

    fn outage(members: usize, down: &[(&str, u64)]) -> Outage {
        let absent = |(id, since): &(&str, u64)| Absent {
            id: NodeId::new(*id).unwrap(),
            since: Duration::from_secs(*since),
            has_stopped: false,
        };
        let down: Vec<_> = down.iter().map(absent).collect();
        let (reachable, settled) = (members - down.len(), Duration::from_secs(25));
        Outage { members, reachable, down, rank: 0, removed: 0, settled }
    }

    fn policy() -> RemoveAfter {
        RemoveAfter { after: Duration::from_secs(600), max_per_hour: 2 }
    }

    fn removed(outage: &Outage) -> Vec<String> {
        policy().remove(outage).iter().map(ToString::to_string).collect()
    }

    #[test]
    fn only_who_was_down_long_enough_is_removed() {
        assert_eq!(removed(&outage(5, &[("x", 599), ("y", 600)])), ["y"]);
    }

    #[test]
    fn who_said_goodbye_stays() {
        let mut outage = outage(5, &[("x", 9_999), ("y", 9_999)]);
        outage.down[0].has_stopped = true;
        assert_eq!(removed(&outage), ["y"]);
    }

    #[test]
    fn nobody_is_removed_before_all_who_are_away_are_known() {
        let hasty = RemoveAfter { after: Duration::ZERO, max_per_hour: 9 };
        assert!(hasty.remove(&outage(5, &[("x", 24)])).is_empty());
        assert_eq!(hasty.remove(&outage(5, &[("x", 25)])).len(), 1);
    }

    #[test]
    fn half_of_a_ring_is_no_majority() {
        assert!(removed(&outage(4, &[("x", 9_999), ("y", 9_999)])).is_empty());
        assert_eq!(removed(&outage(5, &[("x", 9_999), ("y", 9_999)])).len(), 2);
    }

    #[test]
    fn those_longest_down_go_first_and_the_rest_waits_for_its_hour() {
        let mut outage = outage(9, &[("x", 700), ("y", 900), ("z", 800)]);
        assert_eq!(removed(&outage), ["y", "z"]);
        outage.removed = 1;
        assert_eq!(removed(&outage), ["y"]);
        outage.removed = 2;
        assert!(removed(&outage).is_empty());
    }

    #[test]
    fn one_acts_and_the_next_waits_its_turn() {
        let mut outage = outage(5, &[("x", 604)]);
        outage.rank = 1;
        assert!(removed(&outage).is_empty());
        outage.down[0].since = Duration::from_secs(605);
        assert_eq!(removed(&outage), ["x"]);
    }
}
