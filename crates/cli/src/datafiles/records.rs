//! The rows of a file in JSON Lines or CSV, whichever way an editor or a spreadsheet has saved it.

use std::fmt;
use std::io::{self, BufRead, BufReader, Cursor, Read};
use std::sync::Arc;

use encoding_rs_io::DecodeReaderBytesBuilder;
use serde::de::{Deserialize, Deserializer, MapAccess, Visitor};
use serde_json::value::RawValue;

use super::csv::{self, NOT_TEXT};
use super::{Fault, ROW_BYTES_MAX, position_of};
use crate::render::text::listed;

/// What a file has in one column, or within its JSON.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Cell {
    /// A cell of CSV without text or quotes.
    Empty,
    /// A cell of CSV with the text of `--null`.
    CsvNull,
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

#[derive(Debug)]
pub(crate) struct Record {
    pub(crate) line: u64,
    pub(crate) columns: Vec<Column>,
}

/// How the cells of CSV are read.
#[derive(Debug, Clone)]
pub(crate) struct Dialect {
    /// The header is the first row that has this name.
    pub(crate) key_column: String,
    /// It stands for null, unless it is in quotes.
    pub(crate) null: Option<String>,
    pub(crate) guards_formulas: bool,
}

pub(crate) struct Records {
    source: Source,
}

type Input = Box<dyn BufRead + Send>;

enum Source {
    /// With the number of the last line.
    JsonLines(Input, u64),
    Csv(Box<Table>),
    /// After a fault that leaves the rest unreadable.
    Ended,
}

struct Table {
    reader: csv::Reader<Input>,
    dialect: Dialect,
    delimiter: u8,
    header: Vec<Arc<str>>,
    header_line: u64,
    /// A space follows each delimiter of the header, so spaces around a cell are no part of it.
    is_padded: bool,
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
        let text = DecodeReaderBytesBuilder::new().utf8_passthru(true).strip_bom(true).build(input);
        let (head, input) = peek(Box::new(BufReader::with_capacity(BUFFER_BYTES, text)))?;
        let source = match head.trim_ascii_start() {
            [] | [b'{', ..] => Source::JsonLines(input, 0),
            [b'[', rest @ ..] if matches!(rest.trim_ascii_start(), [b'{' | b']', ..]) => {
                return Err(Fault::new(
                    1,
                    "this is one JSON array, and JSON Lines has an object on each line: convert it with `jq -c '.[]'`",
                ));
            }
            _ => Source::Csv(Box::new(Table::open(&head, input, dialect.clone())?)),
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
    type Item = Result<Record, Fault>;

    fn next(&mut self) -> Option<Self::Item> {
        let next = match &mut self.source {
            Source::JsonLines(input, line) => next_line(input, line),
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
type Next = Result<Option<Result<Record, Fault>>, Fault>;

/// The first bytes of an input, and the whole input.
fn peek(mut input: Input) -> Result<(Vec<u8>, Input), Fault> {
    let mut head = Vec::new();
    input.by_ref().take(HEAD_BYTES).read_to_end(&mut head).map_err(|error| unreadable(1, &error))?;
    Ok((head.clone(), Box::new(Cursor::new(head).chain(input))))
}

fn unreadable(line: u64, error: &io::Error) -> Fault {
    Fault::new(line, format!("cannot read it: {error}"))
}

fn next_line(input: &mut Input, line: &mut u64) -> Next {
    let mut bytes = Vec::new();
    while bytes.trim_ascii().is_empty() {
        *line += 1;
        bytes.clear();
        let read = input.by_ref().take(ROW_BYTES_MAX as u64 + 1).read_until(b'\n', &mut bytes);
        match read.map_err(|error| unreadable(*line, &error))? {
            0 => return Ok(None),
            1..=ROW_BYTES_MAX => {}
            _ => return Err(Fault::new(*line, format!("the line has more than {ROW_BYTES_MAX} bytes"))),
        }
    }
    let columns = str::from_utf8(&bytes).map_err(|_| NOT_TEXT.to_owned()).and_then(object);
    let column = |(name, cell): (String, Cell)| Column { name: name.into(), cell };
    Ok(Some(match columns {
        Ok(columns) => Ok(Record { line: *line, columns: columns.into_iter().map(column).collect() }),
        Err(reason) => Err(Fault::new(*line, reason)),
    }))
}

impl Table {
    fn open(head: &[u8], input: Input, dialect: Dialect) -> Result<Self, Fault> {
        let (delimiter, header_line) = find_header(head, &dialect.key_column)?;
        if delimiter == b'\t' && dialect.null.as_deref() == Some(r"\N") {
            return Err(Fault::new(header_line, format!("tabs with `\\N` are {COPY_TEXT}")));
        }
        let mut reader = csv::Reader::new(input, delimiter);
        let names = loop {
            match reader.next()? {
                Some(row) if row.line < header_line => {}
                row => break row.map(|row| row.cells).unwrap_or_default(),
            }
        };
        let is_padded =
            names.len() > 1 && names[1..].iter().all(|(name, is_quoted)| !is_quoted && name.starts_with(' '));
        let mut header = Vec::<Arc<str>>::new();
        for (name, is_quoted) in names {
            let mut name = if is_quoted { name } else { name.trim().to_owned() };
            if dialect.guards_formulas {
                csv::unguard(&mut name);
            }
            if !name.is_empty() && header.iter().any(|earlier| **earlier == name) {
                return Err(Fault::new(header_line, "the header has this column twice").in_column(&name));
            }
            header.push(name.into());
        }
        Ok(Self { reader, dialect, delimiter, header, header_line, is_padded })
    }

    fn next(&mut self) -> Next {
        loop {
            let row = self.reader.next().map_err(|fault| self.with_name(fault))?;
            let Some(row) = row else { return Ok(None) };
            // Concatenated files repeat it. An export has no text without quotes.
            let is_name = |((text, is_quoted), name): (&(String, bool), &Arc<str>)| {
                !is_quoted && text.trim().trim_start_matches('\u{feff}') == &**name
            };
            if row.cells.len() < 2 || !row.cells.iter().zip(&self.header).all(is_name) {
                return Ok(Some(self.record(row)));
            }
        }
    }

    fn with_name(&self, fault: Fault) -> Fault {
        let number = fault.column.as_ref().and_then(|number| number.parse::<usize>().ok());
        match number.and_then(|number| self.header.get(number - 1)).filter(|name| !name.is_empty()) {
            Some(name) => fault.in_column(name),
            None => fault,
        }
    }

    fn record(&self, csv::Row { line, cells }: csv::Row) -> Result<Record, Fault> {
        if let Some(name) = self.header.iter().skip(cells.len()).find(|name| !name.is_empty()) {
            let reason = format!("the row ends after {} of {} columns", cells.len(), self.header.len());
            return Err(Fault::new(line, reason).in_column(name));
        }
        let mut columns = Vec::with_capacity(cells.len());
        for (at, (text, is_quoted)) in cells.into_iter().enumerate() {
            match self.header.get(at).filter(|name| !name.is_empty()) {
                Some(name) if self.delimiter == b'\t' && !is_quoted && has_escape(&text) => {
                    let reason =
                        format!("put it in quotes if its backslash is text; otherwise this is {COPY_TEXT}");
                    return Err(Fault::new(line, reason).in_column(name));
                }
                Some(name) => {
                    columns.push(Column { name: Arc::clone(name), cell: self.cell(text, is_quoted) });
                }
                None if text.trim().is_empty() => {}
                None => {
                    let reason = "the header has no name for it: put a text that has the delimiter in quotes";
                    return Err(Fault::new(line, reason).in_column(&(at + 1).to_string()));
                }
            }
        }
        Ok(Record { line, columns })
    }

    fn cell(&self, text: String, is_quoted: bool) -> Cell {
        let mut text = if self.is_padded && !is_quoted { text.trim().to_owned() } else { text };
        if !is_quoted && text.is_empty() {
            return Cell::Empty;
        }
        if !is_quoted && self.dialect.null.as_ref() == Some(&text) {
            return Cell::CsvNull;
        }
        if self.dialect.guards_formulas {
            csv::unguard(&mut text);
        }
        Cell::Csv(text, is_quoted)
    }
}

/// Whether it has one of the escapes that PostgreSQL writes.
fn has_escape(text: &str) -> bool {
    text.as_bytes().windows(2).any(|pair| pair[0] == b'\\' && br"\bfnrtv".contains(&pair[1]))
}

/// The delimiter and the line of the first row that names the key's column.
fn find_header(head: &[u8], key_column: &str) -> Result<(u8, u64), Fault> {
    let (mut found, mut widest, mut first_fault) = (Vec::new(), Vec::new(), None);
    for delimiter in DELIMITERS {
        let mut reader = csv::Reader::new(head, delimiter);
        for _ in 0..TITLE_ROWS_MAX {
            let Ok(Some(row)) = reader.next().map_err(|fault| _ = first_fault.get_or_insert(fault)) else {
                break;
            };
            if position_of(&row.cells, key_column, |(name, _), is_it| is_it(name)).is_some() {
                found.push((row.line, usize::MAX - row.cells.len(), delimiter));
                break;
            }
            if row.cells.len() > widest.len() {
                widest = row.cells;
            }
        }
    }
    match (found.into_iter().min_by_key(|(line, width, _)| (*line, *width)), first_fault) {
        (Some((line, _, delimiter)), _) => Ok((delimiter, line)),
        (None, Some(fault)) if widest.is_empty() => Err(fault),
        (None, _) => {
            let names = Vec::from_iter(widest.iter().map(|(name, _)| format!("`{name}`")));
            let names = listed(&Vec::from_iter(names.iter().map(String::as_str)));
            let reason = format!(
                "no header has the column `{key_column}`: name the column of the keys with --key-column; the file begins with {names}"
            );
            Err(Fault::new(1, reason))
        }
    }
}

impl Cell {
    fn of_json(json: &RawValue) -> Result<Self, String> {
        Ok(match json.get() {
            "null" => Self::Null,
            text if text.starts_with('"') => Self::Text(parse(text)?),
            other => Self::Json(other.to_owned()),
        })
    }

    /// It is empty for a null.
    pub(crate) fn text(&self) -> &str {
        match self {
            Self::Empty | Self::CsvNull | Self::Null => "",
            Self::Csv(text, _) | Self::Text(text) | Self::Json(text) => text,
        }
    }

    pub(crate) fn is_null(&self) -> bool {
        matches!(self, Self::Empty | Self::CsvNull | Self::Null)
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
const COPY_TEXT: &str =
    "PostgreSQL's text format, whose escapes are not read: copy the table with `(format csv, header)`";
/// The first wins a tie, which a file of one column is.
const DELIMITERS: [u8; 4] = *b",;\t|";
/// The rows that may precede the header, and the bytes in which it must end.
const TITLE_ROWS_MAX: usize = 20;
const HEAD_BYTES: u64 = 256 << 10;
const BUFFER_BYTES: usize = 64 << 10;
