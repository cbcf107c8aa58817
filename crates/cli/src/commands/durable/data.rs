//! The commands of `durable` that read data: keys, collections, indexes and streams.

use anyhow::{Result, ensure};
use clap::{Args, Subcommand, value_parser};
use clusterluck::control::{self, EventPage, PAGE_ITEMS_MAX, RowPage, Selection};

use super::{PATIENCE, documents, exact, json_or_text};
use crate::client::Session;
use crate::output::Answer;
use crate::render::json::each;
use crate::render::table::{Cell, Table};
use crate::render::text::{BAD, FAINT, count, printable};

#[derive(Debug, Subcommand)]
pub(super) enum Data {
    /// List the stored keys of a kind, in order
    Keys {
        /// The kind of servers
        kind: String,
        /// Only keys that begin with this
        #[arg(default_value = "", hide_default_value = true)]
        prefix: String,
        #[command(flatten)]
        page: Page,
    },
    /// List the rows of a map or a log in a key's state
    Rows {
        #[command(flatten)]
        of: Collection,
        #[command(flatten)]
        range: Range,
    },
    /// List the keys of a kind by the values of an index
    Index {
        /// The kind of servers
        kind: String,
        /// The index
        index: String,
        #[command(flatten)]
        range: Range,
    },
    /// List the streams, and the lag of their consumers
    Streams,
    /// Delete the position of a consumer that no program runs any more
    RemoveConsumer {
        /// The stream
        stream: String,
        /// The consumer
        consumer: String,
        /// Confirm that the events that it has not handled may be dropped
        #[arg(long, required = true)]
        yes: bool,
    },
    /// Let a consumer go on without the event that it keeps rejecting; it never gets that event
    SkipEvent {
        /// The stream
        stream: String,
        /// The consumer
        consumer: String,
        /// The event's id, which `clusterluck doctor` shows
        event: String,
    },
    /// Let the consumer of a feed of changes get all keys again, for example after its mirror was lost or it has stopped at a gap
    Rescan {
        /// The feed, such as `invoices/changes`
        feed: String,
        /// The consumer
        consumer: String,
    },
}

/// A map or a log.
#[derive(Debug, Args)]
pub(super) struct Collection {
    /// The kind of servers
    pub(super) kind: String,
    /// The key
    #[arg(id = "name", value_name = "KEY")]
    pub(super) key: String,
    /// The field of the state, such as `messages` or `carts.open`
    pub(super) field: String,
}

#[derive(Debug, Args)]
pub(super) struct Page {
    /// The most items to list; a page of large values ends earlier
    #[arg(short = 'n', long, default_value_t = 100)]
    #[arg(value_parser = value_parser!(u32).range(1..=i64::from(PAGE_ITEMS_MAX)))]
    pub(super) max: u32,
    /// Continue at the cursor that the previous page has printed
    #[arg(long, value_name = "CURSOR", allow_hyphen_values = true)]
    pub(super) after: Option<String>,
}

#[derive(Debug, Args)]
pub(super) struct Range {
    /// Only this value, and the tuples that begin with it; in JSON, or else a text
    #[arg(allow_negative_numbers = true, conflicts_with_all = ["from", "to"])]
    value: Option<String>,
    /// The lowest value, inclusive; a tuple is an array, such as '["Paid", 17]'
    #[arg(long, value_name = "VALUE", allow_negative_numbers = true)]
    from: Option<String>,
    /// The highest value, inclusive
    #[arg(long, value_name = "VALUE", allow_negative_numbers = true)]
    to: Option<String>,
    /// Begin with the highest value, or with the newest entry of a log
    #[arg(short, long)]
    reverse: bool,
    #[command(flatten)]
    page: Page,
}

impl Range {
    fn selection(self) -> Selection {
        let Self { value, from, to, reverse, page: Page { max, after } } = self;
        let [prefix, from, to] = [value, from, to].map(|typed| typed.as_deref().map(json_or_text));
        Selection { prefix, from, to, is_reversed: reverse, after, limit: max }
    }
}

impl Data {
    pub(super) async fn run(self, session: &Session) -> Result<Answer> {
        match self {
            Self::Streams => Ok(streams(&ask(session, control::ReadCatalog {}).await?.streams)),
            Self::Keys { kind, prefix, page: Page { max, after } } => {
                let page = ask(session, control::ListDurableKeys { kind, prefix, after, limit: max }).await?;
                let lines: String = page.keys.iter().map(|key| printable(key) + "\n").collect();
                let text = paged(page.keys.len(), "keys", &lines, page.next.as_deref());
                Ok(Answer::new(documents::Keys::new(&page), text))
            }
            Self::Rows { of: Collection { kind, key, field }, range } => {
                let command = control::ReadRows { kind, key, field, selection: range.selection() };
                let page = ask(session, command).await?;
                exact(&documents::Rows::new(&page), rows(&page, ["key", "value"], "rows"))
            }
            Self::Index { kind, index, range } => {
                let command = control::QueryIndex { kind, index, selection: range.selection() };
                let page = ask(session, command).await?;
                exact(&documents::Indexed::new(&page), rows(&page, ["value", "key"], "keys"))
            }
            Self::SkipEvent { stream, consumer, event } => {
                let text = printable(&format!("`{consumer}` goes on without the event {event}"));
                let is_skipped = ask(session, control::SkipEvent { stream, consumer, event }).await?;
                ensure!(is_skipped, "nothing was skipped: that is not the consumer's next event");
                Ok(Answer::new(documents::Skipped { skipped: true }, text))
            }
            Self::Rescan { feed, consumer } => {
                let text = printable(&format!("`{consumer}` gets all keys of `{feed}` again"));
                ask(session, control::RescanFeed { feed, consumer }).await?;
                Ok(Answer::new(documents::Rescanning { rescanning: true }, text))
            }
            Self::RemoveConsumer { stream, consumer, .. } => {
                let text = printable(&format!("removed the consumer `{consumer}` of `{stream}`"));
                ask(session, control::RemoveConsumer { stream, consumer }).await?;
                Ok(Answer::new(documents::Removed { removed: true }, text))
            }
        }
    }
}

pub(crate) async fn ask<C: control::Command>(session: &Session, command: C) -> Result<C::Answer> {
    session.ask_on_within(None, &command, PATIENCE).await
}

pub(super) fn events(page: &EventPage) -> Result<Answer> {
    let mut table = Table::new(["id", "key", "event"]);
    for event in &page.events {
        table.whole_row([&event.id, &event.key, &event.value].map(Cell::from));
    }
    let gap = if page.has_gap { format!("{BAD}{DROPPED_EVENTS}{BAD:#}\n") } else { String::new() };
    let mut text = gap + &paged(page.events.len(), "events", &table.to_string(), None);
    let subject = if page.has_more { "more events" } else { "later events" };
    text.extend(page.cursor.as_deref().map(|cursor| continuation(subject, cursor)));
    exact(&documents::Events::new(page), text)
}

fn streams(streams: &[control::StreamInfo]) -> Answer {
    let mut table =
        Table::new(["stream", ">events", ">bytes", "consumer", ">lag", ">lag in bytes", ">missed"]);
    for stream in streams {
        let mut row = |consumer: [String; 4]| {
            let [name, lag, lag_bytes, missed] = consumer;
            let [of, events, bytes] = [stream.name.clone(), count(stream.events), count(stream.bytes)];
            table.whole_row([of, events, bytes, name, lag, lag_bytes, missed].map(Cell::from));
        };
        if stream.consumers.is_empty() {
            row(["-", "", "", ""].map(str::to_owned));
        }
        for one in &stream.consumers {
            row([one.name.clone(), count(one.lag), count(one.lag_bytes), count(one.missed)]);
        }
    }
    let document = documents::Streams { streams: each(streams, documents::Stream::new) };
    Answer::new(document, paged(streams.len(), "streams", &table.to_string(), None))
}

fn rows(page: &RowPage, headings: [&'static str; 2], noun: &str) -> String {
    let mut table = Table::new(headings);
    for (first, second) in &page.rows {
        table.whole_row([first.into(), second.into()]);
    }
    paged(page.rows.len(), noun, &table.to_string(), page.next.as_deref())
}

fn paged(items: usize, noun: &str, list: &str, next: Option<&str>) -> String {
    let list = if items == 0 { format!("no {noun}\n") } else { list.to_owned() };
    list + &next.map_or_default(|next| continuation(&format!("more {noun}"), next))
}

/// The option can be pasted into a shell, although the cursor of keys is a key.
pub(crate) fn continuation(subject: &str, cursor: &str) -> String {
    let quoted = shlex::try_quote(cursor).unwrap_or(cursor.into());
    format!("{FAINT}{subject}: --after {}{FAINT:#}\n", printable(&quoted))
}

pub(super) const DROPPED_EVENTS: &str = "some events were dropped before they were read";
