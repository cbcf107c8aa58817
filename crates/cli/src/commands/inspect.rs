//! `inspect`: the ring.

use anyhow::Result;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use clusterluck::control::{self, InspectedMember, Inspection};

use crate::client::Session;
use crate::output::{Answer, Format};
use crate::render::json::{Node, document, each};
use crate::render::ring;

#[derive(Debug, Args)]
pub(crate) struct Inspect {
    /// List every point instead of drawing the ring
    #[arg(long)]
    points: bool,
}

impl Inspect {
    pub(super) async fn run(self, session: &Session) -> Result<Answer> {
        // JSON has every point, as in the node.js library. The drawing needs only the shares.
        let points = self.points || session.format == Format::Json;
        let inspection = session.ask(&control::Inspect { points }).await?;
        // The ring is shown even if the tables do not answer.
        let tables = session.ask(&control::Tables {}).await.unwrap_or_default();
        let copies = || tables.iter().map(|table| table.copies);
        let replicas = copies().min().zip(copies().max());
        let text = match self.points {
            true => ring::points(&inspection),
            false => ring::drawn(&inspection, replicas, ring::terminal_columns()),
        };
        Ok(Answer::new(Document::new(&inspection), text))
    }
}

document! {
    /// The node.js library has only the first three fields.
    struct Document(ring: &Inspection) {
        /// The default weight of a node, in points.
        #[cfg_attr(test, schemars(range(max = 65_535)))]
        rfactor: u32 = ring.default_weight,
        /// Replicas of a key besides its owner, in the node's table with the highest replication factor. Without tables, the number
        /// of nodes that a call by key tries after the owner.
        pfactor: u32 = ring.replicas.saturating_sub(1),
        /// Every point, in ascending order of positions.
        tree: Vec<Point> = ring.points.iter().filter_map(|&(position, member)| {
            let value = Node::new(&ring.members.get(usize::try_from(member).ok()?)?.node);
            Some(Point { key: STANDARD.encode(position.to_be_bytes()), value })
        }).collect(),
        /// null: the node is in no ring.
        ring: Option<String>,
        /// Hexadecimal, and equal on nodes that place keys identically.
        #[cfg_attr(test, schemars(regex(pattern = "^[0-9a-f]{64}$")))]
        fingerprint: String,
        /// Ordered by id.
        members: Vec<Member> = each(&ring.members, Member::new),
    }

    struct Point {
        /// The position: base64 of eight big-endian bytes.
        #[cfg_attr(test, schemars(regex(pattern = "^[A-Za-z0-9+/]{11}=$")))]
        key: String,
        value: Node,
    }

    struct Member(member: &InspectedMember) {
        #[serde(flatten)]
        node: Node = Node::new(&member.node),
        #[cfg_attr(test, schemars(range(max = 65_535)))]
        weight: u32,
        /// The fraction of all keys that it owns.
        #[cfg_attr(test, schemars(range(min = 0, max = 1)))]
        ownership: f64,
        /// joining: inserted but not yet reached, so it has no points.
        status: &'static str as ["joining", "member"] = if member.joining { "joining" } else { "member" },
        /// As seen by the queried node; unknown: not yet reached.
        liveness: String as ["alive", "suspect", "down", "unknown"],
        /// Whether it is the queried node, or has a session with that node.
        connected: bool,
    }
}
