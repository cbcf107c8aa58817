//! Checks of overload: a node's disk, links and gen_servers.

use std::time::Duration;

use super::{Found, Surveys};
use crate::render::text::{count, span};
use crate::survey::{Reported, Survey};

/// The node retries each second, so a failing disk shows as a growing count.
pub(super) fn disk(surveys: Surveys<'_>) -> Vec<Found> {
    let failed = |said: &Reported| Some(said.metric("gossip_stores_failed"));
    let found = surveys.now.said().filter(|(id, _)| grows(surveys, id, failed)).map(|(id, said)| {
        let told = said.events().rfind(|(_, event)| event.event == "not_stored");
        Found {
            about: vec![id.to_owned()],
            says: format!("{id} cannot store its state, and rejects changes of the ring"),
            evidence: told.and_then(|(_, event)| event.details.get("reason").cloned()).into_iter().collect(),
            advice: "check that its disk has free space and its data directory is writable".to_owned(),
            ..Found::default()
        }
    });
    found.collect()
}

/// Messages for a peer are dropped although there is a link, so the peer is slow. Other checks report missing links.
pub(super) fn dropped(surveys: Surveys<'_>) -> Vec<Found> {
    let mut found = Vec::new();
    for (id, said) in surveys.now.said() {
        for link in said.report.links.iter().filter(|link| link.connected) {
            let dropped = |said: &Reported| {
                let same = said.report.links.iter().find(|other| other.id == link.id)?;
                Some(u32::try_from(same.dropped).map_or(f64::MAX, f64::from))
            };
            let lately = said.ages("messages_dropped", &link.id).any(|age| age < RECENTLY);
            if lately && grows(surveys, id, dropped) {
                found.push(Found {
                    about: vec![id.to_owned(), link.id.clone()],
                    says: format!("{id} drops messages for {}", link.id),
                    evidence: vec![format!(
                        "{} since the first connection, {} queued",
                        count(link.dropped),
                        count(link.queued_messages)
                    )],
                    advice: format!("check why {} is busy, or reduce its load", link.id),
                    ..Found::default()
                });
            }
        }
    }
    found
}

/// Soon casts will wait at their senders, and calls will be rejected.
pub(super) fn full_mailbox(Surveys { now, .. }: Surveys<'_>) -> Vec<Found> {
    let mut found = Vec::new();
    for (id, said) in now.said() {
        for (labels, waiting) in said.samples("server_mailbox_messages") {
            let capacity = said.samples("server_mailbox_capacity").find(|(of, _)| *of == labels);
            let Some((&server, (_, capacity))) = labels.first().zip(capacity) else { continue };
            if waiting >= NEARLY_FULL * capacity {
                found.push(Found {
                    about: vec![id.to_owned(), server.to_owned()],
                    says: format!("{server} on {id} has {waiting} of {capacity} messages waiting"),
                    evidence: busy(said, server).into_iter().collect(),
                    advice: "check what its handlers wait for, or reduce its load".to_owned(),
                    ..Found::default()
                });
            }
        }
    }
    found
}

/// Its callers have timed out by now.
pub(super) fn stuck_handler(Surveys { now, .. }: Surveys<'_>) -> Vec<Found> {
    let mut found = Vec::new();
    for (id, said) in now.said() {
        for (labels, seconds) in said.samples("server_busy_seconds") {
            let Some(&server) = labels.first().filter(|_| seconds > HANDLING_MAX.as_secs_f64()) else {
                continue;
            };
            found.push(Found {
                about: vec![id.to_owned(), server.to_owned()],
                says: format!("{server} on {id} is stuck in a handler"),
                evidence: busy(said, server).into_iter().collect(),
                advice: "move slow work to a task (`cx.spawn`), or give it a timeout".to_owned(),
                ..Found::default()
            });
        }
    }
    found
}

/// A gen_server's current handler, and its duration.
fn busy(said: &Reported, server: &str) -> Option<String> {
    said.samples("server_busy_seconds").find_map(|(labels, seconds)| match labels[..] {
        [of, message] if of == server => {
            let time = span(Duration::try_from_secs_f64(seconds).unwrap_or_default());
            Some(format!("its handler of `{message}` has run for {time}"))
        }
        _ => None,
    })
}

/// Whether a member's counter has grown since the previous survey. In the first survey, whether it is nonzero.
fn grows(surveys: Surveys<'_>, member: &str, count: impl Fn(&Reported) -> Option<f64>) -> bool {
    let of = |survey: &Survey| survey.members.get(member)?.said.as_ref().and_then(&count);
    of(surveys.now).unwrap_or_default() > surveys.before.and_then(of).unwrap_or_default()
}

const NEARLY_FULL: f64 = 0.9;
/// Most links have dropped a message at some time.
const RECENTLY: Duration = Duration::from_secs(60);
/// The default timeout of a call.
const HANDLING_MAX: Duration = Duration::from_secs(5);
