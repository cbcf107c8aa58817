//! The operator's commands that read the store's data. They need none of the program's types, and no open store on this node.

use std::fmt::Display;
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use control::server::Commands;
use control::{
    ConsumerInfo, DurableKindInfo, EventInfo, EventPage, Failure, FollowLog, IndexInfo, KeyPage,
    ListDurableKeys, LogPage, PAGE_ITEMS_MAX, QueryIndex, ReadCatalog, ReadRows, ReadStream, RemoveConsumer,
    RescanFeed, RowPage, Selection, SkipEvent, StoreCatalog, StreamInfo,
};
use durable::seams::tools::{JsonBounds, ToolQuery, ToolsCaller};
use durable::{Catalog, Error, Event, Follower, Query, Value};
use serde::de::DeserializeOwned;
use tokio::time::timeout;

use super::DurableLayer;
use super::names::{self, failure, invalid};

impl DurableLayer {
    pub(super) fn add_data_commands(self: &Arc<Self>, commands: &mut Commands) {
        commands
            .add_read(self, |layer, _: ReadCatalog| async move { layer.catalog().await.map(catalog_info) });
        commands.add_read(self, Self::list_keys);
        commands.add_read(self, Self::read_rows);
        commands.add_read(self, Self::query_index);
        commands.add_read(self, Self::follow_log);
        commands.add_read(self, Self::read_stream);
        commands.add(self, Self::remove_consumer);
        commands.add(self, Self::skip_event);
        commands.add(self, Self::rescan);
    }

    async fn list_keys(self: Arc<Self>, command: ListDurableKeys) -> Result<KeyPage, Failure> {
        let ListDurableKeys { kind, prefix, after, limit } = command;
        let keys = self.service.caller().kind::<()>(&kind).keys(&prefix);
        let keys = after.iter().fold(keys, |keys, after| keys.after(after));
        let (limit, mut page) = (Room::new(limit).items, KeyPage::default());
        page.keys = keys.take(limit + 1).await.map_err(failure)?;
        if page.keys.len() > limit {
            page.keys.pop();
            page.next = page.keys.last().cloned();
        }
        if page.keys.is_empty() {
            self.check_kind(&kind).await?;
        }
        Ok(page)
    }

    async fn read_rows(self: Arc<Self>, command: ReadRows) -> Result<RowPage, Failure> {
        let ReadRows { kind, key, field, selection } = command;
        if self.collection(&kind, &key, &field).await?.is_none() {
            return Err(invalid(format_args!("`{kind}/{key}` has no stored state")));
        }
        let caller = self.service.caller();
        let (rows, next) = page::<Value>(caller.kind::<()>(&kind).rows(&key, &field), selection).await?;
        let (keys, values): (Vec<_>, _) = rows.into_iter().unzip();
        Ok(row_page(keys.into_iter().zip(caller.current_rows((&kind, &key, &field), values).await), next))
    }

    async fn query_index(self: Arc<Self>, command: QueryIndex) -> Result<RowPage, Failure> {
        let QueryIndex { kind, index, selection } = command;
        names::check_index(&self.catalog().await?, &kind, &index)?;
        let (rows, next) =
            page::<String>(self.service.caller().kind::<()>(&kind).index(&index), selection).await?;
        Ok(row_page(rows, next))
    }

    async fn follow_log(self: Arc<Self>, command: FollowLog) -> Result<LogPage, Failure> {
        let mut follower = self.follower(&command).await?;
        let (mut page, mut room) = (LogPage::default(), Room::new(PAGE_ITEMS_MAX));
        let mut wait = within(command.wait_ms);
        while room.is_left()
            && let Ok(next) = timeout(wait, follower.next()).await
        {
            match next {
                Ok((number, value)) => page.entries.push((number, room.take(value.to_string()))),
                Err(Error::Gap { .. }) => {
                    page.has_gap = true;
                    break;
                }
                Err(error) if page.entries.is_empty() => return Err(failure(error)),
                Err(_) => break,
            }
            // The others have come with the first.
            wait = Duration::ZERO;
        }
        (page.next, page.cursor) = (follower.position(), follower.cursor());
        Ok(page)
    }

    async fn follower(&self, command: &FollowLog) -> Result<Follower<Value>, Failure> {
        let FollowLog { kind, key, field, from, after, .. } = command;
        let follower = self.service.caller().kind::<()>(kind).follow(key, field, *from);
        if let Some(cursor) = after {
            return Ok(follower.after(cursor));
        }
        if self.collection(kind, key, field).await?.is_some_and(|collection| !collection.is_log) {
            return Err(invalid(format_args!("`{field}` is a map, and only a log can be followed")));
        }
        Ok(follower)
    }

    async fn read_stream(self: Arc<Self>, command: ReadStream) -> Result<EventPage, Failure> {
        let ReadStream { stream, after, limit, wait_ms } = command;
        // A cursor names its stream.
        if after.is_none() {
            names::stream(&self.catalog().await?, &stream)?;
        }
        let events = self.service.caller().events::<Value>(&stream);
        let mut events = after.iter().fold(events, |events, after| events.after(after));
        let (mut page, mut room) = (EventPage::default(), Room::new(limit));
        while room.is_left() {
            let next = match wait_ms > 0 && page.events.is_empty() && !page.has_gap {
                true => timeout(within(wait_ms), events.next()).await.ok().transpose(),
                false => events.next_stored().await,
            };
            match next {
                Ok(Some(Event { id, key, value, .. })) => {
                    let mut event = EventInfo::default();
                    (event.id, event.key, event.value) = (id, key, room.take(value.to_string()));
                    page.events.push(event);
                }
                Ok(None) => break,
                Err(Error::Gap { .. }) => page.has_gap = true,
                Err(error) => return Err(failure(error)),
            }
        }
        page.cursor = events.cursor().or(after);
        page.has_more = !room.is_left() && !matches!(events.next_stored().await, Ok(None));
        Ok(page)
    }

    async fn remove_consumer(self: Arc<Self>, command: RemoveConsumer) -> Result<(), Failure> {
        let RemoveConsumer { stream, consumer } = command;
        names::check_consumer(&self.catalog().await?, &stream, &consumer)?;
        self.service.caller().remove_consumer(&stream, &consumer).await.map(drop).map_err(failure)
    }

    async fn rescan(self: Arc<Self>, RescanFeed { feed, consumer }: RescanFeed) -> Result<(), Failure> {
        names::check_consumer(&self.catalog().await?, &feed, &consumer)?;
        self.service.caller().rescan(&feed, &consumer).await.map_err(failure)
    }

    async fn skip_event(self: Arc<Self>, command: SkipEvent) -> Result<bool, Failure> {
        let SkipEvent { stream, consumer, event } = command;
        names::check_consumer(&self.catalog().await?, &stream, &consumer)?;
        self.service.caller().skip_event(&stream, &consumer, &event).await.map_err(failure)
    }
}

/// What a page may still take.
pub(super) struct Room {
    items: usize,
    bytes: usize,
}

impl Room {
    pub(super) fn new(limit: u32) -> Self {
        Self { items: limit.clamp(1, PAGE_ITEMS_MAX) as usize, bytes: PAGE_BYTES }
    }

    pub(super) fn is_left(&self) -> bool {
        self.items > 0 && self.bytes > 0
    }

    /// Counts an item with this value.
    pub(super) fn take(&mut self, json: String) -> String {
        self.count(json.len());
        json
    }

    pub(super) fn count(&mut self, bytes: usize) {
        (self.items, self.bytes) = (self.items - 1, self.bytes.saturating_sub(bytes));
    }
}

/// Some rows with their keys in JSON, and the cursor of the next.
async fn page<V>(
    mut query: Query<Value, V>,
    selection: Selection,
) -> Result<(Vec<(String, V)>, Option<String>), Failure>
where
    V: DeserializeOwned + Display,
{
    let Selection { prefix, from, to, is_reversed, after, limit } = selection;
    let [from, to] = [from, to].map(|key| key.map_or(Bound::Unbounded, Bound::Included));
    if is_reversed {
        query = query.rev();
    }
    if let Some(after) = after {
        query = query.after(&after);
    }
    let mut query = ToolQuery::new(query, JsonBounds { prefix, from, to, is_literal: false });
    let (mut rows, mut room) = (Vec::new(), Room::new(limit));
    while room.is_left() {
        let Some((key, value)) = query.next().await.map_err(failure)? else { return Ok((rows, None)) };
        room.count(value.to_string().len());
        rows.push((key.key_text(), value));
    }
    let cursor = query.cursor();
    // An error belongs to the next page.
    Ok((rows, if matches!(query.next().await, Ok(None)) { None } else { cursor }))
}

fn row_page(rows: impl IntoIterator<Item = (String, impl Display)>, next: Option<String>) -> RowPage {
    let mut page = RowPage::default();
    page.rows = rows.into_iter().map(|(key, value)| (key, value.to_string())).collect();
    page.next = next;
    page
}

fn catalog_info(catalog: Catalog) -> StoreCatalog {
    let index = |index: durable::IndexInfo| {
        let mut info = IndexInfo::default();
        (info.name, info.is_complete) = (index.name, index.is_complete);
        info
    };
    let kind = |kind: durable::KindInfo| {
        let mut info = DurableKindInfo::default();
        (info.name, info.is_spawned, info.has_keys) = (kind.name, kind.is_spawned, kind.has_keys);
        info.indexes = kind.indexes.into_iter().map(index).collect();
        info
    };
    let consumer = |consumer: durable::ConsumerInfo| {
        let mut info = ConsumerInfo::default();
        (info.name, info.lag, info.lag_bytes, info.missed) =
            (consumer.name, consumer.lag, consumer.lag_bytes, consumer.missed);
        info
    };
    let stream = |stream: durable::StreamInfo| {
        let mut info = StreamInfo::default();
        (info.name, info.events, info.bytes) = (stream.name, stream.events, stream.bytes);
        info.consumers = stream.consumers.into_iter().map(consumer).collect();
        info
    };
    let mut info = StoreCatalog::default();
    info.kinds = catalog.kinds.into_iter().map(kind).collect();
    info.streams = catalog.streams.into_iter().map(stream).collect();
    info
}

pub(super) fn within(wait_ms: u64) -> Duration {
    Duration::from_millis(wait_ms).min(WAIT_MAX)
}

/// A page ends with the value that crosses this size, so most pages fit one message.
const PAGE_BYTES: usize = 2 << 20;
/// As for the other long polls.
const WAIT_MAX: Duration = Duration::from_secs(60);
