//! A plan's effect on the members' data: how much moves, and the risks.

use std::collections::BTreeMap;

use anyhow::{Result, anyhow};
use clusterluck::control::{self, Dataset, Departure, MemberInfo, Recipient, Replication, Risk, RiskKind};
use clusterluck::hashring::{HashRing, Placement};

use super::plan::Step;
use crate::client::Session;
use crate::commands::ok_to_stop::CENSUS_WITHIN;
use crate::render::json::{document, each};
use crate::render::text::{count, listed, printable};
use crate::survey::all;

/// How much data a plan moves. It is an estimate: keys are assumed to be spread evenly over the ring.
pub(crate) struct Moves {
    /// Keys and bytes that are copied, by dataset.
    moved: BTreeMap<String, [u64; 2]>,
    /// Members that have not reported their data.
    unknown: Vec<String>,
}

impl Moves {
    pub(super) async fn of(
        session: &Session,
        members: &[MemberInfo],
        [before, after]: [&HashRing<String>; 2],
    ) -> Result<Self> {
        let asked = members.iter().filter(|member| member.status != "joining").map(|member| async {
            let id = member.node.id.clone();
            let status = session.ask_on(Some(Recipient::Node(id.clone())), &control::Status {});
            (id, if member.connected { status.await.ok() } else { None })
        });
        let (mut stored, mut unknown) = (BTreeMap::<_, [u64; 2]>::new(), Vec::new());
        for (id, status) in all(asked).await {
            let Some(status) = status else {
                unknown.push(id);
                continue;
            };
            for dataset in status.datasets {
                let replicas = match dataset.replication {
                    Replication::Ring { replicas } if replicas > 0 => replicas as usize,
                    Replication::Single => 1,
                    Replication::Shards => dataset.replica_sets.first().map_or(1, |set| set.nodes.len()),
                    _ => continue,
                };
                let [keys, bytes] = stored.entry((dataset.subject, replicas)).or_default();
                (*keys, *bytes) = (*keys + dataset.keys, *bytes + dataset.bytes);
            }
        }
        let mut moved = BTreeMap::new();
        for ((subject, replicas), amounts) in stored {
            let ratio = new_replicas(before, after, replicas)?;
            moved.insert(subject, amounts.map(|amount| (amount as f64 * ratio).round() as u64));
        }
        Ok(Self { moved, unknown })
    }

    pub(super) fn text(&self) -> String {
        let line = |(subject, &[keys, bytes]): (&String, &[u64; 2])| {
            let size = if bytes == 0 { String::new() } else { format!(", {:.1} MB", bytes as f64 / 1e6) };
            format!("{}: about {} keys are copied to other members{size}\n", printable(subject), count(keys))
        };
        let mut text: String = self.moved.iter().map(line).collect();
        if !self.unknown.is_empty() {
            let unknown: Vec<&str> = self.unknown.iter().map(String::as_str).collect();
            text += &format!("not counted, because these members did not answer: {}\n", listed(&unknown));
        }
        text
    }
}

document! {
    struct MovesDocument(moves: Moves, risks: Vec<String>) {
        /// Estimates of the data copied to other members.
        moved: Vec<Moved> = each(moves.moved, |(subject, [keys, bytes])| Moved { subject, keys, bytes }),
        /// Members that have not reported their data.
        unknown: Vec<String>,
        /// The risks for which `ring commit` would reject the plan now; checked only if the plan just removes members.
        risks: Vec<String> = risks,
    }

    struct Moved { subject: String, keys: u64, bytes: u64 }
}

/// The replicas that a change creates, as a fraction of those that exist.
fn new_replicas(before: &HashRing<String>, after: &HashRing<String>, replicas: usize) -> Result<f64> {
    let moves =
        before.diff_replicas(after, &Placement::spread(replicas)).map_err(|error| anyhow!("{error}"))?;
    let created = moves
        .iter()
        .fold(0.0, |sum, moved| sum + moved.range.share().as_f64() * moved.gaining().count() as f64);
    let owners = before.members().filter(|member| member.weight > 0).count();
    Ok(created / replicas.min(owners).max(1) as f64)
}

/// Why the live members that these steps remove cannot all be drained. The removal of any other member is checked individually.
pub(super) async fn risks(session: &Session, steps: &[Step]) -> Result<Vec<Risk>> {
    let removed =
        steps.iter().filter_map(|step| if let Step::Remove { id } = step { Some(id.clone()) } else { None });
    let question = control::Risks { ids: removed.collect(), departure: Departure::Leave };
    let mut risks = session.ask_on_within(None, &question, CENSUS_WITHIN).await?;
    let unknown = risks.iter().filter(|risk| risk.kind == RiskKind::Unknown).count();
    // Absent members may only be stopped. Together they must not be the quorum of a key.
    if unknown > 0 {
        let members = session.ask(&control::Members {}).await?;
        let asked = members
            .iter()
            .filter(|member| member.connected)
            .map(|member| write_quorum(session, &member.node.id));
        if all(asked).await.into_iter().flatten().all(|quorum| unknown < quorum) {
            risks.retain(|risk| risk.kind != RiskKind::Unknown);
        }
    }
    Ok(risks)
}

/// The [`risks`] of a plan, in words. None for a plan that adds members or weight, which may avert them.
pub(super) async fn planned_risks(session: &Session, steps: &[Step]) -> Vec<String> {
    if !steps.iter().all(|step| matches!(step, Step::Remove { .. })) {
        return Vec::new();
    }
    // A plan changes nothing, so it is shown even if this cannot be determined.
    risks(session, steps).await.iter().flatten().map(ToString::to_string).collect()
}

/// The fewest replicas that acknowledge a write of a member's data. `None` if it keeps none, or does not answer.
async fn write_quorum(session: &Session, id: &str) -> Option<usize> {
    let status = session.ask_on(Some(Recipient::Node(id.to_owned())), &control::Status {}).await.ok()?;
    status.datasets.iter().map(Dataset::write_quorum).min()
}

#[cfg(test)]
mod tests {
    use clusterluck::hashring::NodeSpec;

    use super::*;

    fn ring(ids: &str) -> HashRing<String> {
        HashRing::builder().nodes(ids.chars().map(|id| NodeSpec::new(id.to_string()))).build().unwrap()
    }

    #[test]
    fn a_change_creates_as_many_replicas_as_its_members_gain() {
        for (before, after, replicas, expected) in
            [("abcdef", "abc", 3, 0.5), ("abc", "ab", 3, 0.0), ("a", "abc", 3, 2.0), ("abc", "abcd", 1, 0.25)]
        {
            let ratio = new_replicas(&ring(before), &ring(after), replicas).unwrap();
            assert!((ratio - expected).abs() < 0.05, "{before} to {after}: {ratio}");
        }
    }
}
