//! `durable import`. It converts and sorts all rows, has the store check them, and only then stores any.

mod batches;
mod reading;
mod report;

use std::fs;
use std::hash::{BuildHasher, RandomState};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ::values::signature::Structure;
use anyhow::{Context, Result, anyhow, bail, ensure};
use clap::Args;
use clusterluck::control::{DescribeImport, ImportRows};
use clusterluck::durable::import::{Action, Batch, Outcome, Target};
use futures_util::StreamExt;
use futures_util::stream::FuturesOrdered;
use jiff::tz::TimeZone;
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;

use self::batches::Packed;
use self::reading::{InputFile, Opened};
use self::report::Report;
use super::PATIENCE;
use crate::client::{Session, without_effect};
use crate::datafiles::KEY;
use crate::datafiles::spill::Sorted;
use crate::datafiles::times::{DateOrder, zone};
use crate::output::Answer;
use crate::progress_bar::ProgressBar;
use crate::render::text::counted;

#[derive(Debug, Args)]
pub(super) struct Import {
    /// The kind of servers
    kind: String,
    /// JSON Lines or CSV, or a folder that `export` wrote; `-` is standard input
    file: PathBuf,
    /// The rows of one of the states' collections
    #[arg(long, value_name = "FIELD=FILE", value_parser = pair)]
    rows: Vec<(String, String)>,
    /// Call this method for each row, with the columns as its arguments
    #[arg(long, value_name = "NAME", conflicts_with_all = ["rows", "replace"])]
    method: Option<String>,
    /// Replace the state and the collections of a key that exists
    #[arg(long)]
    replace: bool,
    /// Check all rows, and store none
    #[arg(long)]
    dry_run: bool,
    /// With --method or --replace: skip only the rows that an import with this NAME has applied
    #[arg(long, value_name = "NAME", default_value = "", hide_default_value = true)]
    id: String,
    #[command(flatten)]
    reading: Reading,
}

/// How the files are read.
#[derive(Debug, Args)]
#[command(next_help_heading = "Reading the files")]
struct Reading {
    /// The column with the keys
    #[arg(long, value_name = "COLUMN", default_value = KEY)]
    key_column: String,
    /// The same in the files of --rows
    #[arg(long, value_name = "COLUMN", default_value = KEY)]
    rows_key_column: String,
    /// Give a column to a field with another name
    #[arg(long, value_name = "COLUMN=FIELD", value_parser = pair)]
    rename: Vec<(String, String)>,
    /// Leave a column out
    #[arg(long, value_name = "COLUMN")]
    ignore: Vec<String>,
    /// A cell that stands for null unless it is in quotes, such as NULL
    #[arg(long, value_name = "TEXT")]
    null: Option<String>,
    /// The decimal mark, for numbers such as 1,234
    #[arg(long, value_name = "MARK", value_parser = [".", ","])]
    decimal_mark: Option<String>,
    /// What comes first in dates such as 01/02/2026
    #[arg(long, value_name = "ORDER")]
    date_order: Option<DateOrder>,
    /// The zone of times without an offset, such as UTC or Europe/Berlin
    #[arg(long, value_name = "ZONE", value_parser = zone)]
    time_zone: Option<TimeZone>,
    /// In CSV, keep an apostrophe before a text that begins like a formula
    #[arg(long)]
    verbatim: bool,
}

/// What all passes of an import share.
struct Plan {
    kind: String,
    action: Action,
    id: String,
    target: Target,
    /// The states or calls, and then the rows of each collection. The position of such a file is its collection's id.
    files: Vec<InputFile>,
}

impl Import {
    pub(super) fn is_piped(&self) -> bool {
        self.file.as_os_str() == "-" || self.rows.iter().any(|(_, file)| file == "-")
    }

    pub(super) async fn run(self, session: &Session) -> Result<Answer> {
        let is_dry_run = self.dry_run;
        let repetition = if self.replace && self.id.is_empty() {
            "replaces all its keys again"
        } else {
            "applies no row twice"
        };
        let checked = self.check(session).await.map_err(without_effect).context("nothing was stored")?;
        let (mut report, rows) = checked;
        let Some((plan, sorted)) = rows.filter(|_| !is_dry_run && !report.has_problems()) else {
            return Ok(report.answer(is_dry_run, false));
        };
        match pass(session, &plan, sorted, false, &mut report).await {
            Ok(_) => Ok(report.answer(false, true)),
            Err(error) => Err(of_batch(error).context(format!(
                "stopped with {} confirmed, and more may be stored; repeat the command, which {repetition}",
                counted(report.stored(), "row")
            ))),
        }
    }

    /// It returns no rows if a file cannot be read to its end.
    async fn check(self, session: &Session) -> Result<(Report, Option<(Arc<Plan>, Sorted)>)> {
        let (files, reading, format) = (self.files()?, Arc::new(self.reading), session.format);
        let mut report = Report::new(&files);
        let (first, options) = (files[0].clone(), Arc::clone(&reading));
        let opened = match spawn_blocking(move || Opened::new(&first, &options)).await?? {
            Ok(opened) => opened,
            Err(fault) => {
                report.reject(0, vec![fault]);
                return Ok((report, None));
            }
        };
        // The kind makes the first state of this key, and may expect a certain form of key.
        let key = opened.first_key(&reading).unwrap_or_else(|| "example".to_owned());
        let describe = DescribeImport { kind: self.kind.clone(), key, method: self.method.clone() };
        let target: Target = serde_json::from_str(&session.ask_on_within(None, &describe, PATIENCE).await?)?;
        for (field, _) in &self.rows {
            check_collection(field, &target)?;
        }
        if self.replace {
            check_nothing_is_lost(&files, &target)?;
        }
        // Otherwise a state that an earlier import has stored would not replace a later one.
        let id = match self.replace && self.id.is_empty() {
            true => format!("run {:016x}", RandomState::new().hash_one(())),
            false => self.id,
        };
        let action = match self.method {
            Some(method) => Action::Call { method, is_cast: target.is_cast },
            None if self.replace => Action::Replace,
            None => Action::Insert,
        };
        let plan = Arc::new(Plan { kind: self.kind, action, id, target, files });
        let planned = Arc::clone(&plan);
        let read = move || {
            reading::read_all(opened, &planned, &reading, &mut report, format).map(|sorted| (report, sorted))
        };
        let (mut report, sorted) = spawn_blocking(read).await??;
        let Some(sorted) = sorted else { return Ok((report, None)) };
        let sorted = pass(session, &plan, sorted, true, &mut report).await?;
        Ok((report, Some((plan, sorted))))
    }

    fn files(&self) -> Result<Vec<InputFile>> {
        let mut files = match self.file.is_dir() {
            true => files_in(&self.file, &self.kind)?,
            false => vec![InputFile { path: self.file.clone(), field: None }],
        };
        ensure!(
            files.len() == 1 || self.method.is_none(),
            "--method takes one file, and the folder has collections"
        );
        for (field, path) in &self.rows {
            ensure!(files.iter().all(|file| file.field.as_ref() != Some(field)), "`{field}` has two files");
            files.push(InputFile { path: path.into(), field: Some(field.clone()) });
        }
        ensure!(
            files.iter().filter(|file| file.is_piped()).count() <= 1,
            "only one file can be standard input"
        );
        ensure!(files.len() <= FILES_MAX, "there are more than {FILES_MAX} files");
        Ok(files)
    }
}

/// A stored state may have a collection that a new one lacks, such as one in an `Option`. Its rows are checked with their state.
fn check_collection(field: &str, target: &Target) -> Result<()> {
    let is_known = target.collections.iter().any(|collection| collection.field == field);
    let (first, is_nested) = field.split_once('.').map_or((field, false), |(first, _)| (first, true));
    let may_exist = match &target.structure {
        Structure::Struct(members) => members.iter().any(|member| {
            member.names.iter().any(|name| name == first)
                && (is_nested || matches!(member.of, Structure::Option(_) | Structure::Any))
        }),
        _ => true,
    };
    let names = Vec::from_iter(target.collections.iter().map(|collection| format!("`{}`", collection.field)));
    let names = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
    ensure!(is_known || may_exist, "--rows: the state has no collection `{field}`; it has {names}");
    Ok(())
}

fn check_nothing_is_lost(files: &[InputFile], target: &Target) -> Result<()> {
    for field in target.collections.iter().map(|collection| &collection.field) {
        ensure!(
            files.iter().any(|file| file.field.as_ref() == Some(field)),
            "--replace would delete the rows of `{field}`: give them with `--rows {field}=FILE`; a file with only a header empties it on purpose"
        );
    }
    Ok(())
}

/// Removes what an error says about a single command. A failed batch may be partly applied, and is safe to repeat.
fn of_batch(error: anyhow::Error) -> anyhow::Error {
    let text = format!("{error:#}");
    let cause = text.replace("not executed: ", "");
    let cause = cause.trim_end_matches("check before you retry").trim_end_matches([':', ';', ' ']);
    if cause == text { error } else { anyhow!("{cause}") }
}

/// The files that an export has written for a kind.
fn files_in(folder: &Path, kind: &str) -> Result<Vec<InputFile>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(folder).with_context(|| format!("cannot read {}", folder.display()))? {
        let path = entry?.path();
        let is_table = path.extension().is_some_and(|extension| extension == "csv" || extension == "jsonl");
        match path.file_stem().and_then(|name| name.to_str()?.strip_prefix(kind)).filter(|_| is_table) {
            Some("") => files.push(InputFile { path, field: None }),
            Some(rest) if rest.starts_with('.') => {
                files.push(InputFile { field: Some(rest[1..].to_owned()), path });
            }
            _ => {}
        }
    }
    files.sort_by(|one, other| one.field.cmp(&other.field));
    if let Some([one, other]) = files.windows(2).find(|pair| pair[0].field == pair[1].field) {
        bail!("{} and {} are the same table: remove one", one.path.display(), other.path.display());
    }
    let has_states = files.first().is_some_and(|file| file.field.is_none());
    ensure!(has_states, "{} has neither {kind}.jsonl nor {kind}.csv", folder.display());
    Ok(files)
}

/// Sends all rows to the store, a few batches at a time.
async fn pass(
    session: &Session,
    plan: &Arc<Plan>,
    mut sorted: Sorted,
    is_dry_run: bool,
    report: &mut Report,
) -> Result<Sorted> {
    let (all, planned, (sender, mut batches)) = (sorted.entries, Arc::clone(plan), mpsc::channel(1));
    let packing = spawn_blocking(move || {
        batches::pack(&mut sorted, &planned, &mut |packed| sender.blocking_send(packed).is_ok())
            .map(|()| sorted)
    });
    let (mut running, mut bar, mut last) = (FuturesOrdered::new(), ProgressBar::new(session.format), None);
    loop {
        let next: Option<Packed> = batches.recv().await;
        let must_wait = next.as_ref().is_none_or(|packed| packed.continues_key && !is_dry_run);
        while (must_wait || running.len() >= BATCHES_AT_ONCE)
            && let Some(sent) = running.next().await
        {
            let (packed, outcomes): (Packed, Vec<Outcome>) = sent?;
            bar.show(packed.entries_done, all, || if is_dry_run { "checking" } else { "storing" }.to_owned());
            last = outcomes.last().cloned().or(last);
            report.add(packed, outcomes);
        }
        let Some(mut packed) = next else { return packing.await? };
        if packed.continues_key && !is_dry_run && !matches!(plan.action, Action::Call { .. }) {
            packed.continue_after(last.as_ref());
        }
        running.push_back(send(session, plan, packed, is_dry_run));
    }
}

async fn send(
    session: &Session,
    plan: &Plan,
    mut packed: Packed,
    is_dry_run: bool,
) -> Result<(Packed, Vec<Outcome>)> {
    let rows = std::mem::take(&mut packed.rows);
    let batch = Batch { kind: plan.kind.clone(), action: plan.action.clone(), is_dry_run, rows };
    let wait_ms = session.timeout_ms().saturating_add(PATIENCE.as_secs() * 1_000);
    let command = ImportRows { batch: postcard::to_allocvec(&batch)?, wait_ms };
    let outcomes: Vec<Outcome> =
        postcard::from_bytes(&session.ask_on_within(None, &command, PATIENCE).await?)?;
    ensure!(outcomes.len() == packed.origins.len(), "the node has not answered for every row");
    Ok((packed, outcomes))
}

fn pair(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').ok_or("expected two names with `=` between them")?;
    Ok((name.to_owned(), value.to_owned()))
}

/// Enough that the store works on some while the others travel.
const BATCHES_AT_ONCE: usize = 4;
/// As many as an export writes.
const FILES_MAX: usize = 200;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_batch_neither_denies_its_effect_nor_warns_of_a_repetition() {
        for text in ["not executed: no leader", "no leader; check before you retry", "no leader"] {
            assert_eq!(of_batch(anyhow!("{text}")).to_string(), "no leader");
        }
    }
}
