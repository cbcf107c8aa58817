//! `durable follow` and `durable events`: logs and streams as they grow, also across restarts of the node.

use std::ops::Range;
use std::time::Duration;

use anyhow::{Context, Result};
use clap::Args;
use clusterluck::control::process::Signals;
use clusterluck::control::{self, ClientError, Command, Failure};
use serde::Serialize;

use super::data::{Collection, DROPPED_EVENTS, Page, ask, events};
use super::documents::{self, Json};
use super::{PATIENCE, POLL_PAUSE};
use crate::args::Options;
use crate::client::Session;
use crate::commands::watch::reconnect;
use crate::output::{self, Format, WRITE_FAILED, print_as};
use crate::render::text::{BAD, FAINT, STRONG, printable};

#[derive(Debug, Args)]
pub(super) struct Follow {
    #[command(flatten)]
    log: Collection,
    /// The number of the first entry [default: the last ten]
    #[arg(long, value_name = "NUMBER")]
    from: Option<u64>,
}

#[derive(Debug, Args)]
pub(super) struct Events {
    /// The stream
    stream: String,
    #[command(flatten)]
    page: Page,
    /// Print all pages, and then each new event until interrupted
    #[arg(short, long)]
    pub(super) follow: bool,
}

impl Follow {
    pub(super) async fn run(self, session: Session, options: &Options) -> Result<()> {
        let Collection { kind, key, field } = self.log;
        let mut tail = Tail::new(session, options, [kind, key, field], self.from).await?;
        until_interrupted(async {
            loop {
                tail.print_next(POLL_MS, printable).await?;
            }
        })
        .await
    }
}

/// A position in a log.
pub(crate) struct Tail {
    command: control::FollowLog,
    pub(crate) polls: Polls,
}

impl Tail {
    /// Without `from` it begins at the last few entries.
    pub(crate) async fn new(
        session: Session,
        options: &Options,
        [kind, key, field]: [String; 3],
        from: Option<u64>,
    ) -> Result<Self> {
        let stored = ask(&session, control::InspectKey { kind: kind.clone(), key: key.clone() }).await?;
        if stored.state_type.is_none() {
            output::warn(&format!("`{kind}/{key}` has no stored state; waiting for it"));
        }
        let numbers = numbers(&stored, &field);
        let from = from.unwrap_or(numbers.start.max(numbers.end.saturating_sub(RECENT_ENTRIES)));
        let command = control::FollowLog { kind, key, field, from, after: None, wait_ms: 0 };
        Ok(Self { command, polls: Polls::new(session, options) })
    }

    /// Whether the log has an entry that is not printed yet.
    pub(crate) async fn has_more(&mut self) -> Result<bool> {
        let inspect = control::InspectKey { kind: self.command.kind.clone(), key: self.command.key.clone() };
        Ok(self.command.from < numbers(&self.polls.next(&inspect).await?, &self.command.field).end)
    }

    /// Returns whether it has printed anything. `shown` makes the text of a value's JSON.
    pub(crate) async fn print_next(&mut self, wait_ms: u64, shown: fn(&str) -> String) -> Result<bool> {
        self.command.wait_ms = if self.polls.has_begun { wait_ms } else { 0 };
        let (page, format) = (self.polls.next(&self.command).await?, self.polls.session.format);
        for (number, value) in &page.entries {
            let text = format!("{STRONG}{number}{STRONG:#}  {}\n", shown(value));
            print(format, &documents::Entry { number: *number, value: Json(value.clone()) }, text)?;
        }
        if page.has_gap {
            let text = format!("{BAD}{GAP}{BAD:#}; continuing at {}\n", page.next);
            print(format, &documents::Gap { missed: true, next: page.next }, text)?;
        }
        (self.command.from, self.command.after) = (page.next, page.cursor);
        Ok(page.has_gap || !page.entries.is_empty())
    }
}

impl Events {
    pub(super) async fn run(self, session: Session, options: &Options) -> Result<()> {
        let (Self { stream, page: Page { max, after }, follow }, format) = (self, session.format);
        let mut command = control::ReadStream { stream, after, limit: max, wait_ms: 0 };
        if !follow {
            let page = ask(&session, command).await;
            session.close().await;
            return events(&page?)?.print(format);
        }
        let mut polls = Polls::new(session, options);
        until_interrupted(async {
            loop {
                let page = polls.next(&command).await?;
                let mut text =
                    if page.has_gap { format!("{BAD}{DROPPED_EVENTS}{BAD:#}\n") } else { String::new() };
                for event in &page.events {
                    let [id, key, value] = [&event.id, &event.key, &event.value].map(|text| printable(text));
                    text += &format!("{FAINT}{id}{FAINT:#}  {STRONG}{key}{STRONG:#}  {value}\n");
                }
                if !text.is_empty() {
                    print(format, &documents::Events::new(&page), text)?;
                }
                (command.after, command.wait_ms) = (page.cursor, POLL_MS);
            }
        })
        .await
    }
}

/// Long polls of one node. The first must succeed, so it should not wait. Later ones are retried.
pub(crate) struct Polls {
    session: Session,
    options: Options,
    has_begun: bool,
}

impl Polls {
    fn new(session: Session, options: &Options) -> Self {
        // A node of another cluster may take over the address.
        let mut options = options.clone();
        options.instance = Some(session.node().id.clone());
        Self { session, options, has_begun: false }
    }

    pub(crate) async fn next<C: Command>(&mut self, command: &C) -> Result<C::Answer> {
        if !std::mem::replace(&mut self.has_begun, true) {
            return self.session.ask_on_within(None, command, PATIENCE).await;
        }
        let mut is_failing = false;
        loop {
            let error = match self.session.ask_within(command, Duration::from_millis(POLL_MS)).await {
                Ok(answer) => return Ok(answer),
                // A shard without a leader fails for a while. Any other rejection is final.
                Err(ClientError::Failure(failure)) if !matches!(failure, Failure::Failed { .. }) => {
                    return Err(failure.into());
                }
                Err(error) => error,
            };
            if !std::mem::replace(&mut is_failing, true) {
                output::warn(&format!("following is interrupted, retrying: {error}"));
            }
            tokio::time::sleep(POLL_PAUSE).await;
            if !matches!(error, ClientError::Failure(_)) {
                let session = reconnect(&self.options, self.session.format).await;
                std::mem::replace(&mut self.session, session).close().await;
            }
        }
    }
}

pub(crate) async fn until_interrupted(following: impl Future<Output = Result<()>>) -> Result<()> {
    let mut interrupts = Signals::interrupts()?;
    tokio::select! {
        () = interrupts.next() => Ok(()),
        () = output::unread() => Ok(()),
        failed = following => failed,
    }
}

/// Those of a log's entries.
fn numbers(stored: &control::StoredKey, field: &str) -> Range<u64> {
    let log = stored.collections.iter().find(|collection| collection.field == field);
    log.map_or(0..0, |log| log.first..log.first + log.len)
}

fn print(format: Format, document: &impl Serialize, text: String) -> Result<()> {
    let line = match format {
        Format::Json => format!(r#"{{"ok":true,"data":{}}}"#, serde_json::to_string(document)?),
        Format::Text => text,
    };
    print_as(format, &line).context(WRITE_FAILED)
}

const GAP: &str = "the next entry was dropped, or the log was replaced or is shorter";
/// As many as `tail -f` shows.
const RECENT_ENTRIES: u64 = 10;
/// How long one request stays open.
const POLL_MS: u64 = 20_000;
