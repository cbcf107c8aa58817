//! The operator's commands that read keys from the archive, put them back, and switch the archive.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use control::server::Commands;
use control::{
    ArchiveSwitched, DifferenceInfo, Failure, KeysPutBack, MakeWritable, PAGE_ITEMS_MAX, PastKeyInfo,
    PutBackKeys, ReadPastKey, SwitchArchive,
};
use durable::{Chosen, Difference, Error, Past, PastError, PastKey};
use futures_util::{StreamExt, stream};

use super::DurableLayer;
use super::commands::{collection_info, failed, not_open};
use super::data::Room;
use super::names::{failure, invalid};

impl DurableLayer {
    pub(super) fn add_past_commands(self: &Arc<Self>, commands: &mut Commands) {
        commands.add(self, Self::read_past_key);
        commands.add(self, Self::put_back);
        commands.add(self, Self::switch_archive);
        commands.add(self, |layer, _: MakeWritable| async move {
            layer.service.store().ok_or_else(not_open)?.make_writable().await.map_err(failure)
        });
    }

    async fn switch_archive(self: Arc<Self>, _: SwitchArchive) -> Result<ArchiveSwitched, Failure> {
        let archive = self.service.store().ok_or_else(not_open)?.switch_archive().await.map_err(failure)?;
        let mut switched = ArchiveSwitched::default();
        switched.location = archive.map(|archive| archive.to_string());
        Ok(switched)
    }

    async fn read_past_key(self: Arc<Self>, command: ReadPastKey) -> Result<PastKeyInfo, Failure> {
        let _alone = self.reading_past.lock().await;
        let past = self.read_past(&command.kind, Chosen::Keys(&[&command.key]), command.time_ms).await?;
        let (mut info, mut room) = (PastKeyInfo::default(), Room::new(PAGE_ITEMS_MAX));
        info.time_ms = milliseconds(past.time);
        let Some(key) = past.keys.first() else { return Ok(info) };
        let (state, collections) = key.state();
        for field in collections.iter().map(|collection| &collection.field) {
            let mut rows = key.rows(field);
            while room.is_left()
                && let Some(row) = rows.next()
            {
                let (key, value) = row.map_err(failure)?;
                info.rows.push((field.clone(), key.key_text(), room.take(value.to_string())));
            }
        }
        (info.state_type, info.state) = (Some(format!("{}@{}", state.tag, state.version)), state.json);
        info.collections = collections.into_iter().map(collection_info).collect();
        Ok(info)
    }

    /// It keeps nothing between a dry run and the change. So it is safe to repeat after any failure, on any node.
    async fn put_back(self: Arc<Self>, command: PutBackKeys) -> Result<KeysPutBack, Failure> {
        let PutBackKeys { kind, mut keys, prefix, time_ms, changes } = command;
        let _alone = self.reading_past.lock().await;
        let names = Vec::from_iter(keys.iter().map(String::as_str));
        let past = self
            .read_past(&kind, prefix.as_deref().map_or(Chosen::Keys(&names), Chosen::Prefix), time_ms)
            .await?;
        keys.retain(|name| past.keys.binary_search_by(|key| key.name().cmp(name)).is_err());
        let (mut report, mut room) = (KeysPutBack::default(), Room::new(PAGE_ITEMS_MAX));
        (report.time_ms, report.absent) = (milliseconds(past.time), keys);
        let repairs = (0..past.keys.len()).map(|place| repair(&past.keys[place], changes));
        let mut repairs = stream::iter(repairs).buffered(KEYS_AT_ONCE).boxed();
        while let Some((key, differences)) = repairs.next().await {
            let differences =
                differences.map_err(|error| failed(format_args!("stopped at {:?}: {error}", key.name())))?;
            report.changed += u64::from(!differences.is_empty());
            report.unchanged += u64::from(differences.is_empty());
            for (place, Difference { path, now, then, .. }) in differences.into_iter().enumerate() {
                if place == DIFFERENCES_MAX || !room.is_left() {
                    report.has_more = true;
                    break;
                }
                room.count([&now, &then].into_iter().flatten().map(String::len).sum());
                let mut info = DifferenceInfo::default();
                (info.key, info.path, info.now, info.then) = (key.name().to_owned(), path, now, then);
                report.differences.push(info);
            }
        }
        Ok(report)
    }

    async fn read_past(&self, kind: &str, keys: Chosen<'_>, time_ms: u64) -> Result<Past, Failure> {
        let time = SystemTime::UNIX_EPOCH.checked_add(Duration::from_millis(time_ms));
        let time = time.ok_or_else(|| invalid("the time is out of range"))?;
        let read = self.service.store().ok_or_else(not_open)?.read_past(kind, keys, time).await;
        let past = read.map_err(|error| match error {
            PastError::Store(error) => failure(error),
            error => failed(error),
        })?;
        if past.keys.is_empty() {
            self.check_kind(kind).await?;
        }
        Ok(past)
    }
}

/// Returns how the key has differed.
async fn repair(key: &PastKey, changes: bool) -> (&PastKey, Result<Vec<Difference>, Error>) {
    let repaired = async {
        let differences = key.compare(DIFFERENCES_MAX + 1).await?;
        match (differences.is_empty(), changes) {
            (true, _) => {}
            (false, true) => key.put_back().await?,
            (false, false) => key.check()?,
        }
        Ok(differences)
    };
    (key, repaired.await)
}

fn milliseconds(time: SystemTime) -> u64 {
    let since_1970 = time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    since_1970.as_millis().try_into().unwrap_or(u64::MAX)
}

/// Few, so that other calls do not wait behind them.
const KEYS_AT_ONCE: usize = 16;
/// Of one key.
const DIFFERENCES_MAX: usize = 20;
