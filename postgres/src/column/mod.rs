//! The Rust types that a column can have, and their text in SQL.
//!
//! Values travel as arrays of text, which the statement casts. So one statement serves all types, and no digit is rounded.

mod serialised;
mod times;

use std::collections::BTreeSet;
use std::fmt::Write;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

pub use self::serialised::{Json, Text, json, text};

/// A type that the function of a column can return. PostgreSQL accepts each of its values.
///
/// | Rust | SQL |
/// |---|---|
/// | `bool` | `boolean` |
/// | `i8`, `u8`, `i16` | `smallint` |
/// | `u16`, `i32` | `integer` |
/// | `u32`, `i64`, `isize` | `bigint` |
/// | `u64`, `usize`, `i128`, `u128`, `Decimal` | `numeric` |
/// | `f32`, `f64` | `real`, `double precision` |
/// | `String`, `&'static str`, `char`, [`text`] | `text` |
/// | `Vec<u8>` | `bytea` |
/// | `Uuid`, `IpAddr` | `uuid`, `inet` |
/// | `SystemTime`, and the instants of chrono, jiff and time | `timestamptz` |
/// | their civil types | `timestamp`, `date`, `time` |
/// | `Duration` | `interval` |
/// | [`json`] | `jsonb` |
/// | `Option<T>` | that of `T`, and NULL for `None` |
/// | `Vec<T>`, `BTreeSet<T>` | an array |
#[diagnostic::on_unimplemented(
    message = "`{Self}` is no type of a column",
    note = "return an owned value: clone a `String`",
    note = "use `text(&value)` for an enum, and `json(&value)` for a struct or a map",
    note = "the types of jiff, rust_decimal, time and uuid need the feature of that name in `clusterluck-postgres`"
)]
pub trait Column: sealed::Sealed + 'static {
    /// As `format_type` spells it.
    #[doc(hidden)]
    fn sql_type() -> String;

    #[doc(hidden)]
    fn into_cell(self) -> Cell;
}

/// A [`Column`] type that an array can have. That excludes arrays, and `u8`, whose `Vec` is a `bytea`.
pub trait Element: Column {}

/// The text of a value, `None` for NULL, or the error of its `Serialize`.
pub(crate) type Cell = Result<Option<String>, String>;

/// Makes types columns and elements of arrays, each with its SQL type and its text.
macro_rules! scalars {
    ($($rust:ty => $sql:literal, $text:expr;)*) => {$(
        impl $crate::column::sealed::Sealed for $rust {}
        impl $crate::column::Element for $rust {}
        impl $crate::column::Column for $rust {
            fn sql_type() -> String {
                $sql.to_owned()
            }

            fn into_cell(self) -> $crate::column::Cell {
                let text: fn(Self) -> String = $text;
                Ok(Some(text(self)))
            }
        }
    )*};
}
use scalars;

scalars! {
    bool => "boolean", displayed;
    i8 => "smallint", displayed;
    i16 => "smallint", displayed;
    u16 => "integer", displayed;
    i32 => "integer", displayed;
    u32 => "bigint", displayed;
    i64 => "bigint", displayed;
    isize => "bigint", displayed;
    u64 => "numeric", displayed;
    usize => "numeric", displayed;
    i128 => "numeric", displayed;
    u128 => "numeric", displayed;
    f32 => "real", |number| format!("{number:e}");
    f64 => "double precision", |number| format!("{number:e}");
    String => "text", without_nul;
    &'static str => "text", |text| without_nul(text.to_owned());
    char => "text", |letter| without_nul(letter.to_string());
    Vec<u8> => "bytea", |bytes| hexadecimal(&bytes);
    IpAddr => "inet", displayed;
    Ipv4Addr => "inet", displayed;
    Ipv6Addr => "inet", displayed;
}

#[cfg(feature = "rust_decimal")]
scalars! { rust_decimal::Decimal => "numeric", displayed; }

#[cfg(feature = "uuid")]
scalars! { uuid::Uuid => "uuid", displayed; }

impl sealed::Sealed for u8 {}

impl Column for u8 {
    fn sql_type() -> String {
        i16::sql_type()
    }

    fn into_cell(self) -> Cell {
        i16::from(self).into_cell()
    }
}

impl<T: Column> sealed::Sealed for Option<T> {}
impl<T: Element> Element for Option<T> {}

impl<T: Column> Column for Option<T> {
    fn sql_type() -> String {
        T::sql_type()
    }

    fn into_cell(self) -> Cell {
        self.map_or(Ok(None), T::into_cell)
    }
}

impl<T: Element> sealed::Sealed for Vec<T> {}

impl<T: Element> Column for Vec<T> {
    fn sql_type() -> String {
        T::sql_type() + "[]"
    }

    fn into_cell(self) -> Cell {
        let mut elements = Vec::new();
        for element in self {
            elements.push(match element.into_cell()? {
                Some(text) => format!("\"{}\"", text.replace('\\', r"\\").replace('"', "\\\"")),
                None => "NULL".to_owned(),
            });
        }
        Ok(Some(format!("{{{}}}", elements.join(","))))
    }
}

impl<T: Element> sealed::Sealed for BTreeSet<T> {}

impl<T: Element> Column for BTreeSet<T> {
    fn sql_type() -> String {
        Vec::<T>::sql_type()
    }

    fn into_cell(self) -> Cell {
        Vec::from_iter(self).into_cell()
    }
}

fn displayed(value: impl ToString) -> String {
    value.to_string()
}

fn hexadecimal(bytes: &[u8]) -> String {
    let mut text = r"\x".to_owned();
    for byte in bytes {
        write!(text, "{byte:02x}").expect("a string takes any text");
    }
    text
}

/// PostgreSQL has no NUL in text or JSON. Distinct texts stay distinct, and only those with these three characters change.
fn without_nul(text: String) -> String {
    if !text.contains(['\0', '␀', '␛']) {
        return text;
    }
    text.replace('␛', "␛␛").replace('␀', "␛␀").replace('\0', "␀")
}

mod sealed {
    pub trait Sealed {}
}
