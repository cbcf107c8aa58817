//! The texts that a spreadsheet would compute, and the apostrophes that stop it.
//!
//! A spreadsheet that separates cells at `;` or at a tab finds no quote at the start of ours. So a cell can begin after each such
//! character, and after each line break.

use std::borrow::Cow;

use clap::ValueEnum;

/// Which apostrophes an import removes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Guards {
    /// All, if the file still has its byte-order mark
    Marked,
    /// All that `export --spreadsheet` has added
    All,
    /// Those at the start of a cell, as release 0.1.6 has added them
    Leading,
}

/// Whether a spreadsheet may compute a part of this text.
pub(crate) fn has_formula(text: &str) -> bool {
    starts(text).any(|start| is_formula(text[start..].trim_start_matches(SKIPPED)))
}

/// Puts an apostrophe before each formula.
pub(crate) fn guarded(text: &str) -> Cow<'_, str> {
    let guards = starts(text).filter(|start| needs_guard(text, *start));
    edited(text, guards, |out, rest| {
        out.push('\'');
        rest
    })
}

/// Reverses [`guarded`].
pub(super) fn without_guards(text: &str) -> Cow<'_, str> {
    let guards = starts(text).filter(|start| text[*start..].starts_with('\'') && needs_guard(text, *start));
    edited(text, guards, |_, rest| rest + 1)
}

/// Copies a text. At each of the positions, `edit` appends something and returns where the copy goes on.
fn edited(
    text: &str,
    positions: impl Iterator<Item = usize>,
    edit: impl Fn(&mut String, usize) -> usize,
) -> Cow<'_, str> {
    let (mut out, mut rest) = (None::<String>, 0);
    for position in positions {
        let out = out.get_or_insert_default();
        out.push_str(&text[rest..position]);
        rest = edit(out, position);
    }
    out.map_or(text.into(), |out| (out + &text[rest..]).into())
}

pub(super) fn without_leading_guard(text: &str) -> &str {
    let bare = text.trim_start_matches('\'');
    text.strip_prefix('\'').filter(|_| is_formula(bare) || bare.starts_with(INVISIBLE)).unwrap_or(text)
}

/// The positions at which a cell can begin.
fn starts(text: &str) -> impl Iterator<Item = usize> {
    let separators =
        text.bytes().enumerate().filter(|(_, byte)| matches!(byte, b';' | b'\t' | b'\r' | b'\n'));
    [0].into_iter().chain(separators.map(|(at, _)| at + 1))
}

/// Earlier apostrophes do not count, so that the added one can be told from them.
fn needs_guard(text: &str, start: usize) -> bool {
    let bare = text[start..].trim_start_matches(|letter| letter == '\'' || SKIPPED.contains(&letter));
    is_formula(bare) || (start == 0 && bare.starts_with(INVISIBLE))
}

/// By OWASP's list for CSV injection. A negative number is exempt, because a `Decimal` is a text.
fn is_formula(text: &str) -> bool {
    text.starts_with(['=', '+', '@']) || (text.starts_with('-') && !text.parse().is_ok_and(f64::is_finite))
}

/// A spreadsheet may drop these at the start of a cell.
const SKIPPED: [char; 2] = [' ', '"'];
/// OWASP lists them too, because they can hide a formula.
const INVISIBLE: [char; 2] = ['\t', '\r'];

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn each_place_where_a_cell_can_begin_is_guarded() {
        for (text, expected) in [
            ("=1+1", "'=1+1"),
            ("name;=1000+337;", "name;'=1000+337;"),
            ("a\r\n@b\t \"+c", "a\r\n'@b\t' \"+c"),
            ("-inf", "'-inf"),
            ("-5;=1", "'-5;'=1"),
        ] {
            assert!(has_formula(text), "{text}");
            assert_eq!(guarded(text), expected);
        }
        for text in ["-1.50", "a=b", "a;b", "a;-5", "it's"] {
            assert_eq!((has_formula(text), &*guarded(text)), (false, text));
        }
    }

    proptest! {
        #[test]
        fn a_guarded_text_has_no_formula_and_comes_back(text in "['=+@\"\r\n\t,; a1é-]{0,8}") {
            prop_assert!(!has_formula(&guarded(&text)));
            let guarded = guarded(&text);
            prop_assert_eq!(without_guards(&guarded), &*text);
        }
    }
}
