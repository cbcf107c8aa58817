//! `table backup`, `restore`, `export`, `import` and `clear`. They move one page at a time, so memory does not grow with the table.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufReader, BufWriter, Seek, Write};
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context, Result, anyhow, bail, ensure};
use clusterluck::control::{ClearTable, Command, DumpTable, LoadTable, TableKey, TableRecord, UploadValue};
use clusterluck::netkernel::host;
use clusterluck::table::check_load;
use clusterluck::table::proto::VALUE_BYTES_MAX;
use serde_json::json;

use super::lines::{Encoding, Reader, Writer};
use crate::client::Session;
use crate::output::{Answer, Progress};
use crate::output_file::OutputFile;
use crate::render::text::{count, printable};

pub(super) fn is_dash(path: &Path) -> bool {
    path.as_os_str() == "-"
}

/// Writes a table to a file, which gets its name only when it is complete, synced and verified.
pub(super) async fn save(session: &Session, table: &str, path: &Path, encoding: Encoding) -> Result<Answer> {
    ensure!(!is_dash(path), "a backup is read back to verify it, so it needs a file");
    let saved = async {
        let output = OutputFile::replacing(path)?;
        let keys = dump(session, table, encoding, output.as_file()).await?;
        host::blocking(move || {
            output.as_file().rewind()?;
            let mut reader = Reader::new(BufReader::new(output.as_file()), encoding)?;
            while reader.next(0)?.is_some() {}
            output.finish()?;
            anyhow::Ok(keys)
        })
        .await?
    };
    let keys = saved.await.with_context(|| format!("{} was not written", path.display()))?;
    let text = format!("wrote {} keys to {}", count(keys), printable(&path.to_string_lossy()));
    Ok(Answer::new(json!({"keys": keys}), text))
}

/// Exports a table to standard output.
pub(super) async fn print(session: &Session, table: &str) -> Result<()> {
    dump(session, table, Encoding::Json, io::stdout()).await.map(drop)
}

/// Returns the number of keys.
async fn dump(session: &Session, table: &str, encoding: Encoding, out: impl Write) -> Result<u64> {
    let mut asked = DumpTable::new(table, encoding == Encoding::Json);
    let mut page = ask(session, &asked).await?;
    let mut writer = Writer::new(BufWriter::new(out), encoding, table, &page.tag, now_ms())?;
    let (mut progress, mut keys) = (Progress::new(session.format), 0);
    loop {
        keys += page.records.len() as u64;
        let now_ms = now_ms();
        page.records.into_iter().try_for_each(|record| writer.record(record, now_ms))?;
        let Some(next) = page.next else { return writer.finish().map(|()| keys) };
        progress.show(format!("reading the table: {} %", page.percent / PERCENT_STEP * PERCENT_STEP));
        asked.after = Some(next);
        page = ask(session, &asked).await?;
    }
}

/// Writes the keys of a file into a table. A first pass validates all of the file, so bad input changes nothing.
pub(super) async fn load(
    session: &Session,
    table: &str,
    path: &Path,
    encoding: Encoding,
    may_overwrite: bool,
) -> Result<Answer> {
    let file = open(path).await.with_context(|| format!("cannot read {}", path.display()))?;
    let pass = |is_dry_run| Pass {
        session,
        table,
        encoding,
        is_dry_run,
        batch: Batch::default(),
        loaded: Loaded::default(),
    };
    let checked = async {
        let page = ask(session, &DumpTable::new(table, false)).await?;
        if let Some(tag) = Reader::new(BufReader::new(&file), encoding)?.tag.filter(|tag| *tag != page.tag) {
            bail!(
                "line 1: the backup has values of type `{}`, and the table has `{}`",
                printable(&tag),
                page.tag
            );
        }
        ensure!(
            may_overwrite || page.records.is_empty(),
            "the table is not empty: clear it first, or add --overwrite"
        );
        pass(true).run(&file).await
    };
    checked.await.with_context(|| format!("nothing was written from {}", path.display()))?;
    let again = if may_overwrite { "repeat the command" } else { "repeat the command with --overwrite" };
    let loaded =
        pass(false).run(&file).await.with_context(|| format!("only some keys may be written; {again}"))?;

    let Loaded { keys, expired, claimed } = loaded;
    let mut text = format!("wrote {} keys to `{}`", count(keys), printable(table));
    for (skipped, reason) in [(expired, "have expired"), (claimed, "are claimed")] {
        text.extend((skipped > 0).then(|| format!("; skipped {} that {reason}", count(skipped))));
    }
    Ok(Answer::new(json!({"keys": keys, "expired": expired, "claimed": claimed}), text).failing(claimed > 0))
}

/// Opens an input so that it can be read twice: a pipe is copied to a temporary file.
async fn open(path: &Path) -> Result<File> {
    let path = path.to_owned();
    let open = move || {
        let mut pipe: Box<dyn io::Read> = match (!is_dash(&path)).then(|| File::open(&path)).transpose()? {
            Some(file) if file.metadata()?.is_file() => return Ok(file),
            Some(pipe) => Box::new(pipe),
            None => Box::new(io::stdin()),
        };
        let mut file = tempfile::tempfile()?;
        io::copy(&mut pipe, &mut file)?;
        file.rewind()?;
        Ok(file)
    };
    host::blocking(open).await?
}

/// One pass over a file.
struct Pass<'a> {
    session: &'a Session,
    table: &'a str,
    encoding: Encoding,
    is_dry_run: bool,
    batch: Batch,
    loaded: Loaded,
}

#[derive(Default)]
struct Batch {
    records: Vec<TableRecord>,
    /// The line of each record.
    lines: Vec<u64>,
    /// The index of each key's record.
    keys: BTreeMap<TableKey, usize>,
    /// How many lines were replaced by a later one for their key.
    replaced: u64,
    values: usize,
    bytes: usize,
}

#[derive(Default)]
struct Loaded {
    keys: u64,
    expired: u64,
    claimed: u64,
}

impl Pass<'_> {
    async fn run(mut self, mut file: &File) -> Result<Loaded> {
        file.rewind()?;
        let (mut reader, file_bytes) =
            (Reader::new(BufReader::new(file), self.encoding)?, file.metadata()?.len());
        let (mut progress, verb) =
            (Progress::new(self.session.format), if self.is_dry_run { "checking" } else { "writing" });
        while let Some(mut record) = reader.next(now_ms())? {
            record.values.retain(|value| value.expires_ms != Some(0));
            if self.batch.values >= BATCH_VALUES || self.batch.bytes >= BATCH_BYTES {
                self.flush().await?;
                let (percent, step) =
                    (file.stream_position()? * 100 / file_bytes.max(1), u64::from(PERCENT_STEP));
                progress.show(format!("{verb}: {} %", percent / step * step));
            }
            self.add(record, reader.line).await.with_context(|| format!("line {}", reader.line))?;
        }
        self.flush().await?;
        Ok(self.loaded)
    }

    async fn add(&mut self, mut record: TableRecord, line: u64) -> Result<()> {
        if record.values.is_empty() {
            self.loaded.expired += 1;
            return Ok(());
        }
        let names = record.key.row.len() + record.key.field.as_ref().map_or(0, Vec::len);
        ensure!(names < BATCH_BYTES, "the key has {names} bytes");
        let bytes = names + record.values.iter().map(|value| value.bytes.len()).sum::<usize>();
        check_values(record.values.len(), bytes, self.encoding)?;
        for value in record.values.iter_mut().filter(|_| bytes > BATCH_BYTES) {
            let id = *value.upload.insert(host::random());
            for (index, part) in std::mem::take(&mut value.bytes).chunks(BATCH_BYTES).enumerate() {
                ask(self.session, &UploadValue::new(id, (index * BATCH_BYTES) as u64, part.to_vec())).await?;
            }
        }
        let batch = &mut self.batch;
        batch.bytes += bytes;
        batch.values += record.values.len();
        // The writes of a batch are concurrent, and the last line of a key must win. A dry run validates every line.
        match batch.keys.get(&record.key).filter(|_| !self.is_dry_run) {
            Some(&index) => {
                (batch.records[index], batch.lines[index]) = (record, line);
                batch.replaced += 1;
            }
            None => {
                batch.keys.insert(record.key.clone(), batch.records.len());
                batch.lines.push(line);
                batch.records.push(record);
            }
        }
        Ok(())
    }

    async fn flush(&mut self) -> Result<()> {
        let Batch { records, lines, replaced, .. } = std::mem::take(&mut self.batch);
        let batch = LoadTable::new(self.table, self.encoding == Encoding::Json, self.is_dry_run, records);
        let loaded = ask(self.session, &batch).await?;
        if let Some((index, reason)) = loaded.invalid {
            let line = usize::try_from(index)
                .ok()
                .and_then(|index| lines.get(index))
                .context("the node named no record")?;
            bail!("line {line}: {reason}");
        }
        self.loaded.claimed += loaded.claimed;
        self.loaded.keys += (lines.len() as u64).saturating_sub(loaded.claimed) + replaced;
        Ok(())
    }
}

/// Loading the concurrent values of a key takes quadratic time. A backup cannot be edited, so only the table's own limits apply to it.
fn check_values(values: usize, bytes: usize, encoding: Encoding) -> Result<()> {
    let limit = IMPORT_VALUES_MAX.min(IMPORT_WORK_BYTES_MAX / bytes.clamp(1, VALUE_BYTES_MAX));
    match encoding {
        Encoding::Json if values <= limit => Ok(()),
        Encoding::Json => bail!(
            r#"the key has {values} concurrent values, and at this size the limit is {limit}; a list is one value: write "values":[[1,2,3]]"#
        ),
        // The node checks the size too. One of an earlier release would not check the number.
        Encoding::Stored => check_load(values, 0).map_err(|reason| anyhow!(reason)),
    }
}

pub(super) async fn clear(session: &Session, table: &str) -> Result<Answer> {
    let mut progress = Progress::new(session.format);
    while !ask(session, &ClearTable::new(table)).await? {
        progress.show("the table is large: still clearing".to_owned());
    }
    Ok(Answer::done(format!("removed all keys of `{}` that are not claimed", printable(table))))
}

async fn ask<C: Command>(session: &Session, command: &C) -> Result<C::Answer> {
    session.ask_on_within(None, command, NODE_TIME).await
}

fn now_ms() -> u64 {
    let since_epoch = host::time_of_day().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since_epoch.as_millis()).unwrap_or(u64::MAX)
}

/// With either limit a key takes about a second.
const IMPORT_VALUES_MAX: usize = 1_024;
/// For the number of values times their total size.
const IMPORT_WORK_BYTES_MAX: usize = 64 << 20;
/// Each value is one write.
const BATCH_VALUES: usize = 2_048;
/// A batch ends with the record that reaches this size, and larger records are uploaded in parts. So it fits into a message.
const BATCH_BYTES: usize = 1 << 20;
/// The node reports within this time that a partition has no quorum.
const NODE_TIME: Duration = Duration::from_secs(30);
const PERCENT_STEP: u8 = 5;
