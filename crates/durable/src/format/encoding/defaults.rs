//! Finds the defaults that may be other ones next time. A random one differs at once, and the current time may not.

use std::ops::RangeInclusive;
use std::time::SystemTime;

use genserver::cbor::{Ignored, fingerprint};
use jiff::civil::{Date, date};
use netkernel::host;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{Tree, decode, encode_as, forms};

/// Whether `stored` may give another value than `value` when it is read again.
pub(crate) fn may_vary<T: Serialize + DeserializeOwned>(stored: &[u8], value: &T, ignored: &Ignored) -> bool {
    if !ignored.lacks_fields && !ignored.is_partial {
        return false;
    }
    let Ok(read) = encode_as(value, ignored.form) else { return false };
    let differs = || {
        forms::rewrite::<T>(stored, ignored.form)
            .is_ok_and(|(again, _)| fingerprint(&again) != fingerprint(&read))
    };
    read.len() != stored.len() && (differs() || decode(stored).is_ok_and(|stored| adds_time(&read, &stored)))
}

/// Whether a value has a time that `given` lacks, and that may come from the clock: the present, or a deadline.
pub(crate) fn adds_time(value: &[u8], given: &Tree) -> bool {
    let Ok(value) = decode::<Tree>(value) else { return false };
    let now = host::time_of_day().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    let is_near = |seconds: u128| {
        let day = |seconds: u128| i64::try_from(seconds / 86_400).unwrap_or(i64::MAX);
        NEAR_DAYS.contains(&(day(seconds) - day(now.as_secs().into())))
    };
    let is_in_given = |text: &str| matches!(given, Tree::Text(given) if given.contains(text));
    value.additions(given).any(|scalar| match scalar {
        Tree::Unsigned(number) => {
            UNITS.iter().any(|unit| is_near(number / unit)) && !is_in_given(&number.to_string())
        }
        Tree::Text(text) if !is_in_given(text) => {
            let seconds = date_of(text).map(|day| day.duration_since(date(1970, 1, 1)).as_secs());
            seconds.is_some_and(|seconds| u128::try_from(seconds).is_ok_and(is_near))
        }
        _ => false,
    })
}

/// The date with which a text begins.
pub(super) fn date_of(text: &str) -> Option<Date> {
    text.get(..10).filter(|date| date.as_bytes()[4] == b'-')?.parse().ok()
}

/// From yesterday in another time zone to a year's subscription. A constant in this range only costs a write.
const NEAR_DAYS: RangeInclusive<i64> = -1..=367;
/// Seconds, milliseconds, microseconds and nanoseconds.
const UNITS: [u128; 4] = [1, 1_000, 1_000_000, 1_000_000_000];
