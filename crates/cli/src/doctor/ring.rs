//! Checks of the ring: agreement, replicas and zones.

use std::collections::{BTreeMap, BTreeSet};

use clusterluck::hashring::{HashRing, NodeSpec, WEIGHT_DEFAULT};

use super::{Found, Surveys, each};
use crate::render::text::{counted, listed};
use crate::survey::Reported;

/// A member that reports another ring was removed, or is a different node with the same id.
pub(super) fn other_ring(Surveys { now, .. }: Surveys<'_>) -> Vec<Found> {
    let found = now.said().filter_map(|(id, said)| {
        let says = match said.report.ring.as_deref() {
            Some(ring) if ring == now.ring => return None,
            Some(ring) => format!("{id} is in ring `{ring}`, not in `{}`", now.ring),
            None => format!("{id} is in no ring"),
        };
        let advice =
            "check its log; run `clusterluck leave` on it if it is in another ring, then `clusterluck join` this one".to_owned();
        Some(Found { about: vec![id.to_owned()], says, advice, ..Found::default() })
    });
    found.collect()
}

/// Some know members that others do not.
pub(super) fn views_differ(surveys: Surveys<'_>) -> Vec<Found> {
    let said = in_ring(surveys);
    let all: BTreeSet<&str> = said.iter().flat_map(|(_, said)| said.ids()).collect();
    let missing = said.iter().filter_map(|(id, said)| {
        let missing: Vec<&str> = all.difference(&said.ids()).copied().collect();
        Some((*id, missing)).filter(|(_, missing)| !missing.is_empty())
    });
    let missing: Vec<_> = missing.collect();
    if missing.is_empty() {
        return Vec::new();
    }
    let about: Vec<String> = missing.iter().map(|(id, _)| (*id).to_owned()).collect();
    vec![Found {
        pieces: each(&about),
        about,
        says: "members disagree on the membership".to_owned(),
        evidence: missing.iter().map(|(id, missing)| format!("{id} lacks {}", listed(missing))).collect(),
        advice: "gossip normally converges in seconds: check connectivity and the logs".to_owned(),
    }]
}

/// All know the same members, and place keys differently.
pub(super) fn keys_differ(surveys: Surveys<'_>) -> Vec<Found> {
    let mut rings: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (id, said) in in_ring(surveys) {
        rings.entry(said.fingerprint.get(..8).unwrap_or_default()).or_default().push(id);
    }
    if rings.len() < 2 || !views_differ(surveys).is_empty() {
        return Vec::new();
    }
    let about: Vec<String> = in_ring(surveys).iter().map(|(id, _)| (*id).to_owned()).collect();
    vec![Found {
        pieces: each(&about),
        about,
        says: "members disagree on the placement of keys".to_owned(),
        evidence: rings.iter().map(|(ring, ids)| format!("{ring}: {}", listed(ids))).collect(),
        advice: "gossip normally converges in seconds: check connectivity and the logs".to_owned(),
    }]
}

/// A member has conflicting concurrent changes.
pub(super) fn conflict(Surveys { now, .. }: Surveys<'_>) -> Vec<Found> {
    if now.said().all(|(_, said)| said.metric("ring_conflicts") == 0.0) {
        return Vec::new();
    }
    let events = now.said().flat_map(|(_, said)| said.events());
    let conflicts = events.filter(|(_, event)| event.event == "conflict");
    let of: BTreeSet<&str> = conflicts.filter_map(|(_, event)| event.node.as_deref()).collect();
    let of: Vec<&str> = of.into_iter().collect();
    let about: Vec<String> = of.iter().map(|id| (*id).to_owned()).collect();
    let first = of.first().copied().unwrap_or("<id>");
    let of = if of.is_empty() { String::new() } else { format!(" of {}", listed(&of)) };
    vec![Found {
        pieces: each(&about),
        about,
        says: format!("two changes{of} were made at the same time, and one was chosen"),
        evidence: Vec::new(),
        advice: format!("set the intended value: clusterluck update {first} -w <weight>"),
    }]
}

/// The weights were meant as ratios, such as 1, 1 and 2. One light member among heavy ones is taken as intended.
pub(super) fn few_points(Surveys { now, .. }: Surveys<'_>) -> Vec<Found> {
    let weights = now.members.keys().filter_map(|id| Some((id, now.views(id).next()?.1.weight)));
    let owners: BTreeMap<&String, u32> = weights.filter(|(_, weight)| *weight > 0).collect();
    let Some((id, weight)) = owners.iter().max_by_key(|(_, weight)| **weight) else { return Vec::new() };
    let heaviest = HashRing::builder().nodes([NodeSpec::new(id.as_str()).weight(*weight)]).build();
    let has_few = heaviest.is_ok_and(|ring| ring.check_points().is_err());
    if owners.len() < 2 || !has_few {
        return Vec::new();
    }
    vec![Found {
        about: owners.keys().map(ToString::to_string).collect(),
        says: format!(
            "keys are spread unevenly: a weight is a number of points, and the largest is {weight}"
        ),
        advice: format!(
            "multiply each weight by {WEIGHT_DEFAULT}, which moves keys: clusterluck update {id} -w {}",
            weight * WEIGHT_DEFAULT
        ),
        ..Found::default()
    }]
}

/// Tombstones cannot be collected until all members have acknowledged them.
pub(super) fn tombstones_held(Surveys { now, .. }: Surveys<'_>) -> Vec<Found> {
    let overdue = now.said().map(|(_, said)| said.metric("gossip_tombstones_overdue")).fold(0.0, f64::max);
    if overdue == 0.0 {
        return Vec::new();
    }
    let held = now.said().flat_map(|(_, said)| said.samples("gossip_tombstones_blocked_by"));
    let by: BTreeSet<&str> = held.filter_map(|(labels, _)| labels.first().copied()).collect();
    let by: Vec<&str> = by.into_iter().collect();
    let about: Vec<String> = by.iter().map(|id| (*id).to_owned()).collect();
    vec![Found {
        pieces: each(&about),
        about,
        says: format!("{overdue} tombstones of removed nodes cannot be collected"),
        evidence: vec![format!("the removals have not been acknowledged by {}", listed(&by))],
        advice: "check whether they are down or their disks reject writes; remove those that are gone"
            .to_owned(),
    }]
}

/// The loss of the zone would lose every replica of every key.
pub(super) fn one_zone(Surveys { now, .. }: Surveys<'_>) -> Vec<Found> {
    let zones: Option<BTreeSet<&str>> =
        now.members.keys().map(|id| now.views(id).find_map(|(_, seen)| seen.zone.as_deref())).collect();
    match zones.into_iter().flatten().collect::<Vec<_>>()[..] {
        [zone] if now.members.len() > 1 => vec![Found {
            says: format!("all members are in zone `{zone}`, and so are all replicas of each key"),
            advice: "start members in another zone: --zone".to_owned(),
            ..Found::default()
        }],
        _ => Vec::new(),
    }
}

/// A key has an owner and two more replicas, if there are enough members.
pub(super) fn few_members(Surveys { now, .. }: Surveys<'_>) -> Vec<Found> {
    let members = now.members.len();
    if members >= REPLICAS {
        return Vec::new();
    }
    vec![Found {
        says: format!(
            "the ring has {}: no key can have more replicas than that",
            counted(members as u64, "member")
        ),
        advice: format!("add members: {REPLICAS} are needed for the default replication factor"),
        ..Found::default()
    }]
}

/// Members that run a release before [`OLDEST_RELEASE`]. Their handshake does not name it, so no node can refuse them.
pub(super) fn old_release(Surveys { now, .. }: Surveys<'_>) -> Vec<Found> {
    let (mut about, mut evidence) = (Vec::new(), Vec::new());
    for (id, member) in &now.members {
        let release = member.said.as_ref().map(|said| said.report.release.as_str());
        evidence.push(match release {
            None if member.has_rejected => format!("{id} does not know the query of `doctor`"),
            // Releases up to 0.1.2 all have this number.
            Some("0.1.0") => format!("{id} runs 0.1.2 or earlier"),
            Some(release) if numbers(release).is_some_and(|numbers| numbers < OLDEST_RELEASE) => {
                format!("{id} runs {release}")
            }
            _ => continue,
        });
        about.push(id.clone());
    }
    if about.is_empty() {
        return Vec::new();
    }
    let verb = if about.len() == 1 { "runs" } else { "run" };
    let ids: Vec<&str> = about.iter().map(String::as_str).collect();
    let says = format!("{} {verb} a release before 0.1.6, which cannot work beside this one", listed(&ids));
    vec![Found { pieces: each(&about), about, says, evidence, advice: UPGRADE.to_owned() }]
}

/// The three numbers of a release such as `0.1.3+796a545`.
fn numbers(release: &str) -> Option<[u64; 3]> {
    let mut numbers = release.split(['.', '+', '-']).map(|number| number.parse().ok());
    Some([numbers.next()??, numbers.next()??, numbers.next()??])
}

/// This is normal during a rolling upgrade.
pub(super) fn releases(Surveys { now, .. }: Surveys<'_>) -> Vec<Found> {
    let mut releases: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (id, said) in now.said() {
        releases.entry(&said.report.release).or_default().push(id);
    }
    if releases.len() < 2 {
        return Vec::new();
    }
    vec![Found {
        says: "members run different releases".to_owned(),
        evidence: releases.iter().map(|(release, ids)| format!("{release}: {}", listed(ids))).collect(),
        advice: "upgrade the older members".to_owned(),
        ..Found::default()
    }]
}

/// Members run one kind with different builds of the user's program. This is normal during a deploy.
pub(super) fn builds(Surveys { now, .. }: Surveys<'_>) -> Vec<Found> {
    let mut kinds: BTreeMap<&str, BTreeMap<&str, Vec<&str>>> = BTreeMap::new();
    for (id, said) in now.said() {
        for (labels, _) in said.samples("durable_build") {
            if let [kind, build] = labels[..] {
                kinds.entry(kind).or_default().entry(build).or_default().push(id);
            }
        }
    }
    kinds.retain(|_, builds| builds.len() > 1);
    if kinds.is_empty() {
        return Vec::new();
    }
    // The kinds of one program have the same lines.
    let evidence: BTreeSet<String> =
        kinds.values().flatten().map(|(build, ids)| format!("{build}: {}", listed(ids))).collect();
    vec![Found {
        says: format!("members run different builds of {}", listed(&Vec::from_iter(kinds.into_keys()))),
        evidence: evidence.into_iter().collect(),
        advice: "finish the deploy, or roll it back".to_owned(),
        ..Found::default()
    }]
}

/// The members that are in the ring, with their reports.
fn in_ring(surveys: Surveys<'_>) -> Vec<(&str, &Reported)> {
    let Surveys { now, .. } = surveys;
    now.said().filter(|(_, said)| said.report.ring.as_deref() == Some(&now.ring)).collect()
}

/// As `inspect` counts them.
const REPLICAS: usize = 3;

/// The oldest release that works beside this one.
const OLDEST_RELEASE: [u64; 3] = [0, 1, 6];
const UPGRADE: &str = "upgrade one release at a time, or stop all nodes and start them with the new release: \
                       see \"From a release before 0.1.6\" on the guide's page Upgrading (docs/pages/upgrading.md)";
