//! The rows of a file in JSON Lines or CSV, whichever way an editor or a spreadsheet has saved it.

use std::fmt;
use std::io::{self, BufRead, BufReader, Cursor, Read};
use std::sync::Arc;

use encoding_rs::Encoding;
use serde::de::{Deserialize, Deserializer, MapAccess, Visitor};
use serde_json::value::RawValue;

use super::table::{Dialect, Header, Table};
use super::{Fault, NOT_TEXT, ROW_BYTES_MAX, position_of};
use crate::encoding::Text;

/// What a file has in one column, or within its JSON.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Cell {
    /// The null of CSV: a cell without text or quotes, or one with the text of `--null`.
    Empty,
    /// A cell without text or quotes, in a file that spells null otherwise.
    Blank,
    /// A usual spelling of null, which no option has named.
    Doubtful(String),
    /// Any other cell of CSV, and whether it was in quotes.
    Csv(String, bool),
    Null,
    /// A string of JSON.
    Text(String),
    /// A number, a boolean, a list or an object of JSON.
    Json(String),
}

#[derive(Debug, Clone)]
pub(crate) struct Column {
    pub(crate) name: Arc<str>,
    pub(crate) cell: Cell,
}

#[derive(Debug, Clone)]
pub(crate) struct Record {
    pub(crate) line: u64,
    pub(crate) columns: Vec<Column>,
}

/// A line that is not blank.
#[derive(Debug)]
pub(crate) enum Item {
    Row(Record),
    /// It seems to be no row. `row` is what it would be as one.
    Aside {
        line: u64,
        what: Aside,
        row: Option<Record>,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Aside {
    /// It is above the header.
    Title,
    /// It is above the header, and fills most columns.
    FullTitle,
    /// It repeats the header.
    Header,
}

pub(crate) struct Records {
    source: Source,
}

pub(super) type Input = Box<dyn BufRead + Send>;

/// What the first bytes of a file say.
#[derive(Clone, Copy)]
pub(super) struct Encoded {
    pub(super) has_mark: bool,
    is_utf_16: bool,
}

enum Source {
    JsonLines(Lines),
    Csv(Box<Table>),
    /// After a fault that leaves the rest unreadable.
    Ended,
}

struct Lines {
    input: Input,
    encoded: Encoded,
    /// The number of the last one.
    line: u64,
}

impl Records {
    /// Reads up to the first row. A file that begins with `{` is JSON Lines.
    pub(crate) fn open(input: impl Read + Send + 'static, dialect: &Dialect) -> Result<Self, Fault> {
        let (raw, input) = peek(Box::new(BufReader::with_capacity(BUFFER_BYTES, input)))?;
        if raw.starts_with(b"PK\x03\x04")
            || raw.starts_with(b"\xD0\xCF\x11\xE0")
            || raw.starts_with(b"\x1F\x8B")
        {
            return Err(Fault::new(1, "this is a workbook or a compressed file: save it as CSV"));
        }
        let text = Text::new(input).map_err(|error| unreadable(1, &error))?;
        let encoded = Encoded { has_mark: Encoding::for_bom(&raw).is_some(), is_utf_16: text.is_utf_16 };
        let (head, input) = peek(Box::new(text.bytes))?;
        let source = match head.trim_ascii_start() {
            [] => Source::JsonLines(Lines { input, encoded, line: 0 }),
            _ if !matches!(dialect.header, Header::Somewhere) => {
                Source::Csv(Box::new(Table::open(&head, input, encoded, dialect.clone())?))
            }
            [b'{', 0, ..] => return Err(Fault::new(1, NOT_TEXT)),
            [b'{', ..] => Source::JsonLines(Lines { input, encoded, line: 0 }),
            [b'[', rest @ ..] if matches!(rest.trim_ascii_start(), [b'{' | b']', ..]) => {
                return Err(Fault::new(
                    1,
                    "this is one JSON array, and JSON Lines has an object on each line: convert it with `jq -c '.[]'`",
                ));
            }
            _ => Source::Csv(Box::new(Table::open(&head, input, encoded, dialect.clone())?)),
        };
        Ok(Self { source })
    }

    /// The line of the header, if the file is CSV.
    pub(crate) fn header_line(&self) -> Option<u64> {
        if let Source::Csv(table) = &self.source { Some(table.header_line) } else { None }
    }

    /// Programs that separate cells otherwise often have the comma as their decimal mark.
    pub(crate) fn has_decimal_points(&self) -> bool {
        !matches!(&self.source, Source::Csv(table) if table.delimiter != b',')
    }

    /// Whether a fault has left the rest of the file unread.
    pub(crate) fn is_cut_short(&self) -> bool {
        matches!(self.source, Source::Ended)
    }
}

impl Iterator for Records {
    type Item = Result<Item, Fault>;

    fn next(&mut self) -> Option<Self::Item> {
        let next = match &mut self.source {
            Source::JsonLines(lines) => lines.next(),
            Source::Csv(table) => table.next(),
            Source::Ended => return None,
        };
        next.unwrap_or_else(|fault| {
            self.source = Source::Ended;
            Some(Err(fault))
        })
    }
}

/// The outer fault ends the file, and the inner one is about a single row.
pub(super) type Next = Result<Option<Result<Item, Fault>>, Fault>;

impl Encoded {
    /// Whether the decoder may have replaced invalid input in this text.
    pub(super) fn is_replaced(self, text: &str) -> bool {
        self.is_utf_16 && text.contains(char::REPLACEMENT_CHARACTER)
    }
}

/// The first bytes of an input, and the whole input.
fn peek(mut input: Input) -> Result<(Vec<u8>, Input), Fault> {
    let mut head = Vec::new();
    input.by_ref().take(HEAD_BYTES).read_to_end(&mut head).map_err(|error| unreadable(1, &error))?;
    Ok((head.clone(), Box::new(Cursor::new(head).chain(input))))
}

fn unreadable(line: u64, error: &io::Error) -> Fault {
    Fault::new(line, format!("cannot read it: {error}"))
}

impl Lines {
    fn next(&mut self) -> Next {
        let mut bytes = Vec::new();
        while bytes.trim_ascii().is_empty() {
            self.line += 1;
            bytes.clear();
            let read = self.input.by_ref().take(ROW_BYTES_MAX as u64 + 1).read_until(b'\n', &mut bytes);
            match read.map_err(|error| unreadable(self.line, &error))? {
                0 => return Ok(None),
                _ if bytes.windows(3).any(|three| three == b"}\r{") => {
                    return Err(Fault::new(
                        self.line,
                        "its lines end with CR alone: save the file with LF or CRLF",
                    ));
                }
                1..=ROW_BYTES_MAX => {}
                _ => {
                    return Err(Fault::new(
                        self.line,
                        format!("the line has more than {ROW_BYTES_MAX} bytes"),
                    ));
                }
            }
        }
        let text = str::from_utf8(&bytes).ok().filter(|text| !self.encoded.is_replaced(text));
        // Files get concatenated.
        let text = text.map(|text| text.trim_start_matches('\u{feff}'));
        let line = self.line;
        Ok(Some(match text.ok_or_else(|| NOT_TEXT.to_owned()).and_then(columns) {
            Ok(columns) => Ok(Item::Row(Record { line, columns })),
            Err(reason) => Err(Fault::new(line, reason)),
        }))
    }
}

/// The entries of a JSON object.
pub(crate) fn columns(json: &str) -> Result<Vec<Column>, String> {
    Ok(object(json)?.into_iter().map(|(name, cell)| Column { name: name.into(), cell }).collect())
}

impl Cell {
    pub(super) fn of_json(json: &RawValue) -> Result<Self, String> {
        Ok(match json.get() {
            "null" => Self::Null,
            text if text.starts_with('"') => Self::Text(parse(text)?),
            other => Self::Json(other.to_owned()),
        })
    }

    /// It is empty for a null.
    pub(crate) fn text(&self) -> &str {
        match self {
            Self::Empty | Self::Blank | Self::Null => "",
            Self::Doubtful(text) | Self::Csv(text, _) | Self::Text(text) | Self::Json(text) => text,
        }
    }

    pub(crate) fn is_null(&self) -> bool {
        matches!(self, Self::Empty | Self::Blank | Self::Null)
    }

    /// Whether it is like `1.23457E+17`, which a spreadsheet makes of a long row of digits.
    pub(crate) fn is_rounded(&self) -> bool {
        let Self::Csv(text, false) = self else { return false };
        let is_number = |digits: &str| !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
        text.trim().split_once("E+").is_some_and(|(digits, exponent)| {
            is_number(exponent) && digits.trim_start_matches('-').splitn(2, ['.', ',']).all(is_number)
        })
    }
}

impl Record {
    /// Removes the column with this name, in any case.
    pub(crate) fn take(&mut self, name: &str) -> Option<Column> {
        Some(self.columns.remove(position_of(&self.columns, name, |column, is_it| is_it(&column.name))?))
    }
}

/// The entries of a JSON object, in their order and with all their digits.
pub(super) fn object(json: &str) -> Result<Vec<(String, Cell)>, String> {
    let Object(entries) = parse(json)?;
    entries.into_iter().map(|(name, value)| Ok((name, Cell::of_json(value)?))).collect()
}

/// The items of a JSON list.
pub(super) fn list(json: &str) -> Result<Vec<Cell>, String> {
    parse::<Vec<&RawValue>>(json)?.into_iter().map(Cell::of_json).collect()
}

/// serde would call every line "line 1".
pub(super) fn parse<'a, T: Deserialize<'a>>(json: &'a str) -> Result<T, String> {
    let error = |error: serde_json::Error| error.to_string().replace(" at line 1 column", " at character");
    serde_json::from_str(json.trim_end()).map_err(error)
}

struct Object<'a>(Vec<(String, &'a RawValue)>);

impl<'a> Deserialize<'a> for Object<'a> {
    fn deserialize<D: Deserializer<'a>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Self(Vec::new()))
    }
}

impl<'a> Visitor<'a> for Object<'a> {
    type Value = Self;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a JSON object")
    }

    fn visit_map<A: MapAccess<'a>>(mut self, mut entries: A) -> Result<Self, A::Error> {
        while let Some(entry) = entries.next_entry()? {
            self.0.push(entry);
        }
        Ok(self)
    }
}

pub(crate) const ROUNDED: &str =
    "may have lost digits in a spreadsheet: write all of them, or put the cell in quotes";
/// The bytes in which the header must end.
const HEAD_BYTES: u64 = 256 << 10;
const BUFFER_BYTES: usize = 64 << 10;
