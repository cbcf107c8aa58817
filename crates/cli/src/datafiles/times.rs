//! Dates and times as databases and spreadsheets write them. Unlike those of a flag, they may be before 1970, and need their zone.

use ::values::signature::TimeKind;
use ::values::stored::Tree;
use clap::ValueEnum;
use jiff::Timestamp;
use jiff::civil::{Date, DateTime, Time};
use jiff::tz::{Offset, TimeZone};

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum DateOrder {
    /// 31/01/2026
    Dmy,
    /// 01/31/2026
    Mdy,
}

/// What a file leaves open.
#[derive(Debug, Clone, Default)]
pub(crate) struct Calendar {
    pub(crate) order: Option<DateOrder>,
    pub(crate) zone: Option<TimeZone>,
}

impl Calendar {
    /// The value that a type of this kind reads. The error says what is wrong with the text.
    pub(super) fn read(&self, text: &str, kind: TimeKind) -> Result<Tree, &'static str> {
        let text = text.trim();
        // Only the type itself reads a year beyond four digits.
        if text.starts_with(['+', '-']) && kind != TimeKind::SystemTime {
            return Ok(Tree::Text(text.to_owned()));
        }
        let (local, offset) = self.parse(text)?;
        let is_local = offset.is_none() && (kind != TimeKind::LocalOrInstant || self.zone.is_none());
        Ok(match kind {
            TimeKind::Date if is_local && local.time() == Time::midnight() => {
                Tree::Text(local.date().to_string())
            }
            TimeKind::Date => return Err("has a time of day, and the field is a date"),
            TimeKind::Local | TimeKind::LocalOrInstant if is_local => Tree::Text(local.to_string()),
            TimeKind::Local => return Err("has an offset, and the field is a time without a zone"),
            TimeKind::Instant | TimeKind::LocalOrInstant => {
                Tree::Text(rfc_3339(local, self.offset(local, offset)?)?)
            }
            TimeKind::SystemTime => {
                let instant = self.offset(local, offset)?.to_timestamp(local).or(Err(NO_SUCH_TIME))?;
                let nanos = u128::try_from(instant.as_nanosecond()).or(Err("is before 1970"))?;
                let numbers = [nanos / BILLION, nanos % BILLION].map(Tree::Unsigned);
                Tree::Map(
                    TIME_FIELDS.iter().map(|name| Tree::Text((*name).to_owned())).zip(numbers).collect(),
                )
            }
        })
    }

    /// The order of day and month, if the text can have only one.
    pub(super) fn order_of(text: &str) -> Option<DateOrder> {
        let text = text.trim();
        if text.bytes().take(4).all(|byte| byte.is_ascii_digit()) {
            return None;
        }
        let can_have = |order| Self { order: Some(order), zone: None }.parse(text).is_ok();
        match (can_have(DateOrder::Dmy), can_have(DateOrder::Mdy)) {
            (true, false) => Some(DateOrder::Dmy),
            (false, true) => Some(DateOrder::Mdy),
            _ => None,
        }
    }

    fn offset(&self, local: DateTime, given: Option<Offset>) -> Result<Offset, &'static str> {
        if let Some(offset) = given {
            return Ok(offset);
        }
        let zone =
            self.zone.as_ref().ok_or("has no offset: give --time-zone, such as UTC or Europe/Berlin")?;
        let instant = zone.to_ambiguous_timestamp(local).unambiguous();
        Ok(zone
            .to_offset(instant.or(Err("is skipped or repeated when the clocks change: give it its offset"))?))
    }

    fn parse(&self, text: &str) -> Result<(DateTime, Option<Offset>), &'static str> {
        let Some(colon) = text.find(':') else { return Ok((self.date(text)?.into(), None)) };
        let date = text[..colon].trim_end_matches(|letter: char| letter.is_ascii_digit());
        let (time, offset) = time_of_day(&text[date.len()..])?;
        let date = self.date(date.strip_suffix(['T', 't', ' ']).ok_or(NO_TIME)?)?;
        Ok((DateTime::from_parts(date, time), offset))
    }

    fn date(&self, text: &str) -> Result<Date, &'static str> {
        let words = Vec::from_iter(text.split(['-', '/', '.', ' ', ',']).filter(|word| !word.is_empty()));
        let (year, month, day) = match words[..] {
            [all] if all.len() == 8 && all.is_ascii() => (&all[..4], number(&all[4..6]), number(&all[6..])),
            [year, month, day] if year.len() == 4 && year.parse::<u16>().is_ok() => {
                (year, number(month).or_else(|| month_of(month)), number(day))
            }
            [one, other, year] => match (number(one), number(other)) {
                (day, None) => (year, month_of(other), day),
                (None, day) => (year, month_of(one), day),
                (Some(one), Some(other)) => match self.order(one, other, text)? {
                    DateOrder::Dmy => (year, Some(other), Some(one)),
                    DateOrder::Mdy => (year, Some(one), Some(other)),
                },
            },
            _ => return Err(NO_TIME),
        };
        let (Some(month), Some(day), Ok(full_year)) = (month, day, year.parse()) else { return Err(NO_TIME) };
        if year.len() != 4 {
            return Err("needs a year of four digits");
        }
        Date::new(full_year, month, day).or(Err(NO_SUCH_TIME))
    }

    fn order(&self, one: i8, other: i8, text: &str) -> Result<DateOrder, &'static str> {
        match self.order {
            Some(order) => Ok(order),
            // No country writes the month first with points.
            None if one > 12 || one == other || text.contains('.') => Ok(DateOrder::Dmy),
            None if other > 12 => Ok(DateOrder::Mdy),
            None => Err("may have the day or the month first: give --date-order dmy or mdy"),
        }
    }
}

/// `9:05`, `09:05:00.25 PM` or `21:05:00+02`.
fn time_of_day(text: &str) -> Result<(Time, Option<Offset>), &'static str> {
    let is_of_clock = |letter: char| letter.is_ascii_digit() || matches!(letter, ':' | '.' | ',');
    let (clock, rest) = text.split_at(text.find(|letter| !is_of_clock(letter)).unwrap_or(text.len()));
    let (clock, fraction) = clock.split_once(['.', ',']).unwrap_or((clock, "0"));
    let (mut hour, minute, second) = match Vec::from_iter(clock.split(':').map(number))[..] {
        [Some(hour), Some(minute)] if fraction == "0" => (hour, minute, 0),
        [Some(hour), Some(minute), Some(second)] => (hour, minute, second),
        _ => return Err(NO_TIME),
    };
    if fraction.len() > 9 {
        return Err("is more precise than a nanosecond");
    }
    let nanos = format!("{fraction:0<9}").parse().or(Err(NO_TIME))?;
    let rest = rest.trim_start().to_ascii_uppercase();
    let zone = match [("AM", 0), ("PM", 12)].iter().find(|(half, _)| rest.starts_with(half)) {
        Some((_, hours)) if (1..=12).contains(&hour) => {
            hour = hour % 12 + hours;
            rest[2..].trim_start()
        }
        Some(_) => return Err(NO_SUCH_TIME),
        None => &rest,
    };
    Ok((Time::new(hour, minute, second, nanos).or(Err(NO_SUCH_TIME))?, offset_of(zone)?))
}

fn offset_of(zone: &str) -> Result<Option<Offset>, &'static str> {
    let sign = match zone {
        "" => return Ok(None),
        "Z" | "UTC" | "GMT" => return Ok(Some(Offset::UTC)),
        _ if zone.starts_with('+') => 1,
        _ if zone.starts_with('-') => -1,
        _ => return Err("has an ambiguous time zone: end it with Z, or with an offset such as +02:00"),
    };
    let digits = zone[1..].replace(':', "");
    if !matches!(digits.len(), 2 | 4 | 6) || !digits.is_ascii() {
        return Err(NO_TIME);
    }
    let mut seconds = 0;
    for (at, unit) in [(0, 3_600), (2, 60), (4, 1)] {
        let part = digits.get(at..at + 2).map_or(Some(0), number).filter(|part| *part < 60);
        seconds += unit * i32::from(part.ok_or(NO_TIME)?);
    }
    Offset::from_seconds(sign * seconds).map(Some).or(Err(NO_SUCH_TIME))
}

fn rfc_3339(local: DateTime, offset: Offset) -> Result<String, &'static str> {
    let (sign, minutes) = (if offset.seconds() < 0 { '-' } else { '+' }, offset.seconds().abs() / 60);
    match offset.seconds() {
        0 => Ok(format!("{local}Z")),
        seconds if seconds % 60 == 0 => Ok(format!("{local}{sign}{:02}:{:02}", minutes / 60, minutes % 60)),
        // Local mean time, which RFC 3339 cannot write.
        _ => Ok(offset.to_timestamp(local).or(Err(NO_SUCH_TIME))?.to_string()),
    }
}

/// One or two digits.
fn number(digits: &str) -> Option<i8> {
    digits.parse().ok().filter(|_| digits.len() <= 2 && digits.bytes().all(|digit| digit.is_ascii_digit()))
}

fn month_of(word: &str) -> Option<i8> {
    let word = word.to_ascii_lowercase();
    (1..).zip(MONTHS).find(|(_, name)| word.len() >= 3 && name.starts_with(&word)).map(|(month, _)| month)
}

/// Whether serde has written these fields for a `SystemTime`.
pub(super) fn is_struct_of_time(fields: &[(Tree, Tree)]) -> bool {
    fields.len() == 2
        && fields
            .iter()
            .zip(TIME_FIELDS)
            .all(|((name, _), own)| matches!(name, Tree::Text(name) if name == own))
}

/// A stored `SystemTime` as a text. No other type writes nine places and `+00:00`, so an import knows it even without its type.
pub(crate) fn exported(tree: &Tree) -> Option<String> {
    let Tree::Map(fields) = tree else { return None };
    let [(_, Tree::Unsigned(seconds)), (_, Tree::Unsigned(nanos @ ..BILLION))] = fields[..] else {
        return None;
    };
    let instant = Timestamp::new(seconds.try_into().ok()?, nanos.try_into().ok()?).ok()?;
    is_struct_of_time(fields).then(|| format!("{instant:.9}").replace('Z', "+00:00"))
}

/// Reverses [`exported`].
pub(super) fn imported(text: &str) -> Option<Tree> {
    let tree =
        text.ends_with("+00:00").then(|| Calendar::default().read(text, TimeKind::SystemTime).ok())??;
    (exported(&tree)? == text).then_some(tree)
}

const BILLION: u128 = 1_000_000_000;
const TIME_FIELDS: [&str; 2] = ["secs_since_epoch", "nanos_since_epoch"];
const MONTHS: [&str; 12] = [
    "january",
    "february",
    "march",
    "april",
    "may",
    "june",
    "july",
    "august",
    "september",
    "october",
    "november",
    "december",
];
const NO_TIME: &str = "is not a date or time such as 2026-01-31 or 2026-01-31 09:00:00+01";
const NO_SUCH_TIME: &str = "is a date or time that does not exist";

#[cfg(test)]
mod tests {
    use super::*;

    fn read(calendar: &Calendar, text: &str, kind: TimeKind) -> String {
        calendar.read(text, kind).map_or_else(str::to_owned, |tree| tree.name())
    }

    #[test]
    fn every_unambiguous_spelling_is_the_same_date() {
        for text in [
            "1969-01-31",
            "1969/1/31",
            "31.01.1969",
            "31/1/1969",
            "1/31/1969",
            "31-Jan-1969",
            "January 31, 1969",
            "19690131",
            "1969-01-31 00:00:00",
        ] {
            assert_eq!(read(&Calendar::default(), text, TimeKind::Date), "1969-01-31", "{text}");
        }
    }

    #[test]
    fn a_time_keeps_its_offset_or_gets_that_of_its_zone() {
        let calendar = Calendar {
            order: Some(DateOrder::Mdy),
            zone: TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").ok(),
        };
        for text in [
            "2026-07-02 21:05:00+02",
            "2026-07-02T21:05+0200",
            "7/2/2026 9:05 PM",
            "2 Jul 2026, 21:05:00,000",
        ] {
            assert_eq!(read(&calendar, text, TimeKind::Instant), "2026-07-02T21:05:00+02:00", "{text}");
        }
        assert!(read(&calendar, "2026-10-25 02:30", TimeKind::Instant).contains("clocks change"));
    }

    #[test]
    fn an_ambiguous_or_impossible_time_is_rejected_with_its_cause() {
        for (text, cause) in [
            ("01/02/2026 09:00Z", "--date-order"),
            ("2026-01-31 09:00", "--time-zone"),
            ("2026-01-31 09:00 IST", "ambiguous time zone"),
            ("31/01/26 09:00Z", "four digits"),
            ("2026-02-30 09:00Z", "does not exist"),
            ("1969-12-31 23:59:59Z", "before 1970"),
            ("46053", "is not a date"),
            ("é1é/1/2", "is not a date"),
        ] {
            let error = read(&Calendar::default(), text, TimeKind::SystemTime);
            assert!(error.contains(cause), "{text}: {error}");
        }
    }
}
