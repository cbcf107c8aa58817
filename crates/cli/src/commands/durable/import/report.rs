//! What an import has done, which lines it has left out, and which are wrong.

use std::collections::BTreeSet;

use clusterluck::durable::seams::import::{Comparison, Existing, Outcome, Rejection};

use super::batches::{Origin, Packed};
use super::files::InputFile;
use super::repeats::{Done, Repeats};
use crate::commands::durable::documents::{ImportProblem, Imported};
use crate::datafiles::Fault;
use crate::datafiles::draft::Cause;
use crate::output::Answer;
use crate::render::text::{brief, count, counted};

pub(super) struct Report {
    files: Vec<String>,
    tolerance: Tolerance,
    counts: Imported,
    problems: Lines,
    skipped: Lines,
    repeats: Repeats,
    /// A problem keeps the import from storing any row.
    is_blocked: bool,
}

/// Which differences between the file and the store the options have accepted.
#[derive(Clone, Copy)]
pub(super) struct Tolerance {
    /// A key has another state.
    pub(super) of_other_states: bool,
    /// A key has changed since an earlier import has stored its row.
    pub(super) of_later_changes: bool,
    /// Any other row replaces the state of its key.
    pub(super) replaces: bool,
}

/// The first ones, each with the position of its file.
#[derive(Default)]
struct Lines {
    first: BTreeSet<(u16, Fault)>,
    has_more: bool,
}

impl Report {
    pub(super) fn new(files: &[InputFile], tolerance: Tolerance) -> Self {
        let files = files.iter().map(|file| file.path.display().to_string()).collect();
        let counts = Imported {
            dry_run: false,
            rows: 0,
            stored: 0,
            kept: 0,
            repeated: 0,
            rejected: 0,
            problems: Vec::new(),
            skipped: Vec::new(),
        };
        let (problems, skipped, repeats) = Default::default();
        Self { files, tolerance, counts, problems, skipped, repeats, is_blocked: false }
    }

    pub(super) fn count_row(&mut self) {
        self.counts.rows += 1;
    }

    /// Notes the faults of one row. Each part of a large state reports that state's fault again.
    pub(super) fn reject(&mut self, file: u16, faults: Vec<Fault>) {
        self.counts.rejected += u64::from(self.problems.add(file, faults));
        self.is_blocked = true;
    }

    /// Notes a line or a column that is left out on purpose.
    pub(super) fn skip(&mut self, file: u16, what: Fault) {
        self.skipped.add(file, vec![what]);
    }

    pub(super) fn add(&mut self, packed: Packed, outcomes: Vec<Outcome>, is_dry_run: bool) {
        for (file, fault) in packed.faults {
            self.reject(file, vec![fault]);
        }
        for (origin, outcome) in packed.origins.into_iter().zip(outcomes) {
            let of_new_row = |existing| Comparison { existing, was_applied: false };
            match outcome {
                Outcome::Valid | Outcome::Staged(_) | Outcome::Read(_) => {}
                Outcome::Stored => self.counts.stored += 1,
                Outcome::Repeated => self.counts.repeated += 1,
                Outcome::Compared(comparison) if is_dry_run => {
                    if let Some(found) = self.repeats.add(&origin, comparison)
                        && (found.was_applied
                            || (found.existing != Existing::Absent && !self.tolerance.replaces))
                    {
                        self.repeats.done.insert(origin.number);
                        self.add_found(&origin, found);
                    }
                }
                Outcome::Compared(comparison) if comparison.existing == Existing::Equal => {
                    self.add_found(&origin, of_new_row(Existing::Equal));
                }
                Outcome::Compared(_) | Outcome::Kept => {
                    self.add_found(&origin, of_new_row(Existing::Different));
                }
                Outcome::Rejected(Rejection { element, reason }) => {
                    let element = element.and_then(|place| origin.elements.get(place as usize));
                    let (file, line) = element.copied().unwrap_or((0, origin.line));
                    self.reject(file, vec![Cause::of(&reason).fault(line)]);
                }
            }
        }
    }

    fn add_found(&mut self, origin: &Origin, found: Comparison) {
        let about = |reason: &str| Fault::new(origin.line, reason);
        match (found.existing, found.was_applied) {
            (Existing::Absent, false) => {}
            (Existing::Equal, false) => self.counts.kept += 1,
            (Existing::Equal, true) => self.counts.repeated += 1,
            (Existing::Different, false) if self.tolerance.of_other_states => {
                self.counts.kept += 1;
                self.skip(0, about("its key has another state"));
            }
            (Existing::Different, false) => self.reject(0, vec![about(OTHER_STATE)]),
            (existing, true) => {
                let (change, advice) = match existing {
                    Existing::Absent => ("was deleted", "a new --id stores it again"),
                    _ => ("has changed", "--replace overwrites that"),
                };
                let reason = format!("an earlier import has stored it, and its key {change} since");
                if self.tolerance.of_later_changes {
                    self.counts.repeated += 1;
                    self.skip(0, about(&reason));
                } else {
                    // It does not block, so that a repetition completes an interrupted import.
                    let fault = about(&format!("{reason}: {advice}, and --skip-existing accepts it"));
                    self.counts.rejected += u64::from(self.problems.add(0, vec![fault]));
                }
            }
        }
    }

    pub(super) fn is_blocked(&self) -> bool {
        self.is_blocked
    }

    /// The states that the dry run has dealt with.
    pub(super) fn done(&self) -> Done {
        self.repeats.done.clone()
    }

    pub(super) fn stored(&self) -> u64 {
        self.counts.stored
    }

    /// `has_run`: the rows were sent to be stored.
    pub(super) fn answer(self, is_dry_run: bool, has_run: bool) -> Answer {
        let mut text = String::new();
        let skipped = self.skipped.into_documents(&self.files, ("skipped ", "that were skipped"), &mut text);
        let problems = self.problems.into_documents(&self.files, ("", "problems"), &mut text);
        let document = Imported { dry_run: is_dry_run, problems, skipped, ..self.counts };
        text += &summary(&document, has_run);
        let fails = !document.problems.is_empty();
        Answer::new(document, text).failing(fails)
    }
}

impl Lines {
    /// Returns whether any is new.
    fn add(&mut self, file: u16, faults: Vec<Fault>) -> bool {
        let known = self.first.len();
        self.first.extend(faults.into_iter().map(|fault| (file, fault)));
        let has_grown = self.first.len() > known;
        while self.first.len() > LINES_MAX {
            self.first.pop_last();
            self.has_more = true;
        }
        has_grown
    }

    /// Also appends a line for each to `text`, which begins with `prefix`.
    fn into_documents(
        self,
        files: &[String],
        (prefix, what): (&str, &str),
        text: &mut String,
    ) -> Vec<ImportProblem> {
        let mut documents = Vec::new();
        for (file, Fault { line, column, reason }) in self.first {
            let file = files[usize::from(file)].clone();
            let place = column.as_ref().map_or_default(|column| format!(", column `{column}`"));
            *text += &brief(&format!("{prefix}{file}, line {line}{place}: {reason}"));
            text.push('\n');
            documents.push(ImportProblem { file, line, column, reason });
        }
        text.extend(
            self.has_more.then(|| format!("these are the first {} {what}\n", count(LINES_MAX as u64))),
        );
        documents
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
    text.extend((kept > 0).then(|| format!("; kept {}", counted(kept, "existing key"))));
    text.extend(
        (repeated > 0).then(|| format!("; an earlier import has applied {}", counted(repeated, "row"))),
    );
    text.extend((rejected > 0).then(|| format!("; rejected {}", count(rejected))));
    text + "\n"
}

const OTHER_STATE: &str =
    "its key has another state: give --replace to overwrite that, or --skip-existing to keep it";
/// More would bury the first, and the memory is bounded.
const LINES_MAX: usize = 1_000;
