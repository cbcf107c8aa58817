//! The text of `workflow show`: the facts of a run, and a bar for each of its operations.

use std::fmt::Write as _;
use std::time::Duration;

use anstyle::Style;
use clusterluck::control::{OperationInfo, RunInfo, RunJournal, ScheduleInfo};
use unicode_width::{UnicodeWidthChar, UnicodeWidthStr};

use super::list::{between, plain_width, status, style};
use super::queues::awaited;
use crate::clock::rfc_3339;
use crate::render::table::{Cell, Table};
use crate::render::text::{BAD, FAINT, NOTE, STRONG, count, counted, fitted, on_one_line, printable, span};

/// It fits `columns`, down to about 60.
pub(super) fn text(shown: &RunJournal, shows_values: bool, columns: usize) -> String {
    let mut text = facts(shown, columns);
    if let Some(schedule) = shown.run.schedule.as_ref().filter(|schedule| !schedule.past.is_empty()) {
        return format!("{text}\n{}", past_runs(schedule));
    }
    let operations: Vec<_> = shown.entries.iter().chain(&shown.run.pending).collect();
    if operations.is_empty() {
        return text;
    }
    let axis = Axis::of(shown, &operations);
    let rows = table(&shown.run, &operations, axis, columns).to_string();
    let (width, mut rows) = (rows.lines().map(plain_width).max().unwrap_or(0), rows.lines());
    let room = columns.saturating_sub(width + 2).clamp(8, BAR_COLUMNS_MAX);
    let padded = |row: &str| format!("{row}{}", " ".repeat(width + 2 - plain_width(row)));
    let heading = padded(rows.next().unwrap_or_default());
    line(&mut text, format_args!("\n{heading}{FAINT}{}{FAINT:#}", axis.heading(room)));
    if let Some(number) = shown.entries.first().and_then(|entry| entry.number).filter(|_| shown.earlier > 0) {
        line(
            &mut text,
            format_args!("{FAINT}⋮ {} earlier: --before {number}{FAINT:#}", count(shown.earlier)),
        );
    }
    let mut build = shown.build.as_ref();
    for (row, operation) in rows.zip(operations) {
        if let Some(next) = operation.build.as_ref().filter(|next| build != Some(next)) {
            line(&mut text, format_args!("{FAINT}─ build {}{FAINT:#}", printable(next)));
            build = Some(next);
        }
        let (_, style) = mark(operation);
        line(&mut text, format_args!("{}{style}{}{style:#}", padded(row), axis.bar(operation, room)));
        for (note, style) in notes(shown, operation, shows_values) {
            for part in wrapped(&note, columns.saturating_sub(4), NOTE_LINES_MAX) {
                line(&mut text, format_args!("    {style}{part}{style:#}"));
            }
        }
    }
    text
}

fn facts(RunJournal { run, input, now_ms, build, view, signals, .. }: &RunJournal, columns: usize) -> String {
    let (name, style) = (printable(&format!("{}/{}", run.kind, run.key)), style(run));
    let cancelling = if run.is_cancelling { ", being cancelled" } else { "" };
    let mut text =
        format!("{STRONG}{name}{STRONG:#}  {style}{}{style:#}{cancelling}\n", printable(status(run)));
    let at = |ms| format!("{}, {} ago", in_utc(ms), between(ms, *now_ms));
    let schedule = run.schedule.as_ref();
    let next = schedule.and_then(|schedule| match schedule.is_paused {
        true => Some("paused; `workflow resume` ends that".to_owned()),
        false => schedule.next_ms.map(|ms| format!("{}, in {}", in_utc(ms), between(*now_ms, ms))),
    });
    let restarts = (run.restarts > 0).then(|| counted(run.restarts, "time"));
    let stopping = (run.stopping > 0)
        .then(|| format!("waits for {} to stop", counted(run.stopping, "cancelled attempt")));
    let takes_signals = run.ended_ms.is_none() && status(run) != "scheduled" && !signals.is_empty();
    let rules = if run.is_strict { "strict" } else { "lenient" };
    let build = build
        .as_ref()
        .map(|build| if run.obstacle.is_some() { build.clone() } else { format!("{build}, {rules} rules") });
    for (heading, fact, lines) in [
        ("note", run.obstacle.clone(), REASON_LINES_MAX),
        ("reason", run.reason.clone(), REASON_LINES_MAX),
        ("note", run.is_acceptable.then(|| "`workflow accept` resumes it as it is".to_owned()), 2),
        ("warning", run.warning.clone(), REASON_LINES_MAX),
        ("schedule", schedule.and_then(|schedule| schedule.line.clone()), 2),
        ("next", next, 1),
        ("overlap", schedule.map(|schedule| schedule.overlap.clone()), 1),
        (
            "queue",
            run.queue
                .as_ref()
                .map(|queue| format!("waits for {}", awaited(queue, run.bottleneck.as_deref()))),
            2,
        ),
        ("stopping", stopping, 2),
        ("label", run.label.clone(), 2),
        ("parent", run.parent.clone(), REASON_LINES_MAX),
        ("started", run.started_ms.map(at), 1),
        ("build", build, 1),
        ("restarted", restarts, 1),
        ("ended", run.ended_ms.map(at), 1),
        ("signals", takes_signals.then(|| signals.join(", ")), NOTE_LINES_MAX),
        ("input", input.clone(), NOTE_LINES_MAX),
        ("view", view.clone(), REASON_LINES_MAX),
        ("result", run.result.clone(), NOTE_LINES_MAX),
    ] {
        let parts = fact.iter().flat_map(|fact| wrapped(fact, columns.saturating_sub(10), lines));
        for (at, part) in parts.enumerate() {
            line(&mut text, format_args!("{FAINT}{:10}{FAINT:#}{part}", if at == 0 { heading } else { "" }));
        }
    }
    text
}

fn past_runs(schedule: &ScheduleInfo) -> Table {
    let mut table = Table::new(["due", "run", "status"]);
    for past in &schedule.past {
        let status =
            past.status.as_deref().unwrap_or(if past.key.is_some() { "not ended" } else { "skipped" });
        let style = if status == "failed" { BAD } else { Style::new() };
        table.whole_row([
            in_utc(past.due_ms).into(),
            past.key.as_deref().unwrap_or("-").into(),
            Cell::styled(status, style),
        ]);
    }
    table
}

fn in_utc(ms: u64) -> String {
    format!("{} UTC", rfc_3339(ms)[..19].replace('T', " "))
}

fn table(run: &RunInfo, operations: &[&OperationInfo], axis: Axis, columns: usize) -> Table {
    let mut table = Table::new(["  operation", "", ">start", ">took", ">tries"]);
    for operation in operations {
        let (mark, style) = mark(operation);
        let nth =
            if operation.nth > 0 { format!(" #{}", operation.nth.saturating_add(1)) } else { String::new() };
        let name = printable(&operation.name);
        let name = fitted(&name, name.width().min((columns / 4).saturating_sub(nth.len()).max(8)));
        let took_ms = axis.end_of(operation).saturating_sub(operation.began_ms);
        // A pending operation of a paused run is not being tried, and neither is one that waits for its next attempt.
        let is_tried = operation.ended_ms.is_some()
            || operation.worker.is_some()
            || operation.due_ms.is_none() && operation.queue.is_none() && status(run) != "paused";
        let tries = match operation.sort.as_str() {
            "step" | "transaction" => {
                count(u64::from(operation.failures) + u64::from(operation.lost) + u64::from(is_tried))
            }
            _ => String::new(),
        };
        table.whole_row([
            Cell::styled(format!("{mark} {name}{nth}"), style),
            Cell::styled(&operation.sort, FAINT),
            offset(operation.began_ms.saturating_sub(run.started_ms.unwrap_or(axis.from_ms))).into(),
            if operation.sort == "signal" { String::new() } else { duration(took_ms) }.into(),
            Cell::styled(
                tries,
                if operation.failures > 0 || operation.lost > 0 { NOTE } else { Style::new() },
            ),
        ]);
    }
    table
}

fn mark(operation: &OperationInfo) -> (char, Style) {
    match operation {
        OperationInfo { is_voided: true, .. } => ('↺', FAINT),
        OperationInfo { error: Some(_), .. } | OperationInfo { is_refused: true, .. } => ('✗', BAD),
        OperationInfo { ended_ms: None, failures: 1.., .. } => ('!', BAD),
        OperationInfo { ended_ms: None, .. } => ('…', NOTE),
        _ => ('✓', Style::new()),
    }
}

/// The lines below an operation.
fn notes(shown: &RunJournal, operation: &OperationInfo, shows_values: bool) -> Vec<(String, Style)> {
    let OperationInfo { error, last_error, due_ms, child, value, ended_ms, target, .. } = operation;
    let cancelled = if operation.is_cancelling { ", which is cancelled" } else { "" };
    let due = |due_ms| {
        let event = if operation.sort == "sleep" { "ends" } else { "next attempt" };
        format!("{event} in {}", between(shown.now_ms, due_ms))
    };
    let notes = [
        (target.as_ref().map(|target| format!("→ {target}")), FAINT),
        (operation.is_voided.then(|| "no longer counts: the run was resumed".to_owned()), FAINT),
        (error.clone(), if operation.is_voided { FAINT } else { BAD }),
        (
            value
                .as_ref()
                .filter(|_| operation.is_refused)
                .map(|reply| format!("refused, and nothing was committed: {reply}")),
            BAD,
        ),
        (
            (operation.lost > 0).then(|| {
                format!(
                    "{} lost in a change of leader, or with a worker",
                    counted(operation.lost.into(), "attempt")
                )
            }),
            NOTE,
        ),
        (
            operation
                .queue
                .as_ref()
                .map(|queue| format!("waits for {}", awaited(queue, operation.bottleneck.as_deref()))),
            FAINT,
        ),
        (operation.worker.as_ref().map(|worker| format!("runs on the worker `{worker}`")), FAINT),
        (
            last_error.as_ref().filter(|_| error.is_none()).map(|error| format!("last error: {error}")),
            if ended_ms.is_some() { FAINT } else { BAD },
        ),
        (due_ms.filter(|_| status(&shown.run) != "paused").map(due), FAINT),
        (
            child.as_ref().map(|child| {
                format!("{} {child}{cancelled}", if ended_ms.is_some() { "child" } else { "waits for" })
            }),
            FAINT,
        ),
        (
            value
                .as_ref()
                .filter(|_| shows_values && !operation.is_refused)
                .map(|value| format!("= {value}")),
            FAINT,
        ),
    ];
    notes.into_iter().filter_map(|(note, style)| Some((note?, style))).collect()
}

/// The time that the bars span.
#[derive(Clone, Copy)]
struct Axis {
    from_ms: u64,
    to_ms: u64,
}

impl Axis {
    fn of(shown: &RunJournal, operations: &[&OperationInfo]) -> Self {
        let from_ms = operations.iter().map(|operation| operation.began_ms).min().unwrap_or(0);
        let ends = operations.iter().map(|operation| operation.ended_ms.unwrap_or(shown.now_ms));
        Self { from_ms, to_ms: ends.max().unwrap_or(0).max(from_ms) }
    }

    fn end_of(self, operation: &OperationInfo) -> u64 {
        operation.ended_ms.unwrap_or(self.to_ms)
    }

    fn heading(self, columns: usize) -> String {
        let length = format!(" {} ", duration(self.to_ms - self.from_ms));
        format!("├{length:─^0$}┤", columns.saturating_sub(2))
    }

    /// Finished operations are solid, and pending ones shaded. One that is shorter than a column is thin.
    fn bar(self, operation: &OperationInfo, columns: usize) -> String {
        let column = |ms: u64| {
            let scaled = u128::from(ms.saturating_sub(self.from_ms)) * columns as u128;
            usize::try_from(scaled / u128::from((self.to_ms - self.from_ms).max(1)))
                .map_or(columns, |at| at.min(columns))
        };
        let from = column(operation.began_ms).min(columns - 1);
        let bar = match (column(self.end_of(operation)).saturating_sub(from), operation.ended_ms) {
            _ if operation.sort == "signal" => "◆".to_owned(),
            (length, None) => "░".repeat(length.max(1)),
            (0, Some(_)) => "▏".to_owned(),
            (length, Some(_)) => "█".repeat(length),
        };
        " ".repeat(from) + &bar
    }
}

/// The journal's times have whole milliseconds.
fn duration(ms: u64) -> String {
    match ms {
        0..1_000 => format!("{ms}ms"),
        1_000..60_000 => format!("{}.{}s", ms / 1_000, ms % 1_000 / 100),
        _ => span(Duration::from_millis(ms)),
    }
}

/// A start keeps its seconds. With two units, all operations after a wait of days would show the same start.
fn offset(ms: u64) -> String {
    let seconds = ms / 1_000;
    if seconds < 60 {
        return duration(ms);
    }
    let units =
        [(seconds / 86_400, 'd'), (seconds / 3_600 % 24, 'h'), (seconds / 60 % 60, 'm'), (seconds % 60, 's')];
    let used = units.into_iter().filter(|(number, _)| *number > 0);
    Vec::from_iter(used.map(|(number, unit)| format!("{number}{unit}"))).join(" ")
}

/// Foreign text on at most `lines_max` lines, broken at spaces where it has them.
fn wrapped(text: &str, columns: usize, lines_max: usize) -> Vec<String> {
    let (text, columns, mut lines) = (on_one_line(text), columns.max(20), Vec::new());
    let mut rest = text.as_str();
    while rest.width() > columns && lines.len() + 1 < lines_max {
        let mut width = 0;
        let mut beyond = rest.char_indices().skip_while(|(_, letter)| {
            width += letter.width().unwrap_or(0);
            width <= columns
        });
        let Some((end, _)) = beyond.next() else { break };
        let end = rest[..end].rfind(' ').filter(|space| *space > end / 2).unwrap_or(end);
        lines.push(rest[..end].to_owned());
        rest = rest[end..].trim_start();
    }
    lines.push(fitted(rest, columns).trim_end().to_owned());
    lines
}

fn line(text: &mut String, line: std::fmt::Arguments<'_>) {
    writeln!(text, "{line}").expect("a String takes all");
}

const BAR_COLUMNS_MAX: usize = 60;
/// A value can have 256 KiB. `--json` shows all of it.
const NOTE_LINES_MAX: usize = 3;
const REASON_LINES_MAX: usize = 8;

#[cfg(test)]
mod tests {
    use super::*;

    fn operation(name: &str, sort: &str, began_ms: u64, ended_ms: Option<u64>) -> OperationInfo {
        let mut operation = OperationInfo::default();
        (operation.name, operation.sort) = (name.to_owned(), sort.to_owned());
        (operation.began_ms, operation.ended_ms) = (began_ms, ended_ms);
        operation
    }

    fn order() -> RunJournal {
        let mut shown = RunJournal::default();
        (shown.run.kind, shown.run.key, shown.run.status) =
            ("orders".into(), "17".into(), Some("retrying".into()));
        (shown.run.started_ms, shown.now_ms, shown.input) = (Some(0), 100_000, Some("450".into()));
        shown.entries = vec![
            operation("reserve", "step", 0, Some(12)),
            operation("pay", "step", 12, Some(25_000)),
            operation("packed", "signal", 50_000, Some(50_000)),
        ];
        (shown.entries[1].failures, shown.entries[1].last_error) = (2, Some("status 503".into()));
        let mut ship = operation("ship", "step", 50_000, None);
        (ship.failures, ship.last_error, ship.due_ms) = (5, Some("no courier".into()), Some(130_000));
        shown.build = Some("v1".into());
        shown.entries[1].build = Some("v1".into());
        shown.entries[1].target = Some("debit wallets/ada".into());
        ship.build = Some("v2".into());
        shown.run.pending = vec![ship];
        shown
    }

    fn plain(shown: &RunJournal, columns: usize) -> String {
        anstream::adapter::strip_str(&text(shown, true, columns)).to_string()
    }

    #[test]
    fn a_run_is_drawn_to_scale_with_its_attempts_and_errors() {
        let drawn = "\
orders/17  retrying
started   1970-01-01 00:00:00 UTC, 1m 40s ago
build     v1, lenient rules
input     450

  operation          start   took  tries  ├───── 1m 40s ─────┤
✓ reserve    step      0ms   12ms      1  ▏
✓ pay        step     12ms  24.9s      3  █████
    → debit wallets/ada
    last error: status 503
✓ packed     signal  50.0s                          ◆
─ build v2
! ship       step    50.0s  50.0s      5            ░░░░░░░░░░
    last error: no courier
    next attempt in 30s
";
        assert_eq!(plain(&order(), 62), drawn);
    }

    #[test]
    fn late_starts_keep_their_seconds() {
        let mut shown = order();
        for (ms, start) in [(75_000, " 1m 15s "), (3_601_000, " 1h 1s "), (259_275_000, " 3d 1m 15s ")] {
            shown.entries[2].began_ms = ms;
            let drawn = plain(&shown, 80);
            assert!(drawn.contains(start), "no {start} in {drawn}");
        }
    }

    #[test]
    fn long_foreign_text_and_strange_times_stay_within_the_terminal() {
        let (mut shown, long) = (order(), format!("\x1b[2J{}\n", "日本語 ".repeat(200)));
        (shown.run.reason, shown.input) = (Some(long.clone()), Some("x".repeat(9_000)));
        shown.entries.push(operation(&long, "transaction", 86_400_000 * 30, Some(3)));
        shown.entries[3].error = Some(long);
        for now_ms in [0, 86_400_000 * 99] {
            shown.now_ms = now_ms;
            assert!(!text(&shown, true, 80).contains("\x1b[2J"));
            let drawn = plain(&shown, 80);
            assert!(drawn.lines().count() < 34 && drawn.lines().all(|line| line.width() <= 80), "{drawn}");
        }
        shown.now_ms = u64::MAX;
        plain(&shown, 0);
    }
}
