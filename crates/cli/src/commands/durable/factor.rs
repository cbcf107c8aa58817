//! `durable replication-factor`, and waiting for replicas to move.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use clusterluck::control::{self, ShardInfo};
use tokio::time::Instant;

use super::documents::Replicated;
use super::{PATIENCE, POLL_PAUSE};
use crate::client::Session;
use crate::confirmation::confirm;
use crate::output::{Answer, Progress};
use crate::render::text::counted;

#[derive(Debug, Args)]
pub(super) struct ReplicationFactor {
    /// The number of replicas, at most the number of members
    #[arg(value_parser = PossibleValuesParser::new(["1", "3", "5"]).try_map(|text| text.parse::<u8>()))]
    factor: u8,
    /// Lower the factor without asking
    #[arg(long)]
    yes: bool,
}

impl ReplicationFactor {
    pub(super) async fn run(self, session: &Session) -> Result<Answer> {
        let (copies, store) = (self.factor, session.ask(&control::Shards {}).await?);
        if u32::from(copies) < store.copies && !self.yes {
            confirm(&warning(store.copies, copies))?;
        }
        session.ask_on_within(None, &control::SetReplicationFactor { copies }, PATIENCE).await?;
        await_replicas(session, copies).await.with_context(|| {
            format!("the replication factor was set to {copies}, but its replicas are not all in place")
        })?;
        let text = format!("every shard has {}\n", counted(copies.into(), "replica"));
        Ok(Answer::new(Replicated { replication_factor: copies }, text))
    }
}

fn warning(from: u32, to: u8) -> String {
    let consequence = match to {
        1 => "the loss of any one disk loses data, and any stopped node stops its shards",
        _ => "a shard survives the failure of one replica, instead of two",
    };
    format!("lowering the replication factor from {from} to {to} deletes replicas: {consequence}")
}

async fn await_replicas(session: &Session, copies: u8) -> Result<()> {
    let is_done = |shard: &&ShardInfo| {
        let has_only_voters = shard.replicas.iter().all(|replica| replica.is_voter);
        shard.is_serving && has_only_voters && shard.replicas.len() == usize::from(copies)
    };
    let (mut progress, mut reached, mut changed) = (Progress::new(session.format), None, Instant::now());
    loop {
        let store = session.ask(&control::Shards {}).await?;
        ensure!(store.copies == u32::from(copies), "another change has set the factor to {}", store.copies);
        let (done, all) = (store.shards.iter().filter(is_done).count(), store.shards.len());
        if done == all {
            return Ok(());
        }
        if reached.replace((done, store.pages_copied)) != Some((done, store.pages_copied)) {
            changed = Instant::now();
        }
        let state = format!("{done} of {all} shards have {}", counted(copies.into(), "replica"));
        ensure!(
            changed.elapsed() < STALLED_AFTER,
            "only {state}, and nothing has moved for {STALLED_AFTER:?}: see `clusterluck doctor`"
        );
        progress.show(state);
        tokio::time::sleep(POLL_PAUSE).await;
    }
}

/// Waits until no shard has a replica on these removed members. Returns how many replicas are left because no other member takes them.
pub(crate) async fn await_replacements(session: &Session, removed: &[String]) -> Result<usize> {
    let (mut progress, mut reached, mut changed) = (Progress::new(session.format), None, Instant::now());
    // A node without the store has nothing to wait for.
    while let Ok(store) = session.ask(&control::Shards {}).await {
        let replicas = || store.shards.iter().flat_map(|shard| &shard.replicas);
        let left = replicas().filter(|replica| removed.contains(&replica.id)).count();
        if reached.replace((left, store.pages_copied)) != Some((left, store.pages_copied)) {
            changed = Instant::now();
        }
        let is_copying = replicas().any(|replica| !replica.is_voter);
        if left == 0 || (!is_copying && changed.elapsed() >= BEGINS_WITHIN) {
            return Ok(left);
        }
        let state = format!("{} of the durable store to replace", counted(left as u64, "replica"));
        ensure!(
            changed.elapsed() < STALLED_AFTER,
            "{state}, and nothing has moved for {STALLED_AFTER:?}: see `clusterluck doctor`"
        );
        progress.show(state);
        tokio::time::sleep(POLL_PAUSE).await;
    }
    Ok(0)
}

/// A leader adds a replica within two heartbeats, if a member can take it.
const BEGINS_WITHIN: Duration = Duration::from_secs(3);
/// A member that is down, or that has not opened the store, stalls the change until it returns.
const STALLED_AFTER: Duration = Duration::from_secs(60);
