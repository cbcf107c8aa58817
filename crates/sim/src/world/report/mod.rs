//! A failure as text: its seed, the faults that matter, and the timeline that leads to it.

mod html;

use std::fmt::{self, Write};
use std::path::PathBuf;
use std::{env, fs};

use netkernel::input::variable;

use super::run::Run;
use super::timeline::{Entry, EntryId, Kind, Step};
use crate::Seeds;

/// Why a simulation failed. `Display` gives the whole report.
#[derive(Clone)]
pub struct Report {
    rule: String,
    text: String,
    /// The run that is shown. A claim that held in no seed has none.
    run: Option<Run>,
}

impl Report {
    /// The variable that names a file for [`to_html`](Self::to_html).
    pub const HTML: &str = "CLUSTERLUCK_HTML";

    /// The seed that failed, or `None` if a claim held in no seed.
    #[must_use]
    pub fn seed(&self) -> Option<u64> {
        self.run.as_ref().map(|run| run.seed)
    }

    /// The short name of the check that failed, such as `lost write` or `nondeterminism`.
    #[must_use]
    pub fn rule(&self) -> &str {
        &self.rule
    }

    /// The faults of the nemesis that are left after shrinking, one line for each.
    #[must_use]
    pub fn faults(&self) -> Vec<String> {
        self.run.iter().flat_map(|run| &run.faults).map(|(_, fault)| fault.to_string()).collect()
    }

    /// The report as one self-contained page, with a lane for each machine.
    #[must_use]
    pub fn to_html(&self) -> String {
        html::page(&self.text, self.run.as_ref())
    }

    pub(super) fn of_failure(run: Run, planned: usize) -> Self {
        let failure = run.failure.as_ref().expect("the run has failed");
        let mut text = format!("seed {}: {}\n", run.seed, headline(&run, None));
        if planned > 0 {
            let title = if run.is_hung { "Faults" } else { "Faults that matter" };
            line(&mut text, format_args!("\n{title} ({} of {planned}):", run.faults.len()));
            for (_, fault) in &run.faults {
                line(&mut text, format_args!("{:>9}  {fault}", seconds(fault.at_ms)));
            }
        }
        timeline(&mut text, &run, failure.at_ms, failure.operation);
        Self { rule: failure.rule.clone(), text, run: Some(run) }
    }

    pub(super) fn of_difference(run: Run, again: &Run) -> Self {
        let mut text = format!("seed {}: {}\n", run.seed, headline(&run, Some(again)));
        let steps = run.trace.first_difference(&again.trace).unwrap_or_default();
        let at_ms = steps.iter().flatten().map(|step| step.at_ms).min().unwrap_or(u64::MAX);
        timeline(&mut text, &run, at_ms, None);
        text.push_str(CAUSES_OF_NONDETERMINISM);
        Self { rule: NONDETERMINISM.to_owned(), text, run: Some(run) }
    }

    pub(super) fn of_unreached(claim: &str, seeds: u64) -> Self {
        Self { rule: claim.to_owned(), text: format!("`{claim}` held in none of {seeds} seeds\n"), run: None }
    }

    /// The message of a failing test. Writes the page if the variable asks for it.
    pub(super) fn publish(&self) -> String {
        let mut text = self.text.clone();
        let Some(seed) = self.seed() else { return text };
        line(&mut text, format_args!("\nReplay:   {}", Seeds::replay_command(seed)));
        let raw = env::var_os(Self::HTML).unwrap_or_default();
        let page = match variable::os_value(Self::HTML, &raw).map(|path| path.map(PathBuf::from)) {
            Err(mistake) => format!("{}: {mistake}", Self::HTML),
            Ok(None) => format!("add {}=timeline.html to get it as a page", Self::HTML),
            Ok(Some(path)) => match fs::write(&path, self.to_html()) {
                Ok(()) => std::path::absolute(&path).unwrap_or(path).display().to_string(),
                Err(error) => format!("cannot write {}: {error}", path.display()),
            },
        };
        line(&mut text, format_args!("Timeline: {page}"));
        text
    }
}

/// One line that says what is wrong with a run, or with the pair of its runs.
pub(super) fn headline(run: &Run, again: Option<&Run>) -> String {
    if let Some(again) = again.filter(|again| !run.is_repeated_by(again)) {
        let describe = |run: &Run, step: Option<Step>| match step {
            Some(step) => format!("{} {} at {}", run.names[step.machine], step.action, seconds(step.at_ms)),
            None => format!("the run ends with {}", run.rule().unwrap_or("success")),
        };
        let [one, other] = run.trace.first_difference(&again.trace).unwrap_or_default();
        return match (describe(run, one), describe(again, other)) {
            (one, other) if one == other => {
                format!("{NONDETERMINISM}: {one}, with other content in each of two runs")
            }
            (one, other) => format!("{NONDETERMINISM}: in one run {one}, in the other {other}"),
        };
    }
    let failure = run.failure.as_ref().expect("a run that repeats is reported only if it has failed");
    let mut text = format!(
        "{}: {} at {}: {}",
        failure.rule,
        run.names[failure.machine],
        seconds(failure.at_ms),
        failure.message
    );
    if let Some(entry) = failure.operation.map(|id| &run.timeline.entries[id.0]) {
        let _infallible = write!(text, " [{}]", describe(entry));
    }
    text
}

/// Appends the last entries up to a moment. Of all operations it shows those on the key of `operation`, if there is one.
fn timeline(text: &mut String, run: &Run, until_ms: u64, operation: Option<EntryId>) {
    let entries = &run.timeline.entries;
    let key = operation.and_then(|id| key_of(&entries[id.0]));
    let earlier = || entries.iter().enumerate().take_while(|(_, entry)| entry.at_ms <= until_ms);
    let last = |count: usize, wanted: &dyn Fn(&Entry) -> bool| {
        let indices: Vec<usize> =
            earlier().filter(|(_, entry)| wanted(entry)).map(|(index, _)| index).collect();
        indices[indices.len().saturating_sub(count)..].to_vec()
    };
    // Each sort has its own share, so that operations and logs do not crowd out the faults.
    let mut shown = [
        last(EVENTS_SHOWN, &|entry| matches!(entry.kind, Kind::Fault | Kind::Event)),
        last(NOTES_SHOWN, &|entry| entry.kind == Kind::Note),
        last(WARNINGS_SHOWN, &|entry| entry.kind == Kind::Log && !entry.text.starts_with("INFO")),
        last(OPERATIONS_SHOWN, &|entry| key_of(entry).is_some_and(|own| key.is_none_or(|key| key == own))),
        operation.iter().map(|id| id.0).collect(),
    ]
    .concat();
    shown.sort_unstable();
    shown.dedup();
    match key {
        Some(key) => line(text, format_args!("\nThe last events, and operations on `{key}`:")),
        None => text.push_str("\nThe last events:\n"),
    }
    for index in shown {
        let (entry, mark) = (&entries[index], if operation == Some(EntryId(index)) { '>' } else { ' ' });
        let (at, name) = (seconds(entry.at_ms), &run.names[entry.machine]);
        line(text, format_args!("{mark}{at:>8}  {name:4}  {}", describe(entry)));
    }
}

fn key_of(entry: &Entry) -> Option<&str> {
    if let Kind::Operation { key, .. } = &entry.kind { Some(key) } else { None }
}

fn describe(entry: &Entry) -> String {
    match (key_of(entry), entry.until_ms) {
        (Some(key), Some(until_ms)) => format!("{key}: {} ({} ms)", entry.text, until_ms - entry.at_ms),
        (Some(key), None) => format!("{key}: {} → no answer", entry.text),
        (None, _) => entry.text.clone(),
    }
}

fn seconds(ms: u64) -> String {
    format!("{}.{:03} s", ms / 1_000, ms % 1_000)
}

fn line(text: &mut String, line: fmt::Arguments<'_>) {
    let _infallible = writeln!(text, "{line}");
}

impl fmt::Display for Report {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.text)
    }
}

/// The same as `Display`, so that `unwrap` shows a readable report.
impl fmt::Debug for Report {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.text)
    }
}

impl std::error::Error for Report {}

const NONDETERMINISM: &str = "nondeterminism";
const CAUSES_OF_NONDETERMINISM: &str = "
The program depends on more than its seed. Look on that machine for:
  tokio::select! without `biased;`           use host::select!
  several tasks waiting on one watch         use host::watch
  a loop over a HashMap or HashSet           use a BTreeMap, or host::values
  rand, getrandom or random UUIDs            use host::random
  SystemTime::now or std's Instant::now      use host::time_of_day or tokio's Instant
  threads or spawn_blocking                  use host::blocking
  a static that outlives a run               keep state in the program
";
const EVENTS_SHOWN: usize = 16;
const NOTES_SHOWN: usize = 10;
const WARNINGS_SHOWN: usize = 4;
const OPERATIONS_SHOWN: usize = 12;
