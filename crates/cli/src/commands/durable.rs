//! `durable`: the shards of the durable store, its data, backups and recovery.

mod archive;
mod backup;
mod data;
mod delete;
pub(crate) mod documents;
mod export;
mod factor;
pub(super) mod follow;
mod growth;
mod import;
mod migrate;
mod past;
mod transactions;
mod types;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Result, bail};
use clap::{Args, Subcommand};
use clusterluck::control::{self, CollectionInfo, LostShard, ShardInfo, ShardReplica, StoreInfo, StoredKey};
use serde::Serialize;
use tokio::time::Instant;

use self::archive::ShowArchive;
use self::backup::{Restore, back_up};
use self::data::Data;
pub(super) use self::data::{ask, continuation};
use self::delete::Delete;
use self::export::Export;
use self::factor::ReplicationFactor;
pub(super) use self::factor::await_replacements;
use self::follow::{Events, Follow};
use self::growth::{Grow, Split};
use self::import::Import;
use self::migrate::Types;
use self::past::{PutBack, SwitchArchive, Writable};
use self::transactions::{Atomically, Resolve};
use super::call::check;
use crate::args::Options;
use crate::client::Session;
use crate::clock::typed_ms;
use crate::output::{Answer, Format, Progress};
use crate::render::json::each;
use crate::render::table::{Cell, Table};
use crate::render::text::{BAD, GOOD, count, counted, fitted, printable};
use crate::values::unmarked;

#[derive(Debug, Args)]
pub(crate) struct Durable {
    #[command(subcommand)]
    action: Option<Action>,
}

#[derive(Debug, Subcommand)]
enum Action {
    #[command(flatten)]
    Online(Online),
    /// Write states, rows of collections or runs as JSON Lines or CSV, from the store, a backup or an archive
    Export(Box<Export>),
    /// Found a new store from a backup or an archive, in the data directory of a node that is not running
    Restore(Restore),
    /// List the times to which an archive can restore the store, and verify it; it needs no node
    Archive(ShowArchive),
}

#[derive(Debug, Subcommand)]
enum Online {
    /// Found a new store on a founder that has no seeds and that other machines can reach; run it only at the first start
    Init,
    /// Show the stored state of a key, with its collections, reminders and waiting messages
    Get {
        /// The kind of servers
        kind: String,
        /// The key
        #[arg(id = "name", value_name = "KEY")]
        key: String,
        /// Read it from the archive, as it was at this time or this long ago: 2026-01-31T09:00:00Z, 10m
        #[arg(long, value_name = "TIME", value_parser = typed_ms)]
        at: Option<u64>,
    },
    #[command(flatten)]
    Types(Types),
    #[command(flatten)]
    Data(Data),
    /// Print the entries of a log until interrupted; it reconnects if the node restarts
    Follow(Follow),
    /// List the stored events of a stream; no consumer's position changes
    Events(Events),
    /// Run calls to several keys, and operations on registers, as one transaction
    Atomically(Atomically),
    /// Free a key whose transaction has lost its decision in a forced recovery
    Resolve(Resolve),
    /// Delete a key, or all keys with a prefix, with their collections and reminders
    Delete(Delete),
    /// Delete a key's failing reminders and its failing message; they never take effect
    Discard {
        /// The kind of servers
        kind: String,
        /// The key
        #[arg(id = "name", value_name = "KEY")]
        key: String,
    },
    /// Retry the failing reminders and messages of a key, or of a whole kind, now
    Retry {
        /// The kind of servers
        kind: String,
        /// The key; without it, all keys of the kind
        #[arg(id = "name", value_name = "KEY")]
        key: Option<String>,
    },
    /// End the turn that a key is running, and roll it back
    EndTurn {
        /// The kind of servers
        kind: String,
        /// The key
        #[arg(id = "name", value_name = "KEY")]
        key: String,
    },
    /// Write a backup of the whole store to a new file, while it serves
    Backup {
        /// The file to create
        file: PathBuf,
    },
    /// Store the rows of JSON Lines or CSV as states, or call a method with each
    Import(Box<Import>),
    /// Give keys the states that they had at an earlier time, from the archive, while the store serves
    PutBack(PutBack),
    /// Let a restored store accept changes, and run all that is due
    Writable(Writable),
    /// Begin a new archive at the node's location, after the old one is lost or given up
    SwitchArchive(SwitchArchive),
    /// Change the number of replicas of every shard, and wait until they are in place
    ReplicationFactor(ReplicationFactor),
    /// Give half of a shard's keys to a new shard, while it serves
    Split(Split),
    /// Let shards split by themselves as the cluster or its data grows, or stop that
    Grow(Grow),
    /// List the shards that have permanently lost their quorum, and recreate them
    Recover {
        /// Recreate them from their most advanced replicas; their last writes may be lost, and a shard without a replica is emptied
        #[arg(long)]
        accept_loss: bool,
    },
}

impl Durable {
    /// Whether it reads standard input.
    pub(super) fn is_piped(&self) -> bool {
        match &self.action {
            Some(Action::Online(Online::Atomically(parts))) => parts.is_piped(),
            Some(Action::Online(Online::Import(import))) => import.is_piped(),
            _ => false,
        }
    }

    /// Whether only an interrupt ends it.
    pub(super) fn is_endless(&self) -> bool {
        matches!(
            self.action,
            Some(Action::Online(Online::Follow(_) | Online::Events(Events { follow: true, .. })))
        )
    }

    pub(super) async fn run(self, options: &Options, format: Format) -> Result<()> {
        let online = match self.action {
            Some(Action::Restore(restore)) => return restore.run(format).await?.print(format),
            Some(Action::Export(export)) => return export.run(options, format).await?.print(format),
            Some(Action::Archive(archive)) => return archive.run(format).await?.print(format),
            Some(Action::Online(online)) => Some(online),
            None => None,
        };
        let session = Session::open(options, format).await?;
        let answer = match online {
            None => session.ask(&control::Shards {}).await.map(|store| shards(&store)),
            Some(Online::Get { kind, key, at: Some(time_ms) }) => {
                past::get(&session, control::ReadPastKey { kind, key, time_ms }).await
            }
            Some(Online::Get { kind, key, at: None }) => session
                .ask_on_within(None, &control::InspectKey { kind, key }, PATIENCE)
                .await
                .and_then(|stored| stored_key(&stored)),
            Some(Online::Init) => init(&session).await,
            Some(Online::Types(types)) => types.run(&session).await,
            Some(Online::Data(data)) => data.run(&session).await,
            Some(Online::Follow(follow)) => return follow.run(session, options).await,
            Some(Online::Events(events)) => return events.run(session, options).await,
            Some(Online::Atomically(atomically)) => atomically.run(&session).await,
            Some(Online::Resolve(resolve)) => resolve.run(&session).await,
            Some(Online::Delete(delete)) => delete.run(&session).await,
            Some(Online::Discard { kind, key }) => {
                discard(&session, control::DiscardFailing { kind, key }).await
            }
            Some(Online::Retry { kind, key }) => retry(&session, control::RetryFailing { kind, key }).await,
            Some(Online::EndTurn { kind, key }) => end_turn(&session, control::EndTurn { kind, key }).await,
            Some(Online::Backup { file }) => back_up(&session, &file, format).await,
            Some(Online::Import(import)) => import.run(&session).await,
            Some(Online::PutBack(put_back)) => put_back.run(&session).await,
            Some(Online::Writable(writable)) => writable.run(&session).await,
            Some(Online::SwitchArchive(switch)) => switch.run(&session).await,
            Some(Online::ReplicationFactor(factor)) => factor.run(&session).await,
            Some(Online::Split(split)) => split.run(&session).await,
            Some(Online::Grow(grow)) => grow.run(&session).await,
            Some(Online::Recover { accept_loss }) => recover(&session, accept_loss, format).await,
        };
        session.close().await;
        answer?.print(format)
    }
}

/// The JSON of a key that a person has typed. A text needs no quotes, unless it is JSON itself.
pub(crate) fn json_or_text(typed: &str) -> String {
    let typed = unmarked(typed);
    if check(typed).is_ok() { typed.to_owned() } else { serde_json::Value::from(typed).to_string() }
}

/// An answer with stored values, whose large integers keep their digits.
pub(super) fn exact(document: &impl Serialize, text: String) -> Result<Answer> {
    Ok(Answer::in_json(serde_json::to_string(document)?).with_text(text))
}

fn shards(store: &StoreInfo) -> Answer {
    let mut table = Table::new([">shard", "leader", ">term", ">keys", "replicas"]);
    for shard in &store.shards {
        let leader = match &shard.leader {
            Some(leader) if shard.is_serving => Cell::styled(leader, GOOD),
            Some(leader) => Cell::styled(format!("{leader} (not serving)"), BAD),
            None => Cell::styled("none", BAD),
        };
        let replicas = shard.replicas.iter().map(replica).collect::<Vec<_>>().join(", ");
        let [number, term] = [shard.shard.to_string(), shard.term.to_string()];
        table.row([number.into(), leader, term.into(), count(shard.keys).into(), replicas.into()]);
    }
    let keys = counted(store.shards.iter().map(|shard| shard.keys).sum(), "key");
    let document = documents::Store::new(store);
    let (version, outdated) = (document.version, printable(&store.outdated.join(", ")));
    let mut text = format!(
        "{table}\nstore {}, version {version}, replication factor {}, {keys}\n",
        store.id, store.copies
    );
    text.extend(
        store
            .shards
            .iter()
            .any(|shard| shard.grows)
            .then_some("shards split as the cluster or its data grows\n"),
    );
    if store.shards.iter().any(|shard| shard.is_read_only) {
        text += "it was restored for reading only: `clusterluck durable writable` ends that\n";
    }
    if let Some(lag_ms) = store.archive_lag_ms {
        text += &format!("the archive is {} s behind the shards that this node leads\n", lag_ms / 1_000);
    }
    for ShardInfo { shard, split_bytes, split_obstacle, .. } in &store.shards {
        let copied = split_bytes.map(|bytes| format!("{} MiB are copied", count(bytes >> 20)));
        let state = split_obstacle.as_deref().map(printable).or(copied);
        text.extend(state.map(|state| format!("shard {shard} is splitting: {state}\n")));
    }
    text.extend((!outdated.is_empty()).then(|| match version {
        ..clusterluck::durable::STORE_VERSION => {
            format!("the store stays at version {version} because of {outdated}: see `clusterluck doctor`\n")
        }
        _ => format!("no replicas are placed on {outdated}: see `clusterluck doctor`\n"),
    }));
    Answer::new(document, text)
}

fn replica(ShardReplica { id, is_voter, behind, .. }: &ShardReplica) -> String {
    match (is_voter, behind) {
        (false, _) => format!("{id} (learner)"),
        (true, None) => format!("{id} (no report)"),
        (true, Some(0)) => id.clone(),
        (true, Some(behind)) => format!("{id} ({} behind)", count(*behind)),
    }
}

fn stored_key(stored: &StoredKey) -> Result<Answer> {
    let mut text = format!("shard {}, led by {}\n", stored.shard, printable(&stored.leader));
    text += &state(stored.state_type.as_deref(), stored.state.as_deref(), &stored.collections);
    let mut table = Table::new(["reminder", "message", "due", ">failures", "last error"]);
    for one in &stored.pending {
        let otherwise = match one {
            _ if one.is_set_aside => "set aside",
            _ if documents::awaits_loss(one) => "if its server is lost",
            _ => "now",
        };
        let due = documents::due(one).unwrap_or_else(|| otherwise.to_owned())
            + if one.is_repeating { ", repeats" } else { "" };
        let [name, error] = [&one.reminder, &one.last_error].map(|text| text.as_deref().unwrap_or("-"));
        let message = format!("{} {}", one.message, one.json.as_deref().unwrap_or_default());
        table.whole_row([
            name.into(),
            fitted(&printable(&message), MESSAGE_COLUMNS).trim_end().into(),
            due.into(),
            one.failures.to_string().into(),
            error.into(),
        ]);
    }
    if !stored.pending.is_empty() {
        text += &format!("\n{table}");
    }
    exact(&documents::Key::new(stored), text)
}

fn state(of: Option<&str>, json: Option<&str>, within: &[CollectionInfo]) -> String {
    let line = match (of, json) {
        (None, _) => "no state is stored\n".to_owned(),
        (Some(of), None) => format!("{}: the leader cannot show it in JSON\n", printable(of)),
        (Some(of), Some(json)) => format!("{}: {}\n", printable(of), printable(json)),
    };
    if within.is_empty() { line } else { format!("{line}\n{}", collections(within)) }
}

fn collections(collections: &[CollectionInfo]) -> Table {
    let mut table = Table::new(["collection", "type", ">rows", "numbers"]);
    for CollectionInfo { field, is_log, len, first, .. } in collections {
        let numbers =
            if *is_log && *len > 0 { format!("{first} to {}", first + (len - 1)) } else { String::new() };
        let of = if *is_log { "log" } else { "map" };
        table.whole_row([field.into(), of.into(), count(*len).into(), numbers.into()]);
    }
    table
}

async fn init(session: &Session) -> Result<Answer> {
    session.ask_on_within(None, &control::InitStore {}, PATIENCE).await?;
    Ok(Answer::new(documents::Founded { founded: true }, "founded a new store\n"))
}

async fn discard(session: &Session, command: control::DiscardFailing) -> Result<Answer> {
    let discarded = session.ask_on_within(None, &command, PATIENCE).await?;
    if discarded == 0 {
        bail!("nothing was discarded: no reminder or message of this key has failed");
    }
    let text = format!("discarded {}\n", counted(discarded, "failing item"));
    Ok(Answer::new(documents::Discarded { discarded }, text))
}

async fn retry(session: &Session, command: control::RetryFailing) -> Result<Answer> {
    let retried = session.ask_on_within(None, &command, PATIENCE).await?;
    if retried == 0 {
        let subject = if command.key.is_some() { "key" } else { "kind" };
        bail!("nothing was retried: no reminder or message of this {subject} has failed");
    }
    let text = format!(
        "retrying {}; `clusterluck doctor` reports those that fail again\n",
        counted(retried, "failing item")
    );
    Ok(Answer::new(documents::Retried { retried }, text))
}

async fn end_turn(session: &Session, command: control::EndTurn) -> Result<Answer> {
    if !session.ask_on_within(None, &command, PATIENCE).await? {
        bail!("nothing was ended: this key is running no turn");
    }
    let text = "ended the turn; a reminder or stored message is retried, until `clusterluck durable discard` deletes it\n";
    Ok(Answer::new(documents::Ended { ended: true }, text))
}

async fn recover(session: &Session, accepts_loss: bool, format: Format) -> Result<Answer> {
    let lost = session.ask_on_within(None, &control::RecoverStore { accepts_loss }, RECOVERED_WITHIN).await?;
    if lost.is_empty() {
        bail!(
            "nothing was recovered: every shard has a quorum of its replicas; `clusterluck doctor` checks their connectivity"
        );
    }
    if accepts_loss {
        await_replication(session, &lost, Progress::new(format)).await;
    }
    let mut table = Table::new([">shard", "most advanced replica"]);
    for LostShard { shard, survivor, .. } in &lost {
        let survivor =
            survivor.as_deref().map_or_else(|| Cell::styled("none: all its keys are lost", BAD), Cell::from);
        table.row([shard.to_string().into(), survivor]);
    }
    let verdict = match accepts_loss {
        true if lost.iter().any(|shard| shard.survivor.is_none()) => {
            "These shards were recreated, and those without a replica are empty. The others may have lost their last writes, and their messages may be lost or duplicated."
        }
        true => {
            "These shards were recreated. Their last writes may be lost, and their messages lost or duplicated."
        }
        false => "These shards have lost their quorum. Nothing has changed. `--accept-loss` recreates them.",
    };
    let document = documents::Recovery { recovered: accepts_loss, lost: each(&lost, documents::Lost::new) };
    Ok(Answer::new(document, format!("{table}\n{verdict}\n")))
}

/// Shows how many recovered shards are replicated and accept calls. They continue without this command, so it may time out.
async fn await_replication(session: &Session, lost: &[LostShard], mut progress: Progress) {
    let (mut shown, mut changed) = (None, Instant::now());
    while let Ok(store) = session.ask(&control::Shards {}).await {
        let is_serving = |lost: &&LostShard| {
            store.shards.iter().any(|shard| shard.shard == lost.shard && shard.is_serving)
        };
        let serving = lost.iter().filter(is_serving).count();
        if shown.replace(serving) != Some(serving) {
            changed = Instant::now();
            progress.show(format!("{serving} of {} recovered shards accept calls", lost.len()));
        }
        if serving == lost.len() {
            return;
        }
        if changed.elapsed() > PATIENCE {
            return progress
                .show("the others are still being replicated: `clusterluck durable` shows them".to_owned());
        }
        tokio::time::sleep(POLL_PAUSE).await;
    }
}

/// A message can have 1 MiB. `--json` shows all of it.
const MESSAGE_COLUMNS: usize = 72;
const POLL_PAUSE: Duration = Duration::from_millis(200);
/// The node retries for a while when a shard has no leader, and then reports the reason.
const PATIENCE: Duration = Duration::from_secs(30);
/// A recovery may copy a shard from the one that it was split from.
const RECOVERED_WITHIN: Duration = Duration::from_secs(600);
