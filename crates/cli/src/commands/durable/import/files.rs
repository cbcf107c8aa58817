//! The files of an import, and the options that say how they are read.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use jiff::tz::TimeZone;

use crate::datafiles::convert::Declared;
use crate::datafiles::formulas::Guards;
use crate::datafiles::records::{Item, Records};
use crate::datafiles::table::{Apostrophes, Dialect, Header};
use crate::datafiles::times::{Calendar, DateOrder, zone};
use crate::datafiles::{Fault, KEY};

#[derive(Debug, Args)]
#[command(next_help_heading = "Reading the files")]
pub(super) struct Reading {
    /// The column with the keys
    #[arg(long, value_name = "COLUMN", default_value = KEY)]
    key_column: String,
    /// The same in the files of --rows
    #[arg(long, value_name = "COLUMN", default_value = KEY)]
    rows_key_column: String,
    /// The columns of a CSV file without a header, such as key,name; FIELD= precedes those of a file of --rows
    #[arg(long, value_name = "NAMES")]
    columns: Vec<String>,
    /// The line of the header in the first file; the lines above it are skipped
    #[arg(long, value_name = "NUMBER", conflicts_with = "columns", value_parser = clap::value_parser!(u64).range(1..))]
    header_line: Option<u64>,
    /// Give a column to a field with another name
    #[arg(long, value_name = "COLUMN=FIELD", value_parser = pair)]
    pub(super) rename: Vec<(String, String)>,
    /// Leave a column out
    #[arg(long, value_name = "COLUMN")]
    pub(super) ignore: Vec<String>,
    /// The version of the type that the rows have, unless a column $version says
    #[arg(long, value_name = "NUMBER")]
    pub(super) state_version: Option<u32>,
    /// A cell that stands for null unless it is in quotes, such as NULL [default: the empty cell]
    #[arg(long, value_name = "TEXT")]
    null: Vec<String>,
    /// A cell that looks like null, and is a text
    #[arg(long, value_name = "TEXT")]
    not_null: Vec<String>,
    /// A null gives a field that is no Option its default, or else the empty text
    #[arg(long)]
    fill_nulls: bool,
    /// A column that has JSON, although its field takes texts too
    #[arg(long = "json-column", value_name = "COLUMN")]
    json_columns: Vec<String>,
    /// A column that has texts, although its field takes JSON too
    #[arg(long = "text-column", value_name = "COLUMN")]
    text_columns: Vec<String>,
    /// The decimal mark, for numbers such as 1,234
    #[arg(long, value_name = "MARK", value_parser = [".", ","])]
    decimal_mark: Option<String>,
    /// What comes first in dates such as 01/02/2026
    #[arg(long, value_name = "ORDER")]
    date_order: Option<DateOrder>,
    /// The zone of times without an offset, such as UTC or Europe/Berlin
    #[arg(long, value_name = "ZONE", value_parser = zone)]
    time_zone: Option<TimeZone>,
    /// In CSV, an apostrophe before a formula is a part of the text
    #[arg(long)]
    verbatim: bool,
    /// In CSV, remove the apostrophes that an export has put before formulas
    #[arg(long, value_name = "WHICH", num_args = 0..=1, require_equals = true, default_missing_value = "marked", conflicts_with = "verbatim")]
    spreadsheet: Option<Guards>,
}

#[derive(Debug, Clone)]
pub(super) struct InputFile {
    pub(super) path: PathBuf,
    /// The collection whose rows it has.
    pub(super) field: Option<String>,
}

/// A file that has been read up to its first row.
pub(super) struct Opened {
    pub(super) first: Vec<Result<Item, Fault>>,
    pub(super) records: Records,
    /// It shares its position with the reader.
    pub(super) file: Option<File>,
}

impl InputFile {
    pub(super) fn is_piped(&self) -> bool {
        self.path.as_os_str() == "-"
    }
}

impl Reading {
    pub(super) fn key_column(&self, input: &InputFile) -> (&str, &'static str) {
        match input.field {
            Some(_) => (&self.rows_key_column, "--rows-key-column"),
            None => (&self.key_column, "--key-column"),
        }
    }

    pub(super) fn declared(&self) -> Declared {
        Declared {
            calendar: Calendar { order: self.date_order, zone: self.time_zone.clone() },
            decimal_mark: self.decimal_mark.as_ref().and_then(|mark| mark.chars().next()),
            fills_nulls: self.fill_nulls,
            has_nulls: !self.null.is_empty(),
            json: self.json_columns.clone(),
            text: self.text_columns.clone(),
        }
    }

    /// Rejects the options that contradict each other, or that name no file.
    pub(super) fn check(&self, files: &[InputFile]) -> Result<()> {
        if let Some(text) = self.null.iter().find(|text| self.not_null.contains(text)) {
            bail!("--null and --not-null both name `{text}`");
        }
        if let Some(name) = self.json_columns.iter().find(|name| self.text_columns.contains(name)) {
            bail!("--json-column and --text-column both name `{name}`");
        }
        for (field, _) in self.columns.iter().filter_map(|names| names.split_once('=')) {
            let has_file = files.iter().any(|file| file.field.as_deref() == Some(field));
            ensure!(has_file, "--columns: `{field}` has no file");
        }
        Ok(())
    }

    fn dialect(&self, input: &InputFile) -> Dialect {
        let (key_column, key_option) = self.key_column(input);
        let of_file = |names: &String| {
            let (field, names) =
                names.split_once('=').map_or((None, &**names), |(field, names)| (Some(field), names));
            (field == input.field.as_deref())
                .then(|| names.split(',').map(|name| name.trim().to_owned()).collect())
        };
        let header = match (self.columns.iter().rev().find_map(of_file), self.header_line) {
            (Some(names), _) => Header::Given(names),
            (None, Some(line)) if input.field.is_none() => Header::InLine(line),
            (None, _) => Header::Somewhere,
        };
        let apostrophes = match self.spreadsheet {
            Some(guards) => Apostrophes::Guards(guards),
            None if self.verbatim => Apostrophes::Text,
            None => Apostrophes::Unknown,
        };
        let (nulls, not_nulls) = (self.null.clone(), self.not_null.clone());
        Dialect { key_column: key_column.to_owned(), key_option, header, nulls, not_nulls, apostrophes }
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
        let opened = |mut records: Records| {
            let mut first = Vec::new();
            while first.len() < FIRST_LINES_MAX && !matches!(first.last(), Some(Ok(Item::Row(_)))) {
                let Some(item) = records.next() else { break };
                first.push(item);
            }
            Self { first, records, file }
        };
        Ok(Records::open(source, &reading.dialect(input)).map(opened))
    }
}

/// The files that an export has written into a folder. Their names begin with `stem`.
pub(super) fn files_in(folder: &Path, stem: &str) -> Result<Vec<InputFile>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(folder).with_context(|| format!("cannot read {}", folder.display()))? {
        let path = entry?.path();
        let is_table = path.extension().is_some_and(|extension| extension == "csv" || extension == "jsonl");
        match path.file_stem().and_then(|name| name.to_str()?.strip_prefix(stem)).filter(|_| is_table) {
            Some("") => files.push(InputFile { path, field: None }),
            Some(rest) if rest.starts_with('.') => {
                files.push(InputFile { field: Some(rest[1..].to_owned()), path });
            }
            _ => {}
        }
    }
    files.sort_by(|one, other| one.field.cmp(&other.field));
    if let Some([one, other]) = files.windows(2).find(|pair| pair[0].field == pair[1].field) {
        bail!("{} and {} are the same table: remove one", one.path.display(), other.path.display());
    }
    let has_states = files.first().is_some_and(|file| file.field.is_none());
    ensure!(has_states, "{} has neither {stem}.jsonl nor {stem}.csv", folder.display());
    Ok(files)
}

pub(super) fn pair(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').ok_or("expected two names with `=` between them")?;
    Ok((name.to_owned(), value.to_owned()))
}

/// The first row is among them, unless the file has many titles or bad rows.
const FIRST_LINES_MAX: usize = 32;
