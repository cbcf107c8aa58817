//! `servers`: the gen_servers on the node, its kinds of keyed servers and its tables, and the messages that each accepts.

use std::fmt::Write;
use std::time::Duration;

use anyhow::{Result, bail};
use clap::Args;
use clusterluck::control::{self, MessageInfo, Recipient};
use clusterluck::netkernel::NodeId;
use serde_json::{Value, json};

use crate::client::{Session, if_known};
use crate::output::Answer;
use crate::render::json;
use crate::render::ring::terminal_columns;
use crate::render::table::Table;
use crate::render::text::{count, printable, span};

#[derive(Debug, Args)]
pub(crate) struct Servers {
    /// Show the messages that this gen_server accepts, and their JSON form
    name: Option<String>,
    /// The member to query [default: the connected node]
    #[arg(long, value_name = "ID")]
    on: Option<NodeId>,
}

impl Servers {
    pub(super) async fn run(self, session: &Session) -> Result<Answer> {
        let on = self.on.map(|id| Recipient::Node(id.into()));
        match self.name {
            Some(server) => {
                match session.ask_on(on.clone(), &control::Messages { server: server.clone() }).await {
                    Ok(taken) => Ok(messages(&taken)),
                    Err(_) if is_kind(session, on, &server).await => {
                        let kind = printable(&server);
                        bail!(
                            "`{kind}` has a server for each key: `clusterluck call {kind} <message> --key <key>` calls one"
                        )
                    }
                    Err(error) => Err(error),
                }
            }
            None => {
                let all = session.ask_on(on.clone(), &control::Servers {}).await?;
                let kinds = if_known(session.ask_on(on.clone(), &control::Kinds {}).await)?;
                let tables = if_known(session.ask_on(on.clone(), &control::Tables {}).await)?;
                // It fails on a node without the store.
                let store = session.ask_on(on, &control::Shards {}).await.unwrap_or_default();
                Ok(servers(&all, &kinds.unwrap_or_default(), &store.kinds, &tables.unwrap_or_default()))
            }
        }
    }
}

async fn is_kind(session: &Session, on: Option<Recipient>, name: &str) -> bool {
    let keyed = session.ask_on(on.clone(), &control::Kinds {}).await.unwrap_or_default();
    let durable = session.ask_on(on, &control::Shards {}).await.unwrap_or_default().kinds;
    keyed.into_iter().map(|kind| kind.name).chain(durable).any(|kind| kind == name)
}

fn servers(
    servers: &[control::ServerInfo],
    kinds: &[control::KindInfo],
    durable: &[String],
    tables: &[control::TableInfo],
) -> Answer {
    let mut table = Table::new(["name", ">waiting", ">handled", ">uptime"]);
    for server in servers {
        table.row([
            server.name.as_str().into(),
            count(server.mailbox).into(),
            count(server.handled).into(),
            span(Duration::from_millis(server.uptime_ms)).into(),
        ]);
    }
    let documents = servers.iter().map(|server| {
        json!({
            "name": server.name,
            "mailbox": server.mailbox,
            "handled": server.handled,
            "uptime_ms": server.uptime_ms,
        })
    });
    let keyed = kinds.iter().map(|kind| {
        json!({
            "name": kind.name,
            "mailbox": kind.mailbox,
            "handled": kind.handled,
            "uptime_ms": kind.uptime_ms,
            "keyed": {"keys": kind.keys, "waiting": kind.waiting, "moving": kind.moving},
        })
    });
    let stored = tables.iter().map(|table| {
        json!({
            "name": table.name,
            "mailbox": table.mailbox,
            "handled": table.handled,
            "uptime_ms": table.uptime_ms,
            "table": {"keys": table.keys, "behind": table.behind, "leaving": table.leaving},
        })
    });
    let mut text = table.to_string();
    for more in [keyed_rows(kinds), durable_rows(durable), table_rows(tables)].into_iter().flatten() {
        write!(text, "\n{more}").expect("a String takes all");
    }
    Answer::new(documents.chain(keyed).chain(stored).collect::<Value>(), text)
}

fn keyed_rows(kinds: &[control::KindInfo]) -> Option<Table> {
    let headings = ["keyed servers", ">keys", ">starting", ">moving", ">waiting", ">handled", ">uptime"];
    let mut table = Table::new(headings);
    for kind in kinds {
        table.row([
            kind.name.as_str().into(),
            count(kind.keys).into(),
            count(kind.waiting).into(),
            count(kind.moving).into(),
            count(kind.mailbox).into(),
            count(kind.handled).into(),
            span(Duration::from_millis(kind.uptime_ms)).into(),
        ]);
    }
    (!kinds.is_empty()).then_some(table)
}

fn durable_rows(kinds: &[String]) -> Option<Table> {
    let mut table = Table::new(["durable servers"]);
    kinds.iter().for_each(|kind| table.row([kind.as_str().into()]));
    (!kinds.is_empty()).then_some(table)
}

fn table_rows(tables: &[control::TableInfo]) -> Option<Table> {
    let headings = ["tables", ">keys", ">behind", ">leaving", ">waiting", ">handled", ">uptime"];
    let mut rows = Table::new(headings);
    for table in tables {
        rows.row([
            table.name.as_str().into(),
            count(table.keys).into(),
            count(table.behind).into(),
            count(table.leaving).into(),
            count(table.mailbox).into(),
            count(table.handled).into(),
            span(Duration::from_millis(table.uptime_ms)).into(),
        ]);
    }
    (!tables.is_empty()).then_some(rows)
}

fn messages(messages: &[MessageInfo]) -> Answer {
    let mut table = Table::new(["how", "message", "in JSON"]);
    for message in messages {
        let how = match (message.call, message.cast) {
            (true, true) => "call, cast",
            (true, false) => "call",
            _ => "cast",
        };
        let width = terminal_columns().saturating_sub(OTHER_COLUMNS);
        let shape = json::pretty(message.shape.as_deref().unwrap_or("-"), width);
        let mut lines = shape.lines();
        let name = format!("{}@{}", message.tag, message.version);
        table.row([how.into(), name.into(), lines.next().unwrap_or_default().into()]);
        lines.for_each(|line| table.row(["".into(), "".into(), line.into()]));
    }
    Answer::new(message_documents(messages), table.to_string())
}

pub(crate) fn message_documents(messages: &[MessageInfo]) -> Value {
    let documents = messages.iter().map(|message| {
        json!({
            "tag": message.tag,
            "version": message.version,
            "call": message.call,
            "cast": message.cast,
            "shape": message.shape,
        })
    });
    documents.collect()
}

/// The usual width of the columns beside a message's shape.
const OTHER_COLUMNS: usize = 24;
