//! `durable follow` and `durable events`: logs and streams as they grow, also across restarts of the node.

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
pub(crate) struct Follow {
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
    pub(crate) fn new(kind: String, key: String, field: &str, from: Option<u64>) -> Self {
        Self { log: Collection { kind, key, field: field.to_owned() }, from }
    }

    pub(crate) async fn run(self, session: Session, options: &Options) -> Result<()> {
        let (Collection { kind, key, field }, format) = (self.log, session.format);
        let stored = ask(&session, control::InspectKey { kind: kind.clone(), key: key.clone() }).await?;
        if stored.state_type.is_none() {
            output::warn(&format!("`{kind}/{key}` has no stored state; waiting for it"));
        }
        let log = stored.collections.iter().find(|collection| collection.field == field);
        let recent = log.map_or(0, |log| log.first + log.len.saturating_sub(RECENT_ENTRIES));
        let from = self.from.unwrap_or(recent);
        let mut command = control::FollowLog { kind, key, field, from, after: None, wait_ms: 0 };
        let mut polls = Polls::new(session, options);
        until_interrupted(async {
            loop {
                let page = polls.next(&command).await?;
                for (number, value) in &page.entries {
                    let text = format!("{STRONG}{number}{STRONG:#}  {}\n", printable(value));
                    print(format, &documents::Entry { number: *number, value: Json(value.clone()) }, text)?;
                }
                if page.has_gap {
                    let text = format!("{BAD}{GAP}{BAD:#}; continuing at {}\n", page.next);
                    print(format, &documents::Gap { missed: true, next: page.next }, text)?;
                }
                (command.after, command.wait_ms) = (page.cursor, POLL_MS);
            }
        })
        .await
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
struct Polls {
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

    async fn next<C: Command>(&mut self, command: &C) -> Result<C::Answer> {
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

async fn until_interrupted(following: impl Future<Output = Result<()>>) -> Result<()> {
    let mut interrupts = Signals::interrupts()?;
    tokio::select! {
        () = interrupts.next() => Ok(()),
        () = output::unread() => Ok(()),
        failed = following => failed,
    }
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
