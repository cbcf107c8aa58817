//! Finds the parts of a JSON text that reading it would change: a number that is rounded, and a field that is given twice.
//!
//! serde_json passes each fraction through an `f64`. Its feature `arbitrary_precision` avoids that, but would change how the user's
//! whole program reads JSON. So the value is written again, and the numbers of both texts are compared.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{LowerExp, Write as _};
use std::str::FromStr;

use netcore::input::quote::shortened;
use rust_decimal::Decimal;
use serde::Serialize;
use serde::de::IgnoredAny;

use super::reading::Reading;
use super::tape::order;
use super::tokens::{Token, TokenKind, tokens};

/// Whether an `f32` accepts a fraction that only an `f64` can hold.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Narrowing {
    /// It gets the nearest value. Python and JavaScript compute only with `f64`.
    Allowed,
    /// The number is rejected.
    Rejected,
}

/// Checks a text that a type has accepted. `rewrite` reads a text as that type, and writes it again.
///
/// # Errors
///
/// The description of a part that the type has changed.
pub fn check(
    text: &str,
    narrowing: Narrowing,
    rewrite: &dyn Fn(&str) -> Option<String>,
) -> Result<(), String> {
    Reading { text, arguments: &[], write: &|| rewrite(text), rewrite }.check_exact(narrowing)
}

/// Whether its numbers are too short for any type to change them, and no name is given twice.
pub(super) fn is_safe(text: &str) -> bool {
    let mut is_at_risk = false;
    let fields = check_fields_and(text, |token| {
        is_at_risk = is_at_risk || Number::of(token.at, token.text).is_some_and(Number::is_at_risk);
    });
    fields.is_ok() && !is_at_risk
}

/// Whether a scalar or a key is no number, or is `written` with the same value.
pub(super) fn keeps_number<'a>(given: &'a str, written: Option<&'a str>) -> bool {
    let value = |text| Number::of(0, text).map(Number::normalized);
    written == Some(given) || value(given).is_none_or(|given| written.and_then(value) == Some(given))
}

/// Like [`check`], for a text that its type has `written`.
pub(super) fn search(
    text: &str,
    written: &str,
    narrowing: Narrowing,
    rewrite: &dyn Fn(&str) -> Option<String>,
) -> Result<(), String> {
    let fields = check_fields(text);
    // A `RawValue` keeps both fields.
    if fields.is_err() && check_fields(written).is_ok() {
        return fields;
    }
    let lost = Vec::from_iter(without(text, written).into_iter().filter(|token| token.is_at_risk()));
    if lost.is_empty() {
        return Ok(());
    }
    if let Some(token) = rounded_by_decimal(text, &lost, rewrite) {
        return Err(token.rounding_error());
    }
    let written = Written::new(written, text);
    let is_ignored = |token: Number<'_>| {
        let trial = [&text[..token.at], NONSENSE, &text[token.at + token.text.len()..]].concat();
        rewrite(&trial).is_some_and(|again| !again.contains(NONSENSE))
    };
    for (trials, token) in lost.into_iter().filter(|token| written.has_rounded(*token, narrowing)).enumerate()
    {
        if trials >= TRIALS_MAX || !is_ignored(token) {
            return Err(token.rounding_error());
        }
    }
    Ok(())
}

/// A number without quotes that a `Decimal` has read and rounded.
///
/// Another field may have the rounded value, so the written numbers do not show this. But a `Decimal` writes a trial value in quotes.
fn rounded_by_decimal<'a>(
    text: &'a str,
    lost: &[Number<'a>],
    rewrite: &dyn Fn(&str) -> Option<String>,
) -> Option<Number<'a>> {
    let values = BTreeSet::from_iter(lost.iter().map(|token| token.normalized()));
    // Of several equal numbers, any may be the lost one.
    let is_suspect = |token: &Number<'_>| {
        !token.is_quoted() && values.contains(&token.normalized()) && token.overflows_decimal()
    };
    let suspects = Vec::from_iter(numbers(text).filter(is_suspect));
    let reaches_decimal = |suspects: &[Number<'_>]| {
        let mut trial = String::new();
        let mut copied = 0;
        for token in suspects {
            trial.extend([&text[copied..token.at], TRIAL_NUMBER]);
            copied = token.at + token.text.len();
        }
        let written = rewrite(&(trial + &text[copied..])).unwrap_or_default();
        written.matches(&format!("\"{TRIAL_NUMBER}\"")).count()
    };
    if suspects.is_empty() {
        return None;
    }
    let before = reaches_decimal(&[]);
    if reaches_decimal(&suspects) <= before {
        return None;
    }
    let counts = Vec::from_iter(1..suspects.len());
    Some(suspects[counts.partition_point(|count| reaches_decimal(&suspects[..*count]) <= before)])
}

/// Checks valid JSON that is read without a type, so that each fraction becomes an `f64`. Integers are left to the caller.
///
/// # Errors
///
/// As for [`check`].
pub fn check_untyped(text: &str) -> Result<(), String> {
    let is_rounded =
        |number: &Number<'_>| !number.is_integer() && number.is_at_risk() && !is_shortest_f64(number.text);
    let mut rounded = None;
    check_fields_and(text, |token| {
        if rounded.is_none() && token.kind == TokenKind::Word {
            rounded = Number::of(token.at, token.text).filter(is_rounded);
        }
    })?;
    rounded.map_or(Ok(()), |number| Err(number.rounding_error()))
}

/// Checks a text that is stored as it is.
///
/// # Errors
///
/// It is not JSON, or has a field twice.
pub fn check_verbatim(text: &str) -> Result<(), String> {
    let IgnoredAny = serde_json::from_str(text).map_err(|error| error.to_string())?;
    check_fields(text)
}

/// The float of type `F` that has all the digits of a number.
#[must_use]
pub fn float<F: FromStr + LowerExp>(number: &str) -> Option<F> {
    let float: F = number.parse().ok()?;
    let wanted = normalized(number)?;
    let places = significant_digits(number).saturating_sub(1).min(PLACES_MAX);
    let spellings = [format!("{float:e}"), format!("{float:.places$e}")];
    spellings.iter().any(|spelling| normalized(spelling).as_ref() == Some(&wanted)).then_some(float)
}

/// The significant digits of a number, and a power of ten.
pub(crate) fn normalized(text: &str) -> Option<String> {
    let mut normalized = String::with_capacity(text.len() + 4);
    append_normalized(text, &mut normalized).map(|()| normalized)
}

/// Appends what [`normalized`] returns.
pub(super) fn append_normalized(text: &str, normalized: &mut String) -> Option<()> {
    let (sign, text) = text.strip_prefix('-').map_or(("", text), |magnitude| ("-", magnitude));
    let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let tail = fraction.trim_end_matches('0');
    let head = if tail.is_empty() { whole.trim_end_matches('0') } else { whole };
    if head.is_empty() && tail.is_empty() {
        normalized.push('0');
        return Some(());
    }
    let shift = i64::try_from(whole.len()).ok()? - i64::try_from(head.len() + tail.len()).ok()?;
    let exponent = exponent.parse::<i64>().ok()?.checked_add(shift)?;
    let head = head.trim_start_matches('0');
    normalized.extend([sign, head, if head.is_empty() { tail.trim_start_matches('0') } else { tail }, "e"]);
    write!(normalized, "{exponent}").ok()
}

fn significant_digits(number: &str) -> usize {
    let mantissa = number.split_once(['e', 'E']).map_or(number, |(mantissa, _)| mantissa);
    mantissa.trim_matches(['-', '0', '.']).bytes().filter(u8::is_ascii_digit).count()
}

/// Whether an `f64` is printed with these digits. Printers differ in the last digit if two are equally near.
fn is_shortest_f64(number: &str) -> bool {
    let (Ok(float), Some(wanted)) = (number.parse::<f64>(), normalized(number)) else { return false };
    let is_wanted = |spelling: String| spelling == number || normalized(&spelling).as_ref() == Some(&wanted);
    serde_json::to_string(&float).is_ok_and(is_wanted) || is_wanted(format!("{float:e}"))
}

pub(super) fn check_fields(text: &str) -> Result<(), String> {
    check_fields_and(text, |_| {})
}

/// Fails for the first field that repeats a name. In the same pass it visits each key and each scalar.
fn check_fields_and<'a>(text: &'a str, mut visit: impl FnMut(Token<'a>)) -> Result<(), String> {
    // The names and offsets of the fields of all open objects, and where those of each one begin.
    let mut fields = Vec::<(Cow<'a, str>, usize)>::new();
    let mut starts = Vec::new();
    let mut repeated = None::<(usize, String)>;
    for token in tokens(text) {
        match token.kind {
            TokenKind::Open => starts.push(fields.len()),
            TokenKind::Close => {
                let start = starts.pop().unwrap_or_default();
                fields[start..].sort_by(|one, other| order(one.0.as_bytes(), other.0.as_bytes()));
                for [(earlier, _), (name, at)] in fields[start..].array_windows() {
                    if earlier == name && repeated.as_ref().is_none_or(|(first, _)| at < first) {
                        repeated = Some((*at, shortened(name)));
                    }
                }
                fields.truncate(start);
            }
            TokenKind::Key => {
                fields.push((name_of(token.text), token.at));
                visit(token);
            }
            TokenKind::Text | TokenKind::Word => visit(token),
        }
    }
    repeated.map_or(Ok(()), |(_, name)| Err(format!("duplicate field `{name}`")))
}

fn name_of(key: &str) -> Cow<'_, str> {
    match key.contains('\\') {
        true => Cow::Owned(serde_json::from_str(key).unwrap_or_else(|_| key.to_owned())),
        false => Cow::Borrowed(&key[1..key.len() - 1]),
    }
}

/// The numbers that a type has written. They are not compared by path, because aliases, sets and arguments by position move them.
struct Written {
    all: BTreeSet<String>,
    /// Those that it was not given.
    new: BTreeSet<String>,
    /// The new ones in quotes, in ascending order.
    new_decimals: Vec<f64>,
    has_null: bool,
}

impl Written {
    fn new(written: &str, given: &str) -> Self {
        let new = without(written, given);
        let decimals = new.iter().filter(|token| token.is_quoted());
        let mut new_decimals = Vec::from_iter(decimals.filter_map(|token| token.value()));
        new_decimals.sort_by(f64::total_cmp);
        Self {
            all: numbers(written).filter_map(Number::normalized).collect(),
            new: new.into_iter().filter_map(Number::normalized).collect(),
            new_decimals,
            has_null: tokens(written).any(|token| token.text == "null"),
        }
    }

    /// Whether a number that was not written again has been rounded. A type may also convert it, such as seconds to a date.
    fn has_rounded(&self, lost: Number<'_>, narrowing: Narrowing) -> bool {
        let (Some(long), Some(exact)) = (lost.value(), lost.normalized()) else { return true };
        if self.has_decimal_near(long) {
            return true;
        }
        if lost.is_quoted() {
            return lost.overflows_decimal();
        }
        if float::<f64>(lost.text).is_none() {
            let is_integer = lost.text.parse::<u64>().is_ok() || lost.text.parse::<i64>().is_ok();
            if self.has_float(long) || !(is_integer || self.all.contains(&exact)) {
                return true;
            }
        }
        if self.has_float(long) {
            return false;
        }
        let Ok(short) = lost.text.parse::<f32>() else { return false };
        let may_narrow = narrowing == Narrowing::Allowed && !lost.is_integer();
        // An infinity is written as null.
        (short.is_infinite() && self.has_null && !self.all.contains(&exact))
            || (!may_narrow && float::<f32>(lost.text).is_none() && self.has_float(short))
    }

    fn has_float(&self, float: impl Serialize) -> bool {
        let number = serde_json::to_string(&float).ok().and_then(|json| normalized(&json));
        number.is_some_and(|number| self.new.contains(&number))
    }

    fn has_decimal_near(&self, number: f64) -> bool {
        let distance = (number.abs() * 4.0 * f64::EPSILON).max(DECIMAL_STEP);
        let first = self.new_decimals.partition_point(|decimal| *decimal < number - distance);
        self.new_decimals.get(first).is_some_and(|decimal| *decimal <= number + distance)
    }
}

/// The numbers of `text` that are left when each number of `other` has cancelled an equal one.
fn without<'a>(text: &'a str, other: &'a str) -> Vec<Number<'a>> {
    let mut left = Vec::from_iter(numbers(text));
    let mut others = Vec::from_iter(numbers(other));
    // Usually they have kept their order and spelling.
    let same = left.iter().zip(&others).take_while(|(one, other)| one.text == other.text).count();
    left.drain(..same);
    let mut counts = BTreeMap::<_, isize>::new();
    for token in others.drain(same..) {
        *counts.entry(token.normalized()).or_default() += 1;
    }
    left.retain(|token| {
        let count = counts.entry(token.normalized()).or_default();
        *count -= 1;
        *count < 0
    });
    left
}

/// A number, or a string with its quotes that spells one.
#[derive(Clone, Copy)]
pub(super) struct Number<'a> {
    pub(super) at: usize,
    text: &'a str,
}

impl<'a> Number<'a> {
    /// `text` is a value or a key of well-formed JSON.
    #[inline]
    fn of(at: usize, text: &'a str) -> Option<Self> {
        let number = Self { at, text };
        let is_number = match text.as_bytes() {
            [b'-' | b'0'..=b'9', ..] => true,
            [b'"', contents @ .., b'"'] => {
                contents
                    .iter()
                    .all(|byte| matches!(byte, b'0'..=b'9' | b'_' | b'.' | b'+' | b'-' | b'e' | b'E'))
                    && number.digits().ends_with(|last: char| last.is_ascii_digit())
                    && number.value().is_some()
            }
            _ => false,
        };
        is_number.then_some(number)
    }

    fn is_quoted(self) -> bool {
        self.text.starts_with('"')
    }

    fn is_integer(self) -> bool {
        !self.text.contains(['.', 'e', 'E'])
    }

    /// A `Decimal` ignores underscores.
    fn digits(self) -> Cow<'a, str> {
        if !self.is_quoted() {
            return self.text.into();
        }
        let text = self.text.trim_matches(['"', '+']);
        if text.contains('_') { text.replace('_', "").into() } else { text.into() }
    }

    fn value(self) -> Option<f64> {
        self.digits().parse().ok()
    }

    fn normalized(self) -> Option<String> {
        normalized(&self.digits())
    }

    /// Every type that accepts a short number holds it.
    fn is_at_risk(self) -> bool {
        let safe = if self.is_quoted() { f64::DIGITS } else { f32::DIGITS };
        self.digits().len() > safe as usize || self.text.contains(['e', 'E'])
    }

    /// Whether a `Decimal` accepts it, and keeps only some of its digits.
    fn overflows_decimal(self) -> bool {
        let decimal = serde_json::from_str::<Decimal>(self.text);
        decimal.is_ok_and(|decimal| normalized(&decimal.to_string()) != self.normalized())
    }

    fn rounding_error(self) -> String {
        let remedy = if self.is_quoted() { "" } else { ", or put a decimal in quotes" };
        format!(
            "the number {} would be rounded: give only the digits that its type holds{remedy}",
            shortened(self.text)
        )
    }
}

/// The numbers of a text, also those in quotes.
pub(super) fn numbers(json: &str) -> impl Iterator<Item = Number<'_>> {
    tokens(json).filter_map(|token| Number::of(token.at, token.text))
}

/// A type that reads a field either rejects this value or writes it again.
const NONSENSE: &str = r#"[{"\u0000":true}]"#;
/// Every type of fractions holds it.
const TRIAL_NUMBER: &str = "0.5078125";
/// Each reads the whole text again. Further suspects are rejected without a trial.
const TRIALS_MAX: usize = 64;
/// A `Decimal` has 28 places.
const DECIMAL_STEP: f64 = 1e-28;
/// No `f64` has more significant digits.
const PLACES_MAX: usize = 767;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde::Deserialize;

    use super::*;

    /// Its other fields can have the value of the price, before or after rounding. Some are not written again.
    #[derive(Default, Serialize, Deserialize)]
    #[serde(default)]
    struct Sale {
        #[serde(skip_serializing_if = "Decimal::is_zero")]
        price: Decimal,
        other: Decimal,
        weight: f64,
        text: String,
        set: BTreeSet<Decimal>,
        #[serde(skip_serializing)]
        _secret: Decimal,
    }

    /// A price as it is sent, and whether a `Decimal` holds it.
    fn prices() -> impl Strategy<Value = (String, bool)> {
        (0..3_u8, 0..40_usize, any::<bool>()).prop_map(|(whole, zeros, is_quoted)| {
            let number = format!("{whole}.{}1", "0".repeat(zeros));
            if is_quoted {
                (format!("\"{number}\""), zeros < 28)
            } else {
                (number, zeros < if whole == 0 { 28 } else { 15 })
            }
        })
    }

    proptest! {
        #[test]
        fn a_decimal_is_exact_or_rejected_whatever_the_other_fields_are(
            (price, is_held) in prices(),
            order in Just(Vec::from_iter(0..7_usize)).prop_shuffle(),
            present in any::<[bool; 7]>(),
            has_quotes in any::<bool>(),
            text_is_rounded in any::<bool>(),
        ) {
            let digits = price.trim_matches('"');
            let whole = &digits[..1];
            let rounded = if has_quotes { format!("\"{whole}\"") } else { whole.to_owned() };
            let fields = [
                format!(r#""price": {price}"#),
                format!(r#""other": {rounded}"#),
                format!(r#""weight": {whole}"#),
                format!(r#""text": "{}""#, if text_is_rounded { whole } else { digits }),
                format!(r#""set": [{rounded}, {rounded}]"#),
                format!(r#""_secret": {rounded}"#),
                format!(r#""unknown": {rounded}"#),
            ];
            let given = order.into_iter().filter(|at| *at == 0 || present[*at]).map(|at| fields[at].as_str());
            let text = format!("{{{}}}", Vec::from_iter(given).join(", "));
            let rewrite = |text: &str| serde_json::to_string(&serde_json::from_str::<Sale>(text).ok()?).ok();
            prop_assert_eq!(check(&text, Narrowing::Allowed, &rewrite).is_ok(), is_held, "{}", text);
        }
    }

    #[test]
    fn underscores_do_not_hide_a_rounded_decimal() {
        let given = r#""1.000_000_000_000_000_000_000_000_000_01""#;
        let written_as =
            |text: &str| check(given, Narrowing::Rejected, &|json| (json == given).then(|| text.to_owned()));
        assert!(written_as(r#""1.0000000000000000000000000000""#).is_err());
        assert_eq!(written_as(given), Ok(()));
    }
}
