//! The one place that reads the wall clock.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// The time of an event of this age, as `2026-01-02T03:04:05.678Z`.
#[expect(clippy::disallowed_methods, reason = "the driver's clock: what people read has a time of day")]
pub(crate) fn time_of_day(ago: Duration) -> String {
    shown(SystemTime::now(), ago)
}

/// A time in milliseconds since 1970, in the same form. Times after the year 9999 have none.
pub(crate) fn rfc_3339(ms: u64) -> String {
    humantime::format_rfc3339_millis(UNIX_EPOCH + Duration::from_millis(ms.min(253_402_300_799_000)))
        .to_string()
}

/// Any time, in the same form.
pub(crate) fn shown_time(time: SystemTime) -> String {
    shown(time, Duration::ZERO)
}

/// The milliseconds since 1970 of a time that a person has typed: a date, a time in UTC, or how long ago it was.
#[expect(clippy::disallowed_methods, reason = "the driver's clock: people count back from the time of day")]
pub(crate) fn typed_ms(typed: &str) -> Result<u64, String> {
    parsed_ms(typed, SystemTime::now())
}

fn parsed_ms(typed: &str, now: SystemTime) -> Result<u64, String> {
    let since_1970 = |time: SystemTime| time.duration_since(UNIX_EPOCH).unwrap_or_default();
    let absolute = |text: &str| humantime::parse_rfc3339_weak(text).map(since_1970).ok();
    let time = absolute(typed).or_else(|| absolute(&format!("{typed} 00:00:00")));
    let time = time.or_else(|| Some(since_1970(now).saturating_sub(humantime::parse_duration(typed).ok()?)));
    let time = time.ok_or(
        "expected an age such as 2h, a date such as 2026-01-31, or a time such as 2026-01-31T09:00:00Z",
    )?;
    Ok(time.as_millis().try_into().unwrap_or(u64::MAX))
}

/// An unset clock starts in 1970, and a node may report any age.
fn shown(now: SystemTime, ago: Duration) -> String {
    let since = now.duration_since(UNIX_EPOCH).unwrap_or_default().saturating_sub(ago).min(LATEST);
    humantime::format_rfc3339_millis(UNIX_EPOCH + since).to_string()
}

/// The last day of the year 9999: dates have four digits there.
const LATEST: Duration = Duration::from_secs(253_402_214_400);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_typed_time_is_an_age_or_in_utc() {
        let parsed = |typed| parsed_ms(typed, UNIX_EPOCH + Duration::from_secs(10_000)).ok();
        assert_eq!(
            ["2h", "1970-01-02", "1970-01-01T00:00:01.5Z", "9y"].map(parsed),
            [2_800_000, 86_400_000, 1_500, 0].map(Some)
        );
        assert_eq!(["", "7", "yesterday", "1970-01-01T00:00:00+02:00"].map(parsed), [None; 4]);
    }

    #[test]
    fn no_clock_is_too_strange_to_be_shown() {
        let at = |seconds| UNIX_EPOCH + Duration::from_secs(seconds);
        assert_eq!(shown(at(86_400), Duration::from_millis(1)), "1970-01-01T23:59:59.999Z");
        let never_set = [(at(5), Duration::from_secs(6)), (at(5), Duration::MAX), (at(0), Duration::ZERO)];
        for (now, ago) in never_set {
            assert_eq!(shown(now, ago), "1970-01-01T00:00:00.000Z");
        }
        assert_eq!(shown(UNIX_EPOCH - Duration::from_secs(1), Duration::ZERO), "1970-01-01T00:00:00.000Z");
        assert_eq!(shown(at(300_000_000_000), Duration::ZERO), "9999-12-31T00:00:00.000Z");
    }
}
