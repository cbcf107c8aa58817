//! `owner`: a key's replicas, and the nodes that run its keyed servers.

use std::ffi::OsString;

use anyhow::Result;
use clap::Args;
use clusterluck::control::{self, NodeInfo};

use crate::client::Session;
use crate::output::Answer;
use crate::render::json::{Node, document, each};
use crate::render::table::Table;
use crate::render::text::place;

#[derive(Debug, Args)]
pub(crate) struct Owner {
    /// The key, as arbitrary bytes
    #[arg(value_name = "KEY")]
    of_key: OsString,
    /// How many nodes to list: the owner, then the next replicas
    #[arg(short = 'n', long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    replicas: u32,
}

impl Owner {
    pub(super) async fn run(self, session: &Session) -> Result<Answer> {
        let key = self.of_key.into_encoded_bytes();
        let active = session.ask(&control::Active { key: key.clone() }).await?;
        let mut holders = session.ask(&control::Owner { key, replicas: self.replicas }).await?;
        let owners = holders.len();
        for active in &active {
            if !holders.contains(&active.node) {
                holders.push(active.node.clone());
            }
        }
        let kinds = |node: &NodeInfo| -> Vec<&str> {
            active.iter().filter(|active| active.node == *node).map(|active| active.kind.as_str()).collect()
        };
        let mut table = Table::new(["role", "id", "address"]);
        let mut keyed = Table::new(["role", "id", "address", "keyed servers"]);
        for (at, node) in holders.iter().enumerate() {
            let role = match at {
                0 => "owner".to_owned(),
                at if at < owners => format!("replica {at}"),
                // The ring has changed, and the key has not moved yet.
                _ => "until it moves".to_owned(),
            };
            let [role, id, address] = [role, node.id.clone(), place(node)];
            table.row([role.as_str().into(), id.as_str().into(), address.as_str().into()]);
            keyed.row([role.into(), id.into(), address.into(), kinds(node).join(", ").into()]);
        }
        let replica = |node| Replica { node: Node::new(node), keyed: each(kinds(node), str::to_owned) };
        let text = if active.is_empty() { table } else { keyed }.to_string();
        Ok(Answer::new(each(&holders, replica), text))
    }
}

document! {
    struct Replica {
        #[serde(flatten)]
        node: Node,
        /// The kinds of keyed servers that the node runs for the key, if any.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        keyed: Vec<String>,
    }
}
