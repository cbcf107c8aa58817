//! The node's side of `table backup`, `restore`, `export`, `import` and `clear`.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use control::{DumpTable, Failure, LoadTable, TableLoaded, TablePage, TableRecord, TableValue, UploadValue};
use netkernel::host;
use table::proto::{self, Entry, Timed, VALUE_BYTES_MAX, signed};
use table::{Json, Key, PARTITIONS, Table, TableError};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::commands::{check_exact, failed, key_of, table_key, unread};

pub(super) async fn dump(table: &Table<Json>, asked: &DumpTable) -> Result<TablePage, Failure> {
    let found = table.dump(asked.after.as_ref().map(key_of).transpose()?).await.map_err(unread)?;
    let mut page = TablePage::default();
    page.tag = table.settings().tag.clone();
    let (reader, as_json) = (table.clone(), asked.as_json);
    let records = move || found.entries.iter().map(|entry| record(&reader, entry, as_json)).collect();
    page.records = convert(records).await?;
    let partitions = found.next.as_ref().map_or(PARTITIONS, Key::partition);
    page.percent = u8::try_from(u32::from(partitions) * 100 / u32::from(PARTITIONS)).expect("at most 100");
    page.next = found.next.as_ref().map(table_key);
    Ok(page)
}

fn record(
    table: &Table<Json>,
    Entry { key, values, .. }: &Entry,
    as_json: bool,
) -> Result<TableRecord, Failure> {
    let value = |Timed { value, expires_in }: &Timed| {
        let expires_ms = expires_in.map(|left| u64::try_from(left.as_millis()).unwrap_or(u64::MAX));
        if as_json {
            let json = table.decode(key, value).map_err(unread)?;
            return Ok(TableValue::new(json.to_string().into_bytes(), expires_ms));
        }
        let (bare, signature) = signed::split(value);
        let mut stored = TableValue::new(bare.to_vec(), expires_ms);
        stored.signature = signature.to_vec();
        Ok(stored)
    };
    Ok(TableRecord::new(table_key(key), values.iter().map(value).collect::<Result<_, Failure>>()?))
}

pub(super) async fn load(
    table: &Table<Json>,
    asked: LoadTable,
    uploads: &Uploads,
) -> Result<TableLoaded, Failure> {
    let mut records = asked.records;
    for value in records.iter_mut().flat_map(|record| &mut record.values) {
        uploads.resolve(value)?;
    }
    let writer = table.clone();
    let validated = convert(move || {
        let validate =
            |(index, record)| validate(&writer, record, asked.as_json).map_err(|reason| (index, reason));
        Ok((0..).zip(records).map(validate).collect::<Result<Vec<_>, _>>())
    });
    let mut loaded = TableLoaded::default();
    let valid = match validated.await? {
        Ok(valid) => valid,
        Err(invalid) => {
            loaded.invalid = Some(invalid);
            return Ok(loaded);
        }
    };
    let mut pending = valid.into_iter().filter(|_| !asked.is_dry_run);
    let mut writes = JoinSet::new();
    loop {
        for (key, values) in pending.by_ref().take(WRITES_MAX - writes.len()) {
            let table = table.clone();
            writes.spawn(async move { table.load(key, values).await });
        }
        let Some(written) = writes.join_next().await else { return Ok(loaded) };
        match written.unwrap_or(Err(TableError::Closed)) {
            Err(TableError::Failed { failure: proto::Failure::Fenced { .. }, .. }) => loaded.claimed += 1,
            // Other keys of the batch may have been written, whatever this error says about its own.
            written => written.map_err(unread)?,
        }
    }
}

/// Megabytes of JSON would stall the runtime for long enough to time out heartbeats and other requests.
async fn convert<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Failure> + Send + 'static,
) -> Result<T, Failure> {
    host::blocking(work).await.map_err(|error| Failure::Failed { reason: error.to_string() })?
}

fn validate(table: &Table<Json>, record: TableRecord, as_json: bool) -> Result<(Key, Vec<Timed>), String> {
    let key = key_of(&record.key).map_err(|failure| failure.to_string())?;
    let value = |value: TableValue| {
        let expires_in = value.expires_ms.map(Duration::from_millis);
        if !as_json {
            return Ok(Timed { value: signed::join(value.bytes.into(), &value.signature), expires_in });
        }
        let text = String::from_utf8(value.bytes).map_err(|error| error.to_string())?;
        let json = text.parse::<Json>().map_err(|error| error.to_string())?;
        check_exact(table, &key, &json)?;
        Ok(Timed { value: table.encode(&json).map_err(|error| error.to_string())?, expires_in })
    };
    let values: Vec<Timed> = record.values.into_iter().map(value).collect::<Result<_, String>>()?;
    // Their sum is not checked: after a partition a key can exceed the limit, and that must not block the rest of its backup.
    match values
        .iter()
        .map(|timed| signed::split(&timed.value).0.len())
        .find(|bytes| *bytes > VALUE_BYTES_MAX)
    {
        Some(bytes) => Err(proto::Failure::TooLarge { bytes }.to_string()),
        None => Ok((key, values)),
    }
}

/// Returns whether the table is cleared. A repetition skips the partitions that are empty by then.
pub(super) async fn clear(table: &Table<Json>) -> Result<bool, Failure> {
    let cleared = tokio::time::timeout(CLEAR_FOR, table.clear()).await;
    Ok(cleared.ok().transpose().map_err(failed)?.is_some())
}

/// Values that were sent ahead of their batch, by id, with the time of their last part.
#[derive(Default)]
pub(super) struct Uploads(Mutex<BTreeMap<u64, (Vec<u8>, Instant)>>);

impl Uploads {
    pub(super) fn add(&self, part: &UploadValue) -> Result<(), Failure> {
        let mut uploads = self.lock();
        let is_full = |uploads: &BTreeMap<u64, (Vec<u8>, Instant)>| {
            let kept: usize = uploads.values().map(|(bytes, _)| bytes.len()).sum();
            kept + part.bytes.len() > UPLOAD_BYTES_MAX || uploads.len() >= UPLOADS_MAX
        };
        // Only then, because the many values of one key can take longer to arrive.
        if is_full(&uploads) {
            uploads.retain(|_, (_, at)| at.elapsed() < UPLOAD_KEPT_FOR);
        }
        if is_full(&uploads) {
            return Err(Failure::Failed { reason: "too many large values are being uploaded".to_owned() });
        }
        let mut bytes = uploads.remove(&part.id).map_or_default(|(bytes, _)| bytes);
        if bytes.len() as u64 != part.offset {
            return Err(expired());
        }
        bytes.extend_from_slice(&part.bytes);
        uploads.insert(part.id, (bytes, Instant::now()));
        Ok(())
    }

    fn resolve(&self, value: &mut TableValue) -> Result<(), Failure> {
        if let Some(id) = value.upload {
            (value.bytes, _) = self.lock().remove(&id).ok_or_else(expired)?;
        }
        Ok(())
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, (Vec<u8>, Instant)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn expired() -> Failure {
    Failure::Failed { reason: "the upload of a large value has expired".to_owned() }
}

/// Enough to share each `fsync`, and few enough to leave room for the application's writes.
const WRITES_MAX: usize = 256;
/// Longer than a page takes to fail, so that a partition without a quorum ends the command.
const CLEAR_FOR: Duration = Duration::from_secs(20);
/// The JSON of a value of 4 MiB can be several times as large.
const UPLOAD_BYTES_MAX: usize = 64 << 20;
/// Each concurrent value of a large key is one upload.
const UPLOADS_MAX: usize = 65_536;
const UPLOAD_KEPT_FOR: Duration = Duration::from_secs(60);

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_old_upload_is_kept_until_its_room_is_needed() {
        let uploads = Uploads::default();
        uploads.add(&UploadValue::new(1, 0, vec![0])).unwrap();
        tokio::time::advance(2 * UPLOAD_KEPT_FOR).await;
        uploads.add(&UploadValue::new(2, 0, vec![0])).unwrap();
        assert!(uploads.lock().contains_key(&1));
        uploads.add(&UploadValue::new(3, 0, vec![0; UPLOAD_BYTES_MAX - 1])).unwrap();
        assert!(uploads.lock().keys().eq(&[2, 3]));
    }
}
