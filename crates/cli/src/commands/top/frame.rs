//! One update of `top`, fitted to the terminal.

use anstyle::Style;
use unicode_width::UnicodeWidthStr;

use crate::activity::{Rate, Rates, State};
use crate::render::table::{Cell, Table};
use crate::render::text::{BAD, FAINT, STRONG, count, counted, fitted, printable, time};

#[derive(Clone, Copy)]
pub(crate) struct Size {
    pub(crate) columns: usize,
    pub(crate) lines: usize,
}

/// The text, which is neither wider nor higher than `size`.
pub(crate) fn frame(rates: &Rates, status: &str, size: Size) -> String {
    let mut total = Rate::default();
    rates.members.values().for_each(|(_, calls)| total.add(calls));
    let answered = rates.members.values().filter(|(state, _)| *state != State::Silent).count();
    let part = if answered < rates.members.len() { format!("{answered} of ") } else { String::new() };
    let title = format!(
        "{STRONG}{part}{}, {} calls/s, {} errors/s{STRONG:#}  {FAINT}{status}{FAINT:#}",
        counted(rates.members.len() as u64, "member"),
        per_second(total.per_second),
        per_second(total.errors_per_second()),
    );
    // Two columns of names share what the numbers leave.
    let beside = |numbers: usize| {
        let columns = (size.columns.saturating_sub(numbers) / 2).max(8);
        move |text: &str| Cell::from(cut(&printable(text), columns))
    };
    let name = beside(44);
    let lengths = [rates.members.len(), rates.series.len(), rates.hot_keys.len(), rates.mailboxes.len()];
    let shown = share(lengths, size.lines.saturating_sub(1));
    let tables = [
        members(rates, shown[0], &name),
        series(rates, shown[1], &beside(52)),
        hot_keys(rates, shown[2], &name),
        mailboxes(rates, shown[3], &name),
    ];
    let mut lines = vec![title];
    for ((table, shown), length) in tables.iter().zip(shown).zip(lengths).filter(|((_, shown), _)| *shown > 0)
    {
        lines.push(String::new());
        let heading = lines.len();
        lines.extend(table.to_string().lines().map(str::to_owned));
        if length > shown {
            lines[heading] += &format!("  {FAINT}+{}{FAINT:#}", length - shown);
        }
    }
    lines.iter().map(|line| clipped(line, size.columns) + "\n").collect()
}

/// How many rows of each table fit. The tables get one row after another in turn.
fn share(lengths: [usize; 4], mut lines: usize) -> [usize; 4] {
    let mut shown = [0; 4];
    loop {
        let before = lines;
        for (shown, length) in shown.iter_mut().zip(lengths) {
            // The first row brings a gap and a heading.
            let cost = if *shown == 0 { 3 } else { 1 };
            if *shown < length && cost <= lines {
                (*shown, lines) = (*shown + 1, lines - cost);
            }
        }
        if lines == before {
            return shown;
        }
    }
}

type Name<'a> = &'a dyn Fn(&str) -> Cell;

/// Members without numbers come first, and then the busiest.
fn members(rates: &Rates, rows: usize, name: Name<'_>) -> Table {
    let mut members: Vec<_> = rates.members.iter().collect();
    let rank =
        |(state, calls): &(State, Rate)| if *state == State::Measured { calls.per_second } else { f64::MAX };
    members.sort_by(|one, other| rank(other.1).total_cmp(&rank(one.1)));
    let mut table = Table::new(["member", ">calls/s", ">errors/s", ">p50", ">p99", ""]);
    for (id, (state, calls)) in members.into_iter().take(rows) {
        let remark = match state {
            State::Measured => Cell::from(""),
            State::New => Cell::styled("measuring", FAINT),
            State::Silent => Cell::styled("no answer", BAD),
        };
        let [rate, errors, median, tail] =
            if *state == State::Measured { numbers(calls) } else { ["-"; 4].map(Cell::from) };
        table.whole_row([name(id), rate, errors, median, tail, remark]);
    }
    table
}

fn series(rates: &Rates, rows: usize, name: Name<'_>) -> Table {
    let mut table = Table::new(["what", "operation", ">per s", ">errors/s", ">p50", ">p99", ">pending", ""]);
    for ([layer, subject, operation], rate) in rates.series.iter().take(rows) {
        let [rate_cell, errors, median, tail] = numbers(rate);
        let commonest = rate.errors.iter().max_by(|one, other| one.1.total_cmp(other.1));
        let error = Cell::styled(commonest.map_or("", |(error, _)| error), BAD);
        let what = format!("{layer} {subject}");
        let pending = count(rate.pending).into();
        table.whole_row([
            name(what.trim_end()),
            name(operation),
            rate_cell,
            errors,
            median,
            tail,
            pending,
            error,
        ]);
    }
    table
}

fn hot_keys(rates: &Rates, rows: usize, name: Name<'_>) -> Table {
    let mut table = Table::new(["hot key", "kind", ">per s", ">waiting", "on"]);
    for (on, hot) in rates.hot_keys.iter().take(rows) {
        let waiting = hot.waiting.map_or_else(|| "-".to_owned(), count);
        table.whole_row([
            name(&hot.key),
            name(&hot.kind),
            per_second(hot.per_second).into(),
            waiting.into(),
            name(on),
        ]);
    }
    table
}

fn mailboxes(rates: &Rates, rows: usize, name: Name<'_>) -> Table {
    let mut table = Table::new(["mailbox", ">waiting", ">capacity", "on"]);
    for (on, mailbox) in rates.mailboxes.iter().take(rows) {
        let style = if mailbox.waiting >= mailbox.capacity / 2 { BAD } else { Style::new() };
        let waiting = Cell::styled(count(mailbox.waiting), style);
        table.whole_row([name(&mailbox.server), waiting, count(mailbox.capacity).into(), name(on)]);
    }
    table
}

fn numbers(rate: &Rate) -> [Cell; 4] {
    let quantile = |quantile| rate.latency.quantile(quantile).map_or_else(|| "-".to_owned(), time).into();
    let errors =
        Cell::styled(per_second(rate.errors_per_second()), if rate.errors.is_empty() { FAINT } else { BAD });
    [per_second(rate.per_second).into(), errors, quantile(0.5), quantile(0.99)]
}

#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "a rate is not negative, and is rounded"
)]
fn per_second(rate: f64) -> String {
    if rate > 0.0 && rate < 0.095 {
        format!("{:.2}", rate.max(0.01))
    } else if rate > 0.0 && rate < 9.95 {
        format!("{rate:.1}")
    } else {
        count(rate.round() as u64)
    }
}

fn cut(text: &str, columns: usize) -> String {
    if text.width() > columns { fitted(text, columns) } else { text.to_owned() }
}

/// A line that wraps would scroll the screen. One that must be cut loses its styles.
fn clipped(line: &str, columns: usize) -> String {
    let plain = anstream::adapter::strip_str(line).to_string();
    if plain.width() > columns { fitted(&plain, columns.max(1)) } else { line.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::activity::Round;
    use crate::activity::tests::report;

    #[test]
    fn low_rates_differ_and_are_not_zero() {
        assert_eq!([0.0, 0.001, 0.05, 0.1, 12.4].map(per_second), ["0", "0.01", "0.05", "0.1", "12"]);
    }

    #[test]
    fn a_frame_fits_any_terminal_and_counts_the_rows_that_it_omits() {
        let servers: Vec<_> =
            (0..40).map(|number| format!("{number}\x1b[2J{}", "日本語".repeat(30))).collect();
        let servers: Vec<_> = servers.iter().map(String::as_str).collect();
        let round = |seconds| -> Round {
            (0..30)
                .map(|id| (format!("n{id}"), Ok(report(1, seconds, &servers, seconds * 1_000, 3))))
                .collect()
        };
        let rates = Rates::between(&round(1), &round(2));
        for (columns, lines) in [(1, 1), (20, 5), (80, 23), (200, 60)] {
            let text = frame(&rates, "via n0", Size { columns, lines });
            assert!(!text.contains("\x1b[2J"));
            let text = anstream::adapter::strip_str(&text).to_string();
            assert!(
                text.lines().count() <= lines && text.lines().all(|line| line.width() <= columns),
                "{text}"
            );
            assert_eq!(text.contains("pending  +31"), columns == 80, "{text}");
        }
    }
}
