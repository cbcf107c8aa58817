//! Numbers as people and spreadsheets write them: `1234.5`, `1,234.50`, `1.234,5` or `1 234,5`.

use super::Misfit;

/// A number as Rust parses it, and what its spelling shows about its file.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Number {
    pub(super) plain: String,
    pub(super) has_decimal_comma: bool,
    pub(super) has_decimal_point: bool,
}

/// What is known about the decimal mark.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mark {
    Given(char),
    /// The point, as programs write it, unless the number itself shows otherwise.
    LikelyPoint,
    Unknown,
}

/// The error says what the text is instead.
pub(super) fn read(text: &str, mark: Mark) -> Result<Number, Misfit> {
    let text = text.trim();
    let (sign, text) = match text.strip_prefix(['-', '\u{2212}']) {
        Some(magnitude) => ("-", magnitude),
        None => ("", text.strip_prefix('+').unwrap_or(text)),
    };
    let (digits, exponent) = text.split_at(text.find(['e', 'E']).unwrap_or(text.len()));
    if !exponent.is_empty() && exponent[1..].parse::<i16>().is_err() {
        return Err(NO_NUMBER.into());
    }
    let is_doubtful = exponent.is_empty() && may_be_thousands(digits);
    let decimal_mark = match mark {
        Mark::Given(mark) => mark,
        Mark::LikelyPoint if is_doubtful && digits.contains('.') => '.',
        Mark::LikelyPoint | Mark::Unknown if is_doubtful => return Err(AMBIGUOUS),
        Mark::LikelyPoint | Mark::Unknown => mark_of(digits),
    };
    let (whole, fraction) = digits.split_once(decimal_mark).unwrap_or((digits, ""));
    let mut groups = whole.split(|letter| letter != decimal_mark && SEPARATORS.contains(&letter));
    let mut plain = groups.next().unwrap_or_default().to_owned();
    let may_have_groups = (1..=3).contains(&plain.len()) && !plain.starts_with('0');
    for group in groups {
        if !may_have_groups || group.len() != 3 {
            return Err(NO_NUMBER.into());
        }
        plain += group;
    }
    if plain.len() + fraction.len() == 0
        || !plain.bytes().chain(fraction.bytes()).all(|digit| digit.is_ascii_digit())
    {
        return Err(NO_NUMBER.into());
    }
    let [zero, point] = [if plain.is_empty() { "0" } else { "" }, if fraction.is_empty() { "" } else { "." }];
    Ok(Number {
        plain: [sign, zero, &plain, point, fraction, exponent].concat(),
        has_decimal_comma: decimal_mark == ',' && digits.contains(['.', ',']),
        has_decimal_point: decimal_mark == '.' && digits.contains(['.', ',']),
    })
}

/// As `1,234` and `12.500`.
fn may_be_thousands(digits: &str) -> bool {
    digits.split_once(['.', ',']).is_some_and(|(before, after)| {
        (1..=3).contains(&before.len())
            && !before.starts_with('0')
            && after.len() == 3
            && before.bytes().chain(after.bytes()).all(|digit| digit.is_ascii_digit())
    })
}

/// The last point or comma is the decimal mark, unless it is repeated.
fn mark_of(digits: &str) -> char {
    match digits.chars().rfind(|letter| matches!(letter, '.' | ',')) {
        Some(last) if digits.matches(last).count() == 1 => last,
        Some('.') => ',',
        _ => '.',
    }
}

const SEPARATORS: [char; 8] = ['.', ',', ' ', '\u{a0}', '\u{202f}', '\u{2009}', '\'', '\u{2019}'];
const NO_NUMBER: &str = "is not a number";
const AMBIGUOUS: Misfit =
    Misfit::without_option("may have a decimal mark or a separator of thousands: give --decimal-mark");

#[cfg(test)]
mod tests {
    use super::*;

    fn plain(text: &str, mark: Mark) -> Result<String, Misfit> {
        read(text, mark).map(|number| number.plain)
    }

    #[test]
    fn every_unambiguous_spelling_is_the_same_number() {
        for text in ["1234.50", " +1,234.50", "1.234,50", "1234,50", "1 234,50", "1\u{a0}234.50", "1'234.50"]
        {
            assert_eq!(plain(text, Mark::Unknown).as_deref(), Ok("1234.50"), "{text}");
        }
        for (text, number) in
            [("1.234.567", "1234567"), ("\u{2212}.5", "-0.5"), ("0,125", "0.125"), ("1,5E+3", "1.5E+3")]
        {
            assert_eq!(plain(text, Mark::Unknown).as_deref(), Ok(number));
        }
    }

    #[test]
    fn three_digits_after_one_mark_need_the_decimal_mark() {
        assert_eq!(
            ["1,234", "1.234"].map(|text| plain(text, Mark::Unknown)),
            [Err(AMBIGUOUS), Err(AMBIGUOUS)]
        );
        assert_eq!(plain("1,234", Mark::LikelyPoint), Err(AMBIGUOUS));
        assert_eq!(['.', ','].map(|mark| plain("1,234", Mark::Given(mark)).unwrap()), ["1234", "1.234"]);
    }

    #[test]
    fn other_texts_are_no_numbers() {
        for text in ["", "-", ".", "$5", "(5)", "5-", "5%", "1,23,456.7", "1.2.3", "12 34", "1e", "--1", "１"]
        {
            assert_eq!(plain(text, Mark::Unknown), Err(NO_NUMBER.into()), "{text}");
        }
        assert_eq!(plain("12.5", Mark::Given(',')), Err(NO_NUMBER.into()));
    }
}
