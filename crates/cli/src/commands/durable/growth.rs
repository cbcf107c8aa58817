//! `durable split` and `durable grow`.

use std::time::Duration;

use anyhow::{Context, Result, bail};
use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use clusterluck::control::{self, ShardInfo};
use tokio::time::Instant;

use super::PATIENCE;
use super::documents::{Growing, WasSplit};
use crate::client::Session;
use crate::confirmation::confirm;
use crate::output::{Answer, Progress};
use crate::render::text::{count, printable};

#[derive(Debug, Args)]
pub(super) struct Split {
    /// The number of the shard
    shard: u16,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
}

#[derive(Debug, Args)]
pub(super) struct Grow {
    /// Whether they split by themselves
    #[arg(value_name = "CHOICE", action = clap::ArgAction::Set)]
    #[arg(value_parser = PossibleValuesParser::new(["on", "off"]).map(|choice| choice == "on"))]
    grows: bool,
}

impl Split {
    pub(super) async fn run(self, session: &Session) -> Result<Answer> {
        let shard = self.shard;
        let depth =
            find(session, shard).await?.depth.context("the node does not report the depth of the shard")?;
        if !self.yes {
            confirm(&format!("shard {shard} gives half of its keys to a new shard, and shards never merge"))?;
        }
        let request = control::SplitShard { shard, depth };
        session.ask_on_within(None, &request, PATIENCE).await?;
        let (mut progress, asked) = (Progress::new(session.format), Instant::now());
        loop {
            match find(session, shard).await? {
                ShardInfo { depth: Some(reached), .. } if reached > depth => break,
                ShardInfo { split_obstacle: Some(obstacle), .. } if asked.elapsed() >= OUTDATED_FOR => {
                    bail!("shard {shard} has not split yet, and goes on serving: {}", printable(&obstacle));
                }
                ShardInfo { split_bytes: Some(bytes), .. } => {
                    progress.show(format!("shard {shard} has copied {} MiB", count(bytes >> 20)));
                }
                // A new leader does not know of the request.
                _ => session.ask_on_within(None, &request, PATIENCE).await?,
            }
            tokio::time::sleep(POLL_PAUSE).await;
        }
        let child = shard + (1 << depth);
        Ok(Answer::new(
            WasSplit { shard, child },
            format!("shard {shard} has given half of its keys to shard {child}\n"),
        ))
    }
}

impl Grow {
    pub(super) async fn run(self, session: &Session) -> Result<Answer> {
        let Self { grows } = self;
        session.ask_on_within(None, &control::SetGrowing { grows }, PATIENCE).await?;
        let text = match grows {
            true => "shards split as the cluster or its data grows\n",
            false => "shards split only by `durable split`\n",
        };
        Ok(Answer::new(Growing { grows }, text.to_owned()))
    }
}

async fn find(session: &Session, number: u16) -> Result<ShardInfo> {
    let mut shards = session.ask(&control::Shards {}).await?.shards.into_iter();
    shards.find(|shard| shard.shard == number).with_context(|| format!("the store has no shard {number}"))
}

/// The status follows heartbeats.
const POLL_PAUSE: Duration = Duration::from_millis(250);

/// The status may still show the obstacle of an earlier attempt.
const OUTDATED_FOR: Duration = Duration::from_secs(2);
