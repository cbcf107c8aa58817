//! The data that would be lost or unavailable without some members.
//!
//! A replica counts only if it has answered, is in sync, and reports the same replica set. No timeout makes a departure safe: a
//! member that does not answer does not count, and is itself never safe to stop.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use super::census::{Census, Entry, Reply};
use crate::node::commands::Run;
use crate::node::{Operated, member};
use crate::protocol::failure::Failure;
use crate::protocol::risk::{Departure, Risk, RiskKind, Risks};
use crate::protocol::status::{Dataset, ReplicaSet, ReplicaState, Replication};

impl Run for Risks {
    async fn run(self, node: &Operated) -> Result<Vec<Risk>, Failure> {
        let view = node.view()?;
        for id in &self.ids {
            member(&view, id)?;
        }
        let is_all = view.members().iter().all(|member| self.ids.iter().any(|id| id == member.id.as_str()));
        if is_all {
            let reason =
                "these are all members, so nothing would be available: name fewer, such as one at a time";
            return Err(Failure::Invalid { reason: reason.to_owned() });
        }
        Ok(risks(&Census::take(node).await, &self.ids, self.departure))
    }
}

/// The risks if these members departed.
pub(crate) fn risks(census: &Census, ids: &[String], departure: Departure) -> Vec<Risk> {
    if departure == Departure::ForcedRemove {
        let mut losses = risks(census, ids, Departure::Remove);
        losses.retain(|risk| risk.kind != RiskKind::Unknown);
        return losses;
    }
    let without = Without { census, ids: ids.iter().map(String::as_str).collect(), departure };
    let departing = || census.0.iter().filter(|(id, _)| ids.contains(id));
    let mut risks: Vec<Risk> = departing().filter_map(|(id, entry)| without.unknown(id, entry)).collect();
    risks.extend(datasets(departing()).iter().filter_map(|parts| without.risk(parts)));
    if departure == Departure::Remove && without.has_absent_member() {
        for parts in datasets(census.0.iter().filter(|(id, _)| !ids.contains(id))) {
            let is_reported = risks.iter().any(|risk| risk.subject == parts[0].1.subject);
            risks.extend(without.inferred(&parts).filter(|_| !is_reported));
        }
    }
    risks
}

/// The parts that these members have, for each dataset.
fn datasets<'a>(members: impl Iterator<Item = (&'a String, &'a Entry)>) -> Vec<Vec<(&'a str, &'a Dataset)>> {
    let mut datasets: Vec<Vec<(&str, &Dataset)>> = Vec::new();
    for (id, entry) in members {
        for dataset in entry.status().iter().flat_map(|status| &status.datasets) {
            let is_same =
                |other: &Dataset| (&other.subject, &other.settings) == (&dataset.subject, &dataset.settings);
            match datasets.iter_mut().find(|parts| is_same(parts[0].1)) {
                Some(parts) => parts.push((id, dataset)),
                None => datasets.push(vec![(id, dataset)]),
            }
        }
    }
    datasets
}

/// The cluster without some members.
struct Without<'a> {
    census: &'a Census,
    ids: BTreeSet<&'a str>,
    departure: Departure,
}

/// The parts of one dataset that some members have. It is never empty.
type Parts<'a> = [(&'a str, &'a Dataset)];

impl Without<'_> {
    fn unknown(&self, id: &str, entry: &Entry) -> Option<Risk> {
        let keeps_data = |entry: &Entry| entry.status().is_some_and(|status| !status.datasets.is_empty());
        let (message, advice) = match (&entry.reply, self.departure) {
            // The members that stay infer what a down member takes with it.
            (Reply::Status(_), _) | (Reply::Down, Departure::Remove) => return None,
            (Reply::Silent, Departure::Remove) if !self.census.0.values().any(keeps_data) => return None,
            (Reply::Silent, _) => {
                ("does not answer, so its data is not known", "retry when it answers or is down")
            }
            (Reply::Down, _) => {
                ("is down, so its data is not known", "start it, or `remove` it if it is gone")
            }
        };
        Some(risk(RiskKind::Unknown, id, 0, format!("{id} {message}"), advice))
    }

    fn risk(&self, parts: &Parts<'_>) -> Option<Risk> {
        if let Some((id, Dataset { subject, .. })) =
            parts.iter().find(|(_, part)| part.state == ReplicaState::Unknown)
        {
            let message = format!("{subject} on {id} has not reported its state");
            return Some(risk(
                RiskKind::Unknown,
                subject,
                0,
                message,
                "retry, and check the node's load and disk",
            ));
        }
        let (id, dataset) = parts[0];
        match (dataset.replication, self.departure) {
            _ if dataset.state == ReplicaState::Closed => self.closed(id, dataset),
            (Replication::Ring { replicas }, Departure::Leave) => self.no_successors(dataset, replicas),
            (Replication::Shards, Departure::Leave) => self.no_replacements(parts),
            // The drain tries, and ends only when every key has been acknowledged.
            (Replication::Single, Departure::Leave) => None,
            (Replication::Single, _) => self.single(parts),
            (Replication::Ring { .. } | Replication::Voters | Replication::Shards, _) => {
                self.quorums(parts).or_else(|| self.hand_off(parts))
            }
        }
    }

    /// A file that is not open cannot be handed over, and its contents are unknown.
    fn closed(&self, id: &str, dataset: &Dataset) -> Option<Risk> {
        let subject = &dataset.subject;
        let message = format!("{subject} is not open on {id}, so its data on {id} cannot be handed over");
        let advice = "`clusterluck doctor` names the cause and the fix";
        // A former voter keeps its file.
        let is_retired = |entry: &Entry| {
            let part = entry.status().and_then(|status| status.counterpart(dataset));
            part.is_some_and(|part| {
                (part.replication, part.state) == (Replication::Voters, ReplicaState::Serving)
                    && part.replica_sets.iter().flat_map(|set| &set.nodes).all(|voter| voter != id)
            })
        };
        let is_needed = self.departure != Departure::Stop && !self.census.0.values().any(is_retired);
        is_needed.then(|| risk(RiskKind::Loss, subject, 0, message, advice))
    }

    fn has_absent_member(&self) -> bool {
        self.census.0.iter().any(|(id, entry)| self.ids.contains(id.as_str()) && entry.status().is_none())
    }

    /// What members that do not answer may take with them, according to the parts of those that stay.
    fn inferred(&self, parts: &Parts<'_>) -> Option<Risk> {
        if parts[0].1.replication == Replication::Single {
            return None;
        }
        self.all_replicas(parts[0].1)
            .or_else(|| self.quorums(parts))
            .or_else(|| self.write_quorum(parts))
            .or_else(|| self.leaderless(parts))
    }

    /// The members that own keys and do not answer.
    fn absent_owners(&self) -> Vec<&str> {
        let absent = self.census.0.iter().filter(|(_, entry)| entry.owns_keys && entry.status().is_none());
        absent.map(|(id, _)| id.as_str()).collect()
    }

    /// Whether the members that do not answer are enough to have all replicas of some keys. No other member knows of those keys.
    fn all_replicas(&self, dataset: &Dataset) -> Option<Risk> {
        let Replication::Ring { replicas: replicas @ 1.. } = dataset.replication else { return None };
        let gone = self.absent_owners();
        let is_lost = gone.len() as u64 >= u64::from(replicas) && gone.iter().any(|id| self.ids.contains(id));
        let subject = &dataset.subject;
        let message = format!("{subject} may lose the keys whose replicas were all on {}", gone.join(", "));
        is_lost.then(|| risk(RiskKind::Loss, subject, 0, message, START_ABSENT))
    }

    /// Whether the removed members that do not answer are enough to have acknowledged a write alone.
    fn write_quorum(&self, parts: &Parts<'_>) -> Option<Risk> {
        let mut gone = self.absent_owners();
        let is_removed = |id: &&str| self.ids.contains(id);
        // Without any replica set, nothing else would notice members that are removed one at a time.
        if parts.iter().any(|(_, part)| !part.replica_sets.is_empty()) {
            gone.retain(is_removed);
        }
        let quorum = parts.iter().map(|(_, part)| part.write_quorum()).min()?;
        let subject = &parts[0].1.subject;
        let message = format!("{subject} may lose the writes that only {} had", gone.join(", "));
        (gone.len() >= quorum && gone.iter().any(is_removed))
            .then(|| risk(RiskKind::Loss, subject, 0, message, START_ABSENT))
    }

    /// A shard without a leader may have no replica on the members that answer, so they report no replica set of it.
    fn leaderless(&self, parts: &Parts<'_>) -> Option<Risk> {
        let Dataset { subject, replication: Replication::Shards, .. } = parts[0].1 else { return None };
        let findings =
            parts.iter().filter_map(|(id, _)| self.census.status(id)).flat_map(|status| &status.findings);
        let finding = findings
            .filter(|finding| finding.subject == *subject)
            .find(|finding| finding.code == "no-leader")?;
        let message = format!("{subject} may lose acknowledged writes: it {}", finding.problem);
        Some(risk(RiskKind::Loss, subject, 0, message, START_ABSENT))
    }

    /// The replica sets that would be left with too few replicas in sync.
    fn quorums(&self, parts: &Parts<'_>) -> Option<Risk> {
        let dataset = parts[0].1;
        let is_loss = self.departure == Departure::Remove && dataset.replication != Replication::Voters;
        let (mut broken, mut reasons) = (Vec::<&ReplicaSet>::new(), BTreeSet::new());
        let is_affected = |set: &&ReplicaSet| set.nodes.iter().any(|id| self.ids.contains(id.as_str()));
        for set in parts.iter().flat_map(|(_, part)| &part.replica_sets).filter(is_affected) {
            let staying = set.nodes.iter().filter(|id| !self.ids.contains(id.as_str()));
            let (in_sync, others): (Vec<_>, Vec<_>) =
                staying.map(|id| self.not_counted(id, dataset, set)).partition(Option::is_none);
            let quorum = set.nodes.len() / 2 + 1;
            // After a removal the ring picks new replicas. Those that stay need only have a member in every old quorum.
            let is_ring = matches!(dataset.replication, Replication::Ring { .. });
            let needed = if is_loss && is_ring { set.nodes.len() - quorum + 1 } else { quorum };
            if in_sync.len() >= needed {
                continue;
            }
            reasons.extend(others.into_iter().flatten());
            match broken.iter_mut().find(|known| known.nodes == set.nodes) {
                Some(known) if known.keys < set.keys => *known = set,
                Some(_) => {}
                None => broken.push(set),
            }
        }
        let (subject, keys) = (&dataset.subject, broken.iter().map(|set| set.keys).sum());
        let (kind, effect) = match dataset.replication {
            _ if broken.is_empty() => return None,
            Replication::Voters => (RiskKind::Unavailable, "would lose its quorum of voters".to_owned()),
            _ if is_loss => {
                (RiskKind::Loss, format!("may lose acknowledged writes of up to {}", counted(keys)))
            }
            _ => (RiskKind::Unavailable, format!("would lose its quorum for {}", counted(keys))),
        };
        let is_voter_gone =
            broken.iter().flat_map(|set| &set.nodes).any(|id| !self.census.0.contains_key(id));
        let advice = match (self.departure, dataset.replication) {
            (_, Replication::Voters) if is_voter_gone => MOVE_VOTE,
            (Departure::Stop, _) if reasons.is_empty() => "stop fewer members at once, or keep more replicas",
            (Departure::Stop, _) => "wait until the other replicas are up and in sync",
            (_, Replication::Voters) => MOVE_VOTE,
            _ if self.has_absent_member() => START_ABSENT,
            _ => "run `clusterluck leave` on the node, which hands its data over",
        };
        Some(risk(kind, subject, keys, format!("{subject} {effect}{}", because(reasons)), advice))
    }

    /// Why a member does not count towards the quorum of a replica set. `None` if it counts.
    fn not_counted(&self, id: &str, dataset: &Dataset, set: &ReplicaSet) -> Option<String> {
        let part = match self.part(id, dataset) {
            Ok(part) => part,
            Err(reason) => return Some(reason),
        };
        let is_syncing = part.unsynced.iter().any(|source| self.census.may_serve(source, dataset));
        let reason = match part.state {
            ReplicaState::NoLeader => "has no known leader",
            state if state != ReplicaState::Serving || is_syncing => "is catching up",
            _ if part.replica_sets.iter().all(|own| own.nodes != set.nodes) => {
                "has a different view of the ring"
            }
            _ => return None,
        };
        Some(format!("{id} {reason}"))
    }

    /// A member's part of a dataset, or the reason why that member cannot be relied on.
    fn part(&self, id: &str, dataset: &Dataset) -> Result<&Dataset, String> {
        let Some(entry) = self.census.0.get(id) else { return Err(format!("{id} is not a member")) };
        let part = match &entry.reply {
            Reply::Down => Err("is down"),
            _ if entry.is_draining => Err("is stopping or leaving"),
            Reply::Silent => Err("does not answer"),
            Reply::Status(status) => match status.counterpart(dataset) {
                None => Err("does not have it open"),
                Some(part) if part.state == ReplicaState::Failed => Err("cannot store writes"),
                Some(part) => Ok(part),
            },
        };
        part.map_err(|reason| format!("{id} {reason}"))
    }

    /// Replicas that the ring has moved away, and that their new nodes do not have yet.
    fn hand_off(&self, parts: &Parts<'_>) -> Option<Risk> {
        let (id, Dataset { subject, keys_to_hand_off: keys, .. }) =
            parts.iter().find(|(_, part)| part.keys_to_hand_off > 0)?;
        let kind = if self.departure == Departure::Stop { RiskKind::Unavailable } else { RiskKind::Loss };
        let message = format!("{id} is still handing off {} of {subject}", counted(*keys));
        Some(risk(kind, subject, *keys, message, "wait until the hand-off is complete"))
    }

    /// Detects a leave that cannot succeed, before any data moves: too few of the remaining members can take a replica.
    fn no_successors(&self, dataset: &Dataset, replicas: u32) -> Option<Risk> {
        let (able, reasons) = self.successors(dataset);
        let owners = able + reasons.len();
        let set = owners.min(usize::try_from(replicas).unwrap_or(usize::MAX));
        let Dataset { subject, keys, .. } = dataset;
        let message = format!("too few members can take over {subject}{}", because(reasons));
        (able <= set / 2).then(|| risk(RiskKind::Unavailable, subject, *keys, message, MORE_MEMBERS))
    }

    /// A shard never drops a voter without a replacement, so as many members must remain as it has voters.
    fn no_replacements(&self, parts: &Parts<'_>) -> Option<Risk> {
        let voters =
            parts.iter().flat_map(|(_, part)| &part.replica_sets).map(|set| set.nodes.len()).min()?;
        let (Dataset { subject, keys, .. }, (able, reasons)) = (parts[0].1, self.successors(parts[0].1));
        let message = format!(
            "{subject} needs {voters} members for its replicas, and {able} would be left{}",
            because(reasons)
        );
        (able < voters).then(|| risk(RiskKind::Unavailable, subject, *keys, message, MORE_MEMBERS))
    }

    /// Keys in memory move to whichever members are up, so each of these must run the kind.
    fn single(&self, parts: &Parts<'_>) -> Option<Risk> {
        let (dataset, keys) = (parts[0].1, parts.iter().map(|(_, part)| part.keys).sum());
        let subject = &dataset.subject;
        if keys == 0 {
            return None;
        }
        if self.departure == Departure::Remove {
            let message = format!("{subject} would lose the state of {}", counted(keys));
            return Some(risk(
                RiskKind::Loss,
                subject,
                keys,
                message,
                "run `clusterluck leave` on the node instead",
            ));
        }
        let (able, reasons) = self.successors(dataset);
        let is_up = |entry: &&Entry| !entry.is_draining && !matches!(entry.reply, Reply::Down);
        let up = self.owners().map(|(_, entry)| entry).filter(is_up).count();
        let message = format!("{} of {subject} could not be handed over{}", counted(keys), because(reasons));
        (able == 0 || able < up).then(|| risk(RiskKind::Loss, subject, keys, message, MORE_MEMBERS))
    }

    /// How many of the remaining owners can take over a dataset, and why each of the others cannot.
    fn successors(&self, dataset: &Dataset) -> (usize, BTreeSet<String>) {
        let reasons: BTreeSet<_> = self.owners().filter_map(|(id, _)| self.part(id, dataset).err()).collect();
        (self.owners().count() - reasons.len(), reasons)
    }

    /// The remaining members that have a weight.
    fn owners(&self) -> impl Iterator<Item = (&String, &Entry)> {
        self.census.0.iter().filter(|(id, entry)| entry.owns_keys && !self.ids.contains(id.as_str()))
    }
}

fn risk(kind: RiskKind, subject: &str, keys: u64, message: String, advice: &str) -> Risk {
    Risk { kind, subject: subject.to_owned(), keys, message, advice: advice.to_owned() }
}

fn counted(keys: u64) -> String {
    if keys == 1 { "1 key".to_owned() } else { format!("{keys} keys") }
}

fn because(reasons: BTreeSet<String>) -> String {
    let more = reasons.len().saturating_sub(REASONS_MAX);
    let mut reasons: Vec<String> = reasons.into_iter().take(REASONS_MAX).collect();
    reasons.extend((more > 0).then(|| format!("and {more} more")));
    if reasons.is_empty() { String::new() } else { format!(": {}", reasons.join(", ")) }
}

const MOVE_VOTE: &str = "move the vote first: `clusterluck locks --replace <voter> <member>`";
const START_ABSENT: &str = "start the members that are down, and wait until the replicas are in sync";
const MORE_MEMBERS: &str =
    "start the other members with the same data open, remove those that are gone, or add one";
/// A message stays one line, however large the cluster.
const REASONS_MAX: usize = 4;
