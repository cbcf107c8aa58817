//! Periods that people type: in flags, variables, URLs, the web page and Python.
//!
//! Every character counts, or the text is rejected. No error repeats the text, which may be part of a URL with a secret.

use std::time::Duration;

use thiserror::Error;

/// Why a text is not a period.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum Mistake {
    /// It has none of the forms of a period.
    #[error("expected a period such as 500ms, 90s, 1h 30m or 7d")]
    NotPeriod,
    /// The unit is `M`.
    #[error("`M` may mean minutes or months: write `min` or `months`")]
    AmbiguousUnit,
}

/// Reads numbers with units, such as `500ms`, `1.25 s` or `3h 2m`.
///
/// # Errors
///
/// [`Mistake`]
pub fn period(text: &str) -> Result<Duration, Mistake> {
    let mut rest = Rest(text.trim());
    let mut total = Duration::ZERO;
    loop {
        let whole: u64 = rest.digits().parse().map_err(|_| Mistake::NotPeriod)?;
        // No comma: `1,500ms` may have a separator of thousands.
        let billionths = rest.fraction().ok_or(Mistake::NotPeriod)?;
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

/// The text that is not read yet.
struct Rest<'a>(&'a str);

impl<'a> Rest<'a> {
    /// In billionths. It is zero without a decimal point, and `None` if no digit follows the point.
    fn fraction(&mut self) -> Option<u32> {
        let Some(rest) = self.0.strip_prefix('.') else { return Some(0) };
        self.0 = rest;
        match self.digits() {
            "" => None,
            digits => format!("{digits:0<9.9}").parse().ok(),
        }
    }

    fn digits(&mut self) -> &'a str {
        self.take(|letter| letter.is_ascii_digit())
    }

    fn take(&mut self, is_wanted: fn(char) -> bool) -> &'a str {
        let (taken, rest) = self.0.split_at(self.0.find(|letter| !is_wanted(letter)).unwrap_or(self.0.len()));
        self.0 = rest;
        taken
    }
}

const DAY: Duration = Duration::from_secs(86_400);
const BILLION: u128 = 1_000_000_000;

#[cfg(test)]
mod tests {
    use super::*;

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
