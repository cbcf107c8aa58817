//! Finds the parts of a JSON text that reading it would change: a number that is rounded, and a field that is given twice.
//!
//! serde_json passes each fraction through an `f64`. Its feature `arbitrary_precision` avoids that, but would change how the user's
//! whole program reads JSON. So the value is written again, and the numbers of both texts are compared.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::LowerExp;
use std::str::FromStr;

use netcore::input::quote::shortened;
use rust_decimal::Decimal;
use serde::Serialize;
use serde::de::IgnoredAny;

/// Whether an `f32` accepts a fraction that only an `f64` can hold.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Narrowing {
    /// It gets the nearest value. Python and JavaScript compute only with `f64`.
    Allowed,
    /// The number is rejected.
    Rejected,
}

/// Checks a text that a type has accepted. `rewrite` reads a text as that type, and writes it again. Most texts do not need it.
///
/// # Errors
///
/// The description of a part that the type has changed.
pub fn check(
    text: &str,
    narrowing: Narrowing,
    rewrite: &dyn Fn(&str) -> Option<String>,
) -> Result<(), String> {
    let fields = check_fields(text);
    if fields.is_ok() && !numbers(text).any(Token::is_at_risk) {
        return Ok(());
    }
    let Some(written) = rewrite(text) else { return fields };
    // A `RawValue` keeps both fields.
    if fields.is_err() && check_fields(&written).is_ok() {
        return fields;
    }
    let lost = Vec::from_iter(without(text, &written).into_iter().filter(|token| token.is_at_risk()));
    if lost.is_empty() {
        return Ok(());
    }
    if let Some(token) = rounded_by_decimal(text, &lost, rewrite) {
        return Err(token.rounding_error());
    }
    let written = Written::new(&written, text);
    let is_ignored = |token: Token<'_>| {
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
    lost: &[Token<'a>],
    rewrite: &dyn Fn(&str) -> Option<String>,
) -> Option<Token<'a>> {
    let values = BTreeSet::from_iter(lost.iter().map(|token| token.normalized()));
    // Of several equal numbers, any may be the lost one.
    let is_suspect = |token: &Token<'_>| {
        !token.is_quoted() && values.contains(&token.normalized()) && token.overflows_decimal()
    };
    let suspects = Vec::from_iter(numbers(text).filter(is_suspect));
    let reaches_decimal = |suspects: &[Token<'_>]| {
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
    check_fields(text)?;
    let mut fractions = numbers(text).filter(|token| !token.is_quoted() && !token.is_integer());
    match fractions.find(|token| token.is_at_risk() && !is_shortest_f64(token.text)) {
        Some(token) => Err(token.rounding_error()),
        None => Ok(()),
    }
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
    let (sign, text) = text.strip_prefix('-').map_or(("", text), |magnitude| ("-", magnitude));
    let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let digits = format!("{whole}{fraction}");
    let kept = digits.trim_end_matches('0');
    if kept.is_empty() {
        return Some("0".to_owned());
    }
    let shift = i64::try_from(whole.len()).ok()? - i64::try_from(kept.len()).ok()?;
    let exponent = exponent.parse::<i64>().ok()?.checked_add(shift)?;
    Some(format!("{sign}{}e{exponent}", kept.trim_start_matches('0')))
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

fn check_fields(text: &str) -> Result<(), String> {
    // Each object is known by its position.
    let mut objects = Vec::new();
    let mut fields = BTreeSet::new();
    let mut previous = "";
    for token in tokens(text) {
        match token.text {
            "{" => objects.push(token.at),
            "}" => objects.truncate(objects.len().saturating_sub(1)),
            ":" => {
                let name = match previous.contains('\\') {
                    true => {
                        Cow::Owned(serde_json::from_str(previous).unwrap_or_else(|_| previous.to_owned()))
                    }
                    false => Cow::Borrowed(previous.trim_matches('"')),
                };
                if let Some((_, name)) = fields.replace((objects.last().copied(), name)) {
                    return Err(format!("duplicate field `{}`", shortened(&name)));
                }
            }
            other => previous = other,
        }
    }
    Ok(())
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
            all: numbers(written).filter_map(Token::normalized).collect(),
            new: new.into_iter().filter_map(Token::normalized).collect(),
            new_decimals,
            has_null: tokens(written).any(|token| token.text == "null"),
        }
    }

    /// Whether a number that was not written again has been rounded. A type may also convert it, such as seconds to a date.
    fn has_rounded(&self, lost: Token<'_>, narrowing: Narrowing) -> bool {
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
fn without<'a>(text: &'a str, other: &'a str) -> Vec<Token<'a>> {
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

/// A string with its quotes, a number, a word, or punctuation.
#[derive(Clone, Copy)]
struct Token<'a> {
    at: usize,
    text: &'a str,
}

impl<'a> Token<'a> {
    fn is_quoted(self) -> bool {
        self.text.starts_with('"')
    }

    fn is_integer(self) -> bool {
        !self.text.contains(['.', 'e', 'E'])
    }

    /// A `Decimal` ignores underscores.
    fn number(self) -> Cow<'a, str> {
        let text = self.text.trim_matches(['"', '+']);
        let is_grouped = text.bytes().all(|byte| b"0123456789_.+-eE".contains(&byte)) && text.contains('_');
        if is_grouped { text.replace('_', "").into() } else { text.into() }
    }

    fn value(self) -> Option<f64> {
        self.number().parse().ok()
    }

    fn normalized(self) -> Option<String> {
        normalized(&self.number())
    }

    /// Every type that accepts a short number holds it.
    fn is_at_risk(self) -> bool {
        let safe = if self.is_quoted() { f64::DIGITS } else { f32::DIGITS };
        self.number().len() > safe as usize || self.text.contains(['e', 'E'])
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
fn numbers(json: &str) -> impl Iterator<Item = Token<'_>> {
    tokens(json).filter(|token| {
        token.number().ends_with(|last: char| last.is_ascii_digit()) && token.value().is_some()
    })
}

/// serde_json has checked the syntax, but does not show how a number is spelt.
fn tokens(json: &str) -> impl Iterator<Item = Token<'_>> {
    let mut rest = json;
    std::iter::from_fn(move || {
        rest = rest.trim_ascii_start();
        let length = match rest.as_bytes() {
            [] => return None,
            [b'"', contents @ ..] => string_length(contents)? + 2,
            word => word.iter().take_while(|byte| !b",:[]{} \t\r\n".contains(byte)).count().max(1),
        };
        let token = Token { at: json.len() - rest.len(), text: &rest[..length] };
        rest = &rest[length..];
        Some(token)
    })
}

/// The bytes before the closing quote.
fn string_length(contents: &[u8]) -> Option<usize> {
    let mut length = 0;
    loop {
        length += match contents.get(length)? {
            b'"' => return Some(length),
            b'\\' => 2,
            _ => 1,
        };
    }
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
