//! Checks of liveness and connectivity.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use clusterluck::netkernel::HandshakeError;

use super::{Found, Surveys};
use crate::render::text::{listed, span};
use crate::survey::{Reported, Survey, Surveyed};

/// A member that others consider alive does not answer. Its process hangs, or only they have a route to it.
pub(super) fn silent(Surveys { now, .. }: Surveys<'_>) -> Vec<Found> {
    let found = away(now).filter_map(|(id, member)| {
        let alive: Vec<&str> = now
            .views(id)
            .filter(|(_, seen)| seen.liveness != "down" && (seen.status == "member" || seen.connected))
            .map(|(of, _)| of)
            .collect();
        (!alive.is_empty()).then(|| Found {
            about: vec![id.clone()],
            says: format!("{id} does not answer"),
            evidence: vec![format!("it is considered alive by {}", listed(&alive))],
            advice: format!("check whether its process hangs, and whether {} is reachable", member.address()),
            ..Found::default()
        })
    });
    found.collect()
}

/// It was silent some seconds ago. One stall need not be a fault, but it shows where a silence has moved from.
pub(super) fn was_silent(Surveys { now, before }: Surveys<'_>) -> Vec<Found> {
    let earlier = before.map_or_default(|before| silent(Surveys { now: before, before: None }));
    let ids = earlier.into_iter().flat_map(|found| found.about).filter(|id| now.on(id).is_some());
    let found = ids.map(|id| Found {
        says: format!("{id} did not answer some seconds ago, and answers now"),
        about: vec![id],
        advice: "check its load, and whether a handler or a step blocks its thread".to_owned(),
        ..Found::default()
    });
    found.collect()
}

/// It does not answer, and no other check says why. Usually it is restarting, or was just inserted.
pub(super) fn absent(surveys: Surveys<'_>) -> Vec<Found> {
    let explained = [silent(surveys), down(surveys), joining_long(surveys), draining_long(surveys)].concat();
    let others = away(surveys.now).filter(|(id, _)| !explained.iter().any(|found| found.about.contains(id)));
    let found = others.map(|(id, member)| Found {
        about: vec![id.clone()],
        says: format!("{id} has stopped or has yet to start, and was not checked"),
        evidence: reasons(surveys.now, id),
        advice: format!("start it at {}, and stop no other member until then", member.address()),
        ..Found::default()
    });
    found.collect()
}

/// A graceful stop is no fault, unless the checks then miss most of the cluster.
pub(super) fn most_absent(Surveys { now, .. }: Surveys<'_>) -> Vec<Found> {
    let mut stopped = now.silent();
    stopped.retain(|id| now.views(id).any(|(_, seen)| seen.status == "draining"));
    if stopped.len() <= now.said().count() {
        return Vec::new();
    }
    vec![Found {
        about: stopped.iter().map(|id| (*id).to_owned()).collect(),
        says: format!("more members have stopped than answer: {}", listed(&stopped)),
        advice: "start them, or remove those that are permanently lost".to_owned(),
        ..Found::default()
    }]
}

/// All responding members consider it down, and it did not stop gracefully.
pub(super) fn down(Surveys { now, .. }: Surveys<'_>) -> Vec<Found> {
    let found = away(now).filter_map(|(id, member)| {
        let mut views = now.views(id).peekable();
        views.peek()?;
        let is_down = views.all(|(_, seen)| seen.liveness == "down" && seen.status == "member");
        is_down.then(|| Found {
            about: vec![id.clone()],
            says: match now.last("member_down", id) {
                Some(ago) => format!("{id} has been down for {}", span(ago)),
                None => format!("{id} is down"),
            },
            evidence: reasons(now, id),
            // A hung process still holds its port and its data directory.
            advice: format!(
                "make sure that its process has exited, and restart it at {}; if it is permanently lost: clusterluck remove {id}",
                member.address()
            ),
            ..Found::default()
        })
    });
    found.collect()
}

/// It is running, but has a different cookie from the members that dial it.
pub(super) fn other_cookie(Surveys { now, .. }: Surveys<'_>) -> Vec<Found> {
    let found = now.members.iter().filter_map(|(id, member)| {
        let refused = refused_by(now, id);
        (member.said.is_none() && !refused.is_empty()).then(|| Found {
            about: vec![id.clone()],
            says: format!("{id} has a different cookie from {}", listed(&refused)),
            evidence: reasons(now, id),
            advice: format!("give it the cluster's cookie, and restart it at {}", member.address()),
            ..Found::default()
        })
    });
    found.collect()
}

/// The members whose cookie another member rejects.
fn refused_by<'a>(now: &'a Survey, id: &str) -> Vec<&'a str> {
    let refusal = HandshakeError::Authentication.to_string();
    let is_refused = |said: &Reported| said.failure(id).is_some_and(|reason| reason.contains(&refusal));
    now.said().filter(|(_, said)| is_refused(said)).map(|(of, _)| of).collect()
}

/// Members that do not answer, regardless of their cookie.
fn away(now: &Survey) -> impl Iterator<Item = (&String, &Surveyed)> {
    let unanswered = now.members.iter().filter(|(_, member)| member.said.is_none() && !member.has_rejected);
    unanswered.filter(move |(id, _)| refused_by(now, id).is_empty())
}

/// Responding members that have no link to each other. A partition is reported once, for both sides.
pub(super) fn no_route(Surveys { now, .. }: Surveys<'_>) -> Vec<Found> {
    let mut apart: MissingLinks<'_> = BTreeMap::new();
    for (one, of_one) in now.said() {
        for (other, of_other) in now.said().filter(|(other, _)| *other != one) {
            if (of_one.reaches(other), of_other.reaches(one)) == (Some(false), Some(false)) {
                apart.entry(one).or_default().insert(other);
            }
        }
    }
    let mut found = Vec::new();
    while let Some((these, those)) = largest_gap(&apart) {
        for (side, others) in [(&these, &those), (&those, &these)] {
            for id in side {
                if let Some(left) = apart.get_mut(id) {
                    left.retain(|id| !others.contains(id));
                }
            }
        }
        apart.retain(|_, left| !left.is_empty());
        found.push(gap(now, &these, &those));
    }
    found
}

/// The members that each lacks a link to.
type MissingLinks<'a> = BTreeMap<&'a str, BTreeSet<&'a str>>;

/// Two sides without any link between them: those with the most pairs, the smaller side first.
fn largest_gap<'a>(apart: &MissingLinks<'a>) -> Option<(BTreeSet<&'a str>, BTreeSet<&'a str>)> {
    let mut sides: BTreeMap<&BTreeSet<&str>, BTreeSet<&'a str>> = BTreeMap::new();
    for (one, others) in apart {
        sides.entry(others).or_default().insert(one);
    }
    let size = |(those, these): &(&BTreeSet<&str>, BTreeSet<&'a str>)| {
        (those.len() * these.len(), Reverse(these.len()), Reverse(these.first().copied()))
    };
    let (_, these) = sides.into_iter().max_by_key(size)?;
    let those = apart[these.first()?].clone();
    Some((these, those))
}

fn gap(now: &Survey, these: &BTreeSet<&str>, those: &BTreeSet<&str>) -> Found {
    let reaches =
        |said: &Reported, side: &BTreeSet<&str>| side.iter().any(|id| said.reaches(id) == Some(true));
    let others = now.said().filter(|(id, _)| !these.contains(id) && !those.contains(id));
    let between: Vec<&str> =
        others.filter(|(_, said)| reaches(said, these) && reaches(said, those)).map(|(id, _)| id).collect();
    let mut evidence = Vec::new();
    if !between.is_empty() {
        evidence.push(format!("both sides are reachable from {}", listed(&between)));
    }
    let ways = these.iter().flat_map(|one| those.iter().flat_map(move |other| [(one, other), (other, one)]));
    let reasons = ways.filter_map(|(from, to)| Some(format!("{from}: {}", now.on(from)?.failure(to)?)));
    evidence.extend(reasons.take(REASONS_MAX));
    let sides: [Vec<&str>; 2] = [these, those].map(|side| side.iter().copied().collect());
    let says = match (&sides[0][..], &sides[1][..]) {
        ([one], [other]) => format!("{one} and {other} cannot reach each other; both are alive"),
        ([one], others) => format!("{one} is partitioned from {}; all are alive", listed(others)),
        (these, those) => {
            format!("{} are partitioned from {}; all are alive", listed(these), listed(those))
        }
    };
    let place = |side: &[&str]| side.first().map_or_default(|id| now.members[*id].address());
    let pairs = these.iter().flat_map(|one| those.iter().map(move |other| pair(one, other)));
    Found {
        about: sides.concat().into_iter().map(str::to_owned).collect(),
        pieces: pairs.collect(),
        says,
        evidence,
        advice: format!(
            "check connectivity between {} and {} in both directions",
            place(&sides[0]),
            place(&sides[1])
        ),
    }
}

/// An unordered pair of members.
fn pair(one: &str, other: &str) -> Vec<String> {
    vec![one.min(other).to_owned(), one.max(other).to_owned()]
}

/// One end has a session and the other has none, so messages are lost.
pub(super) fn one_way(Surveys { now, .. }: Surveys<'_>) -> Vec<Found> {
    let mut found = Vec::new();
    for (one, of_one) in now.said() {
        for (other, of_other) in now.said().filter(|(other, _)| *other != one) {
            if (of_one.reaches(other), of_other.reaches(one)) == (Some(true), Some(false)) {
                found.push(Found {
                    about: vec![one.to_owned(), other.to_owned()],
                    pieces: vec![pair(one, other)],
                    says: format!("{one} has a link to {other}, which has none to {one}"),
                    evidence: of_other
                        .failure(one)
                        .map(|reason| format!("{other}: {reason}"))
                        .into_iter()
                        .collect(),
                    advice: "check whether the network drops packets in one direction".to_owned(),
                });
            }
        }
    }
    found
}

/// It was inserted, and has not been heard from for a minute.
pub(super) fn joining_long(Surveys { now, .. }: Surveys<'_>) -> Vec<Found> {
    let found = away(now).filter_map(|(id, member)| {
        let is_joining = now.views(id).any(|(_, seen)| seen.status == "joining");
        let tried = now.said().filter_map(|(_, said)| said.unreachable_for(id)).max()?;
        (is_joining && tried > JOINING_MAX).then(|| Found {
            about: vec![id.clone()],
            says: format!("{id} was inserted, but has never been reachable{}", since(Some(tried))),
            evidence: reasons(now, id),
            advice: format!("start it at {}, or remove it: clusterluck remove {id}", member.address()),
            ..Found::default()
        })
    });
    found.collect()
}

/// It stopped gracefully, as for a restart, and has not returned.
pub(super) fn draining_long(Surveys { now, .. }: Surveys<'_>) -> Vec<Found> {
    let found = away(now).filter_map(|(id, member)| {
        let is_draining = now.views(id).any(|(_, seen)| seen.status == "draining");
        // A member without that event has run at least that long, or learned of the stop at startup.
        let remembered = now.last("goodbye", id);
        let away = remembered
            .or_else(|| now.said().map(|(_, said)| Duration::from_millis(said.report.uptime_ms)).max())?;
        (is_draining && away > DRAINING_MAX).then(|| Found {
            about: vec![id.clone()],
            says: format!("{id} has stopped gracefully, and has not restarted{}", since(Some(away))),
            evidence: Vec::new(),
            advice: format!(
                "start it at {}; if it is permanently lost: clusterluck remove {id}",
                member.address()
            ),
            ..Found::default()
        })
    });
    found.collect()
}

/// Why others cannot reach a member, each reason once.
fn reasons(now: &Survey, id: &str) -> Vec<String> {
    let reasons: BTreeSet<&str> = now.said().filter_map(|(_, said)| said.failure(id)).collect();
    reasons.into_iter().take(REASONS_MAX).map(str::to_owned).collect()
}

fn since(time: Option<Duration>) -> String {
    time.map_or_default(|time| format!(" for {}", span(time)))
}

/// Enough to show their common cause.
const REASONS_MAX: usize = 4;
/// An inserted node is heard from within seconds of its start.
const JOINING_MAX: Duration = Duration::from_secs(60);
/// Longer than it takes to restart a node, or its machine.
const DRAINING_MAX: Duration = Duration::from_secs(600);
