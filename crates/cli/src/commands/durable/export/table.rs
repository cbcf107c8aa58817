//! The lines of one table. They wait in a temporary file, so a failure writes nothing.

use std::fs::File;
use std::io::{self, BufWriter, Seek, Write};
use std::rc::Rc;

use anyhow::{Result, ensure};
use clap::ValueEnum;
use clusterluck::workflow::KIND_PREFIX;
use serde::de::IgnoredAny;

use super::layout::{Layout, object};
use super::typing::Typed;
use super::walk::{Content, RUN_COLUMNS, Row};
use crate::commands::durable::types::is_register;
use crate::datafiles::columns::{Exported, of_untyped_time};
use crate::datafiles::spill::explained;
use crate::datafiles::{COLUMNS_MAX, ENTRY, KEY, VERSION, csv, formulas};

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum FileFormat {
    /// One JSON object on each line
    Jsonl,
    /// With a header, as PostgreSQL's COPY reads it
    Csv,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Style {
    pub(super) format: FileFormat,
    pub(super) formulas: Formulas,
}

/// What CSV does with a text that a spreadsheet would compute.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Formulas {
    Rejected,
    Verbatim,
    Guarded,
}

pub(super) struct Table<'a> {
    /// `None` for runs.
    layout: Option<Layout<'a>>,
    style: Style,
    is_of_rows: bool,
    has_versions: bool,
    /// By a column of the layout, what its cells have been. `None` if its type tells JSON from texts.
    seen: Vec<Option<Seen>>,
    lines: BufWriter<File>,
    pub(super) rows: u64,
}

#[derive(Default, Clone, Copy)]
struct Seen {
    list_or_object: bool,
    json: bool,
    text_like_json: bool,
}

impl<'a> Table<'a> {
    /// `found` are the columns that its rows have. Only a table without a type uses them.
    pub(super) fn new(
        name: &str,
        typed: Option<Rc<Typed<'a>>>,
        found: Vec<String>,
        style: Style,
    ) -> Result<Self> {
        let (is_of_runs, is_of_rows) = (name.starts_with(KIND_PREFIX), name.contains('/'));
        let has_versions =
            !is_of_runs && !is_of_rows && typed.as_ref().is_none_or(|typed| typed.has_versions);
        let found = (!is_register(name)).then_some(found);
        let layout = (!is_of_runs).then(|| Layout::new(typed, found, is_of_rows));
        let columns = layout.as_ref().map_or(0, |layout| layout.header().len());
        ensure!(
            columns + 2 <= COLUMNS_MAX || style.format != FileFormat::Csv,
            "`{name}` has more than {COLUMNS_MAX} columns: export JSON Lines"
        );
        let seen =
            layout.iter().flat_map(|layout| (0..columns).map(|at| layout.is_untyped(at).then(Seen::default)));
        let (seen, lines) = (seen.collect(), BufWriter::new(tempfile::tempfile().map_err(explained)?));
        Ok(Self { layout, style, is_of_rows, has_versions, seen, lines, rows: 0 })
    }

    /// Returns whether its line of CSV has a NUL.
    pub(super) fn add(&mut self, row: Row<'_>) -> Result<bool> {
        let (mut line, has_nul) = match self.style.format {
            FileFormat::Jsonl => (self.json_line(row)?, false),
            FileFormat::Csv => self.csv_line(row)?,
        };
        line.push('\n');
        self.lines.write_all(line.as_bytes()).map_err(explained)?;
        self.rows += 1;
        Ok(has_nul)
    }

    /// Its header, and its other lines.
    pub(super) fn finish(self) -> Result<(String, File)> {
        let mut header = String::new();
        if self.style.format == FileFormat::Csv {
            header.extend((self.style.formulas == Formulas::Guarded).then_some('\u{feff}'));
            for (at, name) in self.header().iter().enumerate() {
                self.check_formula(name, name)?;
                header.extend((at > 0).then_some(','));
                csv::write_name(name, self.style.formulas == Formulas::Guarded, &mut header);
            }
            header.push('\n');
        }
        let mut lines = self.lines.into_inner().map_err(io::IntoInnerError::into_error).map_err(explained)?;
        lines.rewind()?;
        Ok((header, lines))
    }

    fn header(&self) -> Vec<String> {
        let own = self.layout.as_ref().map_or_else(|| RUN_COLUMNS.map(str::to_owned).into(), Layout::header);
        let first = [KEY].into_iter().chain(self.is_of_rows.then_some(ENTRY)).map(str::to_owned);
        first.chain(own).chain(self.has_versions.then(|| VERSION.to_owned())).collect()
    }

    fn json_line(&mut self, Row { key, content }: Row<'_>) -> Result<String> {
        let mut entries = vec![(KEY.to_owned(), Exported::Text(key.to_owned()))];
        match (content, &mut self.layout) {
            (Content::Run(columns), _) => {
                entries.extend(RUN_COLUMNS.map(str::to_owned).into_iter().zip(columns));
            }
            (Content::State(value, version), Some(layout)) => {
                layout.entries(key, value, &mut entries)?;
                entries.extend(
                    self.has_versions.then(|| (VERSION.to_owned(), Exported::Json(version.to_string()))),
                );
            }
            (Content::Element(value, entry), Some(layout)) => {
                entries.push((ENTRY.to_owned(), entry));
                layout.entries(key, value, &mut entries)?;
            }
            (_, None) => unreachable!("a workflow has only runs"),
        }
        Ok(object(&entries))
    }

    fn csv_line(&mut self, Row { key, content }: Row<'_>) -> Result<(String, bool)> {
        let mut cells = Vec::with_capacity(self.seen.len() + 2);
        cells.push(Exported::Text(key.to_owned()));
        match (content, &mut self.layout) {
            (Content::Run(columns), _) => cells.extend(columns),
            (Content::State(value, version), Some(layout)) => {
                layout.cells(key, value, &mut cells)?;
                cells.extend(self.has_versions.then(|| Exported::Json(version.to_string())));
            }
            (Content::Element(value, entry), Some(layout)) => {
                cells.push(entry);
                layout.cells(key, value, &mut cells)?;
            }
            (_, None) => unreachable!("a workflow has only runs"),
        }
        let (mut line, mut has_nul) = (String::with_capacity(LINE_BYTES), false);
        for (at, cell) in cells.iter().enumerate() {
            if let Some(text) = csv::quoted_text(cell) {
                if self.style.formulas == Formulas::Rejected && formulas::has_formula(text) {
                    self.check_formula(&self.header()[at], text)?;
                }
                has_nul |=
                    text.contains('\0') || (matches!(cell, Exported::Json(_)) && text.contains(r"\u0000"));
            }
            let own = at.checked_sub(1 + usize::from(self.is_of_rows));
            if let Some(Some(seen)) = own.and_then(|own| self.seen.get_mut(own)) {
                ensure!(
                    seen.add(cell),
                    "CSV cannot tell the JSON in the column `{}` from its texts: export JSON Lines",
                    self.header()[at]
                );
            }
            line.extend((at > 0).then_some(','));
            csv::write_cell(cell, self.style.formulas == Formulas::Guarded, &mut line);
        }
        Ok((line, has_nul))
    }

    fn check_formula(&self, column: &str, text: &str) -> Result<()> {
        ensure!(
            self.style.formulas != Formulas::Rejected || !formulas::has_formula(text),
            "a spreadsheet would compute a text in the column `{column}`: give --verbatim for a database or a program, or --spreadsheet to put an apostrophe before it"
        );
        Ok(())
    }
}

impl Seen {
    /// Returns whether an import can read all cells so far. Quotes tell a text from a number, and `--json-column` or `--text-column`
    /// tells it from a list. Those options hold for the whole column.
    fn add(&mut self, cell: &Exported) -> bool {
        match cell {
            Exported::Json(_) => self.json = true,
            Exported::Text(text) if of_untyped_time(text).is_some() => {
                (self.json, self.list_or_object) = (true, true);
            }
            Exported::Text(text) if serde_json::from_str::<IgnoredAny>(text).is_ok() => {
                self.text_like_json = true;
            }
            Exported::Null | Exported::Text(_) => return true,
        }
        self.list_or_object |= csv::quoted_text(cell).is_some_and(|text| text.starts_with(['[', '{']));
        !(self.list_or_object && self.json && self.text_like_json)
    }
}

/// Most lines need no more.
const LINE_BYTES: usize = 128;
