//! `why`: each member's view of one member, and that member's recent events.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::time::Duration;

use anyhow::{Result, bail};
use clap::Args;
use clusterluck::control::{MemberInfo, WatchedEvent};
use clusterluck::netkernel::NodeId;

use super::members::round_trip;
use crate::args::Options;
use crate::output::{Answer, Format};
use crate::render::json::{document, each};
use crate::render::table::{Cell, Table};
use crate::render::text::{BAD, FAINT, GOOD, STRONG, listed, liveness_style, printable, span};
use crate::survey::{Reported, Survey};

#[derive(Debug, Args)]
pub(crate) struct Why {
    /// The id of a member, or of a removed member
    id: NodeId,
}

impl Why {
    pub(crate) async fn run(self, options: &Options, format: Format) -> Result<()> {
        answer(&Survey::take(options, format).await?, self.id.as_str())?.print(format)
    }
}

fn answer(survey: &Survey, id: &str) -> Result<Answer> {
    let mut events: Vec<(Duration, &str, &WatchedEvent)> = survey
        .said()
        // The other members already report the events of their links with this member.
        .filter(|(on, _)| *on != id)
        .flat_map(|(on, said)| said.events().map(move |(age, event)| (age, on, event)))
        .filter(|(_, _, event)| event.node.as_deref() == Some(id))
        .collect();
    events.sort_by_key(|(age, ..)| *age);
    let seen = survey.said().filter(|(on, _)| *on != id).collect::<Vec<_>>();
    let mut silent = survey.silent();
    silent.retain(|other| *other != id);
    let unanswered =
        if silent.is_empty() { String::new() } else { format!("; no answer from {}", listed(&silent)) };
    if !survey.members.contains_key(id) && events.is_empty() {
        bail!(
            "no member knows `{id}` or has a record of its removal{unanswered}: `clusterluck nodes` lists the members"
        );
    }
    events.truncate(EVENTS_MAX);
    let says = says(survey, id, &events) + &unanswered;
    let mut text = format!("{STRONG}{}{STRONG:#}\n", printable(&says));
    if survey.members.contains_key(id) {
        let mut table = Table::new(["seen by", "status", "liveness", "link", ">round trip", ""]);
        seen.iter().for_each(|(by, said)| table.row(row(by, said, id)));
        write!(text, "\n{table}").expect("a String takes all");
    }
    let mut happened = String::new();
    for (age, on, event) in &events {
        let details: Vec<String> =
            event.details.iter().map(|(name, value)| format!("{name}={value}")).collect();
        let (ago, name) = (span(*age), event.event.replace('_', " "));
        let line = format!("{ago:>8} ago on {on}: {name}  {}", details.join(" "));
        writeln!(happened, "{FAINT}{}{FAINT:#}", printable(line.trim_end())).expect("a String takes all");
    }
    if !happened.is_empty() {
        write!(text, "\n{happened}").expect("a String takes all");
    }
    let seen =
        seen.iter().filter_map(|(by, said)| Some(Seen::new(said.members.get(id)?, by, said.failure(id))));
    let events = each(events, |(age, on, event)| Event::new(event, on, age));
    Ok(Answer::new(Document { says, seen: seen.collect(), events }, text))
}

document! {
    struct Document {
        /// A one-sentence summary.
        says: String,
        seen: Vec<Seen>,
        /// The latest first.
        events: Vec<Event>,
    }

    struct Seen(member: &MemberInfo, by: &str, failure: Option<&str>) {
        by: String = by.to_owned(),
        status: String as ["joining", "member", "draining"],
        liveness: String as ["alive", "suspect", "down", "unknown"],
        connected: bool,
        round_trip_us: Option<u64>,
        /// Why there is no session with it.
        failure: Option<String> = failure.map(str::to_owned),
    }

    struct Event(event: &WatchedEvent, on: &str, age: Duration) {
        /// The node that reported the event.
        on: String = on.to_owned(),
        age_ms: u64 = u64::try_from(age.as_millis()).unwrap_or(u64::MAX),
        event: String,
        details: BTreeMap<String, String>,
    }
}

fn row(by: &str, said: &Reported, id: &str) -> [Cell; 6] {
    let Some(member) = said.members.get(id) else {
        return [by.into(), "unknown".into(), "-".into(), "-".into(), "-".into(), "".into()];
    };
    let link = if member.connected { Cell::styled("up", GOOD) } else { Cell::styled("down", BAD) };
    [
        by.into(),
        member.status.as_str().into(),
        Cell::styled(&member.liveness, liveness_style(&member.liveness)),
        link,
        round_trip(member.round_trip_us).into(),
        said.failure(id).unwrap_or_default().into(),
    ]
}

/// A one-sentence summary.
fn says(survey: &Survey, id: &str, events: &[(Duration, &str, &WatchedEvent)]) -> String {
    let Some(member) = survey.members.get(id) else {
        let gone = events
            .iter()
            .find(|(_, _, event)| ["member_removed", "member_left"].contains(&event.event.as_str()));
        return match gone {
            Some((age, _, event)) => {
                let ago = span(*age);
                match event.details.get("by") {
                    Some(by) => format!("{id} was removed by {by}, {ago} ago; insert it to add it again"),
                    None => {
                        format!("{id} has left the ring, {ago} ago; `clusterluck join` on it brings it back")
                    }
                }
            }
            None => format!("{id} is not a member"),
        };
    };
    let without: Vec<&str> = survey
        .said()
        .filter(|(by, said)| *by != id && said.reaches(id) != Some(true))
        .map(|(by, _)| by)
        .collect();
    match (&member.said, without.is_empty()) {
        (Some(_), true) if !survey.silent().is_empty() => format!("{id} answers"),
        (Some(_), true) => format!("{id} answers, and all members reach it"),
        (Some(_), false) => format!("{id} answers, but is unreachable from {}", listed(&without)),
        (None, _) => {
            let since = survey.last("member_down", id).map(|ago| format!(", down for {}", span(ago)));
            format!("{id} does not answer{}", since.unwrap_or_default())
        }
    }
}

/// Only the latest events are shown. Older ones are in the logs.
const EVENTS_MAX: usize = 20;
