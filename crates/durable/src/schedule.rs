//! When a repeating reminder is due.

use std::fmt;
use std::time::{Duration, SystemTime};

use croner::Cron;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use netkernel::host;
use serde::{Deserialize, Serialize};
use thiserror::Error;

/// When a reminder repeats. Runs that were missed, for example during an outage, are coalesced into one.
///
/// ```
/// use std::time::Duration;
///
/// use durable::Schedule;
///
/// let hourly = Schedule::every(Duration::from_secs(3_600));
/// let nightly = Schedule::cron("0 3 * * *", "UTC")?;
/// assert!(Schedule::cron("0 25 * * *", "UTC").is_err());
/// # Ok::<(), durable::ScheduleError>(())
/// ```
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Schedule(Repeat);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
enum Repeat {
    Every { period_ms: u64 },
    Cron { expression: String, zone: String },
}

/// Why a cron schedule is invalid.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ScheduleError {
    /// The expression is malformed, or matches no future time.
    #[error("invalid cron expression `{expression}`: {reason}")]
    Expression {
        /// The expression.
        expression: String,
        /// The reason.
        reason: String,
    },
    /// The machine's time zone database lacks the zone.
    #[error(
        "unknown time zone `{zone}`: use a name such as `Europe/Berlin`, and install the package `tzdata`"
    )]
    Zone {
        /// The zone's name.
        zone: String,
    },
}

impl Schedule {
    /// Repeats at a fixed interval of at least a millisecond. The first run is one interval from now.
    #[must_use]
    pub fn every(period: Duration) -> Self {
        Self(Repeat::Every { period_ms: milliseconds(period).max(1) })
    }

    /// Repeats by a cron expression in an IANA time zone. The expression has five fields, or six with leading seconds.
    ///
    /// # Errors
    ///
    /// [`ScheduleError`]
    pub fn cron(expression: &str, zone: &str) -> Result<Self, ScheduleError> {
        let now_ms = now_ms();
        let schedule = Self(Repeat::Cron { expression: expression.to_owned(), zone: zone.to_owned() });
        match schedule.next(now_ms, now_ms)? {
            Some(_) => Ok(schedule),
            None => Err(malformed(expression, "it matches no future time")),
        }
    }

    /// The first run after both the run at `last_ms` and `now_ms`. `None` if there is none.
    pub(crate) fn next(&self, last_ms: u64, now_ms: u64) -> Result<Option<u64>, ScheduleError> {
        let after_ms = now_ms.max(last_ms);
        let (expression, zone) = match &self.0 {
            Repeat::Every { period_ms } => {
                let period_ms = (*period_ms).max(1);
                return Ok(Some((after_ms - (after_ms - last_ms) % period_ms).saturating_add(period_ms)));
            }
            Repeat::Cron { expression, zone } => (expression, zone),
        };
        let cron: Cron = expression.parse().map_err(|error| malformed(expression, error))?;
        let time_zone = match zone.as_str() {
            "UTC" => TimeZone::UTC,
            name => TimeZone::get(name).map_err(|_| ScheduleError::Zone { zone: zone.clone() })?,
        };
        let after =
            i64::try_from(after_ms / 1_000).ok().and_then(|second| Timestamp::from_second(second).ok());
        let next = after
            .and_then(|after| cron.find_next_occurrence(&after.to_zoned_datetime(time_zone), false).ok());
        Ok(next.and_then(|next| u64::try_from(next.timestamp().as_millisecond()).ok()))
    }
}

fn malformed(expression: &str, reason: impl fmt::Display) -> ScheduleError {
    ScheduleError::Expression { expression: expression.to_owned(), reason: reason.to_string() }
}

/// Rounds up, so that nothing is due early.
pub(crate) fn milliseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX)
}

pub(crate) fn since_1970(time: SystemTime) -> Duration {
    time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default()
}

/// The wall clock, rounded down.
pub(crate) fn now_ms() -> u64 {
    u64::try_from(since_1970(host::time_of_day()).as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(time: &str) -> u64 {
        time.parse::<Timestamp>().unwrap().as_millisecond().try_into().unwrap()
    }

    #[test]
    fn an_interval_keeps_its_phase_and_missed_runs_make_one() {
        let schedule = Schedule::every(Duration::from_millis(100));
        assert_eq!(schedule.next(1_000, 1_003), Ok(Some(1_100)));
        assert_eq!(schedule.next(1_000, 1_750), Ok(Some(1_800)));
        assert_eq!(schedule.next(1_000, 900), Ok(Some(1_100)), "a clock that went back repeats nothing");
    }

    #[test]
    fn a_nightly_run_happens_once_on_the_days_when_clocks_change() {
        let schedule = Schedule::cron("30 2 * * *", "Europe/Berlin").unwrap();
        let next = |last: &str| schedule.next(ms(last), ms(last) + 5).unwrap().unwrap();
        assert_eq!(next("2027-03-27T01:30:00Z"), ms("2027-03-28T01:00:00Z"), "02:30 does not exist");
        assert_eq!(next("2027-10-31T00:30:00Z"), ms("2027-11-01T01:30:00Z"), "02:30 comes twice");
    }

    #[test]
    fn bad_schedules_are_named() {
        for expression in ["", "* * *", "61 * * * *", "0 0 30 2 *"] {
            let error = Schedule::cron(expression, "UTC").unwrap_err();
            assert!(matches!(error, ScheduleError::Expression { .. }), "{error}");
        }
        let zone = "Mars/Olympus".to_owned();
        assert_eq!(Schedule::cron("* * * * *", &zone), Err(ScheduleError::Zone { zone }));
    }
}
