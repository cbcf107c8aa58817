//! `groups`: which groups gen_servers are in, and on which nodes.

use std::collections::BTreeMap;

use anyhow::Result;
use clap::Args;
use clusterluck::control;

use crate::client::Session;
use crate::output::Answer;
use crate::render::json::{document, each};
use crate::render::table::Table;
use crate::render::text::count;

#[derive(Debug, Args)]
pub(crate) struct Groups {}

impl Groups {
    pub(super) async fn run(self, session: &Session) -> Result<Answer> {
        let groups = session.ask(&control::ListGroups {}).await?;
        let mut table = Table::new(["group", ">members", "nodes"]);
        for group in &groups {
            let nodes: Vec<&str> = group.members.keys().map(String::as_str).collect();
            let members = group.members.values().sum();
            table.row([group.name.as_str().into(), count(members).into(), nodes.join(", ").into()]);
        }
        Ok(Answer::new(each(&groups, Group::new), table.to_string()))
    }
}

document! {
    struct Group(group: &control::GroupInfo) {
        name: String,
        /// The number of group members on each node, by node id.
        #[cfg_attr(test, schemars(extend("additionalProperties" = {"type": "integer", "minimum": 1})))]
        members: BTreeMap<String, u64>,
    }
}
