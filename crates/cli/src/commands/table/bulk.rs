//! `table backup`, `restore`, `export`, `import` and `clear`. They move one page at a time, so memory does not grow with the table.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufReader, BufWriter, IsTerminal, Read, Seek, Write};
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context, Result, bail, ensure};
use clusterluck::control::{
    ClearTable, Command, DumpTable, Failure, LoadTable, TableKey, TableRecord, UploadValue,
};
use clusterluck::netkernel::host;

use super::documents::{Incomplete, Loaded, Saved};
use super::lines::{Encoding, Reader, Writer};
use crate::client::{Session, without_effect};
use crate::output::{Answer, Progress};
use crate::output_file::OutputFile;
use crate::render::text::{brief, count, printable};

pub(super) fn is_dash(path: &Path) -> bool {
    path.as_os_str() == "-"
}

/// Writes a table to a file, which gets its name only when it is complete, synced and verified.
pub(super) async fn save(session: &Session, table: &str, path: &Path, encoding: Encoding) -> Result<Answer> {
    ensure!(!is_dash(path), "a backup is read back to verify it, so it needs a file");
    let saved = async {
        let output = OutputFile::replacing(path)?;
        let keys = dump(session, table, encoding, output.as_file().try_clone()?).await?;
        host::blocking(move || {
            output.as_file().rewind()?;
            let mut reader = Reader::new(BufReader::new(output.as_file()), encoding)?;
            while reader.next(0)?.is_some() {}
            output.finish()?;
            anyhow::Ok(keys)
        })
        .await?
    };
    let keys =
        saved.await.map_err(without_effect).with_context(|| format!("{} was not written", path.display()))?;
    let text = format!("wrote {} keys to {}", count(keys), printable(&path.to_string_lossy()));
    Ok(Answer::new(Saved { keys }, text))
}

/// Exports a table to standard output.
pub(super) async fn print(session: &Session, table: &str) -> Result<()> {
    dump(session, table, Encoding::Json, io::stdout()).await.map(drop)
}

/// Returns the number of keys.
async fn dump(
    session: &Session,
    table: &str,
    encoding: Encoding,
    out: impl Write + IsTerminal,
) -> Result<u64> {
    let is_terminal = out.is_terminal();
    let mut asked = DumpTable::new(table, encoding == Encoding::Json);
    let mut page = ask(session, &asked).await?;
    let mut writer = Writer::new(BufWriter::new(out), encoding, table, &page.tag, now_ms())?;
    writer.is_terminal = is_terminal;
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
    let unwritten = || format!("nothing was written from {}", path.display());
    let file = match open(path).await.with_context(|| format!("cannot read {}", path.display()))? {
        Input::File(file) => file,
        Input::Pipe(pipe) => host::blocking(move || spool(pipe, encoding)).await?.with_context(unwritten)?,
    };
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
    checked.await.map_err(without_effect).with_context(unwritten)?;
    let again = if may_overwrite { "repeat the command" } else { "repeat the command with --overwrite" };
    let loaded =
        pass(false).run(&file).await.with_context(|| format!("only some keys may be written; {again}"))?;

    let Loaded { keys, expired, claimed, ref incomplete } = loaded;
    let mut text = format!("wrote {} keys to `{}`", count(keys), printable(table));
    for (skipped, reason) in [(expired, "have expired"), (claimed, "are claimed")] {
        text.extend((skipped > 0).then(|| format!("; skipped {} that {reason}", count(skipped))));
    }
    text.extend(incomplete.iter().map(|Incomplete { line, row, field, reason }| {
        let field = field.as_ref().map_or_default(|field| format!(", field `{field}`,"));
        format!("\n{}", brief(&format!("line {line}: the key `{row}`{field} lacks values: {reason}")))
    }));
    Ok(Answer::new(&loaded, text).failing(claimed > 0 || !incomplete.is_empty()))
}

enum Input {
    File(File),
    /// It cannot be read twice, and may never end.
    Pipe(Box<dyn Read + Send>),
}

async fn open(path: &Path) -> Result<Input> {
    if is_dash(path) {
        return Ok(Input::Pipe(Box::new(io::stdin())));
    }
    let path = path.to_owned();
    let open = move || {
        let file = File::open(path)?;
        Ok(if file.metadata()?.is_file() { Input::File(file) } else { Input::Pipe(Box::new(file)) })
    };
    host::blocking(open).await?
}

/// Copies a pipe to a temporary file. It stops at the first malformed line, so that endless garbage does not fill the disk.
fn spool(pipe: impl Read, encoding: Encoding) -> Result<File> {
    let mut file = tempfile::tempfile().context("cannot create a temporary file")?;
    let tee = Tee { pipe, copy: &file, has_ended: false };
    let mut reader = Reader::new(BufReader::new(tee), encoding)?;
    while reader.next(0)?.is_some() {}
    file.rewind()?;
    Ok(file)
}

/// Copies all that is read. It fills each buffer as a file does, because [`Reader`] recognises a backup by its first read.
struct Tee<'a, R> {
    pipe: R,
    copy: &'a File,
    /// A terminal would wait for more input after its end.
    has_ended: bool,
}

impl<R: Read> Read for Tee<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.has_ended {
            return Ok(0);
        }
        let mut piece = Vec::with_capacity(buffer.len());
        let len = self.pipe.by_ref().take(buffer.len() as u64).read_to_end(&mut piece)?;
        self.has_ended = len < buffer.len();
        self.copy.write_all(&piece)?;
        buffer[..len].copy_from_slice(&piece);
        Ok(len)
    }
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
                self.flush(NODE_TIME).await?;
                let (percent, step) =
                    (file.stream_position()? * 100 / file_bytes.max(1), u64::from(PERCENT_STEP));
                progress.show(format!("{verb}: {} %", percent / step * step));
            }
            self.add(record, reader.line, &mut progress).await?;
        }
        self.flush(NODE_TIME).await?;
        Ok(self.loaded)
    }

    async fn add(&mut self, record: TableRecord, line: u64, progress: &mut Progress) -> Result<()> {
        let values = record.values.len();
        if values == 0 {
            self.loaded.expired += 1;
            return Ok(());
        }
        let names = record.key.row.len() + record.key.field.as_ref().map_or(0, Vec::len);
        ensure!(names < BATCH_BYTES, "line {line}: the key has {names} bytes");
        ensure!(
            self.encoding == Encoding::Stored || values <= IMPORT_VALUES_MAX,
            r#"line {line}: the key has {values} concurrent values, and the limit is {IMPORT_VALUES_MAX}. A list is one value: write "values":[[1,2,3]]. To copy a key that has so many, use `backup` and `restore`"#
        );
        let bytes = names
            + record.values.iter().map(|value| value.bytes.len() + value.signature.len()).sum::<usize>();
        if values == 1 || (values <= SHARED_VALUES_MAX && bytes <= SHARED_BYTES_MAX) {
            return self.push(record, line, bytes).await.with_context(|| format!("line {line}"));
        }
        if !self.is_dry_run {
            progress.show(format!("writing the {values} concurrent values of line {line}"));
        }
        self.load_alone(record, line, bytes).await
    }

    /// Many or large concurrent values are slow to load, and may not fit. In a batch of their own they fail no other key.
    async fn load_alone(&mut self, record: TableRecord, line: u64, bytes: usize) -> Result<()> {
        self.flush(NODE_TIME).await?;
        let (key, writes) = (record.key.clone(), u32::try_from(record.values.len()).unwrap_or(u32::MAX));
        self.push(record, line, bytes).await.with_context(|| format!("line {line}"))?;
        // The node reports a write that times out, and a node that hangs loses its connection.
        match self.flush(NODE_TIME * writes).await {
            Err(error)
                if !self.is_dry_run && matches!(error.downcast_ref(), Some(Failure::Failed { .. })) =>
            {
                let (row, field) = (lossy(&key.row), key.field.as_deref().map(lossy));
                self.loaded.incomplete.push(Incomplete { line, row, field, reason: error.to_string() });
                Ok(())
            }
            flushed => flushed,
        }
    }

    async fn push(&mut self, mut record: TableRecord, line: u64, bytes: usize) -> Result<()> {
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

    async fn flush(&mut self, node_time: Duration) -> Result<()> {
        let Batch { records, lines, replaced, .. } = std::mem::take(&mut self.batch);
        let batch = LoadTable::new(self.table, self.encoding == Encoding::Json, self.is_dry_run, records);
        let loaded = self.session.ask_on_within(None, &batch, node_time).await?;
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

fn lossy(name: &[u8]) -> String {
    String::from_utf8_lossy(name).into_owned()
}

fn now_ms() -> u64 {
    let since_epoch = host::time_of_day().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since_epoch.as_millis()).unwrap_or(u64::MAX)
}

/// More are probably the items of a list, and take quadratic time to load.
const IMPORT_VALUES_MAX: usize = 1_024;
/// A key with more or larger concurrent values does not share its batch.
const SHARED_VALUES_MAX: usize = 32;
const SHARED_BYTES_MAX: usize = 128 << 10;
/// Each value is one write.
const BATCH_VALUES: usize = 2_048;
/// A batch ends with the record that reaches this size, and larger records are uploaded in parts. So it fits into a message.
const BATCH_BYTES: usize = 1 << 20;
/// The node reports within this time that a partition has no quorum.
const NODE_TIME: Duration = Duration::from_secs(30);
const PERCENT_STEP: u8 = 5;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backup_that_arrives_in_small_pieces_is_copied_whole() {
        let mut backup = Vec::new();
        Writer::new(&mut backup, Encoding::Stored, "people", "json", 0).unwrap().finish().unwrap();
        let copy = spool(backup[..3].chain(&backup[3..]), Encoding::Stored).unwrap();
        assert_eq!(io::read_to_string(copy).unwrap().as_bytes(), backup);
    }
}
