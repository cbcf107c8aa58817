//! Dates and times as people, databases and spreadsheets write them. The command line and Python read all times through this module.
//!
//! A time is a civil time with an offset, because jiff's `Timestamp` ends a day before the year 9999 does.
//! Every character counts, or the text is rejected. No error repeats the text.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use jiff::SignedDuration;
use jiff::civil::{Date, DateTime, Time, datetime};
use jiff::tz::{Offset, TimeZone};
use netkernel::input::time as periods;
use thiserror::Error;

use crate::schedule;

/// Why a text is not a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum Mistake {
    #[error(
        "expected an age such as 2h, a date such as 2026-01-31, or a time such as 2026-01-31T09:00:00Z or 2026-01-31T11:00:00+02:00"
    )]
    NotTime,
    #[error("{}", periods::Mistake::AmbiguousUnit)]
    AmbiguousUnit,
    #[error("the day or the month may be first: begin with the year")]
    AmbiguousOrder,
    /// A time of day ends with something other than an offset, such as an abbreviation that several zones share.
    #[error("the time zone is ambiguous: end the time with Z for UTC, or with an offset such as +02:00")]
    AmbiguousZone,
    #[error("a year has four digits")]
    ShortYear,
    #[error("the time is more precise than a nanosecond")]
    TooPrecise,
    /// A field is out of range, as on 30 February.
    #[error("there is no such time")]
    NoSuchTime,
    #[error("there is no such time in the years 1970 to 9999")]
    OutOfRange,
}

/// The order of a date whose year is last.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Order {
    DayFirst,
    MonthFirst,
}

/// Reads a date, which begins at midnight, or a date with its time of day and perhaps an offset.
///
/// # Errors
///
/// [`Mistake`]
pub fn parse(text: &str, order: Option<Order>) -> Result<(DateTime, Option<Offset>), Mistake> {
    let Some(colon) = text.find(':') else { return Ok((date(text, order)?.into(), None)) };
    let day = text[..colon].trim_end_matches(|letter: char| letter.is_ascii_digit());
    let (time, offset) = time_of_day(&text[day.len()..])?;
    let day = date(day.strip_suffix(['T', 't', ' ']).ok_or(Mistake::NotTime)?, order)?;
    Ok((DateTime::from_parts(day, time), offset))
}

/// Reads the time of a flag: a date or time that begins with its year, in UTC unless it has an offset, or a distance from `now`: `2h`,
/// `2h ago` or `in 2h`. The result counts from 1970, and an age that reaches further back gives zero.
///
/// # Errors
///
/// [`Mistake`]
pub fn since_1970(text: &str, now: SystemTime) -> Result<Duration, Mistake> {
    let text = text.trim();
    let now = now.duration_since(UNIX_EPOCH).unwrap_or_default();
    let distance = |text| {
        periods::period(text).map_err(|mistake| match mistake {
            periods::Mistake::NotPeriod => Mistake::NotTime,
            periods::Mistake::AmbiguousUnit => Mistake::AmbiguousUnit,
        })
    };
    let time = if text.split_once('-').is_some_and(|(year, _)| is_year(year)) {
        let (local, offset) = parse(text, None)?;
        after_1970(local, offset.unwrap_or(Offset::UTC)).ok_or(Mistake::OutOfRange)?
    } else if let Some(ahead) = text.strip_prefix("in ") {
        now.saturating_add(distance(ahead)?)
    } else {
        now.saturating_sub(distance(text.strip_suffix(" ago").unwrap_or(text))?)
    };
    if time < YEAR_10000 { Ok(time) } else { Err(Mistake::OutOfRange) }
}

/// How long after the start of 1970 in UTC a time is. `None` if it is earlier.
pub fn after_1970(local: DateTime, offset: Offset) -> Option<Duration> {
    (local.duration_since(EPOCH) - SignedDuration::from_secs(offset.seconds().into())).try_into().ok()
}

/// Reverses [`after_1970`] for UTC. `None` after the year 9999.
pub fn in_utc(since_1970: Duration) -> Option<DateTime> {
    EPOCH.checked_add(since_1970).ok()
}

/// The zone of this IANA name. `UTC` needs no time zone database.
pub fn zone(name: &str) -> Option<TimeZone> {
    schedule::zone_named(name)
}

fn date(text: &str, order: Option<Order>) -> Result<Date, Mistake> {
    let words = Vec::from_iter(text.split(['-', '/', '.', ' ', ',']).filter(|word| !word.is_empty()));
    let (year, month, day) = match words[..] {
        [all] if all.len() == 8 && all.is_ascii() => (&all[..4], number(&all[4..6]), number(&all[6..])),
        [year, month, day] if is_year(year) => (year, number(month).or_else(|| month_of(month)), number(day)),
        [one, other, year] => match (number(one), number(other)) {
            (day, None) => (year, month_of(other), day),
            (None, day) => (year, month_of(one), day),
            (Some(one), Some(other)) => match order.map_or_else(|| only_order(one, other, text), Ok)? {
                Order::DayFirst => (year, Some(other), Some(one)),
                Order::MonthFirst => (year, Some(one), Some(other)),
            },
        },
        _ => return Err(Mistake::NotTime),
    };
    let (Some(month), Some(day), Ok(full_year)) = (month, day, year.parse()) else {
        return Err(Mistake::NotTime);
    };
    if !is_year(year) {
        return Err(Mistake::ShortYear);
    }
    Date::new(full_year, month, day).or(Err(Mistake::NoSuchTime))
}

fn only_order(one: i8, other: i8, text: &str) -> Result<Order, Mistake> {
    // No country writes the month first with points.
    if one > 12 || one == other || text.contains('.') {
        Ok(Order::DayFirst)
    } else if other > 12 {
        Ok(Order::MonthFirst)
    } else {
        Err(Mistake::AmbiguousOrder)
    }
}

/// `9:05`, `09:05:00.25 PM` or `21:05:00+02`.
fn time_of_day(text: &str) -> Result<(Time, Option<Offset>), Mistake> {
    let is_of_clock = |letter: char| letter.is_ascii_digit() || matches!(letter, ':' | '.' | ',');
    let (clock, rest) = text.split_at(text.find(|letter| !is_of_clock(letter)).unwrap_or(text.len()));
    let (clock, fraction) = clock.split_once(['.', ',']).unwrap_or((clock, "0"));
    let (mut hour, minute, second) = match Vec::from_iter(clock.split(':').map(number))[..] {
        [Some(hour), Some(minute)] if fraction == "0" => (hour, minute, 0),
        [Some(hour), Some(minute), Some(second)] if !fraction.is_empty() => (hour, minute, second),
        _ => return Err(Mistake::NotTime),
    };
    if fraction.len() > 9 {
        return Err(Mistake::TooPrecise);
    }
    let nanos = format!("{fraction:0<9}").parse().or(Err(Mistake::NotTime))?;
    let rest = rest.trim_start().to_ascii_uppercase();
    let zone = match [("AM", 0), ("PM", 12)].iter().find(|(half, _)| rest.starts_with(half)) {
        Some((_, hours)) if (1..=12).contains(&hour) => {
            hour = hour % 12 + hours;
            rest[2..].trim_start()
        }
        Some(_) => return Err(Mistake::NoSuchTime),
        None => &rest,
    };
    Ok((Time::new(hour, minute, second, nanos).or(Err(Mistake::NoSuchTime))?, offset_of(zone)?))
}

/// `Z`, `+02`, `+0200` or `+02:00`. PostgreSQL adds the seconds of a local mean time.
fn offset_of(zone: &str) -> Result<Option<Offset>, Mistake> {
    let sign = match zone {
        "" => return Ok(None),
        "Z" | "UTC" | "GMT" => return Ok(Some(Offset::UTC)),
        _ if zone.starts_with('+') => 1,
        _ if zone.starts_with('-') => -1,
        _ => return Err(Mistake::AmbiguousZone),
    };
    let digits = zone[1..].replace(':', "");
    let has_pairs = zone[1..].split(':').all(|part| matches!(part.len(), 2 | 4 | 6));
    if !has_pairs || digits.len() > 6 || !digits.is_ascii() {
        return Err(Mistake::NotTime);
    }
    let mut seconds = 0;
    for (at, unit, limit) in [(0, 3_600, 24), (2, 60, 60), (4, 1, 60)] {
        let part = digits.get(at..at + 2).map_or(Some(0), number).filter(|part| *part < limit);
        seconds += unit * i32::from(part.ok_or(Mistake::NotTime)?);
    }
    Ok(Some(Offset::from_seconds(sign * seconds).expect("it is less than a day")))
}

fn is_year(text: &str) -> bool {
    text.len() == 4 && text.bytes().all(|digit| digit.is_ascii_digit())
}

/// One or two digits.
fn number(digits: &str) -> Option<i8> {
    digits.parse().ok().filter(|_| digits.len() <= 2 && digits.bytes().all(|digit| digit.is_ascii_digit()))
}

fn month_of(word: &str) -> Option<i8> {
    let word = word.to_ascii_lowercase();
    (1..).zip(MONTHS).find(|(_, name)| word.len() >= 3 && name.starts_with(&word)).map(|(month, _)| month)
}

/// The first time that RFC 3339 cannot write. Milliseconds that are mistaken for seconds lie beyond it.
pub const YEAR_10000: Duration = Duration::from_secs(253_402_300_800);
const EPOCH: DateTime = datetime(1970, 1, 1, 0, 0, 0, 0);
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

#[cfg(test)]
mod tests {
    use super::*;

    /// 2026-12-31T12:53:00Z
    const NOW: Duration = Duration::from_secs(1_798_721_580);
    const DAY: Duration = Duration::from_secs(86_400);

    fn read(text: &str) -> Result<Duration, Mistake> {
        since_1970(text, UNIX_EPOCH + NOW)
    }

    #[test]
    fn an_offset_counts_in_every_form() {
        for text in [
            "2026-12-31T12:53:10.250Z",
            "2026-12-31t12:53:10.25z",
            "2026-12-31 12:53:10.25 UTC",
            "2026-12-31 12:53:10.25",
            "2026-12-31T14:53:10.250+02:00",
            "2026-12-31 14:53:10.25+02",
            "2026-12-31 18:23:10.25 +0530",
            "2026-12-31T09:23:10,250000000-03:30",
            " 2027-01-01T01:53:10.250+13:00\n",
        ] {
            assert_eq!(read(text), Ok(NOW + Duration::from_millis(10_250)), "{text}");
        }
        assert_eq!(read("2026-12-31T14:53+02:00"), Ok(NOW));
    }

    #[test]
    fn a_time_may_be_a_date_or_a_distance() {
        assert_eq!(["1d", "23h 60m ago", "in 1d"].map(read), [NOW - DAY, NOW - DAY, NOW + DAY].map(Ok));
        assert_eq!(["1970-01-02", "99y"].map(read), [DAY, Duration::ZERO].map(Ok));
    }

    #[test]
    fn the_year_9999_has_its_last_nanosecond() {
        let last = read("9999-12-31 23:59:59.999999999+00").unwrap();
        assert_eq!(last + Duration::from_nanos(1), YEAR_10000);
        assert_eq!([last, YEAR_10000].map(in_utc), [Some(DateTime::MAX), None]);
    }

    #[test]
    fn an_ambiguous_or_impossible_time_is_rejected() {
        for zone in [" IST", " UTC+2", "Z+02", " 02:00"] {
            assert_eq!(read(&format!("2026-12-31T04:53:10{zone}")), Err(Mistake::AmbiguousZone), "{zone}");
        }
        for end in [".Z", "+2", "+02:", "+2:0", "+24:00", "+02:60", "+02:00Z", ".2+ab:cd", "+0é", "+éé"] {
            assert_eq!(read(&format!("2026-12-31T04:53:10{end}")), Err(Mistake::NotTime), "{end}");
        }
        for text in ["", "0", "2026", "20260131", "31/01/2026", "14:53 UTC", "-2h", "in 2h ago", "日本語"]
        {
            assert_eq!(read(text), Err(Mistake::NotTime), "{text}");
        }
        for text in ["2100-02-29", "2026-13-01", "2026-00-01", "2026-01-00", "2026-01-01T24:00Z"] {
            assert_eq!(read(text), Err(Mistake::NoSuchTime), "{text}");
        }
        for text in ["0000-01-01", "1970-01-01T00:00+02", "9999-12-31T23:00-01", "in 9000y"] {
            assert_eq!(read(text), Err(Mistake::OutOfRange), "{text}");
        }
        assert_eq!(read("10M"), Err(Mistake::AmbiguousUnit));
    }
}
