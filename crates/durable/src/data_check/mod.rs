//! Reads all stored values with the types of a new build, in the process of that build.
//!
//! It reads one snapshot, as a backup does, so it also works on a store of 0.1.6. It keeps one page of states with one page of their rows.

mod history;
mod reading;
mod report;

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use genserver::Tagged;
use keyed::Key;
use serde::de::DeserializeOwned;
use shards::ShardId;
use shards::rows::Span;
use tokio::time::Instant;

use self::history::History;
use self::reading::{Collection, Reader};
pub use self::report::DataCheck;
use self::report::Finding;
use crate::client::backup::Backup;
use crate::client::caller::Caller;
use crate::error::Error;
use crate::format::encoding::ordered;
use crate::format::registers::KIND_PREFIX;
use crate::format::rows::collections::elements;
use crate::format::rows::reminders::{Scheduled, parse_scheduled};
use crate::format::rows::turns::{parse_state, state as state_row};
use crate::format::rows::{Expiring, Row, end_of};
use crate::format::schema::Sort;
use crate::format::wire::Message;
use crate::program::Program;
use crate::verdict::Refusal;

/// Gets the check so far, and the number of keys in the store.
pub type Progress<'a> = &'a mut (dyn FnMut(&DataCheck, u64) + Send);

pub(crate) async fn run(
    program: &Program,
    store: &Caller,
    progress: Progress<'_>,
) -> Result<DataCheck, Error> {
    let shards = store.0.all_schemas().await?;
    let refusals = program.schemas.judge(&shards).iter().map(Refusal::to_string).collect();
    let mut readers = BTreeMap::new();
    for (name, kind) in &program.kinds {
        if kind.options().schema.as_ref().is_some_and(|schema| schema.sort != Sort::Workflow) {
            readers.insert(name.clone(), Reader::of_kind(store.system(), &**kind));
        }
    }
    for (name, of) in &program.registers {
        readers.insert([KIND_PREFIX, name].concat(), Reader::of_registers(store.system(), *of));
    }
    let report = DataCheck { refusals, ..DataCheck::default() };
    if readers.is_empty() {
        return Ok(report);
    }
    let history = |(name, own): (&String, _)| Some((name.clone(), History::of(name, own, &shards)?));
    let histories = program.schemas.by_name.iter().filter_map(history).collect();
    let mut check = Check {
        program,
        snapshot: store.backup().await?,
        histories,
        report,
        progress,
        shown: Instant::now(),
    };
    let checked = check.all(&mut readers).await;
    check.snapshot.close().await;
    checked.map(|()| check.report)
}

struct Check<'a> {
    program: &'a Program,
    snapshot: Backup,
    histories: BTreeMap<String, History>,
    report: DataCheck,
    progress: Progress<'a>,
    shown: Instant,
}

impl Check<'_> {
    async fn all(&mut self, readers: &mut BTreeMap<String, Reader<'_>>) -> Result<(), Error> {
        for shard in self.snapshot.shards() {
            for (name, reader) in readers.iter_mut() {
                let mut span = all_with(state_row(&format!("{name}/")));
                while !span.is_empty() {
                    let rows = self.read(shard, &mut span).await?;
                    self.states(shard, reader, rows).await?;
                }
            }
            for row in [Row::Item, Row::Outgoing] {
                let mut span = all_with(Bytes::from_static(row.prefix()));
                while !span.is_empty() {
                    for (row, value) in self.read(shard, &mut span).await? {
                        let (key, what, message) = waiting(&row, &value)?;
                        if let Some(reader) = readers.get_mut(key.kind()) {
                            self.add(&key, &what, reader.message(&key, &message).await);
                        }
                    }
                }
            }
        }
        (self.progress)(&self.report, self.snapshot.keys());
        Ok(())
    }

    async fn read(&mut self, shard: ShardId, span: &mut Span) -> Result<Vec<(Bytes, Bytes)>, Error> {
        if self.shown.elapsed() >= PROGRESS_EVERY {
            (self.progress)(&self.report, self.snapshot.keys());
            self.shown = Instant::now();
        }
        let asked = Instant::now();
        let page = self.snapshot.read(shard, span.clone()).await?;
        // It leaves the store half of its time, and more while that is busy and slow to answer.
        tokio::time::sleep(asked.elapsed()).await;
        span.advance(page.next);
        Ok(page.rows)
    }

    async fn states(
        &mut self,
        shard: ShardId,
        reader: &mut Reader<'_>,
        rows: Vec<(Bytes, Bytes)>,
    ) -> Result<(), Error> {
        let (mut keys, mut states) = (Vec::new(), Vec::new());
        for (row, value) in rows {
            keys.push(parse_state(&row).ok_or(Error::UnreadableReply)?);
            states.push(decode::<Expiring<Tagged>>(&value)?.value);
        }
        // The rows of keys of one length are adjacent.
        let mut by_length = BTreeMap::<usize, BTreeMap<Bytes, (&Key, &Tagged, Collection)>>::new();
        let read = reader.states(&states).await?;
        for ((key, state), (mut finding, collections)) in keys.iter().zip(&states).zip(read) {
            self.report.keys += 1;
            if let Some(history) = self.histories.get(key.kind()) {
                finding = history.of_state(finding, state);
            }
            self.add(key, "", finding);
            for collection in collections {
                let prefix = elements(key, collection.header.id());
                by_length.entry(prefix.len()).or_default().insert(prefix, (key, state, collection));
            }
        }
        for (length, owners) in by_length {
            let ends = owners.keys().next().zip(owners.keys().next_back());
            let mut span =
                ends.map(|(first, last)| Span::new(first.clone(), end_of(last))).expect("it has one");
            while !span.is_empty() {
                let rows = self.read(shard, &mut span).await?;
                for rows in rows.chunk_by(|(one, _), (other, _)| one.get(..length) == other.get(..length)) {
                    if let Some(owner) = rows[0].0.get(..length).and_then(|prefix| owners.get(prefix)) {
                        self.rows(reader, owner, rows, length).await?;
                    }
                }
            }
        }
        Ok(())
    }

    /// Each row has a prefix of `length` bytes. A log's dropped entries may be among them.
    async fn rows(
        &mut self,
        reader: &mut Reader<'_>,
        (key, state, collection): &(&Key, &Tagged, Collection),
        rows: &[(Bytes, Bytes)],
        length: usize,
    ) -> Result<(), Error> {
        let mut kept = ordered::all();
        collection.header.clamp(&mut kept);
        let rows = rows.iter().map(|(row, value)| (row.slice(length..), value.clone()));
        let rows = Vec::from_iter(rows.filter(|(row, _)| (&kept.from..&kept.until).contains(&row)));
        let what = format!(", a row of `{}`", collection.field);
        for ((_, row), mut finding) in rows.iter().zip(reader.rows(collection, &rows).await?) {
            if let Some(history) = self.histories.get(key.kind()) {
                finding = history.of_row(finding, (state, collection.header.id()), row);
            }
            self.add(key, &what, finding);
        }
        Ok(())
    }

    fn add(&mut self, key: &Key, what: &str, mut finding: Finding) {
        if let Finding::Read(losses) = &mut finding {
            losses.retain(|loss| !self.program.schemas.is_field_retired(key.kind(), &loss.field));
        }
        self.report.add(key, what, finding);
    }
}

/// The key of a reminder or message, which of them it is, and the message.
fn waiting(row: &[u8], value: &[u8]) -> Result<(Key, String, Tagged), Error> {
    const MESSAGE: &str = ", a waiting message";
    if Row::of(row) == Some(Row::Outgoing) {
        let Message { to, message } = decode(value)?;
        return Ok((to, MESSAGE.to_owned(), message));
    }
    let (key, name) = parse_scheduled(row).ok_or(Error::UnreadableReply)?;
    let what = name.map_or_else(|| MESSAGE.to_owned(), |name| format!(", the reminder `{name}`"));
    Ok((key, what, decode::<Scheduled>(value)?.message))
}

fn all_with(prefix: Bytes) -> Span {
    let end = end_of(&prefix);
    Span::new(prefix, end)
}

fn decode<T: DeserializeOwned>(value: &[u8]) -> Result<T, Error> {
    postcard::from_bytes(value).map_err(|_| Error::UnreadableReply)
}

const PROGRESS_EVERY: Duration = Duration::from_secs(1);
