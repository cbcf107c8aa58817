//! CSV as RFC 4180 has it, with PostgreSQL's rule that only an empty cell without quotes is null.

use std::io::BufRead;

use csv_core::{ReadFieldResult, ReaderBuilder};

use super::columns::Exported;
use super::{COLUMNS_MAX, Fault, NOT_TEXT, ROW_BYTES_MAX, formulas};

pub(super) struct Reader<R> {
    input: R,
    parser: csv_core::Reader,
    /// That of the next byte.
    line: u64,
    is_after_return: bool,
    /// The last cell as the file has it. The parser shows neither its quotes nor their mistakes.
    raw: Vec<u8>,
    output: Vec<u8>,
}

pub(super) struct Row {
    pub(super) line: u64,
    /// Each text, and whether it was in quotes.
    pub(super) cells: Vec<(String, bool)>,
}

impl<R: BufRead> Reader<R> {
    pub(super) fn new(input: R, delimiter: u8) -> Self {
        let parser = ReaderBuilder::new().delimiter(delimiter).build();
        Self {
            input,
            parser,
            line: 1,
            is_after_return: false,
            raw: Vec::new(),
            output: vec![0; OUTPUT_BYTES],
        }
    }

    /// The next row that has any text. A fault names its column by its number, and nothing can be read after one.
    pub(super) fn next(&mut self) -> Result<Option<Row>, Fault> {
        let (mut row, mut bytes) = (Row { line: self.line, cells: Vec::new() }, 0);
        loop {
            let cell = self.cell(ROW_BYTES_MAX - bytes);
            let blank = if row.cells.is_empty() { self.blank_bytes() } else { 0 };
            if row.cells.is_empty() {
                row.line = self.line + newlines(&self.raw[..blank], self.is_after_return);
            }
            let fault = |reason| Fault::new(row.line, reason).in_column(&(row.cells.len() + 1).to_string());
            let Some((text, is_last)) = cell.map_err(fault)? else { return Ok(None) };
            let is_quoted = self.raw.get(blank) == Some(&b'"');
            let quotes = text.iter().filter(|byte| **byte == b'"').count();
            if is_quoted && self.raw.get(blank + 1 + text.len() + quotes) != Some(&b'"') {
                return Err(fault(BAD_QUOTES.to_owned()));
            }
            let text = String::from_utf8(text).map_err(|_| fault(NOT_TEXT.to_owned()))?;
            if row.cells.len() == COLUMNS_MAX {
                return Err(Fault::new(row.line, format!("the row has more than {COLUMNS_MAX} columns")));
            }
            row.cells.push((text, is_quoted));
            self.line += newlines(&self.raw, self.is_after_return);
            self.is_after_return = self.raw.last() == Some(&b'\r');
            bytes += self.raw.len();
            let is_blank = |(text, is_quoted): &(String, bool)| {
                text.is_empty() || (!is_quoted && text.trim().is_empty())
            };
            if is_last && row.cells.iter().all(is_blank) {
                row.cells.clear();
                bytes = 0;
            } else if is_last {
                return Ok(Some(row));
            }
        }
    }

    fn blank_bytes(&self) -> usize {
        self.raw.iter().take_while(|byte| matches!(byte, b'\r' | b'\n')).count()
    }

    /// The next cell, and whether it ends its row.
    fn cell(&mut self, bytes_max: usize) -> Result<Option<(Vec<u8>, bool)>, String> {
        let mut text = Vec::new();
        self.raw.clear();
        loop {
            let input = self.input.fill_buf().map_err(|error| format!("cannot read it: {error}"))?;
            let (result, read, written) = self.parser.read_field(input, &mut self.output);
            self.raw.extend_from_slice(&input[..read]);
            self.input.consume(read);
            text.extend_from_slice(&self.output[..written]);
            match result {
                _ if self.raw.len() > bytes_max => {
                    return Err(format!(
                        "the row has more than {ROW_BYTES_MAX} bytes, or a quote is not closed"
                    ));
                }
                ReadFieldResult::InputEmpty | ReadFieldResult::OutputFull => {}
                ReadFieldResult::Field { record_end } => return Ok(Some((text, record_end))),
                ReadFieldResult::End => return Ok(None),
            }
        }
    }
}

/// A line ends with LF, CRLF or CR. The parser gives the LF of a CRLF to the next cell.
fn newlines(bytes: &[u8], is_after_return: bool) -> u64 {
    let before = [is_after_return].into_iter().chain(bytes.iter().map(|byte| *byte == b'\r'));
    let ends = bytes
        .iter()
        .zip(before)
        .filter(|(byte, is_after_return)| **byte == b'\r' || (**byte == b'\n' && !is_after_return));
    ends.count() as u64
}

/// Appends a cell. A text is always in quotes, so that it is never taken for null or for a number.
pub(crate) fn write_cell(content: &Exported, guards_formulas: bool, out: &mut String) {
    let Some(text) = quoted_text(content) else {
        if let Exported::Json(scalar) = content {
            out.push_str(scalar);
        }
        return;
    };
    let text = if guards_formulas { formulas::guarded(text) } else { text.into() };
    out.push('"');
    out.push_str(&text.replace('"', "\"\""));
    out.push('"');
}

/// What a cell has between its quotes, if it gets any.
pub(crate) fn quoted_text(content: &Exported) -> Option<&str> {
    match content {
        Exported::Text(text) => Some(text),
        Exported::Json(json) if json.starts_with(['[', '{']) => Some(json),
        Exported::Json(_) | Exported::Null => None,
    }
}

/// Appends the name of a column.
pub(crate) fn write_name(name: &str, guards_formulas: bool, out: &mut String) {
    if !name.is_empty() && name.chars().all(|letter| letter.is_alphanumeric() || matches!(letter, '_' | '$'))
    {
        out.push_str(name);
    } else {
        write_cell(&Exported::Text(name.to_owned()), guards_formulas, out);
    }
}

const OUTPUT_BYTES: usize = 4 << 10;
const BAD_QUOTES: &str = "a quote is not closed, or text follows it: write a quote within quotes twice";
