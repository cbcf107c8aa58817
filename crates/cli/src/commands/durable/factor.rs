//! `durable replication-factor`, and waiting for replicas to move.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use clusterluck::control::{self, Dataset, Recipient, ReplicaState, Replication, ShardInfo, ShardReplica};
use tokio::time::Instant;

use super::documents::Replicated;
use super::{PATIENCE, POLL_PAUSE};
use crate::client::Session;
use crate::confirmation::confirm;
use crate::output::{self, Answer, Progress};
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

/// Waits until no shard has a replica on these removed members. It warns if no other member takes their replicas.
pub(crate) async fn await_replacements(session: &Session, removed: &[String]) -> Result<()> {
    let Some(asked) = member_with_store(session).await else { return Ok(()) };
    // A node does not remove itself.
    let removed = Vec::from_iter(removed.iter().filter(|id| *id != session.node_id()).cloned());
    let (mut progress, mut reached, mut changed) = (Progress::new(session.format), None, Instant::now());
    loop {
        let store = session.ask_on(Some(asked.clone()), &control::Shards {}).await?;
        let replicas = || store.shards.iter().flat_map(|shard| &shard.replicas);
        let left = replicas().filter(|replica| removed.contains(&replica.id)).count();
        if reached.replace((left, store.pages_copied)) != Some((left, store.pages_copied)) {
            changed = Instant::now();
        }
        let is_copying = replicas().any(|replica| !replica.is_voter);
        if left == 0 {
            return Ok(());
        }
        let has = |shard: &ShardInfo, id: &String| shard.replicas.iter().any(|replica| replica.id == *id);
        let is_needy = |shard: &&ShardInfo| shard.leader.is_some() && removed.iter().any(|id| has(shard, id));
        let is_up = |replica: &&ShardReplica| replica.behind.is_some() && !removed.contains(&replica.id);
        let has_taker = (store.shards.iter().filter(is_needy))
            .any(|shard| replicas().filter(is_up).any(|other| !has(shard, &other.id)));
        if !is_copying && changed.elapsed() >= if has_taker { STALLED_AFTER / 2 } else { BEGINS_WITHIN } {
            drop(progress);
            output::warn(match store.shards.iter().all(|shard| shard.leader.is_some()) {
                true => {
                    "no member has taken over its replicas of the durable store: add one, to restore the redundancy"
                }
                false => "shards of the durable store have no leader: see `clusterluck durable recover`",
            });
            return Ok(());
        }
        let state = format!("{} of the durable store to replace", counted(left as u64, "replica"));
        ensure!(
            changed.elapsed() < STALLED_AFTER,
            "{state}, and nothing has moved for {STALLED_AFTER:?}: see `clusterluck doctor`"
        );
        progress.show(state);
        tokio::time::sleep(POLL_PAUSE).await;
    }
}

/// A member that has the store open, or `None` if the cluster seems to have no store. The connected node comes first.
async fn member_with_store(session: &Session) -> Option<Recipient> {
    let members = session.ask(&control::Members {}).await.unwrap_or_default();
    let connected = members.into_iter().filter(|member| member.connected).map(|member| member.node.id);
    let others = connected.filter(|id| id != session.node_id());
    for member in [session.node_id().to_owned()].into_iter().chain(others).map(Recipient::Node) {
        let status = session.ask_on(Some(member.clone()), &control::Status {}).await;
        let is_store =
            |it: &Dataset| it.replication == Replication::Shards && it.state != ReplicaState::Closed;
        if status.is_ok_and(|status| status.datasets.iter().any(is_store)) {
            return Some(member);
        }
    }
    None
}

/// A leader adds a replica within two heartbeats, if a member can take it. It gets longer if one evidently has the store open.
const BEGINS_WITHIN: Duration = Duration::from_secs(3);
/// A member that is down, or that has not opened the store, stalls the change until it returns.
const STALLED_AFTER: Duration = Duration::from_secs(60);
