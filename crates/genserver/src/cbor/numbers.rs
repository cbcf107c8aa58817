//! Which numbers fit a float or a `Decimal`.

use std::any::type_name;
use std::collections::BTreeSet;

use serde::Serialize;

use super::{Error, Ignored, parts};

/// Floats are kept as their bits, so that they can be compared.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Number {
    Integer(i128),
    F32(u32),
    F64(u64),
}

impl Number {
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

impl Ignored {
    /// Checks the value that was decoded. In a flattened, tagged or untagged part, serde casts any number to a float or a `Decimal`.
    ///
    /// # Errors
    ///
    /// That has rounded a number.
    pub fn check_numbers<T: Serialize + ?Sized>(&self, read: &T) -> Result<(), Error> {
        if self.buffered_numbers.is_empty() {
            return Ok(());
        }
        let mut kept = BTreeSet::new();
        let mut has_decimal = false;
        let walked = parts::each(read, &mut |part| {
            has_decimal |= part.type_name.contains("rust_decimal::") || part.source.contains("rust_decimal-");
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
        if walked.is_ok() && self.buffered_numbers.difference(&kept).any(is_rounded) {
            return Err(Error::new(format_args!(
                "`{}` would round a number to a float or a `Decimal`: read it as the type that has written it",
                type_name::<T>()
            )));
        }
        Ok(())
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
