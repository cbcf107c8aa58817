//! Times and periods that people type: in flags, variables, URLs, the web page and Python.
//!
//! Every character counts, or the text is rejected. No error repeats the text, which may be part of a URL with a secret.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use thiserror::Error;

/// Why a text is not a time or a period.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum Mistake {
    /// It has none of the forms of a period.
    #[error("expected a period such as 500ms, 90s, 1h 30m or 7d")]
    NotPeriod,
    /// It has none of the forms of a time.
    #[error(
        "expected an age such as 2h, a date such as 2026-01-31, or a time such as 2026-01-31T09:00:00Z or 2026-01-31T11:00:00+02:00"
    )]
    NotTime,
    /// The unit is `M`.
    #[error("`M` may mean minutes or months: write `min` or `months`")]
    AmbiguousUnit,
    /// A time of day ends with something other than an offset, such as an abbreviation that several zones share.
    #[error("the time zone is ambiguous: end the time with Z for UTC, or with an offset such as +02:00")]
    AmbiguousZone,
    /// A field is out of range, as on 30 February.
    #[error("there is no such time in the years 1970 to 9999")]
    NoSuchTime,
}

/// Reads numbers with units, such as `500ms`, `1.25 s` or `3h 2m`.
///
/// # Errors
///
/// [`Mistake::NotPeriod`] or [`Mistake::AmbiguousUnit`].
pub fn period(text: &str) -> Result<Duration, Mistake> {
    let mut rest = Rest(text.trim());
    let mut total = Duration::ZERO;
    loop {
        let whole: u64 = rest.digits().parse().map_err(|_| Mistake::NotPeriod)?;
        // No comma: `1,500ms` may have a separator of thousands.
        let billionths = rest.fraction(&['.']).ok_or(Mistake::NotPeriod)?;
        rest.take(char::is_whitespace);
        let unit_ns = unit(rest.take(char::is_alphabetic))?.as_nanos();
        let nanos = u128::from(whole) * unit_ns + u128::from(billionths) * unit_ns / BILLION;
        let seconds = u64::try_from(nanos / BILLION).map_err(|_| Mistake::NotPeriod)?;
        let part = Duration::new(seconds, (nanos % BILLION) as u32);
        total = total.checked_add(part).ok_or(Mistake::NotPeriod)?;
        rest.take(char::is_whitespace);
        if rest.0.is_empty() {
            return Ok(total);
        }
    }
}

/// Reads a time, which is in UTC unless it has an offset, a date, which begins at midnight in UTC, or a distance from `now`: `2h`, `2h ago` or `in 2h`.
/// The result counts from 1970, and an age that reaches further back gives zero.
///
/// # Errors
///
/// Any [`Mistake`] but `NotPeriod`.
pub fn since_1970(text: &str, now: SystemTime) -> Result<Duration, Mistake> {
    let text = text.trim();
    let now = now.duration_since(UNIX_EPOCH).unwrap_or_default();
    let distance = |text| match period(text) {
        Err(Mistake::NotPeriod) => Err(Mistake::NotTime),
        read => read,
    };
    let mut rest = Rest(text);
    let time = if let Some(date) = rest.date() {
        on_date(date, rest)?
    } else if let Some(ahead) = text.strip_prefix("in ") {
        now.saturating_add(distance(ahead)?)
    } else {
        now.saturating_sub(distance(text.strip_suffix(" ago").unwrap_or(text))?)
    };
    if time < YEAR_10000 { Ok(time) } else { Err(Mistake::NoSuchTime) }
}

fn unit(name: &str) -> Result<Duration, Mistake> {
    Ok(match name {
        "ns" | "nsec" | "nanos" => Duration::from_nanos(1),
        "µs" | "us" | "usec" => Duration::from_micros(1),
        "ms" | "msec" | "millis" => Duration::from_millis(1),
        "s" | "sec" | "secs" | "second" | "seconds" => Duration::from_secs(1),
        "m" | "min" | "mins" | "minute" | "minutes" => Duration::from_secs(60),
        "h" | "hr" | "hrs" | "hour" | "hours" => Duration::from_secs(3_600),
        "d" | "day" | "days" => DAY,
        "w" | "wk" | "wks" | "week" | "weeks" => DAY * 7,
        "month" | "months" => DAY * 3_044 / 100,
        "y" | "yr" | "yrs" | "year" | "years" => DAY * 36_525 / 100,
        "M" => return Err(Mistake::AmbiguousUnit),
        _ => return Err(Mistake::NotPeriod),
    })
}

/// `rest` is what follows the date.
fn on_date(date: [u32; 3], mut rest: Rest<'_>) -> Result<Duration, Mistake> {
    let midnight = DAY * days_since_1970(date).ok_or(Mistake::NoSuchTime)?;
    if rest.0.is_empty() {
        return Ok(midnight);
    }
    let [hour, minute, second, nanos] = rest.time_of_day().ok_or(Mistake::NotTime)?;
    if hour > 23 || minute > 59 || second > 60 {
        return Err(Mistake::NoSuchTime);
    }
    // The system's clock repeats a second in place of a leap second.
    let local = midnight + Duration::new((hour * 3_600 + minute * 60 + second.min(59)).into(), nanos);
    rest.take(char::is_whitespace);
    if rest.skip(&['+']) {
        local.checked_sub(rest.offset().ok_or(Mistake::NotTime)?).ok_or(Mistake::NoSuchTime)
    } else if rest.skip(&['-']) {
        Ok(local + rest.offset().ok_or(Mistake::NotTime)?)
    } else if ["", "Z", "UTC"].iter().any(|name| rest.0.eq_ignore_ascii_case(name)) {
        Ok(local)
    } else {
        Err(Mistake::AmbiguousZone)
    }
}

fn days_since_1970([year, month, day]: [u32; 3]) -> Option<u32> {
    let years = year.checked_sub(1970)?;
    let leap_days_through = |year: u32| year / 4 - year / 100 + year / 400;
    let february = 28 + leap_days_through(year) - leap_days_through(year - 1);
    let lengths = [31, february, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31];
    let (length, earlier) = lengths.get(..month as usize)?.split_last()?;
    let new_year = years * 365 + leap_days_through(year - 1) - leap_days_through(1969);
    (1..=*length).contains(&day).then(|| new_year + earlier.iter().sum::<u32>() + day - 1)
}

/// The text that is not read yet.
struct Rest<'a>(&'a str);

impl<'a> Rest<'a> {
    /// The year, month and day.
    fn date(&mut self) -> Option<[u32; 3]> {
        Some([self.number(4)?, self.field(&['-'])?, self.field(&['-'])?])
    }

    /// The hour, minute, second and nanosecond.
    fn time_of_day(&mut self) -> Option<[u32; 4]> {
        let hour = self.field(&['T', 't', ' '])?;
        let minute = self.field(&[':'])?;
        if !self.skip(&[':']) {
            return Some([hour, minute, 0, 0]);
        }
        Some([hour, minute, self.number(2)?, self.fraction(&['.', ','])?])
    }

    /// `02`, `0200` or `02:00`, at the end of the text.
    fn offset(mut self) -> Option<Duration> {
        let hours = self.number(2)?;
        let minutes = if self.skip(&[':']) || !self.0.is_empty() { self.number(2)? } else { 0 };
        let is_valid = self.0.is_empty() && hours < 24 && minutes < 60;
        is_valid.then(|| Duration::from_secs((hours * 3_600 + minutes * 60).into()))
    }

    /// In billionths. It is zero without a decimal mark, and `None` if no digit follows the mark.
    fn fraction(&mut self, marks: &[char]) -> Option<u32> {
        if !self.skip(marks) {
            return Some(0);
        }
        match self.digits() {
            "" => None,
            digits => format!("{digits:0<9.9}").parse().ok(),
        }
    }

    /// Two digits after a separator.
    fn field(&mut self, separators: &[char]) -> Option<u32> {
        if self.skip(separators) { self.number(2) } else { None }
    }

    fn number(&mut self, length: usize) -> Option<u32> {
        let (digits, rest) = self.0.split_at_checked(length)?;
        self.0 = rest;
        digits.chars().try_fold(0, |number, digit| Some(number * 10 + digit.to_digit(10)?))
    }

    fn digits(&mut self) -> &'a str {
        self.take(|letter| letter.is_ascii_digit())
    }

    fn take(&mut self, is_wanted: fn(char) -> bool) -> &'a str {
        let (taken, rest) = self.0.split_at(self.0.find(|letter| !is_wanted(letter)).unwrap_or(self.0.len()));
        self.0 = rest;
        taken
    }

    fn skip(&mut self, one_of: &[char]) -> bool {
        let Some(rest) = self.0.strip_prefix(one_of) else { return false };
        self.0 = rest;
        true
    }
}

/// The first time that RFC 3339 cannot write. Milliseconds that are mistaken for seconds lie beyond it.
pub const YEAR_10000: Duration = Duration::from_secs(253_402_300_800);
const DAY: Duration = Duration::from_secs(86_400);
const BILLION: u128 = 1_000_000_000;

#[cfg(test)]
mod tests {
    use super::*;

    /// 2026-12-31T12:53:00Z
    const NOW: Duration = Duration::from_secs(1_798_721_580);

    fn read(text: &str) -> Result<Duration, Mistake> {
        since_1970(text, UNIX_EPOCH + NOW)
    }

    #[test]
    fn an_offset_counts_in_every_form() {
        for text in [
            "2026-12-31T12:53:10.250Z",
            "2026-12-31t12:53:10.2500000001z",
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
    fn an_ambiguous_or_impossible_time_is_rejected() {
        for zone in [" IST", " UTC+2", "Z+02", " 02:00", " PM"] {
            assert_eq!(read(&format!("2026-12-31T04:53:10{zone}")), Err(Mistake::AmbiguousZone), "{zone}");
        }
        for end in [".Z", "+2", "+02:", "+24:00", "+02:60", "+02:00Z", ".2+ab:cd", "+0é"] {
            assert_eq!(read(&format!("2026-12-31T04:53:10{end}")), Err(Mistake::NotTime), "{end}");
        }
        for text in ["", "0", "2026", "1798721580", "01/02/2026", "14:53 UTC", "-2h", "in 2h ago", "日本語"]
        {
            assert_eq!(read(text), Err(Mistake::NotTime), "{text}");
        }
        for text in [
            "2100-02-29",
            "2026-13-01",
            "2026-00-01",
            "2026-01-00",
            "0000-01-01",
            "2026-01-01T24:00Z",
            "1970-01-01T00:00+02",
            "in 9000y",
        ] {
            assert_eq!(read(text), Err(Mistake::NoSuchTime), "{text}");
        }
        assert_eq!(read("10M"), Err(Mistake::AmbiguousUnit));
    }

    #[test]
    fn every_number_of_a_period_has_a_unit() {
        for text in ["90s", "1.5m", "1m30s", "1 min 30 s", "90000000 µs"] {
            assert_eq!(period(text), Ok(Duration::from_secs(90)), "{text}");
        }
        for text in ["", "7", "1h30", "1 2h", "1,500ms", ".5s", "1.s", "s", "-1s", "18446744073709551615y"] {
            assert_eq!(period(text), Err(Mistake::NotPeriod), "{text}");
        }
    }
}
