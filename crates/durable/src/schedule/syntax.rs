//! Translates the lines of crontab, Kubernetes and Quartz into the [syntax of stored schedules](stored).

use std::time::Duration;

use jiff::SignedDuration;
use netkernel::input::time;

use super::fields::{FIELDS, Field, WEEKDAY, YEAR};
use super::stored;

/// A line as people write it.
#[derive(Debug)]
pub(super) struct Line<'a> {
    /// From a leading `CRON_TZ=` or `TZ=`.
    pub(super) zone: Option<&'a str>,
    pub(super) times: Times,
}

#[derive(Debug)]
pub(super) enum Times {
    Every(Duration),
    /// An expression in the stored syntax.
    Cron(String),
}

/// The error states the cause and the fix.
pub(super) fn parse(text: &str) -> Result<Line<'_>, String> {
    let words: Vec<&str> = (text.trim_start_matches('\u{feff}').lines())
        .flat_map(|line| line.split_whitespace().take_while(|word| !starts_comment(word)))
        .collect();
    let zone = words.first().and_then(|word| word.strip_prefix("CRON_TZ=").or(word.strip_prefix("TZ=")));
    let words = &words[usize::from(zone.is_some())..];
    let times = match words {
        [first, ..] if first.contains('=') => {
            return Err(format!("remove `{first}`: a line may set one variable, `CRON_TZ` or `TZ`"));
        }
        [first, ..] if first.starts_with(['"', '\'']) => return Err("remove the quotes".to_owned()),
        [first, rest @ ..] if first.starts_with('@') => nickname(first, rest)?,
        _ => Times::Cron(fields(words)?.join(" ")),
    };
    // An expression that needs no translation is stored as it was written, and so equals its copy from an earlier release.
    let times = match times {
        Times::Cron(stored) if text.split_whitespace().eq(stored.split(' ')) => Times::Cron(text.to_owned()),
        times => times,
    };
    Ok(Line { zone: zone.map(|zone| zone.trim_matches(['"', '\''])), times })
}

/// `FRI #3` is a mistyped `FRI#3`, and must not run on every Friday.
fn starts_comment(word: &str) -> bool {
    word.starts_with('#') && !matches!(word.as_bytes(), [b'#', b'1'..=b'5' | b'L'])
}

fn nickname(name: &str, rest: &[&str]) -> Result<Times, String> {
    match (name.to_ascii_lowercase().as_str(), rest) {
        ("@every", _) => interval(&rest.join(" "))
            .map(Times::Every)
            .ok_or_else(|| "`@every` takes only a positive interval, such as `@every 1h30m`".to_owned()),
        ("@reboot", _) => {
            Err("`@reboot` is not a time, and a durable server outlives restarts: call it when your program starts"
                .to_owned())
        }
        _ if stored::parse(name).is_none() => Err(format!(
            "`{name}` is unknown: use `@yearly`, `@monthly`, `@weekly`, `@daily`, `@hourly` or `@every`"
        )),
        (_, []) => Ok(Times::Cron(name.to_owned())),
        (_, [command, ..]) => Err(format!("`{command}` follows `{name}`: {NO_COMMAND}")),
    }
}

fn interval(text: &str) -> Option<Duration> {
    // Earlier releases also took forms such as `PT90M`.
    let released = || text.parse::<SignedDuration>().ok()?.try_into().ok();
    time::period(text).ok().or_else(released).filter(|period| !period.is_zero())
}

fn fields(words: &[&str]) -> Result<Vec<String>, String> {
    if let Some(nth) = words.iter().find(|word| word.starts_with('#')) {
        return Err(format!("remove the space before `{nth}`, or add one after `#` to start a comment"));
    }
    let is_text =
        |word: &str| word.len() > 1 && word.contains(char::is_alphabetic) && WEEKDAY.translate(word).is_err();
    if let Some(word) = words.iter().skip(5).find(|word| is_text(word)) {
        return Err(format!("`{word}` is not a weekday or a year: {NO_COMMAND}"));
    }
    let layout = match words.len() {
        5 => &FIELDS[1..6],
        count @ (6 | 7) => &FIELDS[..count],
        count => {
            return Err(format!(
                "it needs 5 fields (minute, hour, day of month, month, weekday), 6 with a leading second, \
                 or 7 with a trailing year too, but has {count}"
            ));
        }
    };
    let mut words = words.to_vec();
    match words.as_mut_slice() {
        // Kubernetes takes `?` in every field.
        five @ [_, _, _, _, _] => five.iter_mut().filter(|word| **word == "?").for_each(|word| *word = "*"),
        [_, _, "?", _, _, _] | [_, _, _, _, "?", _] => {
            return Err("the first of six fields is the second, and `?` is only for the day of month and the weekday: \
                        if the last field is the year, as in Amazon EventBridge, put `0` in front"
                .to_owned());
        }
        [_, _, _, "?", _, weekday, ..] if weekday.eq_ignore_ascii_case("L") => *weekday = "SAT",
        [_, _, _, "?", _, weekday, ..] => check_quartz_numbers(weekday)?,
        _ => {}
    }
    layout.iter().zip(words).map(|(field, word)| field.translate(word)).collect()
}

/// Quartz and Spring write the same line, with seconds and `?`, and mean different days by its numbers.
fn check_quartz_numbers(weekdays: &str) -> Result<(), String> {
    // Each piece is a value and the sign after it. A number after `/` or `#` is no weekday.
    let with_names = |sunday: usize| -> Option<String> {
        let mut is_weekday = true;
        let pieces = weekdays.split_inclusive([',', '-', '/', '#', 'L', 'l']).map(|piece| {
            let digits = piece.trim_end_matches(|letter: char| !letter.is_ascii_digit());
            let number = digits.parse::<usize>().ok().filter(|_| is_weekday);
            is_weekday = !piece.ends_with(['/', '#']);
            let Some(number) = number else { return Some(piece.to_owned()) };
            let name = (sunday..=7).contains(&number).then(|| WEEKDAY.names[(number - sunday) % 7])?;
            Some(format!("{}{}", &name[..3], &piece[digits.len()..]))
        });
        pieces.collect()
    };
    match (with_names(1), with_names(0)) {
        (Some(quartz), Some(crontab)) if quartz != crontab && weekdays != "1-7" => Err(format!(
            "the weekday `{weekdays}` is ambiguous, because Quartz counts weekdays from 1 for Sunday and crontab from 0: \
             write `{quartz}` if the line is from Quartz, and otherwise `{crontab}`"
        )),
        _ => Ok(()),
    }
}

impl Field {
    fn translate(&self, word: &str) -> Result<String, String> {
        let entries: Vec<String> =
            word.split(',').map(|entry| self.rewrite(entry).unwrap_or_else(|| entry.to_owned())).collect();
        let stored = entries.join(",");
        let alone = FIELDS.each_ref().map(|field| if field == self { stored.as_str() } else { "*" });
        if stored::parse(&alone.join(" ")).is_some() {
            return Ok(stored);
        }
        let Self { name, takes, .. } = self;
        Err(if word.starts_with('H') || word.contains('~') {
            format!(
                "the {name} `{word}` asks for a random value, which is not supported: choose from {takes}"
            )
        } else if word.starts_with("L-") {
            format!(
                "the {name} `{word}` counts back from the month's end, which is not supported: use {takes}"
            )
        } else {
            format!(
                "the {name} `{word}` is invalid: use {takes}, with `*`, lists (`a,b`), ranges (`a-b`) or steps (`*/n`)"
            )
        })
    }

    /// One entry of a list in the stored syntax. `None` leaves it as it is.
    fn rewrite(&self, entry: &str) -> Option<String> {
        if *self == WEEKDAY && entry.ends_with(['L', 'l']) {
            return stored::portable_weekday(entry);
        }
        let (range, step) = match entry.split_once('/') {
            Some((range, step)) => (range, Some(step.parse::<u16>().ok().filter(|step| *step > 0)?)),
            None => (entry, None),
        };
        let is_day = self.is_day();
        match (range.split_once('-'), step) {
            // As a step, it would count as a restriction, and add every day to those of the other day field.
            (None, Some(1)) if range == "*" && is_day => Some("*".to_owned()),
            (None, Some(step)) if range.is_empty() => Some(format!("*/{step}")),
            (None, Some(step)) => Some(match self.value(range)? {
                0 if !is_day && self.first == 0 => format!("*/{step}"),
                start => format!("{start}-{}/{step}", self.last),
            }),
            (None, None) => {
                self.value(range).filter(|_| self.is_full_name(range)).map(|value| value.to_string())
            }
            (Some((from, to)), _) => {
                let (start, end) = (self.value(from)?, self.value(to)?);
                let wraps = start > end && *self != YEAR;
                let is_stored = !self.is_full_name(from)
                    && !self.is_full_name(to)
                    && (!wraps || to.eq_ignore_ascii_case("SUN"));
                if is_stored {
                    return None;
                }
                let values: Vec<usize> = if wraps {
                    (start..=self.last).chain(self.first..=end).collect()
                } else {
                    (start..=end).collect()
                };
                let values = values.iter().step_by(step.unwrap_or(1).into()).map(usize::to_string);
                Some(values.collect::<Vec<_>>().join(","))
            }
        }
    }
}

const NO_COMMAND: &str =
    "if it starts a command, remove the command, because a reminder only sends its message";
