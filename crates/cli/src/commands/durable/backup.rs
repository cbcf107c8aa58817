//! `durable backup` and `durable restore`.

use std::fs::File;
use std::io::{BufReader, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context, Result};
use clap::{ArgGroup, Args};
use clusterluck::control;
use clusterluck::durable::{self, Archive, Settings};
use clusterluck::netkernel::{NodeId, host};

use super::documents::Contents;
use super::{PATIENCE, archive};
use crate::client::Session;
use crate::clock::typed_ms;
use crate::output::{Answer, Format, Progress};
use crate::output_file::OutputFile;
use crate::render::text::{count, counted};
use crate::values::{Location, Trimmed};

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("source").required(true).args(["file", "archive"]))]
pub(super) struct Restore {
    /// The backup
    file: Option<PathBuf>,
    /// The archive: a folder, or s3://bucket/prefix
    #[arg(long, value_name = "LOCATION", value_parser = Trimmed(Location))]
    archive: Option<Archive>,
    /// The archive's point: a time such as 2026-01-31T09:00:00Z, or an age such as 10m [default: the latest]
    #[arg(long, value_name = "TIME", value_parser = typed_ms, conflicts_with = "file")]
    at: Option<u64>,
    /// The id of the node that starts with this data directory
    #[arg(long, value_name = "ID")]
    node: NodeId,
    /// Its data directory, which must have no durable store
    #[arg(long, value_name = "FOLDER")]
    data_dir: PathBuf,
    /// The number of shards for a backup: a power of two from 1 to 256
    #[arg(long, default_value_t = 16, conflicts_with = "archive")]
    shards: u16,
    /// The replication factor: 1, 3 or 5 [default: that of the old store]
    #[arg(long)]
    copies: Option<u8>,
}

pub(super) async fn back_up(session: &Session, path: &Path, format: Format) -> Result<Answer> {
    let file = OutputFile::new(path).with_context(|| format!("cannot create {}", path.display()))?;
    let written = write_backup(session, file, format).await;
    written.with_context(|| format!("no backup was written to {}", path.display()))
}

async fn write_backup(session: &Session, mut file: OutputFile, format: Format) -> Result<Answer> {
    let (mut cursor, mut progress, mut tenths) = (None, Progress::new(format), 0);
    loop {
        let mut part = session.ask_on_within(None, &control::BackUpStore { cursor }, PATIENCE).await?;
        let bytes = std::mem::take(&mut part.bytes);
        file = host::blocking(move || file.as_file().write_all(&bytes).map(|()| file)).await??;
        cursor = part.cursor;
        if cursor.is_none() {
            host::blocking(move || file.finish()).await??;
            let control::BackupPart { keys, reminders, messages, rows, events, .. } = part;
            return Ok(contents(
                "backed up",
                Contents { keys, reminders, messages, rows, events, read_only: false },
                "",
            ));
        }
        if part.keys_total >= PROGRESS_FROM && part.keys * 10 / part.keys_total > tenths {
            tenths = part.keys * 10 / part.keys_total;
            progress.show(format!("{} of {}", count(part.keys), counted(part.keys_total, "key")));
        }
    }
}

impl Restore {
    pub(super) async fn run(self, format: Format) -> Result<Answer> {
        let settings = Settings::default().shards(self.shards);
        let settings = self.copies.into_iter().fold(settings, Settings::copies);
        let Some(archive) = &self.archive else {
            return tokio::task::spawn_blocking(move || self.read_file(&settings, format)).await?;
        };
        let time = self.at.map(|time_ms| UNIX_EPOCH + Duration::from_millis(time_ms));
        let restored = archive::restore(archive, time, (&self.data_dir, &self.node), &settings, format).await;
        restored.context("nothing was restored")
    }

    fn read_file(&self, settings: &Settings, format: Format) -> Result<Answer> {
        let path = self.file.as_ref().expect("the arguments have a file or an archive");
        let file = File::open(path).with_context(|| format!("cannot open {}", path.display()))?;
        let mut progress = Progress::new(format);
        let show = |so_far: durable::Contents| {
            if so_far.keys >= PROGRESS_FROM {
                progress.show(format!("{} so far", counted(so_far.keys, "key")));
            }
        };
        let restored = durable::restore(BufReader::new(file), &self.data_dir, &self.node, settings, show);
        let durable::Contents { keys, reminders, messages, rows, events, copies, .. } =
            restored.context("nothing was restored")?;
        let next = format!(
            " with replication factor {}; start `{}` with this data directory, and the other nodes without a store\n{READ_ONLY}",
            self.copies.or(copies).unwrap_or(COPIES),
            self.node
        );
        Ok(contents("restored", Contents { keys, reminders, messages, rows, events, read_only: true }, &next))
    }
}

fn contents(done: &str, contents: Contents, next: &str) -> Answer {
    let Contents { keys, reminders, messages, rows, events, .. } = contents;
    let optional = [(rows, "row"), (events, "event")].into_iter().filter(|(number, _)| *number > 0);
    let optional: String = optional.map(|(number, noun)| counted(number, noun) + ", ").collect();
    let [of_keys, of_reminders, of_messages] =
        [counted(keys, "key"), counted(reminders, "reminder"), counted(messages, "message")];
    Answer::new(contents, format!("{done} {of_keys}, {optional}{of_reminders} and {of_messages}{next}\n"))
}

/// The last line of a restore.
pub(super) const READ_ONLY: &str =
    "the store is read-only, and runs nothing, until `clusterluck durable writable`";
/// Fewer keys finish too quickly to need a progress line.
const PROGRESS_FROM: u64 = 50_000;
/// For a backup of release 0.1.3 or an earlier one, which has no replication factor.
const COPIES: u8 = 3;
