//! The commands of `durable` about changed types: `kinds`, `migrate`, `patch` and `accept`.

use anyhow::{Context, Result, bail};
use clap::Subcommand;
use clusterluck::control::{self, ClientError, DurableKindInfo, IndexInfo, MigrateKind, MigrationInfo};

use super::{PATIENCE, ask, documents};
use crate::client::Session;
use crate::confirmation::Confirmation;
use crate::output::Answer;
use crate::progress_bar::ProgressBar;
use crate::render::json::each;
use crate::render::table::{Cell, Table};
use crate::render::text::{NOTE, count, counted, printable};
use crate::values::unmarked;

#[derive(Debug, Subcommand)]
pub(super) enum Types {
    /// List the kinds of durable servers, with their indexes, and count their keys by version
    Kinds,
    /// Rewrite the states and rows of a kind in its current type, while it serves; it continues after an interrupt
    Migrate {
        /// The kind of servers
        kind: String,
        #[command(flatten)]
        confirmation: Confirmation,
    },
    /// Change some fields of one state, between two turns
    Patch {
        /// The kind of servers
        kind: String,
        /// The key
        #[arg(id = "name", value_name = "KEY")]
        key: String,
        /// A JSON merge patch, such as '{"address": {"zip": "1010"}}'; null gives a field its default
        #[arg(value_name = "JSON", allow_negative_numbers = true)]
        patch: String,
    },
    /// Let nodes run a change of types that they have refused; the values that it hides stay hidden
    Accept {
        /// The kind, as the refusal names it
        kind: String,
        /// The id from the refusal
        #[arg(id = "change", value_name = "ID")]
        id: String,
    },
}

impl Types {
    pub(super) async fn run(self, session: &Session) -> Result<Answer> {
        match self {
            Self::Kinds => kinds(session).await,
            Self::Migrate { kind, confirmation } => migrate(session, &kind, confirmation).await,
            Self::Patch { kind, key, patch } => {
                let text = printable(&format!("patched `{kind}/{key}`"));
                ask(session, control::PatchKey { kind, key, patch: unmarked(&patch).to_owned() }).await?;
                Ok(Answer::new(documents::Patched { patched: true }, text))
            }
            Self::Accept { kind, id } => {
                let text = printable(&format!(
                    "accepted the change {id} of `{kind}`: a node whose refusal has that id goes on now"
                ));
                ask(session, control::AcceptChange { kind, id }).await?;
                Ok(Answer::new(documents::Accepted { accepted: true }, text))
            }
        }
    }
}

async fn kinds(session: &Session) -> Result<Answer> {
    let index = |IndexInfo { name, is_complete, .. }: &IndexInfo| match is_complete {
        true => name.clone(),
        false => format!("{name} (building)"),
    };
    let mut table = Table::new(["kind", "spawned", "has keys", "indexes", "keys by version", "older types"]);
    let mut kinds = Vec::new();
    for kind in ask(session, control::ReadCatalog {}).await?.kinds {
        let counted = versions(session, &kind).await?;
        table.whole_row([
            kind.name.as_str().into(),
            if kind.is_spawned { "yes".into() } else { Cell::styled("no", NOTE) },
            if kind.has_keys { "yes" } else { "no" }.into(),
            each(&kind.indexes, index).join(", ").into(),
            counted.as_ref().map_or_default(by_version).into(),
            match counted.as_ref().map(|counted| counted.is_current) {
                Some(true) => "none".into(),
                Some(false) => Cell::styled("may be stored", NOTE),
                None => "".into(),
            },
        ]);
        kinds.push(documents::Kind::new(&kind, counted.as_ref()));
    }
    let text = if kinds.is_empty() { "no kinds\n".to_owned() } else { table.to_string() };
    Ok(Answer::new(documents::Kinds { kinds }, text))
}

/// `None` for a workflow, a queue, a kind that no leader runs, and a node or store of 0.1.6.
async fn versions(session: &Session, kind: &DurableKindInfo) -> Result<Option<MigrationInfo>> {
    let first = MigrateKind { kind: kind.name.clone(), only_counts: true, run: None };
    if !kind.is_spawned {
        return Ok(None);
    }
    match session.ask_within(&first, PATIENCE).await {
        Ok(counted) => finish(session, first, Some(counted), None).await.map(Some),
        Err(ClientError::Failure(_)) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

async fn migrate(session: &Session, kind: &str, confirmation: Confirmation) -> Result<Answer> {
    let pass = |only_counts| MigrateKind { kind: kind.to_owned(), only_counts, run: None };
    let before = finish(session, pass(true), None, None).await?;
    let found = printable(&format!("`{kind}` has {} ({})", counted(before.keys, "key"), by_version(&before)));
    if confirmation.dry_run {
        return Ok(Answer::new(
            documents::Migrated::new(&before, true),
            format!("{found}; nothing was changed"),
        ));
    }
    confirmation.obtain(&format!(
        "{found}. This stores all in the current type, which ends a rollback to a build that cannot read it"
    ))?;
    let stopped = "the migration has stopped; repeat the command to continue it";
    let done = finish(session, pass(false), None, Some(before.keys)).await.context(stopped)?;
    let rewritten = format!("rewrote {} and {}", counted(done.converted, "state"), counted(done.rows, "row"));
    if done.failed > 0 {
        let failures: String =
            done.failures.iter().map(|(key, reason)| format!("\n`{key}`: {reason}")).collect();
        bail!(
            "{rewritten}, and {} of {} cannot be converted:{failures}",
            count(done.failed),
            counted(done.keys, "key")
        );
    }
    let text = printable(&format!(
        "{rewritten}; `{kind}` has only its current type, so its upgrades and aliases can go"
    ));
    Ok(Answer::new(documents::Migrated::new(&done, false), text))
}

/// Polls a pass until it ends. It shows its progress if the number of keys is known.
async fn finish(
    session: &Session,
    mut command: MigrateKind,
    mut last: Option<MigrationInfo>,
    keys: Option<u64>,
) -> Result<MigrationInfo> {
    let mut bar = keys.map(|keys| (ProgressBar::new(session.format), keys));
    loop {
        if let Some(info) = last {
            if info.is_done {
                return Ok(info);
            }
            if let Some((bar, all)) = &mut bar {
                bar.show(info.keys, *all, || format!("{} of {}", count(info.keys), counted(*all, "key")));
            }
            command.run = Some(info.run);
        }
        last = Some(ask(session, command.clone()).await?);
    }
}

fn by_version(counted: &MigrationInfo) -> String {
    let versions = each(&counted.versions, |(version, keys)| format!("version {version}: {}", count(*keys)));
    if versions.is_empty() { "none".to_owned() } else { versions.join(", ") }
}
