//! `info`: the node itself and its links.

use std::fmt::Write as _;
use std::time::Duration;

use anyhow::Result;
use clap::Args;
use clusterluck::control::{self, LinkInfo, NodeReport, TableInfo};

use super::members::round_trip;
use crate::client::Session;
use crate::output::Answer;
use crate::render::json::{Node, document, each};
use crate::render::table::{Cell, Table};
use crate::render::text::{BAD, FAINT, GOOD, STRONG, count, counted, place, printable, span};

#[derive(Debug, Args)]
pub(crate) struct Info {}

impl Info {
    pub(super) async fn run(self, session: &Session) -> Result<Answer> {
        let report = session.ask(&control::Info {}).await?;
        let tables = session.ask(&control::Tables {}).await?;
        let mut text = text(&report);
        if !tables.is_empty() {
            write!(text, "\n{}", tables_text(&tables)).expect("a String takes all");
        }
        Ok(Answer::new(Document::new(&report, &tables), text))
    }
}

fn text(report: &NodeReport) -> String {
    let node = &report.node;
    let ring = match &report.ring {
        Some(ring) => format!("ring `{}` of {}", printable(ring), counted(report.members, "member")),
        None => "in no ring".to_owned(),
    };
    let mut text = format!(
        "{STRONG}{}{STRONG:#} at {}, {ring}\n{FAINT}clusterluck {}, up {}, incarnation {}{FAINT:#}\n",
        printable(&node.id),
        printable(&place(node)),
        printable(&report.release),
        span(Duration::from_millis(report.uptime_ms)),
        report.incarnation,
    );
    if !report.links.is_empty() {
        let mut table = Table::new([
            "peer",
            "link",
            ">round trip",
            ">sent",
            ">received",
            ">queued",
            ">dropped",
            ">sessions",
        ]);
        for link in &report.links {
            table.row(row(link));
        }
        write!(text, "\n{table}").expect("a String takes all");
    }
    text
}

fn row(link: &LinkInfo) -> [Cell; 8] {
    [
        link.id.as_str().into(),
        if link.connected { Cell::styled("up", GOOD) } else { Cell::styled("down", BAD) },
        round_trip(link.round_trip_us).into(),
        count(link.sent).into(),
        count(link.received).into(),
        count(link.queued_messages).into(),
        count(link.dropped).into(),
        count(link.sessions).into(),
    ]
}

fn tables_text(tables: &[TableInfo]) -> Table {
    let mut rows = Table::new(["table", "type", ">replicas", ">keys", ">partitions", ">behind", ">leaving"]);
    for table in tables {
        rows.row([
            table.name.as_str().into(),
            table.tag.as_str().into(),
            count(table.copies.into()).into(),
            count(table.keys).into(),
            count(table.partitions).into(),
            count(table.behind).into(),
            count(table.leaving).into(),
        ]);
    }
    rows
}

document! {
    struct Document(report: &NodeReport, tables: &[TableInfo]) {
        #[serde(flatten)]
        node: Node = Node::new(&report.node),
        /// Identifies this run of the node.
        incarnation: u64,
        release: String,
        /// null: the node is in no ring.
        ring: Option<String>,
        members: u64,
        uptime_ms: u64,
        links: Vec<Link> = each(&report.links, Link::new),
        /// The tables that the node has open, if any.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        tables: Vec<OpenTable> = each(tables, OpenTable::new),
    }

    /// `sent`, `received` and `dropped` count messages, and `sessions` the sessions established.
    struct Link(link: &LinkInfo) {
        #[cfg_attr(test, schemars(length(min = 1, max = 255)))]
        id: String,
        role: Option<String> as ["node", "client", ()],
        connected: bool,
        round_trip_us: Option<u64>,
        queued_messages: u64,
        queued_bytes: u64,
        sent: u64,
        received: u64,
        dropped: u64,
        sessions: u64,
    }

    struct OpenTable(table: &TableInfo) {
        name: String,
        /// The type tag of its values.
        r#type: String = table.tag.clone(),
        /// The replication factor.
        #[cfg_attr(test, schemars(range(min = 1)))]
        copies: u32,
        /// Keys stored on the node.
        keys: u64,
        /// Partitions with a replica on the node, of 1,024.
        partitions: u64,
        /// Partitions that are syncing, and serve no reads yet.
        behind: u64,
        /// Partitions awaiting hand-off to other members.
        leaving: u64,
    }
}
