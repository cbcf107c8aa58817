//! Instants, dates and durations as columns.
//!
//! PostgreSQL keeps microseconds, and would round the last nanosecond of 9999 into the next year. So they are truncated here.
//! A date outside its range is `infinity` or `-infinity`.

use std::time::{Duration, SystemTime};

use chrono::{DateTime, Datelike, NaiveDate, NaiveDateTime, NaiveTime, TimeZone, Timelike};

use super::sealed::Sealed;
use super::{Cell, Column, Element, scalars};

scalars! {
    SystemTime => "timestamp with time zone", |time| instant(unix_nanos(time));
    Duration => "interval", interval;
    NaiveDateTime => "timestamp without time zone", |time| instant(chrono_nanos(time));
    NaiveDate => "date", |date| instant(chrono_nanos(date.into()));
    NaiveTime => "time without time zone", |time| clock(time.hour(), time.minute(), time.second(), time.nanosecond());
}

impl<Zone: TimeZone> Sealed for DateTime<Zone> {}
impl<Zone: TimeZone + 'static> Element for DateTime<Zone> {}

impl<Zone: TimeZone + 'static> Column for DateTime<Zone> {
    fn sql_type() -> String {
        SystemTime::sql_type()
    }

    fn into_cell(self) -> Cell {
        Ok(Some(instant(chrono_nanos(self.naive_utc()))))
    }
}

#[cfg(feature = "jiff")]
mod of_jiff {
    use jiff::civil::{Date, DateTime, Time};
    use jiff::{Timestamp, ZonedDateTime};

    use super::{instant, scalars};

    scalars! {
        Timestamp => "timestamp with time zone", |time| instant(time.as_nanosecond());
        ZonedDateTime => "timestamp with time zone", |time| instant(time.timestamp().as_nanosecond());
        DateTime => "timestamp without time zone", civil;
        Date => "date", |date| civil(date.into());
        Time => "time without time zone", |time| format!("{time:.6}");
    }

    fn civil(time: DateTime) -> String {
        instant(time.duration_since(Date::constant(1970, 1, 1).into()).as_nanos())
    }
}

#[cfg(feature = "time")]
mod of_time {
    use time::{Date, OffsetDateTime, PrimitiveDateTime, Time, UtcDateTime};

    use super::{clock, instant, scalars};

    scalars! {
        OffsetDateTime => "timestamp with time zone", |time| instant(time.unix_timestamp_nanos());
        UtcDateTime => "timestamp with time zone", |time| instant(time.unix_timestamp_nanos());
        PrimitiveDateTime => "timestamp without time zone", civil;
        Date => "date", |date| civil(date.midnight());
        Time => "time without time zone",
            |time| clock(time.hour().into(), time.minute().into(), time.second().into(), time.nanosecond());
    }

    fn civil(time: PrimitiveDateTime) -> String {
        instant(time.assume_utc().unix_timestamp_nanos())
    }
}

/// Nanoseconds since 1970, in UTC. A cast to `timestamp` ignores the offset, and one to `date` the time too.
fn instant(nanos: i128) -> String {
    let micros = nanos.div_euclid(1_000);
    if micros < MICROS_MIN {
        return "-infinity".to_owned();
    }
    let Some(time) = micros.try_into().ok().and_then(DateTime::from_timestamp_micros) else {
        return "infinity".to_owned();
    };
    let (is_common_era, year) = time.year_ce();
    let era = if is_common_era { "" } else { " BC" };
    let clock = clock(time.hour(), time.minute(), time.second(), time.nanosecond());
    format!("{year:04}-{:02}-{:02} {clock}+00{era}", time.month(), time.day())
}

/// chrono has over a billion nanoseconds in a leap second.
fn clock(hour: u32, minute: u32, second: u32, nanos: u32) -> String {
    format!("{hour:02}:{minute:02}:{second:02}.{:06}", (nanos / 1_000).min(999_999))
}

/// An interval ends at 292,000 years.
fn interval(duration: Duration) -> String {
    format!("{} microseconds", i64::try_from(duration.as_micros()).unwrap_or(i64::MAX))
}

fn unix_nanos(time: SystemTime) -> i128 {
    match time.duration_since(SystemTime::UNIX_EPOCH) {
        Ok(after) => after.as_nanos().cast_signed(),
        Err(before) => -before.duration().as_nanos().cast_signed(),
    }
}

fn chrono_nanos(time: NaiveDateTime) -> i128 {
    i128::from(time.and_utc().timestamp_micros()) * 1_000
}

/// 24 November 4714 BC, the first day that PostgreSQL has.
const MICROS_MIN: i128 = -210_866_803_200_000_000;
