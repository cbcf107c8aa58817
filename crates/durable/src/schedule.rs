//! When a repeating reminder is due.

mod clock_changes;
mod fields;
mod stored;
mod syntax;
#[cfg(test)]
mod tests;

use std::fmt;
use std::time::{Duration, SystemTime};

use jiff::Timestamp;
use jiff::tz::TimeZone;
use netkernel::host;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use self::syntax::Times;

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

    /// Repeats by a cron expression in an IANA time zone. It takes the lines of crontab, Kubernetes and Quartz.
    ///
    /// | syntax | meaning |
    /// |---|---|
    /// | `30 2 * * MON-FRI` | minute, hour, day of month, month, weekday |
    /// | `0 30 2 * * ?`, `0 30 2 * * ? 2030` | a sixth field, the first, is the second. A seventh, the last, is the year |
    /// | `1,15`, `9-17`, `22-2`, `*/15`, `5/15`, `?` | a list, ranges, steps, and any value |
    /// | `L`, `LW`, `15W` | the month's last day, its last working day, and the working day nearest to the 15th |
    /// | `FRI#3`, `FRIL` | the month's third Friday, and its last Friday |
    /// | `@yearly`, `@monthly`, `@weekly`, `@daily`, `@hourly` | the start of each such period. A week starts on Sunday |
    /// | `@every 1h30m` | the same as [`Schedule::every`] |
    /// | `CRON_TZ=Asia/Tokyo 0 3 * * *`, or `TZ=` | overrides `zone` |
    /// | `0 3 * * * # nightly` | a comment |
    ///
    /// Weekdays count as in crontab: 0 and 7 are Sunday, and 1 is Monday. Quartz counts from 1 for Sunday, so a line
    /// in its form, with seconds and `?`, must name its weekdays: `0 0 12 ? * MON`.
    ///
    /// If both the day of month and the weekday are restricted, either one suffices. As in Kubernetes, and unlike in Debian,
    /// `*/2` is a restriction. To require both, put `+` before the weekday: `0 0 13 * +FRI`.
    ///
    /// # Clock changes
    ///
    /// The rule is that of Debian's cron, in every zone:
    ///
    /// - A schedule with fixed times, such as `30 2,14 * * *`, loses no run and repeats none. If the clock skips some of its
    ///   times, it runs once, at the change. If the clock repeats a time, it runs only at the first occurrence.
    /// - A schedule with a wildcard (`*`, `*/15` or `0/15`) in its minute or hour follows real time. It runs in both occurrences
    ///   of a repeated hour, and does not make up for a skipped hour.
    ///
    /// # Errors
    ///
    /// [`ScheduleError`] names the cause and the fix. These are not supported: a command after the fields, `@reboot`,
    /// random values (`H`, `~`), and days before the month's end (`L-3`).
    pub fn cron(expression: &str, zone: &str) -> Result<Self, ScheduleError> {
        let line = syntax::parse(expression).map_err(|reason| malformed(expression, reason))?;
        let zone = line.zone.unwrap_or(zone);
        let schedule = match line.times {
            Times::Every(period) => return time_zone(zone).map(|_| Self::every(period)),
            Times::Cron(expression) => Self(Repeat::Cron { expression, zone: zone.to_owned() }),
        };
        let now_ms = now_ms();
        match schedule.next(now_ms, now_ms)? {
            Some(_) => Ok(schedule),
            None => Err(malformed(expression, "it matches no future time: check its day, month and year")),
        }
    }

    /// The first run after both the run at `last` and `now`. `None` if there is none, or this machine lacks its time zone.
    #[must_use]
    pub fn next_run(&self, last: SystemTime, now: SystemTime) -> Option<SystemTime> {
        let [last_ms, now_ms] = [last, now].map(|time| milliseconds(since_1970(time)));
        SystemTime::UNIX_EPOCH.checked_add(Duration::from_millis(self.next(last_ms, now_ms).ok()??))
    }

    pub(crate) fn is_cron(&self) -> bool {
        matches!(self.0, Repeat::Cron { .. })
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
        let cron = stored::parse(expression)
            .ok_or_else(|| malformed(expression, "it is not in the syntax of stored schedules"))?;
        let zone = time_zone(zone)?;
        let after =
            i64::try_from(after_ms / 1_000).ok().and_then(|second| Timestamp::from_second(second).ok());
        let next = after.and_then(|after| clock_changes::next_run(&cron, zone, after));
        Ok(next.and_then(|next| u64::try_from(next.as_millisecond()).ok()))
    }
}

/// A line that [`Schedule::cron`] reads.
impl fmt::Display for Schedule {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Repeat::Every { period_ms } => {
                let units = [("h", 3_600_000), ("m", 60_000), ("s", 1_000), ("ms", 1)];
                let (unit, size) =
                    units.into_iter().find(|(_, size)| period_ms % size == 0).expect("1 divides it");
                write!(formatter, "@every {}{unit}", period_ms / size)
            }
            Repeat::Cron { expression, zone } => write!(formatter, "CRON_TZ={zone} {expression}"),
        }
    }
}

fn time_zone(name: &str) -> Result<TimeZone, ScheduleError> {
    zone_named(name).ok_or_else(|| ScheduleError::Zone { zone: name.to_owned() })
}

/// The zone of this IANA name. `UTC` needs no time zone database.
pub(crate) fn zone_named(name: &str) -> Option<TimeZone> {
    if name.eq_ignore_ascii_case("UTC") { Some(TimeZone::UTC) } else { TimeZone::get(name).ok() }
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
fn now_ms() -> u64 {
    u64::try_from(since_1970(host::time_of_day()).as_millis()).unwrap_or(u64::MAX)
}
