//! Which numbers fit a float or a `Decimal`.

use std::collections::BTreeSet;

use serde::Serialize;

use super::{Error, Ignored, decode, parts, unsorted};
use crate::assumptions::{self, DECIMAL_MAX, DECIMAL_PLACES_MAX};
use crate::erased::{Inspectable, Unsized};
use crate::learned;

/// Floats are kept as their bits, so that they can be compared.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Number {
    Integer(i128),
    F32(u32),
    F64(u64),
}

impl Number {
    #[cfg(feature = "json")]
    pub(crate) fn is_finite(self) -> bool {
        match self {
            Self::Integer(_) => true,
            Self::F32(bits) => f32::from_bits(bits).is_finite(),
            Self::F64(bits) => f64::from_bits(bits).is_finite(),
        }
    }

    /// Another float also fits if it keeps all its decimal digits, as `0.1` in JSON does.
    pub(super) fn to_f32(self) -> Option<f32> {
        let long = self.to_f64()?;
        if f64::from(long as f32).to_bits() == long.to_bits() || matches!(self, Self::F32(_)) {
            return Some(self.rounded().0);
        }
        let digits = matches!(self, Self::F64(_)).then(|| long.to_string())?;
        digits.parse().ok().filter(|short: &f32| short.to_string() == digits)
    }

    pub(super) fn to_f64(self) -> Option<f64> {
        let (_, long) = self.rounded();
        match self {
            Self::Integer(integer) if long as i128 != integer => None,
            _ => Some(long),
        }
    }

    /// A `Decimal` rounds a float to 28 places. The last bits do not count, because its own conversion to a float loses them.
    pub(super) fn for_decimal(self) -> Option<f64> {
        let (_, long) = self.rounded();
        let precision = if matches!(self, Self::F32(_)) { f32::EPSILON.into() } else { 4.0 * f64::EPSILON };
        let is_changed = |kept: f64| (kept - long).abs() > long.abs() * precision;
        let is_rounded = long.abs() < 1e-11 && format!("{long:.28}").parse().is_ok_and(is_changed);
        (!is_rounded).then_some(long)
    }

    /// Whether it is an integer that any float holds.
    pub(super) fn is_small(self) -> bool {
        matches!(self, Self::Integer(integer) if integer.unsigned_abs() <= 1 << f32::MANTISSA_DIGITS)
    }

    /// As serde casts it.
    fn rounded(self) -> (f32, f64) {
        match self {
            Self::Integer(integer) => (integer as f32, integer as f64),
            Self::F32(bits) => (f32::from_bits(bits), f32::from_bits(bits).into()),
            Self::F64(bits) => (f64::from_bits(bits) as f32, f64::from_bits(bits)),
        }
    }
}

/// Whether a text is a number with more places than a `Decimal` holds. That rounds it, and rejects all other texts that do not fit.
#[inline]
pub(crate) fn is_long_decimal(text: &str) -> bool {
    // A short one needs a negative exponent.
    let may_be = || text.len() > DECIMAL_PLACES_MAX || text.contains('-');
    matches!(text.as_bytes(), [b'0'..=b'9' | b'+' | b'-' | b'.', ..]) && may_be() && has_too_many_places(text)
}

fn has_too_many_places(text: &str) -> bool {
    let (whole, rest) = split_digits(text.trim_start_matches(['+', '-']));
    let (fraction, rest) = split_digits(rest.strip_prefix('.').unwrap_or(rest));
    let exponent: i32 = match rest.strip_prefix(['e', 'E']).map(str::parse) {
        Some(Ok(exponent)) => exponent,
        None if rest.is_empty() => 0,
        _ => return false,
    };
    let fraction = fraction.trim_end_matches(['0', '_']);
    let mut digits = whole.chars().chain(fraction.chars()).filter_map(|letter| letter.to_digit(10));
    let append = |sum: u128, digit: u32| Some(sum * 10 + u128::from(digit)).filter(|sum| *sum <= DECIMAL_MAX);
    let Some(mantissa) = digits.try_fold(0, append) else { return !fraction.is_empty() };
    // The digits are parsed before the exponent applies, so a positive one saves no place.
    let places =
        fraction.bytes().filter(u8::is_ascii_digit).count() + exponent.min(0).unsigned_abs() as usize;
    let surplus = u32::try_from(places.saturating_sub(DECIMAL_PLACES_MAX)).unwrap_or(u32::MAX);
    !mantissa.is_multiple_of(10_u128.saturating_pow(surplus))
}

fn split_digits(text: &str) -> (&str, &str) {
    text.split_at(text.bytes().take_while(|byte| byte.is_ascii_digit() || *byte == b'_').count())
}

pub(crate) fn has_decimal(value: &dyn Inspectable) -> bool {
    let mut has_decimal = false;
    value.each_part(&mut |part| has_decimal |= is_decimal(&part)).is_ok() && has_decimal
}

fn is_decimal(part: &parts::Part) -> bool {
    assumptions::names_decimal(part.type_name) || part.call.is_some_and(learned::is_decimal_call)
}

impl Ignored {
    /// Checks the value that was decoded. In a flattened, tagged or untagged part, serde casts any number to a float or a `Decimal`.
    ///
    /// # Errors
    ///
    /// That has rounded a number.
    pub fn check_numbers<T: Serialize + ?Sized>(&self, read: &T) -> Result<(), Error> {
        self.check_numbers_of(&Unsized(read))
    }

    pub(crate) fn check_numbers_of(&self, read: &dyn Inspectable) -> Result<(), Error> {
        if self.buffered_numbers.is_empty() && self.long_decimals.is_empty() {
            return Ok(());
        }
        let mut kept = BTreeSet::new();
        let mut has_decimal = false;
        let walked = read.each_part(&mut |part| {
            has_decimal |= is_decimal(&part);
            kept.extend(part.number.map(|(_, number)| number).filter(|number| !number.is_small()));
        });
        let is_new = |float: Number| kept.contains(&float) && !self.buffered_numbers.contains(&float);
        let is_rounded = |number: &Number| {
            let (short, long) = number.rounded();
            (is_new(short.into()) && number.to_f32().is_none())
                || (is_new(long.into()) && number.to_f64().is_none())
                || (has_decimal
                    && !is_new(short.into())
                    && !is_new(long.into())
                    && number.for_decimal().is_none())
        };
        let has_rounded = self.buffered_numbers.difference(&kept).any(is_rounded)
            || (has_decimal && self.has_lost_long_decimal(read));
        if walked.is_ok() && has_rounded {
            return Err(Error::rounded(read.name_of_type()));
        }
        Ok(())
    }

    fn has_lost_long_decimal(&self, read: &dyn Inspectable) -> bool {
        if self.long_decimals.is_empty() {
            return false;
        }
        let Ok(written) = unsorted(read, self.form) else { return false };
        let kept = decode::nested_texts(&written);
        self.long_decimals.iter().any(|text| !kept.contains(text.as_str()))
    }
}

macro_rules! integers {
    ($($type:ty)*) => {
        $(impl From<$type> for Number {
            fn from(integer: $type) -> Self {
                Self::Integer(integer.into())
            }
        })*
    };
}

integers!(bool i8 i16 i32 i64 i128 u8 u16 u32 u64);

impl From<u128> for Number {
    /// serde's buffer holds no number of that size.
    fn from(integer: u128) -> Self {
        Self::Integer(integer.try_into().unwrap_or(i128::MAX))
    }
}

impl From<f32> for Number {
    fn from(float: f32) -> Self {
        Self::F32(float.to_bits())
    }
}

impl From<f64> for Number {
    fn from(float: f64) -> Self {
        Self::F64(float.to_bits())
    }
}
