//! The syntax of stored cron expressions. It never changes, so that every release can run every schedule.
//!
//! ```text
//! expression = nickname | [second] minute hour day month weekday | second minute hour day month weekday year
//! field      = entry {"," entry}        a weekday field may begin with "+", and both day fields take "?" for "*"
//! entry      = "*" | values
//!            | "L" | "LW" | number "W"  only for the day
//!            | values "#" (1…5 | "L")   only for the weekday, where a final "L" is short for "#L"
//! values     = value | value "-" value ["/" step] | "*/" step
//! ```
//!
//! The patch releases of `croner` differ in what they accept, and a user's project chooses among them. So this module decides what
//! is valid and what it means. `croner` gets only numbers, ranges and single days, and searches the calendar.

use croner::Cron;

use super::fields::{DAY, FIELDS, Field, WEEKDAY, YEAR};

/// `None` if the expression is not in the stored syntax.
pub(super) fn parse(expression: &str) -> Option<Cron> {
    plain(expression)?.parse().ok()
}

/// Spells the last weekday of a month in a way that every release reads. `None` if the entry needs no change.
///
/// Up to 0.1.4, a build took either `5-6L` or `5#2L`, depending on its version of `croner`. Both may be stored. The builds that
/// took the second ignored all between the weekdays and the final `L`.
pub(super) fn portable_weekday(entry: &str) -> Option<String> {
    let rest = entry.strip_suffix(['L', 'l'])?;
    let (weekdays, ignored) = rest.split_at(rest.find(['#', 'L', 'l']).unwrap_or(rest.len()));
    let needs_change = match ignored {
        "" => weekdays.contains(['-', '/']),
        "#" => false,
        _ => ignored.chars().all(|letter| match letter {
            '-' => weekdays.contains(['-', '/']),
            '/' => weekdays.contains('/'),
            _ => letter.is_ascii_digit() || "#*?Ll".contains(letter),
        }),
    };
    needs_change.then(|| format!("{weekdays}#L"))
}

/// The same times, without names, nicknames and abbreviations.
fn plain(expression: &str) -> Option<String> {
    let expression = expression.trim().to_uppercase();
    let expression = match expression.as_str() {
        "@YEARLY" | "@ANNUALLY" => "0 0 1 1 *",
        "@MONTHLY" => "0 0 1 * *",
        "@WEEKLY" => "0 0 * * 0",
        "@DAILY" | "@MIDNIGHT" => "0 0 * * *",
        "@HOURLY" => "0 * * * *",
        fields => fields,
    };
    let words: Vec<&str> = expression.split_whitespace().collect();
    let layout = match words.len() {
        5 => &FIELDS[1..6],
        count @ (6 | 7) => &FIELDS[..count],
        _ => return None,
    };
    let fields: Option<Vec<String>> =
        layout.iter().zip(words).map(|(field, word)| list(field, word)).collect();
    Some(fields?.join(" "))
}

fn list(field: &Field, word: &str) -> Option<String> {
    let (both, word) = match word.strip_prefix('+') {
        Some(rest) if *field == WEEKDAY => ("+", rest),
        _ => ("", word),
    };
    let word = if field.is_day() { word.replace('?', "*") } else { word.to_owned() };
    let entries: Vec<String> = word.split(',').map(|text| entry(field, text)).collect::<Option<_>>()?;
    // Only a leading `*` leaves a day field unrestricted.
    let entries = if word.split(',').next() == Some("*") { "*".to_owned() } else { entries.join(",") };
    Some(format!("{both}{entries}"))
}

fn entry(field: &Field, text: &str) -> Option<String> {
    if text == "*" {
        return Some(if field.is_day() {
            format!("{}-{}", field.first, field.last)
        } else {
            text.to_owned()
        });
    }
    if *field == WEEKDAY {
        return weekdays(text);
    }
    if *field == DAY {
        if ["L", "LW"].contains(&text) {
            return Some(text.to_owned());
        }
        if let Some(day) = text.strip_suffix('W') {
            return Some(format!("{}W", value(field, day)?));
        }
    }
    let Values { start, end, step } = values(field, text)?;
    Some(match step {
        // A wildcard in the time of day decides what happens when the clocks change.
        Some(step) if text.starts_with('*') && field.first == 0 => format!("*/{step}"),
        Some(step) => format!("{start}-{end}/{step}"),
        None => format!("{start}-{end}"),
    })
}

fn weekdays(text: &str) -> Option<String> {
    let portable = portable_weekday(text);
    let text = portable.as_deref().unwrap_or(text);
    let (days, occurrence) = match (text.split_once('#'), text.strip_suffix('L')) {
        (Some((days, "L")), _) | (None, Some(days)) => (days, "#L".to_owned()),
        (Some((days, nth)), _) => (days, format!("#{}", number(nth).filter(|nth| (1..=5).contains(nth))?)),
        (None, None) => (text, String::new()),
    };
    let Values { start, end, step } = values(&WEEKDAY, days)?;
    let days = (start..=end).step_by(step.unwrap_or(1)).map(|day| format!("{}{occurrence}", day % 7));
    Some(days.collect::<Vec<_>>().join(","))
}

struct Values {
    start: usize,
    end: usize,
    step: Option<usize>,
}

fn values(field: &Field, text: &str) -> Option<Values> {
    let (range, step) = match text.split_once('/') {
        Some((range, step)) => (range, Some(number(step).filter(|step| *step > 0)?)),
        None => (text, None),
    };
    let (start, end) = match (range.split_once('-'), step) {
        // Years count from 0, so `*/2` means the even ones.
        (None, Some(step)) if range == "*" && *field == YEAR => (step, field.last),
        (None, Some(_)) if range == "*" => (field.first, field.last),
        (None, Some(_)) => return None,
        (None, None) => value(field, range).map(|value| (value, value))?,
        (Some((from, "SUN")), _) if *field == WEEKDAY && from != "SUN" => (value(field, from)?, 7),
        (Some((from, to)), _) => (value(field, from)?, value(field, to)?),
    };
    let fits = u16::try_from(start + step.unwrap_or(0)).is_ok();
    (start <= end && fits).then_some(Values { start, end, step })
}

/// A number, or the first three letters of a name.
fn value(field: &Field, text: &str) -> Option<usize> {
    field.value(text).filter(|_| !text.starts_with('+') && !field.is_full_name(text))
}

fn number(text: &str) -> Option<usize> {
    text.parse::<u16>().ok().filter(|_| !text.starts_with('+')).map(usize::from)
}
