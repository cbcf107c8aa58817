//! `nodes`, `get`, `has`, `weight`, `weights`, `ping`: simple queries about the ring.

use anyhow::{Result, bail};
use clap::Args;
use clusterluck::control;

use super::Target;
use crate::client::Session;
use crate::output::Answer;
use crate::render::json::{Node, each};
use crate::render::table::Table;
use crate::render::text::{GOOD, NOTE, STRONG, place, printable};

#[derive(Debug, Args)]
pub(crate) struct Nodes {}

impl Nodes {
    pub(super) async fn run(self, session: &Session) -> Result<Answer> {
        let nodes = session.ask(&control::Nodes {}).await?;
        let mut table = Table::new(["id", "address"]);
        for node in &nodes {
            table.row([node.id.as_str().into(), place(node).into()]);
        }
        Ok(Answer::new(each(&nodes, Node::new), table.to_string()))
    }
}

#[derive(Debug, Args)]
pub(crate) struct Get {
    #[command(flatten)]
    target: Target,
}

impl Get {
    pub(super) async fn run(self, session: &Session) -> Result<Answer> {
        let node = session.ask(&control::Get { id: self.target.id.into() }).await?;
        Ok(Answer::new(
            Node::new(&node),
            format!("{STRONG}{}{STRONG:#} at {}", printable(&node.id), place(&node)),
        ))
    }
}

#[derive(Debug, Args)]
pub(crate) struct Has {
    #[command(flatten)]
    target: Target,
}

impl Has {
    pub(super) async fn run(self, session: &Session) -> Result<Answer> {
        let id = self.target.id;
        let known = session.ask(&control::Has { id: id.to_string() }).await?;
        let text = match known {
            true => format!("{GOOD}yes{GOOD:#}, `{id}` is in the ring of `{}`", session.node_id()),
            false => format!("{NOTE}no{NOTE:#}, `{id}` is not in the ring of `{}`", session.node_id()),
        };
        Ok(Answer::new(known, text))
    }
}

#[derive(Debug, Args)]
pub(crate) struct Weight {
    #[command(flatten)]
    target: Target,
}

impl Weight {
    pub(super) async fn run(self, session: &Session) -> Result<Answer> {
        let weight = session.ask(&control::Weight { id: self.target.id.into() }).await?;
        Ok(Answer::new(weight, weight.to_string()))
    }
}

#[derive(Debug, Args)]
pub(crate) struct Weights {}

impl Weights {
    pub(super) async fn run(self, session: &Session) -> Result<Answer> {
        let weights = session.ask(&control::Weights {}).await?;
        let mut table = Table::new(["id", ">weight"]);
        for (id, weight) in &weights {
            table.row([id.as_str().into(), weight.to_string().into()]);
        }
        Ok(Answer::new(weights, table.to_string()))
    }
}

#[derive(Debug, Args)]
pub(crate) struct Ping {
    /// Also fail unless the node is ready: in a ring, with its tables and its voter open and caught up
    #[arg(long)]
    ready: bool,
}

impl Ping {
    pub(super) async fn run(self, session: &Session) -> Result<Answer> {
        let answer = session.ask(&control::Ping {}).await?;
        if self.ready
            && let Some(obstacle) = session.ask(&control::Ready {}).await?.obstacle
        {
            bail!("`{}` answers and is not ready: {obstacle}", session.node_id());
        }
        Ok(Answer::new(&answer, format!("{GOOD}{answer}{GOOD:#} from `{}`", session.node_id())))
    }
}
