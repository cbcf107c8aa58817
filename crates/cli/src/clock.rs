//! The one place that reads the wall clock.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use clusterluck::durable::seams::times::{YEAR_10000, since_1970};

/// The time of an event of this age, as `2026-01-02T03:04:05.678Z`.
#[expect(clippy::disallowed_methods, reason = "the driver's clock: what people read has a time of day")]
pub(crate) fn time_of_day(ago: Duration) -> String {
    shown(SystemTime::now(), ago)
}

/// A time in milliseconds since 1970, in the same form. Times after the year 9999 have none.
pub(crate) fn rfc_3339(ms: u64) -> String {
    humantime::format_rfc3339_millis(UNIX_EPOCH + Duration::from_millis(ms).min(LATEST)).to_string()
}

/// Any time, in the same form.
pub(crate) fn shown_time(time: SystemTime) -> String {
    shown(time, Duration::ZERO)
}

/// The milliseconds since 1970 of a time that a person has typed: a date, a time with its offset, or how long ago it was.
#[expect(clippy::disallowed_methods, reason = "the driver's clock: people count back from the time of day")]
pub(crate) fn typed_ms(typed: &str) -> Result<u64, String> {
    // Zero is the same age in every unit.
    let typed = if typed == "0" { "0s" } else { typed };
    let time = since_1970(typed, SystemTime::now()).map_err(|mistake| mistake.to_string())?;
    Ok(time.as_millis().try_into().unwrap_or(u64::MAX))
}

/// An unset clock starts in 1970, and a node may report any age.
fn shown(now: SystemTime, ago: Duration) -> String {
    let since = now.duration_since(UNIX_EPOCH).unwrap_or_default().saturating_sub(ago).min(LATEST);
    humantime::format_rfc3339_millis(UNIX_EPOCH + since).to_string()
}

/// The end of the year 9999: dates have four digits there.
const LATEST: Duration = YEAR_10000.saturating_sub(Duration::from_millis(1));

#[cfg(test)]
mod tests {
    use clusterluck::netkernel::input::time::period;

    use super::*;
    use crate::render::text::{span, time};

    #[test]
    fn a_time_is_read_as_it_is_printed() {
        for ms in (0..253_402_300_800_000).rev().step_by(9_876_543_211) {
            assert_eq!(typed_ms(&rfc_3339(ms)), Ok(ms));
        }
    }

    #[test]
    fn a_period_is_read_as_it_is_printed() {
        for length in [480, 12_300, 1_250_000, 250_000_000].map(Duration::from_micros) {
            assert_eq!([period(&time(length)), period(&format!("{length:?}"))], [Ok(length); 2]);
        }
        for length in [0, 59, 10_920, 1_051_200, 40_003_200].map(Duration::from_secs) {
            let of_rate = humantime::format_duration(length).to_string();
            assert_eq!([period(&span(length)), period(&of_rate)], [Ok(length); 2]);
        }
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
        assert_eq!(shown(at(300_000_000_000), Duration::ZERO), "9999-12-31T23:59:59.999Z");
    }
}
