//! `durable get --at`, `durable put-back`, `durable switch-archive` and `durable writable`.

use std::time::Duration;

use anyhow::{Context, Result};
use clap::{ArgGroup, Args};
use clusterluck::control::{self, DifferenceInfo, KeysPutBack, PutBackKeys, ReadPastKey};

use super::{ask, documents, exact, state};
use crate::client::Session;
use crate::clock::{rfc_3339, typed_ms};
use crate::confirmation::{Confirmation, confirm};
use crate::output::{self, Answer, Format};
use crate::render::table::{Cell, Table};
use crate::render::text::{count, counted, fitted, printable};

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("keys").required(true).args(["name", "prefix"]))]
pub(super) struct PutBack {
    /// The kind of servers
    kind: String,
    /// The keys
    #[arg(id = "name", value_name = "KEY")]
    names: Vec<String>,
    /// All keys that began with this; '' is the whole kind
    #[arg(long)]
    prefix: Option<String>,
    /// A time such as 2026-01-31T09:00:00Z, or an age such as 10m
    #[arg(long, value_name = "TIME", value_parser = typed_ms)]
    at: u64,
    #[command(flatten)]
    confirmation: Confirmation,
}

#[derive(Debug, Args)]
pub(super) struct Writable {
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
}

#[derive(Debug, Args)]
pub(super) struct SwitchArchive {
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
}

pub(super) async fn get(session: &Session, command: ReadPastKey) -> Result<Answer> {
    let key = session.ask_on_within(None, &command, READING_MAX).await?;
    let mut text = format!("as of {}\n", rfc_3339(key.time_ms));
    text += &state(key.state_type.as_deref(), key.state.as_deref(), &key.collections);
    let mut table = Table::new(["collection", "key", "value"]);
    for (field, key, value) in &key.rows {
        table.whole_row([field, key, value].map(Cell::from));
    }
    let (shown, all) = (key.rows.len() as u64, key.collections.iter().map(|collection| collection.len).sum());
    text.extend((shown > 0).then(|| format!("\n{table}")));
    text.extend(
        (shown < all).then(|| format!("these are the first {} of {}\n", count(shown), counted(all, "row"))),
    );
    exact(&documents::PastKey::new(&key), text)
}

impl PutBack {
    pub(super) async fn run(self, session: &Session) -> Result<Answer> {
        let Self { kind, names, prefix, at, confirmation } = self;
        let mut command = PutBackKeys { kind, keys: names, prefix, time_ms: at, changes: false };
        if !confirmation.is_given() {
            let compared = session.ask_on_within(None, &command, READING_MAX).await?;
            if confirmation.dry_run || compared.changed == 0 {
                return answer(&compared, confirmation.dry_run);
            }
            if session.format == Format::Text {
                output::print_text(&differences(&compared))?;
            }
            let keys = counted(compared.changed, "key");
            confirmation.obtain(&format!(
                "this undoes every change of {keys} since {}",
                rfc_3339(compared.time_ms)
            ))?;
        }
        command.changes = true;
        let stopped = || format!("the put-back as of {} has not completed", rfc_3339(at));
        let mut report = session.ask_on_within(None, &command, READING_MAX).await.with_context(stopped)?;
        if !confirmation.is_given() && session.format == Format::Text {
            (report.differences, report.has_more) = (Vec::new(), false);
        }
        answer(&report, false)
    }
}

impl SwitchArchive {
    pub(super) async fn run(self, session: &Session) -> Result<Answer> {
        if !self.yes {
            confirm(
                "the store gives up its archive for the one in this node's settings, or for none; if a volume is only not mounted, mount it instead",
            )?;
        }
        let archive = ask(session, control::SwitchArchive {}).await?.location;
        let text = match &archive {
            Some(location) => format!(
                "the store archives to {}; `clusterluck doctor` names the nodes that do not find it\n",
                printable(location)
            ),
            None => "the store has no archive\n".to_owned(),
        };
        Ok(Answer::new(documents::ArchiveSwitched { switched: true, archive }, text))
    }
}

impl Writable {
    pub(super) async fn run(self, session: &Session) -> Result<Answer> {
        if !self.yes {
            confirm(
                "every reminder, message, consumer and workflow that is due then runs, and may call other systems",
            )?;
        }
        ask(session, control::MakeWritable {}).await?;
        Ok(Answer::new(documents::Writable { writable: true }, "the store accepts changes\n"))
    }
}

fn answer(report: &KeysPutBack, dry_run: bool) -> Result<Answer> {
    let verb = if dry_run { "would put back" } else { "put back" };
    let mut text = differences(report);
    text += &format!("{verb} {} as of {}", counted(report.changed, "key"), rfc_3339(report.time_ms));
    text.extend((report.unchanged > 0).then(|| format!("; {} unchanged", count(report.unchanged))));
    text.push('\n');
    text.extend(
        report
            .absent
            .iter()
            .map(|key| format!("`{}` had no state then, and is left alone\n", printable(key))),
    );
    exact(&documents::PutBack::new(report, dry_run), text)
}

fn differences(report: &KeysPutBack) -> String {
    let mut table = Table::new(["key", "field", "now", "then"]);
    for DifferenceInfo { key, path, now, then, .. } in &report.differences {
        let value = |json: &Option<String>| fitted(&printable(json.as_deref().unwrap_or("-")), VALUE_COLUMNS);
        let path = if path.is_empty() { "(the state)" } else { path };
        table.whole_row([
            key.into(),
            path.into(),
            value(now).trim_end().into(),
            value(then).trim_end().into(),
        ]);
    }
    match (report.differences.is_empty(), report.has_more) {
        (true, _) => String::new(),
        (false, true) => format!("{table}and more\n\n"),
        (false, false) => format!("{table}\n"),
    }
}

/// The node may have to read a day of each shard's log.
const READING_MAX: Duration = Duration::from_secs(3_600);
/// `--json` shows all of a value.
const VALUE_COLUMNS: usize = 48;
