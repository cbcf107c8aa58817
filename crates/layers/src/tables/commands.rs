//! The operator's table commands: read, write, scan, watch and compare, with values in JSON.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use control::server::Caller;
use control::{
    Failure, Table as Asked, TableAltered, TableAnswer, TableChange, TableCopy, TableEntry, TableKey,
    TableRequest,
};
use genserver::Executed;
use netkernel::NodeId;
use table::{AdminError, Json, Key, KeyError, Read, Table, TableError, Tables, Watch, WatchError};
use tokio::time::Instant;
use values::json::exact::{self, Narrowing};

/// Executes operators' requests.
pub(super) struct Operator {
    tables: Tables,
    /// The operators' watches between two requests, with the time of the last request.
    watched: Mutex<Watches>,
}

type Watches = BTreeMap<u64, (Watch<Json>, Instant)>;

impl Operator {
    pub(super) fn new(tables: Tables) -> Self {
        Self { tables, watched: Mutex::default() }
    }

    pub(super) fn forget_watches(&self) {
        self.watched().clear();
    }

    pub(super) async fn run(&self, asked: Asked, caller: Caller) -> Result<TableAnswer, Failure> {
        let (is_scan, within) =
            (matches!(asked.request, TableRequest::Scan { .. }), Duration::from_millis(asked.wait_ms));
        let answer = self.answer(asked, caller);
        if !is_scan {
            return answer.await;
        }
        // A scan has a thousand pages, and each of them waits for its replicas by itself.
        tokio::time::timeout(within, answer).await.unwrap_or_else(|_| {
            let reason = "replicas of some keys do not answer, or there is much to read";
            Err(Failure::Failed { reason: format!("the table was not read within {within:?}: {reason}") })
        })
    }

    async fn answer(&self, asked: Asked, caller: Caller) -> Result<TableAnswer, Failure> {
        let Asked { name, request, wait_ms } = asked;
        let table = self.table_for(&name, caller)?;
        let within = Duration::from_millis(wait_ms).min(WAIT_MAX);
        match request {
            TableRequest::Get { key } => {
                let read = match (key_of(&key)?, key.field) {
                    (field, Some(_)) => vec![table.read(field).timeout(within).await.map_err(unread)?],
                    (row, None) => table.row(row).timeout(within).await.map_err(unread)?,
                };
                let is_there = |entry: &TableEntry| !entry.values.is_empty();
                let entries = read.iter().map(entry).filter(is_there).collect();
                Ok(TableAnswer::Entries { entries, more: false })
            }
            TableRequest::Set { key, value, expires_ms } => {
                let (key, expires) = (key_of(&key)?, expires_ms.map(Duration::from_millis));
                let set = table.set(&key, parsed(&table, &key, &value)?).timeout(within);
                expires.into_iter().fold(set, table::Set::expires_in).await.map_err(failed)?;
                Ok(TableAnswer::Done)
            }
            TableRequest::Remove { key } => {
                table.remove(key_of(&key)?).timeout(within).await.map_err(failed)?;
                Ok(TableAnswer::Done)
            }
            TableRequest::Scan { prefix, max } => {
                let (mut scan, mut entries, mut more) = (table.scan(), Vec::new(), false);
                while let Some(read) = scan.next().await.map_err(unread)? {
                    if !read.key().row_name().starts_with(&prefix) {
                        continue;
                    }
                    if entries.len() as u64 == max {
                        more = true;
                        break;
                    }
                    entries.push(entry(&read));
                }
                entries.sort_by(|one, other| {
                    (&one.key.row, &one.key.field).cmp(&(&other.key.row, &other.key.field))
                });
                Ok(TableAnswer::Entries { entries, more })
            }
            TableRequest::Watch { id, prefix } => self.watch(&table, id, &prefix, within).await,
            TableRequest::Compare => {
                let compared = table.compare().await;
                let copy = |(node, fingerprint): (&NodeId, &Result<table::Fingerprint, TableError>)| {
                    let mut copy = TableCopy::default();
                    copy.node = node.to_string();
                    match fingerprint {
                        Ok(found) => {
                            (copy.partitions, copy.fingerprint) =
                                (found.copies as u64, Some(format!("{:016x}", found.hash)));
                            copy.differing = Some(found.differing as u64);
                        }
                        Err(error) => copy.failure = Some(error.to_string()),
                    }
                    copy
                };
                let copies = compared.nodes.iter().map(copy).collect();
                let is_equal = compared.is_equal();
                Ok(TableAnswer::Copies { copies, differing: compared.differing.len() as u64, is_equal })
            }
        }
    }

    /// The changes since the watcher asked last, or the first of those to come.
    async fn watch(
        &self,
        table: &Table<Json>,
        id: u64,
        prefix: &[u8],
        within: Duration,
    ) -> Result<TableAnswer, Failure> {
        let known = {
            let mut watched = self.watched();
            watched.retain(|_, (_, asked)| asked.elapsed() < FORGOTTEN_AFTER);
            watched.remove(&id)
        };
        let is_new = known.is_none();
        let mut watch = match known {
            Some((watch, _)) => watch,
            None => table.watch(prefix).await.map_err(unread)?,
        };
        // A watcher that was forgotten has missed the changes since its last poll.
        let (mut entries, mut more) = (Vec::new(), is_new);
        let mut until = Instant::now() + if is_new { Duration::ZERO } else { within };
        while entries.len() < ENTRIES_MAX
            && let Ok(change) = tokio::time::timeout_at(until, watch.next()).await
        {
            match change {
                Ok(Some(read)) => entries.push(entry(&read)),
                Ok(None) => return Err(Failure::Failed { reason: "the table was closed".to_owned() }),
                Err(WatchError::Missed) => more = true,
                Err(error) => return Err(Failure::Failed { reason: error.to_string() }),
            }
            until = until.min(Instant::now() + TOGETHER);
        }
        self.watched().insert(id, (watch, Instant::now()));
        Ok(TableAnswer::Entries { entries, more })
    }

    fn watched(&self) -> MutexGuard<'_, Watches> {
        self.watched.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn table(&self, name: &str) -> Result<Table<Json>, Failure> {
        self.tables.in_json(name).ok_or_else(|| self.unknown(name))
    }

    /// A table whose writes replace nothing that was written after the operator gave up.
    pub(super) fn table_for(&self, name: &str, caller: Caller) -> Result<Table<Json>, Failure> {
        Ok(self.table(name)?.on_behalf_of(move || {
            let caller = caller.clone();
            async move { caller.waits().await }
        }))
    }

    fn unknown(&self, name: &str) -> Failure {
        let known: Vec<String> = self.tables.infos().into_iter().map(|info| info.name).collect();
        let known = if known.is_empty() { "none".to_owned() } else { known.join(", ") };
        Failure::Failed { reason: format!("this node has no table `{name}` open; it has: {known}") }
    }
}

pub(super) async fn alter(table: &Table<Json>, change: TableChange) -> Result<TableAltered, Failure> {
    let rejected = |error: AdminError| match error {
        AdminError::Table(error) => failed(error),
        error => Failure::Failed { reason: error.to_string() },
    };
    let mut altered = TableAltered::default();
    match change {
        TableChange::Drop => {
            altered.unreached =
                table.drop_table().await.map_err(rejected)?.iter().map(NodeId::to_string).collect();
        }
        TableChange::Recreate => table.recreate().await.map_err(rejected)?,
        TableChange::Replicas { replicas } => {
            let resize = table.advance_copies(replicas.into()).await.map_err(rejected)?;
            (altered.replicas, altered.unsynced) = (resize.copies as u64, resize.unsynced as u64);
            altered.is_done = resize.is_done;
        }
        TableChange::Repair { key, value } => {
            let key = key_of(&key)?;
            let value = value.map(|value| parsed(table, &key, &value)).transpose()?;
            altered.token = table.repair_claim(key, value).await.map_err(rejected)?;
        }
        _ => return Err(Failure::Invalid { reason: "this node does not know that change".to_owned() }),
    }
    Ok(altered)
}

/// An operator's value: JSON, unless it is not valid JSON or the table's type takes only the text.
fn parsed(table: &Table<Json>, key: &Key, value: &str) -> Result<Json, Failure> {
    let text = Json::text(value);
    let json = value
        .parse()
        .ok()
        .filter(|json| table.encode(json).is_ok() || table.encode(&text).is_err())
        .unwrap_or(text);
    let unwritten = |reason| Failure::Invalid { reason: format!("nothing was written: {reason}") };
    check_exact(table, key, &json).map_err(unwritten)?;
    match values::json::unknown_field(json.as_str(), &|json| rewritten(table, key, json)) {
        Some(field) => Err(unwritten(format!("unknown field `{field}`"))),
        None => Ok(json),
    }
}

/// Fails if the table's type would round a number, or drop one of two fields with the same name.
pub(super) fn check_exact(table: &Table<Json>, key: &Key, json: &Json) -> Result<(), String> {
    exact::check(json.as_str(), Narrowing::Rejected, &|json| rewritten(table, key, json))
}

fn rewritten(table: &Table<Json>, key: &Key, json: &str) -> Option<String> {
    Some(table.decode(key, &table.encode(&json.parse().ok()?).ok()?).ok()?.to_string())
}

pub(super) fn key_of(key: &TableKey) -> Result<Key, Failure> {
    let made = match &key.field {
        Some(field) => Key::field(&key.row, field),
        None => Key::row(&key.row),
    };
    made.map_err(|error: KeyError| Failure::Invalid { reason: error.to_string() })
}

pub(super) fn table_key(key: &Key) -> TableKey {
    TableKey { row: key.row_name().to_vec(), field: key.field_name().map(<[u8]>::to_vec) }
}

fn entry(read: &Read<Json>) -> TableEntry {
    TableEntry::new(table_key(read.key()), read.values().iter().map(ToString::to_string).collect())
}

pub(super) fn unread(error: TableError) -> Failure {
    match error {
        // A watcher retries a failure, but not this.
        TableError::Dropped => Failure::Invalid { reason: error.to_string() },
        error => Failure::Failed { reason: error.to_string() },
    }
}

/// Of a write.
#[expect(clippy::needless_pass_by_value, reason = "for `map_err`")]
pub(super) fn failed(error: TableError) -> Failure {
    let advice = match error.executed() {
        Executed::No => "; nothing was changed",
        _ => "; it may have been executed: check before you retry",
    };
    Failure::Failed { reason: format!("{error}{advice}") }
}

/// Longer polls save nothing, and hold on to their place among those that wait.
const WAIT_MAX: Duration = Duration::from_secs(60);
/// Three times as long as an operator's question stays open.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(60);
/// Changes that come so soon after the first go in the same answer.
const TOGETHER: Duration = Duration::from_millis(10);
const ENTRIES_MAX: usize = 1_000;
