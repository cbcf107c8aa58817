//! Finds the defaults that may be other ones next time. A random one differs at once, and the current time may not.

use std::ops::RangeInclusive;
use std::time::SystemTime;

use jiff::civil::{Date, date};
use netcore::host;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{Tree, decode, forms};
use crate::cbor::{Ignored, same_value};

/// Whether `stored` may give another value than `value` when it is read again.
pub fn may_vary<T: Serialize + DeserializeOwned>(stored: &[u8], value: &T, ignored: &Ignored) -> bool {
    if !ignored.lacks_fields && !ignored.is_partial {
        return false;
    }
    let Ok(read) = forms::encode_as(value, ignored.form) else { return false };
    let differs =
        || forms::rewrite::<T>(stored, ignored.form).is_ok_and(|(again, _)| !same_value(&again, &read));
    read.len() != stored.len() && (differs() || decode(stored).is_ok_and(|stored| adds_time(&read, &stored)))
}

/// Whether a value has a time that `given` lacks, and that may come from the clock: the present, or a deadline.
pub fn adds_time(value: &[u8], given: &Tree) -> bool {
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
pub(crate) fn date_of(text: &str) -> Option<Date> {
    text.get(..10).filter(|date| date.as_bytes()[4] == b'-')?.parse().ok()
}

/// From yesterday in another time zone to a year's subscription. A constant in this range only costs a write.
const NEAR_DAYS: RangeInclusive<i64> = -1..=367;
/// Seconds, milliseconds, microseconds and nanoseconds.
const UNITS: [u128; 4] = [1, 1_000, 1_000_000, 1_000_000_000];

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::collections::HashMap;

    use serde::Deserialize;

    use super::*;
    use crate::stored::{decode_noting, encode};

    fn varies<T: Serialize + DeserializeOwned>() -> bool {
        let stored = encode(&HashMap::<u8, u8>::new()).unwrap();
        let (value, ignored) = decode_noting::<T>(&stored).unwrap();
        may_vary(&stored, &value, &ignored)
    }

    #[test]
    fn a_shuffled_default_varies_and_a_hash_map_does_not() {
        fn shuffled() -> Vec<u8> {
            thread_local!(static CUTS: Cell<usize> = const { Cell::new(0) });
            let mut deck = vec![1, 2, 3];
            deck.rotate_left(CUTS.replace(CUTS.get() + 1) % 3);
            deck
        }
        fn prices() -> HashMap<u8, u8> {
            (0..50).zip(1..).collect()
        }
        #[derive(Serialize, Deserialize)]
        struct Game {
            #[serde(default = "shuffled")]
            deck: Vec<u8>,
        }
        #[derive(Serialize, Deserialize)]
        struct Shop {
            #[serde(default = "prices")]
            prices: HashMap<u8, u8>,
        }
        assert_eq!([varies::<Game>(), varies::<Shop>()], [true, false]);
    }
}
