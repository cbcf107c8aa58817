//! Values as users and templates write them: possibly empty, or surrounded by white space.

use std::ffi::OsStr;

use clap::builder::{PossibleValue, TypedValueParser};
use clap::{Arg, Command, Error};

/// A value without its surrounding white space.
pub(crate) fn trimmed(value: &OsStr) -> &OsStr {
    let is_around = |letter: char| letter.is_whitespace() || letter == BYTE_ORDER_MARK;
    value.to_str().map_or(value, |text| OsStr::new(text.trim_matches(is_around)))
}

/// A text without its byte order mark.
pub(crate) fn unmarked(text: &str) -> &str {
    text.strip_prefix(BYTE_ORDER_MARK).unwrap_or(text)
}

/// Parses a trimmed value.
#[derive(Clone)]
pub(crate) struct Trimmed<P>(pub(crate) P);

impl<P: TypedValueParser> TypedValueParser for Trimmed<P> {
    type Value = P::Value;

    fn parse_ref(&self, command: &Command, of: Option<&Arg>, value: &OsStr) -> Result<P::Value, Error> {
        self.0.parse_ref(command, of, trimmed(value))
    }

    fn possible_values(&self) -> Option<Box<dyn Iterator<Item = PossibleValue> + '_>> {
        self.0.possible_values()
    }
}

/// Parses an item of a list. An empty item, as after a trailing comma, is ignored.
#[derive(Clone)]
pub(crate) struct Item<P>(pub(crate) P);

impl<P: TypedValueParser> TypedValueParser for Item<P> {
    type Value = Option<P::Value>;

    fn parse_ref(&self, command: &Command, of: Option<&Arg>, value: &OsStr) -> Result<Self::Value, Error> {
        let value = trimmed(value);
        if value.is_empty() { Ok(None) } else { self.0.parse_ref(command, of, value).map(Some) }
    }
}

/// Windows editors begin files with it, and a variable may be filled from a file.
const BYTE_ORDER_MARK: char = '\u{feff}';
