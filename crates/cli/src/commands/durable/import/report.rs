//! What an import has done, and which rows are wrong.

use std::collections::BTreeSet;

use clusterluck::durable::import::{Outcome, Rejection};

use super::batches::{Origin, Packed};
use super::reading::InputFile;
use crate::commands::durable::documents::{ImportProblem, Imported};
use crate::datafiles::Fault;
use crate::output::Answer;
use crate::render::text::{brief, count, counted};

pub(super) struct Report {
    files: Vec<String>,
    counts: Imported,
    /// The first ones, each with the position of its file.
    faults: BTreeSet<(u16, Fault)>,
    has_more: bool,
}

impl Report {
    pub(super) fn new(files: &[InputFile]) -> Self {
        let files = files.iter().map(|file| file.path.display().to_string()).collect();
        let counts = Imported {
            dry_run: false,
            rows: 0,
            stored: 0,
            kept: 0,
            repeated: 0,
            rejected: 0,
            problems: Vec::new(),
        };
        Self { files, counts, faults: BTreeSet::new(), has_more: false }
    }

    pub(super) fn count_row(&mut self) {
        self.counts.rows += 1;
    }

    /// Notes the faults of one row. Each part of a large state reports that state's fault again.
    pub(super) fn reject(&mut self, file: u16, faults: Vec<Fault>) {
        let known = self.faults.len();
        self.faults.extend(faults.into_iter().map(|fault| (file, fault)));
        self.counts.rejected += u64::from(self.faults.len() > known);
        while self.faults.len() > FAULTS_MAX {
            self.faults.pop_last();
            self.has_more = true;
        }
    }

    pub(super) fn add(&mut self, packed: Packed, outcomes: Vec<Outcome>) {
        for (file, fault) in packed.faults {
            self.reject(file, vec![fault]);
        }
        for (Origin { line, elements }, outcome) in packed.origins.into_iter().zip(outcomes) {
            match outcome {
                Outcome::Valid | Outcome::Staged(_) => {}
                Outcome::Stored => self.counts.stored += 1,
                Outcome::Kept => self.counts.kept += 1,
                Outcome::Repeated => self.counts.repeated += 1,
                Outcome::Rejected(Rejection { element, reason }) => {
                    let element = element.and_then(|place| elements.get(place as usize));
                    let (file, line) = element.copied().unwrap_or((0, line));
                    self.reject(file, vec![fault(line, &reason)]);
                }
            }
        }
    }

    pub(super) fn has_problems(&self) -> bool {
        self.counts.rejected > 0
    }

    pub(super) fn stored(&self) -> u64 {
        self.counts.stored
    }

    /// `has_run`: the rows were sent to be stored.
    pub(super) fn answer(self, is_dry_run: bool, has_run: bool) -> Answer {
        let Self { files, counts, faults, has_more } = self;
        let problem = |(file, Fault { line, column, reason }): (u16, Fault)| ImportProblem {
            file: files[usize::from(file)].clone(),
            line,
            column,
            reason,
        };
        let document =
            Imported { dry_run: is_dry_run, problems: faults.into_iter().map(problem).collect(), ..counts };
        let mut text = String::new();
        for ImportProblem { file, line, column, reason } in &document.problems {
            let column = column.as_ref().map(|column| format!(", column `{column}`")).unwrap_or_default();
            text += &brief(&format!("{file}, line {line}{column}: {reason}"));
            text.push('\n');
        }
        text.extend(has_more.then(|| format!("these are the first {} problems\n", count(FAULTS_MAX as u64))));
        text += &summary(&document, has_run);
        let fails = document.rejected > 0;
        Answer::new(document, text).failing(fails)
    }
}

fn summary(imported: &Imported, has_run: bool) -> String {
    let Imported { rows, stored, kept, repeated, rejected, .. } = *imported;
    if !has_run {
        return match rejected {
            0 => format!("checked {}; nothing was stored\n", counted(rows, "row")),
            _ => format!("rejected {}; nothing was stored\n", counted(rejected, "row")),
        };
    }
    let mut text = format!("stored {}", counted(stored, "row"));
    text.extend(
        (kept > 0).then(|| format!("; kept {} (--replace overwrites)", counted(kept, "existing key"))),
    );
    text.extend((rejected > 0).then(|| format!("; rejected {}", count(rejected))));
    text.extend((repeated > 0).then(|| {
        format!(
            "\nwarning: skipped {} of {}, because an earlier import of this or another file has applied equal ones; if they are new, give a new --id",
            count(repeated),
            counted(stored + kept + repeated + rejected, "row")
        )
    }));
    text + "\n"
}

/// A type names a field before its reason, or in serde's words for a missing or unknown one.
fn fault(line: u64, reason: &str) -> Fault {
    if let Some((path, rest)) = reason.strip_prefix('`').and_then(|reason| reason.split_once("`: ")) {
        let column = path.split(['.', '[']).next().unwrap_or(path);
        return Fault::new(line, if column == path { rest } else { reason }).in_column(column);
    }
    let named = |words: &str| Some(reason.split_once(words)?.1.split_once('`')?.0);
    match (named("missing field `"), named("unknown field `")) {
        (Some(field), _) => Fault::new(line, "it is missing or empty, and has no default").in_column(field),
        (_, Some(field)) => Fault::new(line, reason).in_column(field),
        _ => Fault::new(line, reason),
    }
}

/// More would bury the first, and the memory is bounded.
const FAULTS_MAX: usize = 1_000;
