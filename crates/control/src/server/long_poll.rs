//! Executes the long polls.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use gossip::View;

use crate::node::Operated;
use crate::node::commands::Run;
use crate::protocol::Command;
use crate::protocol::bench::Bench;
use crate::protocol::calls::Call;
use crate::protocol::depart::Depart;
use crate::protocol::durable_data::{FollowLog, ReadStream};
use crate::protocol::failure::Failure;
use crate::protocol::forward::Pass;
use crate::protocol::live::{Follow, Followed, RingNodeInfo, Watch, Watched};
use crate::protocol::ring::info;
use crate::protocol::table::Table;
use crate::protocol::table_admin::AlterTable;
use crate::protocol::table_bulk::{ClearTable, DumpTable, LoadTable};

/// Whether a command waits for an event or for other nodes, possibly indefinitely.
pub(crate) fn waits(command: &str) -> bool {
    [Follow::NAME, Watch::NAME, Call::NAME, Pass::NAME, Bench::NAME, Depart::NAME].contains(&command)
        || [Table::NAME, DumpTable::NAME, LoadTable::NAME, ClearTable::NAME, AlterTable::NAME]
            .contains(&command)
        || [FollowLog::NAME, ReadStream::NAME].contains(&command)
}

impl Run for Follow {
    async fn run(self, node: &Operated) -> Result<Followed, Failure> {
        let mut views = node.gossip.watch();
        let news = async {
            let mut followed = followed(views.latest());
            while followed.version == self.seen {
                // Once gossip has stopped, the ring no longer changes.
                let Some(view) = views.changed().await else { break };
                followed = self::followed(&view);
            }
            followed
        };
        match tokio::time::timeout(within(self.wait_ms), news).await {
            Ok(followed) => Ok(followed),
            Err(_) => Ok(followed(&node.gossip.view())),
        }
    }
}

impl Run for Watch {
    async fn run(self, node: &Operated) -> Result<Watched, Failure> {
        match tokio::time::timeout(within(self.wait_ms), node.journal.since(self.from)).await {
            Ok(watched) => Ok(watched),
            Err(_) => Ok(node.journal.since(None).await),
        }
    }
}

fn followed(view: &Arc<View>) -> Followed {
    let nodes = view.ring().members().map(|member| RingNodeInfo {
        node: info(&member.node.id, &member.node.address),
        weight: member.weight,
        zone: member.zone.map(ToString::to_string),
    });
    let unavailable = view.members().iter().filter(|member| !member.is_up());
    let mut followed = Followed {
        version: 0,
        ring: view.ring_name().map(ToString::to_string),
        nodes: nodes.collect(),
        fingerprint: view.ring().fingerprint().to_string(),
        unavailable: unavailable.map(|member| member.id.to_string()).collect(),
    };
    let mut hasher = DefaultHasher::new();
    followed.hash(&mut hasher);
    followed.version = hasher.finish().max(1);
    followed
}

fn within(wait_ms: u64) -> Duration {
    Duration::from_millis(wait_ms).min(WAIT_MAX)
}

/// Longer polls save nothing, and occupy their slot.
const WAIT_MAX: Duration = Duration::from_secs(60);
