//! Writes the tables of an export. A first pass finds their columns and any unreadable value, so a failure writes nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, BufWriter, IsTerminal, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use clap::ValueEnum;
use clusterluck::workflow::KIND_PREFIX;

use super::tables::{Found, Names, RUN_COLUMNS, kind_of};
use crate::commands::durable::documents::ExportedFile;
use crate::datafiles::columns::{Columns, Exported, quoted};
use crate::datafiles::spill::Sorted;
use crate::datafiles::{COLUMNS_MAX, ENTRY, KEY, VERSION, csv};
use crate::output::{self, Format};
use crate::output_file::{OutputFile, OutputFolder};
use crate::progress_bar::ProgressBar;
use crate::render::text::{listed, printable};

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
    pub(super) guards_formulas: bool,
}

pub(super) enum Destination {
    Output,
    File(PathBuf, OutputFile),
    Folder(PathBuf),
}

struct Table {
    /// The position of each. Only CSV needs them.
    columns: BTreeMap<String, usize>,
    has_versions: bool,
    rows: u64,
}

impl Destination {
    /// It fails now, and not after all the work, if the path cannot be written.
    pub(super) fn prepare(path: Option<&Path>, is_folder: bool) -> Result<Self> {
        let Some(path) = path else { return Ok(Self::Output) };
        let prepared = match is_folder {
            true => OutputFolder::new(path).map(|_| Self::Folder(path.to_owned())),
            false => OutputFile::replacing(path).map(|file| Self::File(path.to_owned(), file)),
        };
        prepared.with_context(|| format!("cannot create {}", path.display()))
    }

    pub(super) fn write(
        self,
        sorted: &mut Sorted,
        names: &Names,
        style: Style,
        format: Format,
    ) -> Result<Vec<ExportedFile>> {
        let tables = survey(sorted, names, style, format)?;
        let written = |name: &str, path: &Path| ExportedFile {
            name: name.to_owned(),
            path: path.display().to_string(),
            rows: tables[name].rows,
        };
        let mut write = |outs: Vec<Box<dyn Write + '_>>, bar: ProgressBar| {
            write_tables(sorted, names, &tables, outs, style, bar)
        };
        match self {
            Self::Output if io::stdout().is_terminal() => {
                write(vec![Box::new(Printable(io::stdout()))], ProgressBar::new(Format::Json))
                    .map(|()| Vec::new())
            }
            Self::Output => {
                write(vec![Box::new(io::stdout())], ProgressBar::new(format)).map(|()| Vec::new())
            }
            Self::File(path, file) => {
                write(vec![Box::new(file.as_file())], ProgressBar::new(format))?;
                file.finish()?;
                Ok(tables.keys().map(|name| written(name, &path)).collect())
            }
            Self::Folder(path) => {
                let folder = OutputFolder::new(&path)?;
                let file_names =
                    tables.keys().map(|name| file_name(name, style.format)).collect::<Result<Vec<_>>>()?;
                let files = file_names.iter().map(|name| OutputFile::new(&folder.path().join(name)));
                let files = files.collect::<io::Result<Vec<_>>>()?;
                write(
                    files.iter().map(|file| Box::new(file.as_file()) as _).collect(),
                    ProgressBar::new(format),
                )?;
                files.into_iter().try_for_each(OutputFile::finish)?;
                folder.finish()?;
                Ok(tables
                    .keys()
                    .zip(file_names)
                    .map(|(name, file)| written(name, &path.join(file)))
                    .collect())
            }
        }
    }
}

fn survey(
    sorted: &mut Sorted,
    names: &Names,
    style: Style,
    format: Format,
) -> Result<BTreeMap<String, Table>> {
    let mut tables = BTreeMap::from_iter(names.tables.iter().map(|name| (name.clone(), Table::new(name))));
    let mut collections = BTreeSet::new();
    names.walk(sorted, (&mut ProgressBar::new(format), "checking"), &mut |found| {
        match found {
            Found::Collection(kind, field) => {
                let name = format!("{kind}/{field}");
                if names.has(&name) && !tables.contains_key(&name) {
                    ensure!(
                        tables.len() < TABLES_MAX,
                        "there are more than {TABLES_MAX} tables: name the collections"
                    );
                    tables.insert(name.clone(), Table::new(&name));
                }
                if collections.len() < TABLES_MAX || names.has(&name) {
                    collections.insert(name);
                }
            }
            Found::Row(name, version, row) => {
                tables.get_mut(name).expect("its state came first").add(version, row, style)?;
            }
        }
        Ok(())
    })?;
    for name in names.tables.iter().filter(|name| tables[*name].rows == 0 && !collections.contains(*name)) {
        let others = Vec::from_iter(
            collections.iter().map(String::as_str).filter(|other| kind_of(other) == kind_of(name)),
        );
        if name.contains('/') && !others.is_empty() {
            bail!("no key has the collection `{name}`; there are {}", listed(&others));
        }
        ensure!(!names.are_unchecked, "found no key of `{name}`: check the name, and any --prefix");
        output::warn(&format!("`{name}` has no rows"));
    }
    Ok(tables)
}

/// `outs` are in the order of `tables`.
fn write_tables(
    sorted: &mut Sorted,
    names: &Names,
    tables: &BTreeMap<String, Table>,
    outs: Vec<Box<dyn Write + '_>>,
    style: Style,
    mut bar: ProgressBar,
) -> Result<()> {
    let mut outs =
        BTreeMap::from_iter(tables.keys().map(String::as_str).zip(outs.into_iter().map(BufWriter::new)));
    for (name, out) in outs.iter_mut().filter(|_| style.format == FileFormat::Csv) {
        out.write_all(tables[*name].header(style).as_bytes())?;
    }
    names.walk(sorted, (&mut bar, "writing"), &mut |found| {
        let Found::Row(name, version, mut row) = found else { return Ok(()) };
        let table = &tables[name];
        if let Some(version) = version.filter(|_| table.has_versions) {
            row.push((VERSION.to_owned(), Exported::Json(version.to_string())));
        }
        let line =
            if style.format == FileFormat::Csv { table.csv_line(&row, style) } else { json_line(&row) };
        Ok(outs.get_mut(name).expect("each table has an output").write_all(line.as_bytes())?)
    })?;
    Ok(outs.values_mut().try_for_each(Write::flush)?)
}

impl Table {
    fn new(name: &str) -> Self {
        let others = match name {
            _ if name.starts_with(KIND_PREFIX) => &RUN_COLUMNS[..],
            _ if name.contains('/') => &[ENTRY],
            _ => &[],
        };
        let columns = [KEY].iter().chain(others).map(|name| (*name).to_owned()).zip(0..).collect();
        Self { columns, has_versions: false, rows: 0 }
    }

    fn add(&mut self, version: Option<u128>, row: Columns, style: Style) -> Result<()> {
        self.rows += 1;
        self.has_versions |= version.is_some_and(|version| version != 1);
        let names =
            row.into_iter().map(|(name, _)| name).chain(self.has_versions.then(|| VERSION.to_owned()));
        for name in names.filter(|_| style.format == FileFormat::Csv) {
            let next = self.columns.len();
            self.columns.entry(name).or_insert(next);
        }
        ensure!(
            self.columns.len() <= COLUMNS_MAX,
            "its table has more than {COLUMNS_MAX} columns: export JSON Lines"
        );
        Ok(())
    }

    fn header(&self, style: Style) -> String {
        let mut names = Vec::from_iter(&self.columns);
        names.sort_by_key(|(_, position)| **position);
        joined(names, |(name, _), line| csv::write_name(name, style.guards_formulas, line)) + "\n"
    }

    fn csv_line(&self, row: &Columns, style: Style) -> String {
        let mut cells = vec![&Exported::Null; self.columns.len()];
        for (name, content) in row {
            cells[self.columns[name]] = content;
        }
        joined(cells, |content, line| csv::write_cell(content, style.guards_formulas, line)) + "\n"
    }
}

fn json_line(row: &Columns) -> String {
    let fields = joined(row, |(name, content), line| {
        line.push_str(&quoted(name));
        line.push(':');
        content.write_json(line);
    });
    format!("{{{fields}}}\n")
}

fn joined<T>(items: impl IntoIterator<Item = T>, write: impl Fn(T, &mut String)) -> String {
    let mut line = String::new();
    for (at, item) in items.into_iter().enumerate() {
        if at > 0 {
            line.push(',');
        }
        write(item, &mut line);
    }
    line
}

/// `customers.orders.csv` for `customers/orders`. The path of a collection may have a key of the user's.
fn file_name(table: &str, format: FileFormat) -> Result<String> {
    let name = table.replacen('/', ".", 1).replacen(
        KIND_PREFIX,
        "workflow-",
        usize::from(table.starts_with(KIND_PREFIX)),
    );
    let is_unsafe = |letter: char| letter.is_control() || matches!(letter, '/' | '\\');
    ensure!(!name.contains(is_unsafe), "`{table}` cannot name a file: export it alone");
    Ok(name + if format == FileFormat::Csv { ".csv" } else { ".jsonl" })
}

/// A stored text must not control the terminal. Each write is whole lines.
struct Printable<W>(W);

impl<W: Write> Write for Printable<W> {
    fn write(&mut self, lines: &[u8]) -> io::Result<usize> {
        for line in String::from_utf8_lossy(lines).lines() {
            writeln!(self.0, "{}", printable(line))?;
        }
        Ok(lines.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

/// Each is an open file.
const TABLES_MAX: usize = 200;
