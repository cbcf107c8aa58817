//! `watch`: streams the node's events.

use std::collections::BTreeMap;
use std::error::Error as _;
use std::time::Duration;

use anstyle::Style;
use anyhow::{Context, Result};
use clap::Args;
use clusterluck::control::process::Signals;
use clusterluck::control::{self, ClientError, Place, WatchedEvent};
use clusterluck::netkernel::NodeId;

use crate::args::Options;
use crate::client::Session;
use crate::clock::time_of_day;
use crate::output::{self, Format, WRITE_FAILED, print_as};
use crate::render::json::{document, success};
use crate::render::text::{BAD, FAINT, GOOD, NOTE, STRONG, printable};

#[derive(Debug, Args)]
pub(crate) struct Watch {}

impl Watch {
    /// Prints events until an interrupt, or until the output is closed. It reconnects if the node restarts.
    pub(crate) async fn run(self, options: &Options, format: Format) -> Result<()> {
        let mut interrupts = Signals::interrupts()?;
        tokio::select! {
            () = interrupts.next() => Ok(()),
            () = output::unread() => Ok(()),
            watched = watch(options, format) => watched,
        }
    }
}

async fn watch(options: &Options, format: Format) -> Result<()> {
    let mut session = Session::open(options, format).await?;
    let node = session.node().clone();
    // If another node takes over the address, it is not the intended node.
    let mut options = options.clone();
    options.instance = Some(node.id.clone());
    if format == Format::Text {
        output::note(&format!("watching `{}` at {}; ctrl-c ends", node.id, node.address));
    }
    let mut place: Option<Place> = None;
    loop {
        match poll_events(&session, place).await {
            Ok(watched) => {
                if place.is_some_and(|place| place.run != watched.place.run) {
                    print(&own("node_restarted", &node.id, []), format)?;
                }
                if watched.missed > 0 {
                    let missed = ("count", watched.missed.to_string());
                    print(&own("events_missed", &node.id, [missed]), format)?;
                }
                watched.events.iter().try_for_each(|event| print(event, format))?;
                place = Some(watched.place);
            }
            // A retry would get the same error.
            Err(ClientError::Failure(failure)) => return Err(failure.into()),
            Err(error) => {
                let reason = error.source().map_or_else(|| error.to_string(), ToString::to_string);
                print(&own("connection_lost", &node.id, [("reason", reason)]), format)?;
                session.close().await;
                session = reconnect(&options, format).await;
                print(&own("connection_back", &node.id, []), format)?;
            }
        }
    }
}

async fn poll_events(session: &Session, place: Option<Place>) -> Result<control::Watched, ClientError> {
    let wait_ms = u64::try_from(POLL.as_millis()).unwrap_or(u64::MAX);
    session.ask_within(&control::Watch { from: place, wait_ms }, POLL).await
}

/// Reconnects to the node, without a time limit.
pub(super) async fn reconnect(options: &Options, format: Format) -> Session {
    let mut wait = BACKOFF_MIN;
    loop {
        match Session::open(options, format).await {
            Ok(session) => return session,
            Err(_) => tokio::time::sleep(wait).await,
        }
        wait = (wait * 2).min(BACKOFF_MAX);
    }
}

/// An event of the watcher itself, not of the node.
fn own<const DETAILS: usize>(event: &str, node: &NodeId, details: [(&str, String); DETAILS]) -> WatchedEvent {
    WatchedEvent {
        age_ms: 0,
        event: event.to_owned(),
        node: Some(node.to_string()),
        details: BTreeMap::from(details.map(|(name, value)| (name.to_owned(), value))),
    }
}

fn print(event: &WatchedEvent, format: Format) -> Result<()> {
    let at = time_of_day(Duration::from_millis(event.age_ms));
    let line = match format {
        Format::Json => success(Document::new(event, at)).to_string(),
        Format::Text => line(&at, event),
    };
    print_as(format, &line).context(WRITE_FAILED)
}

document! {
    struct Document(event: &WatchedEvent, at: String) {
        /// RFC 3339.
        #[cfg_attr(test, schemars(extend("format" = "date-time")))]
        at: String = at,
        #[cfg_attr(test, schemars(regex(pattern = "^[a-z_]+$")))]
        event: String,
        /// The node that the event concerns.
        node: Option<String>,
        details: BTreeMap<String, String>,
    }
}

fn line(at: &str, event: &WatchedEvent) -> String {
    let time = at.get(TIME_OF_DAY).unwrap_or(at);
    let (style, name) = (style(&event.event), printable(&event.event.replace('_', " ")));
    let node = printable(event.node.as_deref().unwrap_or_default());
    let details = event.details.iter().map(|(name, value)| {
        // As many digits as `inspect` shows.
        let value = if name == "fingerprint" { value.get(..8).unwrap_or(value) } else { value };
        printable(&format!("{name}={value}"))
    });
    let details = details.collect::<Vec<_>>().join(" ");
    let details = if details.is_empty() { details } else { format!("  {FAINT}{details}{FAINT:#}") };
    format!("{FAINT}{time}{FAINT:#}  {style}{name:<18}{style:#}  {STRONG}{node}{STRONG:#}{details}")
}

fn style(event: &str) -> Style {
    match event {
        "link_up" | "member_up" | "converged" | "connection_back" | "member_trusted"
        | "majority_reachable" => GOOD,
        "link_down" | "link_unreachable" | "member_left" | "member_removed" | "member_down" | "evicted"
        | "connection_lost" | "not_stored" | "duplicate_id" | "minority_partition" => BAD,
        _ => NOTE,
    }
}

/// The position of the time of day in a timestamp.
const TIME_OF_DAY: std::ops::Range<usize> = 11..23;
/// The duration of one long poll.
const POLL: Duration = Duration::from_secs(20);
const BACKOFF_MIN: Duration = Duration::from_millis(100);
const BACKOFF_MAX: Duration = Duration::from_secs(2);
