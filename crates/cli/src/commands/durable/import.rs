//! `durable import`. It converts and sorts all rows, has the store check them, and only then stores any.

mod batches;
mod files;
mod headers;
mod reading;
mod repeats;
mod report;
mod row;
mod settling;

use std::hash::{BuildHasher, RandomState};
use std::path::PathBuf;
use std::sync::Arc;

use ::values::signature::Structure;
use anyhow::{Context, Result, anyhow, ensure};
use clap::Args;
use clusterluck::control::DescribeImport;
use clusterluck::durable::seams::import::{Action, Batch, Outcome, Target};
use futures_util::StreamExt;
use futures_util::stream::FuturesOrdered;
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;

use self::batches::Packed;
use self::files::{InputFile, Opened, Reading, files_in, pair};
use self::reading::FirstPass;
use self::report::{Report, Tolerance};
use super::types::{self, file_stem, is_register, stored_name, with_types};
use crate::client::{Session, without_effect};
use crate::datafiles::records::Item;
use crate::datafiles::spill::Sorted;
use crate::output::Answer;
use crate::progress_bar::ProgressBar;
use crate::render::text::counted;

#[derive(Debug, Args)]
pub(super) struct Import {
    /// The kind of servers, or register:NAME
    kind: String,
    /// JSON Lines or CSV, or a folder that `export` wrote; `-` is standard input
    file: PathBuf,
    /// The rows of one of the states' collections
    #[arg(long, value_name = "FIELD=FILE", value_parser = pair)]
    rows: Vec<(String, String)>,
    /// Call this method for each row, with the columns as its arguments; it needs --id
    #[arg(long, value_name = "NAME", conflicts_with_all = ["rows", "replace", "skip_existing", "state_version", "value_type"])]
    method: Option<String>,
    /// Replace the state and the collections of a key that exists
    #[arg(long)]
    replace: bool,
    /// Skip the row of a key that has another state
    #[arg(long, conflicts_with = "replace")]
    skip_existing: bool,
    /// Check all rows, and store none
    #[arg(long)]
    dry_run: bool,
    /// The name of this import; a row that an import with this name has applied is skipped
    #[arg(long, value_name = "NAME")]
    id: Option<String>,
    /// The type of the values of registers that no node declares
    #[arg(long, value_name = "TYPE", value_parser = ["json", "string", "bool", "i64", "u64", "f64", "bytes", "unit"])]
    value_type: Option<String>,
    #[command(flatten)]
    reading: Reading,
}

/// What all passes of an import share.
struct Plan {
    kind: String,
    action: Action,
    id: String,
    /// An earlier import may have had this id.
    may_repeat: bool,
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
        let repetition = if self.replace && self.id.is_none() {
            "replaces all its keys again"
        } else {
            "applies no row twice"
        };
        let checked = self.check(session).await.map_err(without_effect).context("nothing was stored")?;
        let (mut report, rows) = checked;
        let Some((plan, sorted)) = rows.filter(|_| !is_dry_run && !report.is_blocked()) else {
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
        let kind = stored_name(&self.kind);
        self.check_options(&kind)?;
        let (files, reading, format) = (self.files(&kind)?, Arc::new(self.reading), session.format);
        reading.check(&files)?;
        let tolerance = Tolerance {
            of_other_states: self.skip_existing,
            of_later_changes: self.skip_existing || self.id.is_some(),
            replaces: self.replace,
        };
        let mut report = Report::new(&files, tolerance);
        let (first, options) = (files[0].clone(), Arc::clone(&reading));
        let opened = match spawn_blocking(move || Opened::new(&first, &options)).await?? {
            Ok(opened) => opened,
            Err(fault) => {
                report.reject(0, vec![fault]);
                return Ok((report, None));
            }
        };
        // The kind makes the first state of this key, and may expect a certain form of key.
        let key = first_key(&opened, reading.key_column(&files[0]).0).unwrap_or_else(|| "example".to_owned());
        let method = self.method.clone().or_else(|| self.value_type.clone());
        let target = types::describe(session, &DescribeImport { kind: kind.clone(), key, method }).await?;
        let target = target.context(UNDECLARED)?;
        ensure!(self.method.is_some() || target.written.is_some(), OLD_NODE);
        for (field, _) in &self.rows {
            check_collection(field, &target)?;
        }
        if self.replace {
            check_nothing_is_lost(&files, &target)?;
        }
        let may_repeat = self.id.is_some() || !self.replace;
        let id = match self.id {
            // Otherwise a state that an earlier import has stored would not replace a later one.
            None if self.replace => format!("run {:016x}", RandomState::new().hash_one(())),
            id => id.unwrap_or_default(),
        };
        let action = match self.method {
            Some(method) => Action::Call { method, is_cast: target.is_cast },
            None if is_register(&kind) => {
                Action::SetRegister { value_type: self.value_type, replaces: self.replace }
            }
            None if self.replace => Action::Replace,
            None => Action::Insert,
        };
        let plan = Arc::new(Plan { kind, action, id, may_repeat, target, files });
        let planned = Arc::clone(&plan);
        let (mut report, sorted) = with_types(session, move |types| {
            let sorted = FirstPass::new(&planned, &reading, types, &mut report).run(opened, format)?;
            Ok((report, sorted))
        })
        .await?;
        let Some(sorted) = sorted else { return Ok((report, None)) };
        let sorted = pass(session, &plan, sorted, true, &mut report).await?;
        Ok((report, Some((plan, sorted))))
    }

    fn check_options(&self, kind: &str) -> Result<()> {
        ensure!(self.method.is_none() || self.id.is_some(), NO_ID);
        match is_register(kind) {
            true => ensure!(
                self.method.is_none() && self.rows.is_empty(),
                "registers have no methods or collections"
            ),
            false => {
                ensure!(self.value_type.is_none(), "--value-type is for registers: write `register:NAME`");
            }
        }
        Ok(())
    }

    fn files(&self, kind: &str) -> Result<Vec<InputFile>> {
        let mut files = match self.file.is_dir() {
            true => files_in(&self.file, &file_stem(kind))?,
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

fn first_key(opened: &Opened, key_column: &str) -> Option<String> {
    let Some(Ok(Item::Row(record))) = opened.first.last() else { return None };
    row::key_of(&record.clone().take(key_column)?).ok()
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

/// Sends all rows to the store, a few batches at a time.
async fn pass(
    session: &Session,
    plan: &Arc<Plan>,
    mut sorted: Sorted,
    is_dry_run: bool,
    report: &mut Report,
) -> Result<Sorted> {
    let (all, planned, (sender, mut batches)) = (sorted.entries, Arc::clone(plan), mpsc::channel(1));
    let done = report.done();
    let packing = spawn_blocking(move || {
        batches::pack(&mut sorted, (&planned, &done), &mut |packed| sender.blocking_send(packed).is_ok())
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
            report.add(packed, outcomes, is_dry_run);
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
    // Only the dry run of an insertion finds what has changed since an earlier import.
    let action = match plan.action.clone() {
        Action::Replace if is_dry_run && plan.may_repeat => Action::Insert,
        Action::SetRegister { value_type, .. } if is_dry_run && plan.may_repeat => {
            Action::SetRegister { value_type, replaces: false }
        }
        action => action,
    };
    let batch = Batch { kind: plan.kind.clone(), action, is_dry_run, rows };
    Ok((packed, types::execute(session, &batch).await?))
}

const OLD_NODE: &str = "a node of 0.1.6 has answered, which cannot check the rows: finish the upgrade, or import with the command line of 0.1.6";
const NO_ID: &str = "--method needs --id, such as `--id fees-2030-01`: an import skips the calls that one with the same id has applied";
const UNDECLARED: &str =
    "no node declares these registers: add them with `App::register`, or give --value-type";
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
