//! Checks of the members' data: the findings that their layers report, and those that only a comparison reveals.

use std::collections::BTreeMap;

use clusterluck::control::{self, Dataset, NodeStatus, ReplicaState, Replication};

use super::{CHECKS, Finding, Found, Severity, Surveys};
use crate::render::text::listed;
use crate::survey::Survey;

/// The codes that only nodes report. A code of a later release is shown as `other`.
pub(super) const CODES: [&str; 59] = [
    "cannot-open",
    "opening",
    "unresponsive",
    "task-failed",
    "task-panicked",
    "unused-file",
    "too-few-members",
    "disk-full",
    "no-leader",
    "voter-absent",
    "voter-stopped",
    "tokens-restarted",
    "not-joined",
    "not-founded",
    "not-replicated",
    "split-waits",
    "two-stores",
    "restored-folder",
    "deploy-refused",
    "deploy-unchecked",
    "kind-missing",
    "reminder-failing",
    "reminder-overdue",
    "clean-up-behind",
    "full-inbox",
    "wrong-clock",
    "stalled-disk",
    "rebuilding",
    "damaged",
    "replicas-differ",
    "disk-low",
    "in-doubt",
    "store-version",
    "old-members",
    "archive-failing",
    "archive-gap",
    "read-only",
    "unreadable-state",
    "index-failing",
    "consumer-stalled",
    "stream-full",
    "locked-key",
    "orphaned-key",
    "slow-transaction",
    "workflow-paused",
    "workflow-retrying",
    "workflow-failing",
    "workflow-warning",
    "workflow-set-aside",
    "workflow-abandoned",
    "workflow-unindexed",
    "workflows-unchecked",
    "queue-stuck",
    "schedule-stuck",
    "declarations-differ",
    "no-worker",
    "task-overdue",
    "task-limited",
    "worker-failing",
];

/// The findings of all members, and those of workflows. Equal ones are merged.
pub(super) fn reported(survey: &Survey) -> Vec<Finding> {
    let mut merged: Vec<(&control::Finding, Vec<&str>)> = Vec::new();
    for (id, status) in statuses(survey) {
        for finding in &status.findings {
            match merged.iter_mut().find(|(known, _)| *known == finding) {
                Some((_, ids)) if ids.contains(&id) => {}
                Some((_, ids)) => ids.push(id),
                None => merged.push((finding, vec![id])),
            }
        }
    }
    let finding = |(finding, ids): (&control::Finding, Vec<&str>)| {
        let mut codes = CHECKS.iter().map(|check| check.code).chain(CODES);
        let place = if ids.is_empty() { String::new() } else { format!(" on {}", listed(&ids)) };
        let says = format!("{}{place} {}", finding.subject, finding.problem);
        Finding {
            code: codes.find(|code| *code == finding.code).unwrap_or("other"),
            severity: if finding.severity == control::Severity::Warning {
                Severity::Warning
            } else {
                Severity::Fault
            },
            found: found(&finding.subject, &ids, says, &finding.advice),
            key: finding.kind.clone().zip(finding.key.clone()),
        }
    };
    merged.extend(survey.workflows.iter().map(|finding| (finding, Vec::new())));
    merged.into_iter().map(finding).collect()
}

/// Members that own keys, and lack a table or a kind that others have.
pub(super) fn not_open(Surveys { now, .. }: Surveys<'_>) -> Vec<Found> {
    let mut open: BTreeMap<(&str, &str), (&Dataset, Vec<&str>)> = BTreeMap::new();
    for (id, dataset) in datasets(now) {
        if dataset.replication != Replication::Voters && dataset.state != ReplicaState::Closed {
            open.entry((&dataset.subject, &dataset.settings)).or_insert((dataset, Vec::new())).1.push(id);
        }
    }
    let lacking = |(dataset, having): (&Dataset, Vec<&str>)| {
        let Dataset { subject, settings, .. } = dataset;
        // A member that has tried and failed reports the cause itself.
        let has_failed = |status: &NodeStatus| {
            let mut findings = status.findings.iter();
            findings
                .any(|finding| finding.subject == *subject && finding.severity != control::Severity::Warning)
        };
        let owns_keys = |id: &str| now.views(id).any(|(by, member)| by == id && member.weight > 0);
        let lacks = |(id, status): &(&str, &NodeStatus)| {
            let is_closed = !status
                .datasets
                .iter()
                .any(|own| own.subject == *subject && own.state != ReplicaState::Closed);
            owns_keys(id) && status.counterpart(dataset).is_none() && !(is_closed && has_failed(status))
        };
        let ids: Vec<&str> = statuses(now).filter(lacks).map(|(id, _)| id).collect();
        let settings = if settings.is_empty() { String::new() } else { format!(" ({settings})") };
        let says = format!("{subject}{settings} is open on {}, and not on {}", listed(&having), listed(&ids));
        (!ids.is_empty()).then(|| {
            found(subject, &ids, says, "open it on every member that owns keys, with the same settings")
        })
    };
    open.into_values().filter_map(lacking).collect()
}

/// Replicas that do not count towards a quorum yet, or that a member has yet to hand off.
pub(super) fn catching_up(Surveys { now, .. }: Surveys<'_>) -> Vec<Found> {
    let mut behind: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (id, dataset) in datasets(now) {
        if dataset.state == ReplicaState::CatchingUp || dataset.keys_to_hand_off > 0 {
            behind.entry(&dataset.subject).or_default().push(id);
        }
    }
    let finding = |(subject, ids): (&str, Vec<&str>)| {
        let says = format!("{subject} is still syncing or handing off replicas on {}", listed(&ids));
        found(
            subject,
            &ids,
            says,
            "do not stop any member until this completes; if it stalls, check that the other replicas are up",
        )
    };
    behind.into_iter().map(finding).collect()
}

fn statuses(survey: &Survey) -> impl Iterator<Item = (&str, &NodeStatus)> {
    survey.said().map(|(id, said)| (id, &said.status))
}

fn datasets(survey: &Survey) -> impl Iterator<Item = (&str, &Dataset)> {
    statuses(survey).flat_map(|(id, status)| status.datasets.iter().map(move |dataset| (id, dataset)))
}

fn found(subject: &str, ids: &[&str], says: String, advice: &str) -> Found {
    Found {
        about: ids.iter().chain([&subject]).map(ToString::to_string).collect(),
        pieces: ids.iter().map(|id| vec![(*id).to_owned(), subject.to_owned()]).collect(),
        says,
        evidence: Vec::new(),
        advice: advice.to_owned(),
    }
}
