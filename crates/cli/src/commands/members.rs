//! `members`: the details of each member.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Result;
use clap::Args;
use clusterluck::control::{self, MemberInfo};

use crate::client::Session;
use crate::output::Answer;
use crate::render::json::{Node, document, each};
use crate::render::table::{Cell, Table};
use crate::render::text::{BAD, GOOD, liveness_style, place, time};

#[derive(Debug, Args)]
pub(crate) struct Members {}

impl Members {
    pub(super) async fn run(self, session: &Session) -> Result<Answer> {
        let members = session.ask(&control::Members {}).await?;
        let mut table = Table::new([
            "id",
            "address",
            "status",
            "liveness",
            "link",
            ">weight",
            "zone",
            ">round trip",
            "tags",
        ]);
        for member in &members {
            table.row(row(member));
        }
        Ok(Answer::new(each(&members, Member::new), table.to_string()))
    }
}

fn row(member: &MemberInfo) -> [Cell; 9] {
    let tags: Vec<String> = member.tags.iter().map(|(key, value)| format!("{key}={value}")).collect();
    [
        member.node.id.as_str().into(),
        place(&member.node).into(),
        member.status.as_str().into(),
        match member.status.as_str() {
            // It has never been heard from, so its liveness is unknown.
            "joining" => "-".into(),
            _ => Cell::styled(&member.liveness, liveness_style(&member.liveness)),
        },
        if member.connected { Cell::styled("up", GOOD) } else { Cell::styled("down", BAD) },
        member.weight.to_string().into(),
        member.zone.as_deref().unwrap_or("-").into(),
        round_trip(member.round_trip_us).into(),
        tags.join(",").into(),
    ]
}

document! {
    struct Member(member: &MemberInfo) {
        #[serde(flatten)]
        node: Node = Node::new(&member.node),
        /// joining: inserted but not yet reached.
        status: String as ["joining", "member", "draining"],
        /// As seen by the queried node; unknown: not yet reached.
        liveness: String as ["alive", "suspect", "down", "unknown"],
        /// Whether it is the queried node, or has a session with that node.
        connected: bool,
        /// Identifies this run of the node.
        incarnation: u64,
        #[cfg_attr(test, schemars(range(max = 65_535)))]
        weight: u32,
        zone: Option<String>,
        /// Its protocol version; 0 until it has been reached.
        version: u16,
        /// The last measured round-trip time, in microseconds.
        round_trip_us: Option<u64>,
        tags: BTreeMap<String, String>,
    }
}

pub(super) fn round_trip(micros: Option<u64>) -> String {
    micros.map_or("-".to_owned(), |micros| time(Duration::from_micros(micros)))
}
