//! The values of options, from the command line or from the environment.

use std::ffi::OsStr;
use std::fmt::Display;

use clap::builder::{PossibleValue, TypedValueParser};
use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{Arg, Command, Error};
use clusterluck::durable::Archive;
use clusterluck::netkernel::input::{BYTE_ORDER_MARK, variable};

use crate::usage::in_one_line;

/// An argument without its byte order mark, as in `"$(cat file)"`.
pub(crate) fn unmarked(text: &str) -> &str {
    text.strip_prefix(BYTE_ORDER_MARK).unwrap_or(text)
}

/// Parses a value without the white space around it. A variable's value is read by the rules of [`variable`].
#[derive(Clone)]
pub(crate) struct Trimmed<P>(pub(crate) P);

/// Parses a list that is separated by commas. An empty item, as after a trailing comma, is ignored.
#[derive(Clone)]
pub(crate) struct List<P>(pub(crate) P);

/// The value of a [`List`]. clap would take a plain `Vec` for the repetitions of the option.
pub(crate) type Items<T> = Vec<T>;

/// Parses an archive. clap's own errors quote the value, and a mistaken URL may contain a secret.
#[derive(Clone)]
pub(crate) struct Location;

/// Writes `parse_ref_`. The body reads the value of the variable `name`, with a parser of one item that names the variable in errors.
macro_rules! parse_variable {
    (|$name:ident, $value:ident, $parse:ident| $body:block) => {
        fn parse_ref_(
            &self,
            command: &Command,
            of: Option<&Arg>,
            $value: &OsStr,
            source: ValueSource,
        ) -> Result<Self::Value, Error> {
            let from =
                of.filter(|_| source == ValueSource::EnvVariable).and_then(|of| of.get_env()?.to_str());
            let Some($name) = from else { return self.parse_ref(command, of, $value) };
            let $parse = |item: &OsStr| {
                let parsed = self.0.parse_ref(command, of, item);
                parsed.map_err(|error| named($name, in_one_line(&error, "clusterluck --help")))
            };
            $body
        }
    };
}

impl<P: TypedValueParser> TypedValueParser for Trimmed<P> {
    type Value = P::Value;

    fn parse_ref(&self, command: &Command, of: Option<&Arg>, value: &OsStr) -> Result<P::Value, Error> {
        self.0.parse_ref(command, of, value.to_str().map_or(value, |text| variable::trimmed(text).as_ref()))
    }

    parse_variable!(|name, value, parse| {
        parse(variable::os_value(name, value).map_err(|mistake| named(name, mistake))?.unwrap_or_default())
    });

    fn possible_values(&self) -> Option<Box<dyn Iterator<Item = PossibleValue> + '_>> {
        self.0.possible_values()
    }
}

impl<P: TypedValueParser> TypedValueParser for List<P> {
    type Value = Items<P::Value>;

    fn parse_ref(&self, command: &Command, of: Option<&Arg>, value: &OsStr) -> Result<Self::Value, Error> {
        let items = value.to_str().ok_or_else(|| Error::new(ErrorKind::InvalidUtf8))?.split(',');
        let items = items.map(variable::trimmed).filter(|item| !item.is_empty());
        items.map(|item| self.0.parse_ref(command, of, item.as_ref())).collect()
    }

    parse_variable!(|name, value, parse| {
        let items = variable::list(name, value).map_err(|mistake| named(name, mistake))?;
        items.iter().map(|item| parse(item.as_ref())).collect()
    });
}

impl TypedValueParser for Location {
    type Value = Archive;

    fn parse_ref(&self, _: &Command, _: Option<&Arg>, value: &OsStr) -> Result<Archive, Error> {
        let text = value.to_str().ok_or_else(|| Error::new(ErrorKind::InvalidUtf8))?;
        text.parse().map_err(|error| Error::raw(ErrorKind::ValueValidation, error))
    }
}

fn named(variable: &str, reason: impl Display) -> Error {
    Error::raw(ErrorKind::ValueValidation, format!("the variable {variable}: {reason}"))
}
