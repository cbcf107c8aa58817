//! The rows of a CSV file: its delimiter, its header, and the meaning of its cells.

use std::collections::VecDeque;
use std::sync::Arc;

use super::formulas::{self, Guards};
use super::records::{Aside, Cell, Column, Encoded, Input, Item, Next, Record};
use super::{Fault, NOT_TEXT, csv, position_of};
use crate::render::text::listed;

/// How the cells of CSV are read.
#[derive(Debug, Clone, Default)]
pub(crate) struct Dialect {
    /// The header is the first row that has this name.
    pub(crate) key_column: String,
    /// The option that has given it.
    pub(crate) key_option: &'static str,
    pub(crate) header: Header,
    /// The cells that stand for null, unless they are in quotes.
    pub(crate) nulls: Vec<String>,
    /// The cells that look like null, and are texts.
    pub(crate) not_nulls: Vec<String>,
    pub(crate) apostrophes: Apostrophes,
}

#[derive(Debug, Clone, Default)]
pub(crate) enum Header {
    /// It is among the first rows.
    #[default]
    Somewhere,
    InLine(u64),
    /// The file has none, and these columns.
    Given(Vec<String>),
}

/// What an apostrophe before a formula is.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) enum Apostrophes {
    #[default]
    Unknown,
    Text,
    Guards(Guards),
}

pub(super) struct Table {
    reader: csv::Reader<Input>,
    dialect: Dialect,
    encoded: Encoded,
    pub(super) delimiter: u8,
    header: Vec<Arc<str>>,
    pub(super) header_line: u64,
    /// A space follows each delimiter of the header, so spaces around a cell are no part of it.
    is_padded: bool,
    /// The rows above the header.
    titles: VecDeque<csv::Row>,
}

impl Table {
    pub(super) fn open(head: &[u8], input: Input, encoded: Encoded, dialect: Dialect) -> Result<Self, Fault> {
        let (delimiter, header_line) = match &dialect.header {
            Header::Given(names) => (find_delimiter(head, names.len())?, 0),
            _ => find_header(head, &dialect)?,
        };
        if delimiter == b'\t' && dialect.nulls.iter().any(|null| null == r"\N") {
            return Err(Fault::new(header_line.max(1), format!("tabs with `\\N` are {COPY_TEXT}")));
        }
        let (mut reader, mut titles) = (csv::Reader::new(input, delimiter), VecDeque::new());
        let names = match &dialect.header {
            Header::Given(names) => names.iter().map(|name| (name.clone(), false)).collect(),
            _ => loop {
                match reader.next()? {
                    Some(row) if row.line < header_line => titles.push_back(row),
                    row => break row.map_or_default(|row| row.cells),
                }
            },
        };
        let is_padded =
            names.len() > 1 && names[1..].iter().all(|(name, is_quoted)| !is_quoted && name.starts_with(' '));
        let (header, header_line) = (Vec::new(), header_line.max(1));
        let mut table = Self { reader, dialect, encoded, delimiter, header, header_line, is_padded, titles };
        for (name, is_quoted) in names {
            let fault = |reason: &str| Fault::new(header_line, reason).in_column(name.trim());
            let text = table.text(name.clone(), is_quoted).map_err(|reason| fault(&reason))?;
            let text = if is_quoted { &text } else { text.trim() };
            if !text.is_empty() && table.header.iter().any(|earlier| **earlier == *text) {
                return Err(fault("the header has this column twice"));
            }
            table.header.push(text.into());
        }
        Ok(table)
    }

    pub(super) fn next(&mut self) -> Next {
        if let Some(title) = self.titles.pop_front() {
            return Ok(Some(Ok(self.title(title))));
        }
        let row = self.reader.next().map_err(|fault| self.with_name(fault))?;
        let Some(row) = row else { return Ok(None) };
        // Concatenated files repeat it. An export has no text without quotes.
        let is_name = |((text, is_quoted), name): (&(String, bool), &Arc<str>)| {
            !is_quoted && text.trim().trim_start_matches('\u{feff}') == &**name
        };
        if row.cells.len() >= self.header.len() && row.cells.iter().zip(&self.header).all(is_name) {
            let line = row.line;
            return Ok(Some(Ok(Item::Aside { line, what: Aside::Header, row: self.record(row).ok() })));
        }
        Ok(Some(self.record(row).map(Item::Row)))
    }

    fn title(&self, row: csv::Row) -> Item {
        let (line, filled) = (row.line, row.cells.iter().filter(|(text, _)| !text.trim().is_empty()).count());
        // Excel's line that names the delimiter.
        let is_hint = line == 1 && row.cells[0].0.starts_with("sep=");
        match self.dialect.header {
            Header::Somewhere if !is_hint && filled > 1 && 2 * filled > self.header.len() => {
                Item::Aside { line, what: Aside::FullTitle, row: None }
            }
            Header::Somewhere if !is_hint => {
                Item::Aside { line, what: Aside::Title, row: self.record(row).ok() }
            }
            _ => Item::Aside { line, what: Aside::Title, row: None },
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
                Some(name) => {
                    let cell = self.cell(text, is_quoted);
                    let cell = cell.map_err(|reason| Fault::new(line, reason).in_column(name))?;
                    columns.push(Column { name: Arc::clone(name), cell });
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

    fn cell(&self, text: String, is_quoted: bool) -> Result<Cell, String> {
        let Dialect { nulls, not_nulls, .. } = &self.dialect;
        let text = self.text(text, is_quoted)?;
        if is_quoted {
            return Ok(Cell::Csv(text, true));
        }
        if self.delimiter == b'\t' && has_escape(&text) {
            return Err(format!("put it in quotes if its backslash is text; otherwise this is {COPY_TEXT}"));
        }
        Ok(match &*text {
            _ if nulls.contains(&text) => Cell::Empty,
            _ if not_nulls.contains(&text) => Cell::Csv(text, false),
            "" if nulls.is_empty() => Cell::Empty,
            "" => Cell::Blank,
            _ if NULLS.contains(&text.trim()) => Cell::Doubtful(text),
            _ => Cell::Csv(text, false),
        })
    }

    /// The text of a cell or a name.
    fn text(&self, text: String, is_quoted: bool) -> Result<String, String> {
        if self.encoded.is_replaced(&text) {
            return Err(NOT_TEXT.to_owned());
        }
        if !is_quoted && text.starts_with(' ') && text.trim_start().starts_with('"') {
            return Err(
                "a space precedes its quotes, which makes them a part of the text: remove it".to_owned()
            );
        }
        let text = if self.is_padded && !is_quoted { text.trim().to_owned() } else { text };
        if !text.contains('\'') {
            return Ok(text);
        }
        let (plain, leading) = (formulas::without_guards(&text), formulas::without_leading_guard(&text));
        match self.dialect.apostrophes {
            Apostrophes::Unknown if plain != text => Err(UNKNOWN_APOSTROPHE.to_owned()),
            Apostrophes::Unknown | Apostrophes::Text => Ok(text),
            Apostrophes::Guards(Guards::Marked) if !self.encoded.has_mark && plain != leading => {
                Err(INNER_APOSTROPHE.to_owned())
            }
            Apostrophes::Guards(Guards::Marked | Guards::All) => Ok(plain.into_owned()),
            Apostrophes::Guards(Guards::Leading) => Ok(leading.to_owned()),
        }
    }
}

/// Whether it has one of the escapes that PostgreSQL writes.
fn has_escape(text: &str) -> bool {
    text.as_bytes().windows(2).any(|pair| pair[0] == b'\\' && br"\bfnrtv".contains(&pair[1]))
}

/// The delimiter and the line of the first row that names the key's column.
fn find_header(head: &[u8], dialect: &Dialect) -> Result<(u8, u64), Fault> {
    let Dialect { key_column, key_option, header, .. } = dialect;
    let (first_line, rows_max) =
        if let Header::InLine(line) = header { (*line, *line) } else { (1, ROWS_MAX) };
    let (mut found, mut widest, mut first_fault) = (Vec::new(), Vec::new(), None);
    for delimiter in DELIMITERS {
        let mut reader = csv::Reader::new(head, delimiter);
        for _ in 0..rows_max {
            let Ok(Some(row)) = reader.next().map_err(|fault| _ = first_fault.get_or_insert(fault)) else {
                break;
            };
            if matches!(header, Header::InLine(line) if *line != row.line) {
                continue;
            }
            let is_key = |(name, _): &(String, bool), is_it: &dyn Fn(&str) -> bool| is_it(name.trim());
            if position_of(&row.cells, key_column, is_key).is_some() {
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
        // UTF-16 without a byte-order mark, or UTF-32.
        (None, _) if head.iter().take(4).any(|byte| *byte == 0) => Err(Fault::new(1, NOT_TEXT)),
        (None, Some(fault)) if widest.is_empty() => Err(fault),
        (None, _) => {
            let names = Vec::from_iter(widest.iter().map(|(name, _)| format!("`{name}`")));
            let names = if names.is_empty() {
                "nothing".to_owned()
            } else {
                listed(&Vec::from_iter(names.iter().map(String::as_str)))
            };
            let reason = format!(
                "no header has the column `{key_column}`: name the column of the keys with {key_option}, or give --columns if there is no header; found {names}"
            );
            Err(Fault::new(first_line, reason))
        }
    }
}

/// The one that divides the first row into this many cells.
fn find_delimiter(head: &[u8], columns: usize) -> Result<u8, Fault> {
    let width =
        |delimiter| csv::Reader::new(head, delimiter).next().ok().flatten().map(|row| row.cells.len());
    let mut fitting = DELIMITERS.into_iter().filter(|delimiter| width(*delimiter) == Some(columns));
    match (fitting.next(), fitting.next()) {
        (Some(delimiter), other) if other.is_none() || columns == 1 => Ok(delimiter),
        (Some(_), _) => Err(Fault::new(1, "two delimiters give it the number of --columns: add a header")),
        (None, _) => Err(Fault::new(1, format!("it does not have the {columns} cells of --columns"))),
    }
}

/// The usual spellings of null. Only an option can say whether they are texts.
const NULLS: [&str; 3] = ["NULL", "null", r"\N"];
const UNKNOWN_APOSTROPHE: &str = "an export for a spreadsheet may have added its apostrophe: give --spreadsheet to remove that, or --verbatim to keep it";
const INNER_APOSTROPHE: &str = "its apostrophe may be a part of the text: give --spreadsheet=leading for an export of 0.1.6, or --spreadsheet=all for a later one";
const COPY_TEXT: &str =
    "PostgreSQL's text format, whose escapes are not read: copy the table with `(format csv, header)`";
/// The first wins a tie, which a file of one column is.
const DELIMITERS: [u8; 4] = *b",;\t|";
/// The rows among which the header is searched.
const ROWS_MAX: u64 = 20;
