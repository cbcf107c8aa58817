//! Diagnoses a cluster. Each check is a pure function of all members' reports, and has a test.
//!
//! Many problems are transient, for example while gossip propagates or a node restarts. A finding therefore counts only once
//! [`Rounds`] have seen it for some seconds. A missing answer counts at once, because every other check is incomplete without it.

mod layers;
mod links;
mod load;
mod ring;
mod rounds;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

pub(crate) use rounds::{CONFIRM_AFTER, Rounds};

use crate::survey::Survey;

/// A problem of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Finding {
    pub(crate) code: &'static str,
    pub(crate) severity: Severity,
    pub(crate) found: Found,
    /// The kind and key of the durable store that it is about.
    pub(crate) key: Option<(String, String)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Severity {
    /// Something does not work.
    Fault,
    /// Everything works now, but may fail soon.
    Warning,
}

/// The result of a check.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Found {
    /// The affected members.
    pub(crate) about: Vec<String>,
    /// The parts of a problem that can spread. A partition consists of the pairs of members that cannot reach each other.
    pieces: Vec<Vec<String>>,
    /// A one-sentence summary.
    pub(crate) says: String,
    /// The observations that support it.
    pub(crate) evidence: Vec<String>,
    /// The suggested fix.
    pub(crate) advice: String,
}

/// The current survey, and the survey from some seconds before.
#[derive(Clone, Copy)]
pub(crate) struct Surveys<'a> {
    pub(crate) now: &'a Survey,
    pub(crate) before: Option<&'a Survey>,
}

struct Check {
    code: &'static str,
    severity: Severity,
    find: fn(Surveys<'_>) -> Vec<Found>,
}

impl Finding {
    /// Whether both findings describe one problem. It may have spread or changed its code, as when a silent member is
    /// declared down.
    pub(crate) fn is_same_problem(&self, other: &Self) -> bool {
        let trouble = |finding: &Self| {
            let names = RELATED_CODES.iter().find(|names| names.contains(&finding.code));
            names.map_or(finding.code, |names| names[0])
        };
        trouble(self) == trouble(other) && !self.found.pieces().is_disjoint(&other.found.pieces())
    }

    /// Whether an earlier problem goes on in this one. A member's problem may move to another, with a key or a leadership.
    fn continues(&self, earlier: &Self, current: &[Self]) -> bool {
        let may_move = self.code == earlier.code && !BROKEN_LINK.contains(&self.code);
        self.is_same_problem(earlier) || may_move && !current.iter().any(|now| now.is_same_problem(earlier))
    }

    /// Whether both have the same code and subject.
    pub(crate) fn is_like(&self, other: &Self) -> bool {
        self.code == other.code && self.found.about == other.found.about
    }
}

impl Found {
    fn pieces(&self) -> BTreeSet<&[String]> {
        match self.pieces.is_empty() {
            true => [&self.about[..]].into(),
            false => self.pieces.iter().map(Vec::as_slice).collect(),
        }
    }
}

/// One part for each of these members.
fn each(ids: &[String]) -> Vec<Vec<String>> {
    ids.iter().map(|id| vec![id.clone()]).collect()
}

/// All findings, faults first.
fn examine(surveys: Surveys<'_>) -> Vec<Finding> {
    let found = CHECKS.iter().flat_map(|&Check { code, severity, find }| {
        find(surveys).into_iter().map(move |found| Finding { code, severity, found, key: None })
    });
    let found = found.chain(layers::reported(surveys.now));
    let (faults, warnings): (Vec<_>, Vec<_>) = found.partition(|finding| finding.severity == Severity::Fault);
    [faults, warnings].concat()
}

/// The checks that found nothing.
fn passed(findings: &[Finding]) -> Vec<&'static str> {
    let codes = CHECKS.iter().map(|check| check.code).chain(layers::CODES);
    codes.filter(|code| findings.iter().all(|finding| finding.code != *code)).collect()
}

const CHECKS: &[Check] = &[
    Check { code: "silent", severity: Severity::Fault, find: links::silent },
    Check { code: "down", severity: Severity::Fault, find: links::down },
    Check { code: "other-cookie", severity: Severity::Fault, find: links::other_cookie },
    Check { code: "most-absent", severity: Severity::Fault, find: links::most_absent },
    Check { code: "no-way", severity: Severity::Fault, find: links::no_route },
    Check { code: "one-way", severity: Severity::Fault, find: links::one_way },
    Check { code: "other-ring", severity: Severity::Fault, find: ring::other_ring },
    Check { code: "views-differ", severity: Severity::Fault, find: ring::views_differ },
    Check { code: "keys-differ", severity: Severity::Fault, find: ring::keys_differ },
    Check { code: "old-release", severity: Severity::Fault, find: ring::old_release },
    Check { code: "disk", severity: Severity::Fault, find: load::disk },
    Check { code: "not-open", severity: Severity::Fault, find: layers::not_open },
    Check { code: "catching-up", severity: Severity::Warning, find: layers::catching_up },
    Check { code: "absent", severity: Severity::Warning, find: links::absent },
    Check { code: "was-silent", severity: Severity::Warning, find: links::was_silent },
    Check { code: "joining-long", severity: Severity::Warning, find: links::joining_long },
    Check { code: "draining-long", severity: Severity::Warning, find: links::draining_long },
    Check { code: "conflict", severity: Severity::Warning, find: ring::conflict },
    Check { code: "few-points", severity: Severity::Warning, find: ring::few_points },
    Check { code: "tombstones-held", severity: Severity::Warning, find: ring::tombstones_held },
    Check { code: "dropped", severity: Severity::Warning, find: load::dropped },
    Check { code: "full-mailbox", severity: Severity::Warning, find: load::full_mailbox },
    Check { code: "stuck-handler", severity: Severity::Warning, find: load::stuck_handler },
    Check { code: "one-zone", severity: Severity::Warning, find: ring::one_zone },
    Check { code: "few-members", severity: Severity::Warning, find: ring::few_members },
    Check { code: "releases", severity: Severity::Warning, find: ring::releases },
    Check { code: "builds", severity: Severity::Warning, find: ring::builds },
];

/// The codes of members that did not answer.
const UNANSWERED: &[&str] = &[
    "silent",
    "down",
    "other-cookie",
    "most-absent",
    "absent",
    "was-silent",
    "joining-long",
    "draining-long",
];
const BROKEN_LINK: &[&str] = &["no-way", "one-way"];

/// The codes that one problem may have in sequence.
const RELATED_CODES: &[&[&str]] = &[
    UNANSWERED,
    BROKEN_LINK,
    &["views-differ", "keys-differ"],
    &["damaged", "rebuilding"],
    &["disk-low", "disk-full"],
];
