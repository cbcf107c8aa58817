//! Turns one record of a file into a key and the draft of its value.

use std::cell::RefCell;

use ::values::signature::Structure;
use ::values::stored::Tree;

use super::files::{InputFile, Reading};
use crate::commands::durable::types::Reader;
use crate::datafiles::convert::{Converter, member, names};
use crate::datafiles::draft::Draft;
use crate::datafiles::records::{self, Cell, Column, ROUNDED, Record};
use crate::datafiles::shape::Shape;
use crate::datafiles::{ENTRY, Fault, OTHER, VALUE, VERSION, is_reserved, is_same_name};

/// The type of a file's rows.
pub(super) struct RowType {
    pub(super) shape: Shape,
    /// `None` for a collection that no state has.
    pub(super) reader: Option<Reader>,
    pub(super) role: Role,
}

pub(super) enum Role {
    State(Versions),
    /// With the type of its keys.
    Element(Structure),
    Call,
}

pub(super) struct Versions {
    pub(super) current: u32,
    /// A row does not have the current one unless it says so.
    pub(super) are_needed: bool,
    pub(super) older: Vec<(u32, Shape)>,
}

pub(super) struct Row<'a> {
    pub(super) line: u64,
    pub(super) key: String,
    /// `None` is the current one.
    pub(super) version: Option<u32>,
    pub(super) entry: Option<Tree>,
    pub(super) shape: &'a Shape,
    pub(super) ignored: Vec<Column>,
}

pub(super) enum Rejected {
    Row(Vec<Fault>),
    /// Every other row would have these faults too.
    File(Vec<Fault>),
}

impl From<Fault> for Rejected {
    fn from(fault: Fault) -> Self {
        Self::Row(vec![fault])
    }
}

/// Reads the records of one file.
pub(super) struct RowReader<'a> {
    pub(super) input: &'a InputFile,
    pub(super) reading: &'a Reading,
    pub(super) of: &'a RowType,
    pub(super) converter: RefCell<Converter>,
    /// Until the header of CSV has been checked.
    pub(super) header_line: Option<u64>,
}

impl<'a> RowReader<'a> {
    pub(super) fn read(&mut self, mut record: Record) -> Result<(Row<'a>, Draft), Rejected> {
        let (line, (name, option)) = (record.line, self.reading.key_column(self.input));
        let no_key =
            || Fault::new(line, format!("the row has no key: name its column with {option}")).in_column(name);
        let key_column = record.take(name).ok_or_else(no_key)?;
        let ignored = self.apply_options(&mut record);
        check_nulls(record.columns.iter().chain([&key_column]), line)?;
        let key =
            key_of(&key_column).map_err(|reason| Fault::new(line, reason).in_column(&key_column.name))?;
        let mut row = Row { line, key, version: None, entry: None, shape: &self.of.shape, ignored };
        match &self.of.role {
            Role::State(versions) => self.choose_version(&mut record, versions, &mut row)?,
            Role::Element(of) => {
                let entry = record.take(ENTRY).map(|entry| self.converter.get_mut().entry(&entry, line, of));
                row.entry = entry.transpose()?;
            }
            Role::Call => {}
        }
        self.name_fields(&mut record, key_column, row.shape)?;
        self.check_header(&record, row.shape)?;
        let draft = self.converter.get_mut().record(&record, row.shape).map_err(Rejected::Row)?;
        Ok((row, draft))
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

    fn choose_version(
        &mut self,
        record: &mut Record,
        versions: &'a Versions,
        row: &mut Row<'a>,
    ) -> Result<(), Rejected> {
        let Versions { current, are_needed, older } = versions;
        let mut version = self.reading.state_version;
        if let Some(column) = take_exactly(record, VERSION) {
            // The table may have the columns of other versions.
            self.header_line = None;
            let of = Structure::Option(Structure::Integer { min: 0, max: u32::MAX.into() }.into());
            if let Tree::Unsigned(number) = self.converter.get_mut().entry(&column, record.line, &of)? {
                version = number.try_into().ok();
            }
        }
        let fault = |reason| Fault::new(record.line, reason).in_column(VERSION);
        match version {
            None if *are_needed => {
                let reason = format!(
                    "the row does not say which version of the type it has: give `--state-version {current}` for the current one, or `--state-version 1` for an export of version 1"
                );
                Err(Rejected::File(vec![fault(reason)]))
            }
            Some(version) if version != *current => {
                let unknown =
                    || fault(format!("the type has version {current}, and no upgrade from {version}"));
                let (_, shape) = older.iter().find(|(known, _)| *known == version).ok_or_else(unknown)?;
                (row.version, row.shape) = (Some(version), shape);
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// Gives the fields that an export has renamed or gathered their names again. The key is also a field, if the type has one of its name.
    fn name_fields(&self, record: &mut Record, key: Column, shape: &Shape) -> Result<(), Fault> {
        if let Some(other) = take_exactly(record, OTHER).filter(|other| !other.cell.is_null()) {
            let columns = records::columns(other.cell.text());
            record
                .columns
                .extend(columns.map_err(|reason| Fault::new(record.line, reason).in_column(OTHER))?);
        }
        for column in &mut record.columns {
            if column.name.starts_with('_') && is_reserved(&column.name, self.input.field.is_some()) {
                column.name = column.name[1..].into();
            }
        }
        if member(shape.fields(), &key.name).is_some()
            && !record.columns.iter().any(|column| is_same_name(&column.name, &key.name))
        {
            record.columns.push(key);
        }
        Ok(())
    }

    fn check_header(&mut self, record: &Record, shape: &Shape) -> Result<(), Rejected> {
        let (Some(line), Structure::Struct(fields)) = (self.header_line, &shape.structure) else {
            return Ok(());
        };
        let unknown = record.columns.iter().filter(|column| member(fields, &column.name).is_none());
        let fault = |column: &Column| {
            let reason = format!("there is no such field, only {}: give --rename or --ignore", names(fields));
            Fault::new(line, reason).in_column(&column.name)
        };
        let faults = Vec::from_iter(unknown.filter(|column| *column.name != *VALUE).map(fault));
        if !faults.is_empty() {
            return Err(Rejected::File(faults));
        }
        self.header_line = None;
        Ok(())
    }
}

fn take_exactly(record: &mut Record, name: &str) -> Option<Column> {
    Some(record.columns.remove(record.columns.iter().position(|column| *column.name == *name)?))
}

fn check_nulls<'a>(columns: impl Iterator<Item = &'a Column>, line: u64) -> Result<(), Rejected> {
    let fault = |column: &Column| {
        let Cell::Doubtful(text) = &column.cell else { return None };
        let reason =
            format!("`{text}` may be null or a text: give `--null '{text}'` or `--not-null '{text}'`");
        Some(Fault::new(line, reason).in_column(&column.name))
    };
    let faults = Vec::from_iter(columns.filter_map(fault));
    if faults.is_empty() { Ok(()) } else { Err(Rejected::Row(faults)) }
}

pub(super) fn key_of(column: &Column) -> Result<String, String> {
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

/// As spreadsheets label such a row. A key in lower case is likelier to be real.
const TOTALS: [&str; 6] = ["Total", "TOTAL", "Totals", "Subtotal", "Grand Total", "Sum"];
const KEY_BYTES_MAX: usize = 255;
