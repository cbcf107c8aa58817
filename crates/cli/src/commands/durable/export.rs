//! `durable export`. It reads a backup of some kinds, sorts that on disk, and writes it as tables.

mod layout;
mod names;
mod table;
mod tables;
mod typing;
mod walk;
mod writing;

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, BufReader, Seek};
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, ensure};
use clap::Args;
use clusterluck::control::ExportKinds;
use clusterluck::durable::Archive;
use clusterluck::durable::seams::export::{self, Archived, BackupReader, Piece, Selection};
use tokio::task::spawn_blocking;

use self::names::Names;
use self::table::{FileFormat, Formulas, Style};
use self::writing::Destination;
use super::types::{Types, with_types};
use super::{PATIENCE, archive, documents};
use crate::args::Options;
use crate::client::{Session, without_effect};
use crate::clock::{shown_time, typed_ms};
use crate::datafiles::spill::{Entry, Spill};
use crate::output::{self, Answer, Format};
use crate::progress_bar::ProgressBar;
use crate::render::text::{counted, printable};
use crate::values::{Location, Trimmed};

#[derive(Debug, Args)]
pub(super) struct Export {
    /// A kind for its states, KIND/FIELD for the rows of a collection, register:NAME, or workflow:KIND for runs
    #[arg(required = true, value_name = "NAME")]
    names: Vec<String>,
    /// The file to write; for several tables, a new folder [default: standard output]
    #[arg(long, value_name = "PATH")]
    to: Option<PathBuf>,
    /// The format of the files [default: csv for a file that ends with .csv, otherwise jsonl]
    #[arg(long)]
    format: Option<FileFormat>,
    /// Export all collections of the kinds too, into a folder that `import` reads
    #[arg(long, requires = "to")]
    with_rows: bool,
    /// Only the keys that begin with this
    #[arg(long, default_value = "", hide_default_value = true)]
    prefix: String,
    /// CSV for a database or a program: write a text as it is, even if a spreadsheet would compute it
    #[arg(long)]
    verbatim: bool,
    /// CSV for a spreadsheet: put an apostrophe before such a text, and begin with a byte-order mark
    #[arg(long, conflicts_with = "verbatim")]
    spreadsheet: bool,
    /// Export the values as they are stored, without their types, as from a backup
    #[arg(long)]
    as_stored: bool,
    /// Read this backup; it needs no node
    #[arg(long, value_name = "FILE", conflicts_with = "archive")]
    backup: Option<PathBuf>,
    /// Read this archive, a folder or s3://bucket/prefix; it needs no node
    #[arg(long, value_name = "LOCATION", value_parser = Trimmed(Location))]
    archive: Option<Archive>,
    /// The archive's point: a time such as 2026-01-31T09:00:00Z, or an age such as 10m [default: the latest]
    #[arg(long, value_name = "TIME", value_parser = typed_ms, requires = "archive")]
    at: Option<u64>,
}

impl Export {
    pub(super) async fn run(self, options: &Options, format: Format) -> Result<Answer> {
        let exported = self.export(options, format).await;
        // A reader that has closed the output is no failure.
        exported.map_err(|error| {
            if output::is_output_closed(&error) { error } else { error.context("nothing was exported") }
        })
    }

    async fn export(self, options: &Options, format: Format) -> Result<Answer> {
        let mut names = Names::parse(&self.names, self.with_rows)?;
        names.are_unchecked = self.backup.is_some() || self.archive.is_some();
        let is_folder = self.with_rows || self.names.len() > 1;
        ensure!(!is_folder || self.to.is_some(), "several tables need a folder: give --to");
        let is_csv =
            self.to.as_deref().and_then(Path::extension).is_some_and(|end| end.eq_ignore_ascii_case("csv"));
        let unless_said = if is_csv { FileFormat::Csv } else { FileFormat::Jsonl };
        let formulas = match (self.verbatim, self.spreadsheet) {
            (true, _) => Formulas::Verbatim,
            (_, true) => Formulas::Guarded,
            _ => Formulas::Rejected,
        };
        let style = Style { format: self.format.unwrap_or(unless_said), formulas };
        ensure!(
            !self.spreadsheet || style.format == FileFormat::Csv,
            "--spreadsheet needs CSV: give --format csv"
        );
        let destination = Destination::prepare(self.to.as_deref(), is_folder)?;
        let selection = names.selection(&self.prefix);
        let write = move |spill: Spill, types: Option<&Types>| {
            destination
                .write(tables::fill(&mut spill.finish()?, (&names, types), style, format)?, style.format)
        };
        let (files, time) = match (self.backup, &self.archive) {
            (Some(path), _) => {
                (spawn_blocking(move || write(read_file(&path, &selection, format)?, None)).await??, None)
            }
            (_, Some(archive)) => {
                let time = self.at.map(|time_ms| UNIX_EPOCH + Duration::from_millis(time_ms));
                let (spill, time) = read_archive(archive, time, &selection, format).await?;
                (spawn_blocking(move || write(spill, None)).await??, Some(shown_time(time)))
            }
            (None, None) => {
                let (session, has_types) = (Session::open(options, format).await?, !self.as_stored);
                let exporting = async {
                    let spill = read_store(&session, selection).await?;
                    with_types(&session, move |types| write(spill, has_types.then_some(types))).await
                };
                let files = exporting.await.map_err(without_effect);
                session.close().await;
                (files?, None)
            }
        };
        if self.to.is_none() {
            return Ok(Answer::printed());
        }
        let line = |file: &documents::ExportedFile| {
            format!(
                "wrote {} of `{}` to {}\n",
                counted(file.rows, "row"),
                printable(&file.name),
                printable(&file.path)
            )
        };
        let text: String =
            files.iter().map(line).chain(time.iter().map(|time| format!("as of {time}\n"))).collect();
        Ok(Answer::new(documents::Exported { files, time }, text))
    }
}

async fn read_store(session: &Session, selection: Selection) -> Result<Spill> {
    let Selection { kinds, with_rows, prefix } = selection.clone();
    let mut command = ExportKinds { kinds, with_rows, prefix, cursor: None };
    let mut part = session.ask_on_within(None, &command, PATIENCE).await?;
    let reader = BackupReader::begin(VecDeque::from(std::mem::take(&mut part.bytes)))?;
    let (mut reading, mut bar) = ((reader, Spill::default(), selection), ProgressBar::new(session.format));
    loop {
        bar.show(part.keys, part.keys_total, || format!("read {}", counted(part.keys + part.rows, "row")));
        command.cursor = part.cursor;
        // The node reads its next part meanwhile.
        let sorting = spawn_blocking(move || {
            let (reader, spill, selection) = &mut reading;
            push(spill, reader.pieces(selection)?)?;
            anyhow::Ok(reading)
        });
        part = session.ask_on_within(None, &command, PATIENCE).await?;
        reading = sorting.await??;
        if reading.0.is_complete() {
            return Ok(reading.1);
        }
        ensure!(part.cursor.is_some(), "the node has ended the export early");
        reading.0.input().extend(std::mem::take(&mut part.bytes));
    }
}

fn read_file(path: &Path, selection: &Selection, format: Format) -> Result<Spill> {
    let file = File::open(path).with_context(|| format!("cannot open {}", path.display()))?;
    let (bytes, mut reader) = (file.metadata()?.len(), BackupReader::begin(BufReader::new(file))?);
    let (mut spill, mut bar) = (Spill::default(), ProgressBar::new(format));
    while !reader.is_complete() {
        push(&mut spill, reader.pieces(selection)?)?;
        bar.show(reader.input().stream_position().unwrap_or(0), bytes, || "reading the backup".to_owned());
    }
    Ok(spill)
}

async fn read_archive(
    archive: &Archive,
    time: Option<SystemTime>,
    selection: &Selection,
    format: Format,
) -> Result<(Spill, SystemTime)> {
    let history = archive::with_warnings(archive).history().await?;
    let (mut spill, mut pushed, mut show) = (Spill::default(), Ok(()), archive::progress(format));
    let mut read = |archived| {
        match archived {
            Archived::Restart => spill = Spill::default(),
            Archived::Pieces(pieces, transfer) => {
                pushed = push(&mut spill, pieces);
                show(transfer);
            }
        }
        if pushed.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    };
    let time = export::read_archive(&history, time, selection, &mut read).await?;
    pushed?;
    Ok((spill, time))
}

fn push(spill: &mut Spill, pieces: Vec<Piece>) -> io::Result<()> {
    pieces.into_iter().try_for_each(|Piece { key, suffix, value }| {
        spill.push(Entry { key: key.as_str().to_owned(), part: suffix.to_vec(), value: value.to_vec() })
    })
}
