//! The first pass of an import: converts the rows of its files, and sorts them by key.

use std::fs::File;
use std::io::{self, Read, Seek};
use std::path::PathBuf;

use ::values::signature::Structure;
use ::values::stored::{self, Tree};
use anyhow::{Context, Result};
use clusterluck::durable::import::{Action, ImportRow};
use serde::{Deserialize, Serialize};

use super::batches::hash;
use super::report::Report;
use super::{Plan, Reading};
use crate::datafiles::convert::{Converter, member, names};
use crate::datafiles::records::{Cell, Column, Dialect, ROUNDED, Record, Records};
use crate::datafiles::spill::{Entry, Sorted, Spill};
use crate::datafiles::times::Calendar;
use crate::datafiles::{ENTRY, Fault, KEY, VALUE, VERSION, canonical, is_same_name};
use crate::output::Format;
use crate::progress_bar::ProgressBar;
use crate::render::text::{counted, printable};

#[derive(Debug, Clone)]
pub(super) struct InputFile {
    pub(super) path: PathBuf,
    /// The collection whose rows it has.
    pub(super) field: Option<String>,
}

/// The value of an [`Entry`]. Its part is the position of its file, and for a collection's row what orders it.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Converted {
    pub(super) file: u16,
    pub(super) line: u64,
    pub(super) version: Option<u32>,
    /// The key or the number of a collection's row. It is empty if the file has no such column.
    pub(super) entry: Vec<u8>,
    pub(super) value: Vec<u8>,
    /// The hash of the value, however it was spelt. That of a call covers its ignored columns too. An insertion needs none.
    pub(super) content: u128,
}

/// A file whose first row has been read.
pub(super) struct Opened {
    records: Records,
    first: Option<Result<Record, Fault>>,
    /// It shares its position with the reader.
    file: Option<File>,
}

impl InputFile {
    pub(super) fn is_piped(&self) -> bool {
        self.path.as_os_str() == "-"
    }
}

impl Reading {
    fn key_column(&self, is_of_rows: bool) -> &str {
        if is_of_rows { &self.rows_key_column } else { &self.key_column }
    }
}

impl Opened {
    pub(super) fn new(input: &InputFile, reading: &Reading) -> Result<Result<Self, Fault>> {
        let file = (!input.is_piped()).then(|| File::open(&input.path)).transpose();
        let file = file.with_context(|| format!("cannot open {}", input.path.display()))?;
        let source: Box<dyn Read + Send> = match &file {
            Some(file) => Box::new(file.try_clone()?),
            None => Box::new(io::stdin()),
        };
        let key_column = reading.key_column(input.field.is_some()).to_owned();
        let dialect = Dialect { key_column, null: reading.null.clone(), guards_formulas: !reading.verbatim };
        Ok(Records::open(source, &dialect).map(|mut records| Self { first: records.next(), records, file }))
    }

    pub(super) fn first_key(&self, reading: &Reading) -> Option<String> {
        let Record { line, columns } = self.first.as_ref()?.as_ref().ok()?;
        let column = Record { line: *line, columns: columns.clone() }.take(&reading.key_column)?;
        key_of(&column).ok()
    }
}

/// `None` if a file cannot be read to its end.
pub(super) fn read_all(
    first: Opened,
    plan: &Plan,
    reading: &Reading,
    report: &mut Report,
    format: Format,
) -> Result<Option<Sorted>> {
    let (mut spill, mut first) = (Spill::default(), Some(first));
    for (place, input) in (0..).zip(&plan.files) {
        let opened = match first.take().map_or_else(|| Opened::new(input, reading), |first| Ok(Ok(first)))? {
            Ok(opened) => opened,
            Err(fault) => {
                report.reject(place, vec![fault]);
                return Ok(None);
            }
        };
        let calendar = Calendar { order: reading.date_order, zone: reading.time_zone.clone() };
        let mark = reading.decimal_mark.as_ref().and_then(|mark| mark.chars().next());
        let converter = Converter::new(calendar, mark, opened.records.has_decimal_points());
        let mut rows =
            Rows { place, input, plan, reading, converter, header_line: opened.records.header_line() };
        if !rows.read(opened, &mut spill, report, format)? {
            return Ok(None);
        }
    }
    Ok(Some(spill.finish()?))
}

/// Converts the rows of one file.
struct Rows<'a> {
    place: u16,
    input: &'a InputFile,
    plan: &'a Plan,
    reading: &'a Reading,
    converter: Converter,
    /// Until the header of CSV has been checked.
    header_line: Option<u64>,
}

impl Rows<'_> {
    /// Returns whether it has read the whole file.
    fn read(
        &mut self,
        opened: Opened,
        spill: &mut Spill,
        report: &mut Report,
        format: Format,
    ) -> Result<bool> {
        let Opened { mut records, first, mut file } = opened;
        let bytes = file.as_ref().and_then(|file| file.metadata().ok()).map_or(0, |metadata| metadata.len());
        let (mut bar, name) = (ProgressBar::new(format), printable(&self.input.path.display().to_string()));
        for (done, record) in (0_u64..).zip(first.into_iter().chain(&mut records)) {
            if done.is_multiple_of(PROGRESS_ROWS) {
                let position = file.as_mut().and_then(|file| file.stream_position().ok()).unwrap_or(0);
                bar.show(position, bytes, || format!("read {} of {name}", counted(done, "row")));
            }
            report.count_row();
            match record.map_err(|fault| vec![fault]).and_then(|record| self.convert(record)) {
                Ok(entry) => spill.push(entry)?,
                Err(faults) => {
                    // Every other row would have the faults of the header too.
                    let is_of_header = faults.iter().any(|fault| Some(fault.line) == self.header_line);
                    report.reject(self.place, faults);
                    if is_of_header {
                        return Ok(false);
                    }
                }
            }
        }
        if let Some(doubt) = self.converter.doubt() {
            report.reject(self.place, vec![doubt]);
        }
        Ok(!records.is_cut_short())
    }

    fn convert(&mut self, mut record: Record) -> Result<Entry, Vec<Fault>> {
        let (line, target, is_of_rows) = (record.line, &self.plan.target, self.input.field.is_some());
        let name = self.reading.key_column(is_of_rows);
        let key_column =
            record.take(name).ok_or_else(|| vec![Fault::new(line, "the row has no key").in_column(name)])?;
        let key = key_of(&key_column)
            .map_err(|reason| vec![Fault::new(line, reason).in_column(&key_column.name)])?;
        let ignored = self.apply_options(&mut record);
        self.check_nulls(record.columns.iter().chain([&key_column]), line)?;
        let mut converted = Converted {
            file: self.place,
            line,
            version: None,
            entry: Vec::new(),
            value: Vec::new(),
            content: 0,
        };
        let mut part = self.place.to_be_bytes().to_vec();
        let of = if is_of_rows {
            let collection =
                target.collections.iter().find(|one| Some(&one.field) == self.input.field.as_ref());
            let [of_entry, of] = collection.map_or([&Structure::Any; 2], |one| [&one.key, &one.value]);
            let entry = record.take(ENTRY).map(|entry| self.converter.column(&entry, line, of_entry));
            let entry = entry.transpose().map_err(|fault| vec![fault])?;
            converted.entry = entry.as_ref().map_or(Ok(Vec::new()), |entry| encode(entry, line))?;
            match entry {
                Some(Tree::Unsigned(number)) => part.extend([0].into_iter().chain(number.to_be_bytes())),
                _ => part.extend(&converted.entry),
            }
            of
        } else {
            if !matches!(self.plan.action, Action::Call { .. }) {
                converted.version = self.version(&mut record)?.filter(|version| *version != target.version);
            }
            // Only the type of an earlier version knows its fields.
            if converted.version.is_some() { &Structure::Any } else { &target.structure }
        };
        self.name_fields(&mut record, key_column, of);
        self.check_header(&record, of)?;
        let value = self.converter.record(&record, of)?;
        converted.value = encode(&value, line)?;
        if self.plan.action != Action::Insert {
            // A column such as the number of a payment tells two calls with equal arguments apart.
            let ignored =
                if self.plan.action == Action::Replace { Vec::new() } else { canonical::texts(&ignored) };
            converted.content = hash(&(&canonical::value(value, of).encode()[..], ignored));
        }
        Ok(Entry {
            key,
            part,
            value: postcard::to_allocvec(&converted).expect("it has only numbers and bytes"),
        })
    }

    /// Returns the ignored columns.
    fn apply_options(&self, record: &mut Record) -> Vec<Column> {
        let is_ignored =
            |column: &mut Column| self.reading.ignore.iter().any(|name| is_same_name(name, &column.name));
        let ignored = record.columns.extract_if(.., is_ignored).collect();
        for column in &mut record.columns {
            if let Some((_, field)) =
                self.reading.rename.iter().find(|(name, _)| is_same_name(name, &column.name))
            {
                column.name = field.as_str().into();
            }
        }
        ignored
    }

    /// Only `--null` can say whether the usual spellings of null are texts.
    fn check_nulls<'a>(
        &self,
        columns: impl Iterator<Item = &'a Column>,
        line: u64,
    ) -> Result<(), Vec<Fault>> {
        if self.reading.null.is_some() {
            return Ok(());
        }
        let fault = |column: &Column| match &column.cell {
            Cell::Csv(text, false) if matches!(text.trim(), "NULL" | r"\N") => {
                let reason =
                    format!("`{text}` may be null or a text: give --null '{text}', or --null '' for a text");
                Some(Fault::new(line, reason).in_column(&column.name))
            }
            _ => None,
        };
        let faults = Vec::from_iter(columns.filter_map(fault));
        if faults.is_empty() { Ok(()) } else { Err(faults) }
    }

    fn version(&mut self, record: &mut Record) -> Result<Option<u32>, Vec<Fault>> {
        let Some(at) = record.columns.iter().position(|column| *column.name == *VERSION) else {
            return Ok(None);
        };
        // The table may have the columns of other versions.
        self.header_line = None;
        let of = Structure::Option(Structure::Integer { min: 0, max: u32::MAX.into() }.into());
        match self
            .converter
            .column(&record.columns.remove(at), record.line, &of)
            .map_err(|fault| vec![fault])?
        {
            Tree::Unsigned(version) => Ok(version.try_into().ok()),
            _ => Ok(None),
        }
    }

    /// Gives the fields that an export has renamed their names again. The key is also a field, if the type has one of its name.
    fn name_fields(&self, record: &mut Record, key: Column, of: &Structure) {
        for column in &mut record.columns {
            let bare = column.name.trim_start_matches('_');
            if bare.len() < column.name.len()
                && (bare == KEY || (bare == ENTRY && self.input.field.is_some()))
            {
                column.name = column.name[1..].into();
            }
        }
        if matches!(of, Structure::Struct(fields) if member(fields, &key.name).is_some())
            && !record.columns.iter().any(|column| is_same_name(&column.name, &key.name))
        {
            record.columns.push(key);
        }
    }

    fn check_header(&mut self, record: &Record, of: &Structure) -> Result<(), Vec<Fault>> {
        let (Some(line), Structure::Struct(fields)) = (self.header_line, of) else { return Ok(()) };
        let unknown = record.columns.iter().filter(|column| member(fields, &column.name).is_none());
        let fault = |column: &Column| {
            let reason = format!("there is no such field, only {}: give --rename or --ignore", names(fields));
            Fault::new(line, reason).in_column(&column.name)
        };
        let faults = Vec::from_iter(unknown.filter(|column| *column.name != *VALUE).map(fault));
        if !faults.is_empty() {
            return Err(faults);
        }
        self.header_line = None;
        Ok(())
    }
}

fn key_of(column: &Column) -> Result<String, String> {
    match &column.cell {
        Cell::Json(json) if json.parse::<i128>().is_err() => {
            Err("a key is a text or a whole number".to_owned())
        }
        Cell::Csv(text, false) if text.trim() != text => {
            Err("the key begins or ends with a space: remove it, or put the key in quotes".to_owned())
        }
        Cell::Csv(text, false) if TOTALS.contains(&text.trim_end_matches(':')) => {
            Err("this looks like a spreadsheet's row of totals: remove it, or put the key in quotes"
                .to_owned())
        }
        cell if cell.is_rounded() => Err(format!("`{}` {ROUNDED}", cell.text())),
        cell => match cell.text().len() {
            1..=KEY_BYTES_MAX => Ok(cell.text().to_owned()),
            bytes => Err(format!("the key has {bytes} bytes: expected 1 to {KEY_BYTES_MAX}")),
        },
    }
}

fn encode(value: &Tree, line: u64) -> Result<Vec<u8>, Vec<Fault>> {
    let reason = match stored::encode(value) {
        Ok(cbor) if cbor.len() <= ImportRow::BYTES_MAX => return Ok(cbor.into()),
        Ok(cbor) => {
            format!("it has {} bytes, and the limit is about {}", cbor.len(), ImportRow::BYTES_MAX / 2)
        }
        Err(reason) => reason,
    };
    Err(vec![Fault::new(line, reason)])
}

/// As spreadsheets label such a row. A key in lower case is likelier to be real.
const TOTALS: [&str; 6] = ["Total", "TOTAL", "Totals", "Subtotal", "Grand Total", "Sum"];
const KEY_BYTES_MAX: usize = 255;
const PROGRESS_ROWS: u64 = 4_096;
