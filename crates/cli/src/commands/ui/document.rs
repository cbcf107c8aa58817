//! The page's state as one document: a pure function of the members' reports.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use clusterluck::control::{Dataset, ReplicaState};
use clusterluck::hashring::{HashRing, Token};
use serde_json::{Value, json};

use crate::clock::time_of_day;
use crate::commands::doctor::FindingDocument;
use crate::doctor::Rounds;
use crate::placement;
use crate::render::json::each;
use crate::survey::{Reported, Survey};

/// The document. `age` is how long the page has been served: rates come from two documents.
pub(super) fn picture(rounds: &Rounds, age: Duration, read_only: bool) -> Value {
    let (survey, findings) = (rounds.now(), rounds.findings());
    let fingerprint = survey.on(&survey.by).map_or("", |said| said.fingerprint.as_str());
    let ring = survey.on(&survey.by).and_then(|said| placement::ring(said.members.values(), fingerprint));
    let rings: BTreeSet<&str> = survey.said().map(|(_, said)| said.fingerprint.as_str()).collect();
    json!({
        "ring": survey.ring,
        "asked": survey.by,
        "read_only": read_only,
        "at_ms": millis(age),
        "next_ms": millis(pause(survey)),
        "fingerprint": fingerprint.get(..8),
        "alike": rings.len() == 1,
        "findings": each(&findings, FindingDocument::new),
        "suspected": each(rounds.suspected().iter(), FindingDocument::new),
        "passed": rounds.passed().len(),
        "silent": survey.silent(),
        "members": members(survey, ring.as_ref()),
        "parts": ring.map_or_default(|ring| parts(survey, &ring)),
        "sent": survey.members.values().map(|member| sent(survey, member.said.as_ref())).collect::<Value>(),
        "servers": survey.said().flat_map(|(id, said)| servers(id, said)).collect::<Value>(),
        "data": data(survey),
        "events": events(survey),
    })
}

/// The interval until the next poll. The forwarding member's load grows with the number of members. Each member also
/// checks all of its keyed servers for findings.
fn pause(survey: &Survey) -> Duration {
    let keys = survey.said().map(|(_, said)| said.metric("keyed_active")).fold(0.0, f64::max);
    let for_keys = PAUSE_A_KEY.mul_f64(keys.clamp(0.0, KEYS_MAX));
    PAUSE + PAUSE_A_MEMBER * u32::try_from(survey.members.len()).unwrap_or(u32::MAX) + for_keys
}

fn members(survey: &Survey, ring: Option<&HashRing<String>>) -> Value {
    let shares: BTreeMap<&str, f64> = ring
        .iter()
        .flat_map(|ring| ring.ownerships())
        .map(|(id, share)| (id.as_str(), share.as_f64()))
        .collect();
    let members = survey.members.iter().map(|(id, member)| {
        let seen = survey.on(&survey.by).and_then(|said| said.members.get(id));
        json!({
            "id": id,
            "address": member.address(),
            "zone": seen.and_then(|seen| seen.zone.as_ref()),
            "status": seen.map(|seen| &seen.status),
            "liveness": seen.map(|seen| &seen.liveness),
            "weight": seen.map_or(0, |seen| seen.weight),
            "share": shares.get(id.as_str()).copied().unwrap_or_default(),
            "uptime_ms": member.said.as_ref().map(|said| said.report.uptime_ms),
        })
    });
    members.collect()
}

/// The owner of each of many equal parts of the ring, as member indices. The resolution suits a screen, regardless of the
/// number of points.
fn parts(survey: &Survey, ring: &HashRing<String>) -> Vec<usize> {
    let place: BTreeMap<&str, usize> =
        survey.members.keys().enumerate().map(|(at, id)| (id.as_str(), at)).collect();
    let width = u64::MAX / PARTS;
    let owners = (0..PARTS).map(|part| ring.owner_at(Token::new(part * width + width / 2)));
    owners.filter_map(|owner| place.get(owner?.as_str()).copied()).collect()
}

/// The messages that a member has sent to each peer, with `null` for a missing link. It is `null` as a whole if the member
/// does not answer.
fn sent(survey: &Survey, said: Option<&Reported>) -> Option<Vec<Option<u64>>> {
    let links: BTreeMap<&str, u64> = said?
        .report
        .links
        .iter()
        .filter(|link| link.connected)
        .map(|link| (link.id.as_str(), link.sent))
        .collect();
    Some(survey.members.keys().map(|id| links.get(id.as_str()).copied()).collect())
}

fn servers(on: &str, said: &Reported) -> Vec<Value> {
    let handled: BTreeMap<_, _> = said.samples("server_messages_handled").collect();
    let servers = said.samples("server_mailbox_messages").map(|(labels, waiting)| {
        json!({
            "name": labels.first(),
            "on": on,
            "mailbox": waiting,
            "handled": handled.get(&labels),
        })
    });
    servers.collect()
}

/// Each table, kind of keyed servers and lock service, summed over the members that have it.
fn data(survey: &Survey) -> Value {
    let mut subjects: BTreeMap<&str, Vec<(&str, &Dataset)>> = BTreeMap::new();
    for (id, said) in survey.said() {
        for dataset in &said.status.datasets {
            subjects.entry(&dataset.subject).or_default().push((id, dataset));
        }
    }
    let summary = |(subject, parts): (&str, Vec<(&str, &Dataset)>)| {
        let not_serving = parts.iter().filter(|(_, part)| part.state != ReplicaState::Serving);
        json!({
            "subject": subject,
            "kind": parts[0].1.kind,
            "nodes": parts.len(),
            "keys": parts.iter().map(|(_, part)| part.keys).sum::<u64>(),
            "not_serving": not_serving.map(|(id, _)| *id).collect::<Value>(),
        })
    };
    subjects.into_iter().map(summary).collect()
}

/// The latest events of all members, newest first.
fn events(survey: &Survey) -> Value {
    let events = survey.said().flat_map(|(on, said)| said.events().map(move |(age, event)| (age, on, event)));
    let mut events: Vec<_> = events.collect();
    events.sort_by_key(|(age, ..)| *age);
    let events = events.into_iter().take(EVENTS_MAX).map(|(age, on, event)| {
        json!({
            "at": time_of_day(age),
            "on": on,
            "event": event.event,
            "node": event.node,
            "details": event.details,
        })
    });
    events.collect()
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// A circle on a screen is not much longer than this, in pixels.
const PARTS: u64 = 1_440;
const EVENTS_MAX: usize = 100;
const PAUSE: Duration = Duration::from_secs(2);
const PAUSE_A_MEMBER: Duration = Duration::from_millis(100);
const PAUSE_A_KEY: Duration = Duration::from_micros(100);
/// At this number, most keys are idle, and cost nothing.
const KEYS_MAX: f64 = 200_000.0;
