//! Where the tables of an export go. A file or a folder appears whole or not at all.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufRead, BufReader, IsTerminal, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};

use super::table::{FileFormat, Table};
use crate::commands::durable::documents::ExportedFile;
use crate::commands::durable::types::{file_stem, shown_name};
use crate::output_file::{OutputFile, OutputFolder};
use crate::render::text::printable;

pub(super) enum Destination {
    Output,
    File(PathBuf, OutputFile),
    Folder(PathBuf),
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

    /// Only a folder takes several tables.
    pub(super) fn write(
        self,
        mut tables: BTreeMap<String, Table<'_>>,
        format: FileFormat,
    ) -> Result<Vec<ExportedFile>> {
        let mut only = || tables.pop_first().context("there is no table");
        match self {
            Self::Output => print(only()?.1).map(|()| Vec::new()),
            Self::File(path, file) => Ok(vec![save(only()?, file, &path)?]),
            Self::Folder(path) => {
                let (folder, mut files) = (OutputFolder::new(&path)?, Vec::new());
                for table in tables {
                    let name = file_name(&table.0, format)?;
                    files.push(save(table, OutputFile::new(&folder.path().join(&name))?, &path.join(name))?);
                }
                folder.finish()?;
                Ok(files)
            }
        }
    }
}

fn save((name, table): (String, Table<'_>), file: OutputFile, path: &Path) -> Result<ExportedFile> {
    let rows = table.rows;
    copy(table.finish()?, &mut file.as_file())?;
    file.finish()?;
    Ok(ExportedFile { name: shown_name(&name), path: path.display().to_string(), rows })
}

fn print(table: Table<'_>) -> Result<()> {
    let ((header, lines), mut out) = (table.finish()?, io::stdout().lock());
    if !out.is_terminal() {
        return Ok(copy((header, lines), &mut out)?);
    }
    // A stored text must not control the terminal.
    for line in header.as_bytes().lines().chain(BufReader::new(lines).lines()) {
        writeln!(out, "{}", printable(&line?))?;
    }
    Ok(())
}

fn copy((header, mut lines): (String, File), out: &mut impl Write) -> io::Result<()> {
    out.write_all(header.as_bytes())?;
    io::copy(&mut lines, out)?;
    out.flush()
}

/// `customers.orders.csv` for `customers/orders`. The path of a collection may have a key of the user's.
fn file_name(table: &str, format: FileFormat) -> Result<String> {
    let (name, is_unsafe) =
        (file_stem(table), |letter: char| letter.is_control() || matches!(letter, '/' | '\\'));
    ensure!(!name.contains(is_unsafe), "`{table}` cannot name a file: export it alone");
    Ok(name + if format == FileFormat::Csv { ".csv" } else { ".jsonl" })
}
