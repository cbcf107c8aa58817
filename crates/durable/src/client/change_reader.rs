//! Reading a feed of changes from outside, with a cursor that the reader keeps.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use shards::{Children, Route, ShardId, ShardMap, encode};
use tokio::task::JoinSet;
use values::stored::Value;

use super::caller::Caller;
use super::changes::{ChangeBatch, Changed, Decode, RowChange, decode_row, decode_untyped};
use super::positions::Positions;
use crate::client::{Client, POLL_TIMEOUT};
use crate::error::Error;
use crate::format::rows::changes::{BATCHES_PER_PAGE, ScanPosition, Subject};
use crate::format::rows::streams::StoredEvent;
use crate::format::rows::terms::{TermId, with_term};
use crate::format::wire::{FeedPage, FeedRead, Operation, Position};
use crate::format::{cursor, encoding};

/// The changes of a kind or a collection, from `get` with its [`Changes`](crate::names::Changes). It begins with all existing keys.
///
/// The store does not know the reader, so it keeps no change for it. A reader that has missed some gets all keys again.
#[must_use = "nothing is read until `next` is awaited"]
pub struct ChangeReader<T> {
    pages: Pages,
    decode: Decode<T>,
    skips_unreadable: bool,
}

/// The part of a reader that does not depend on its type.
struct Pages {
    client: Arc<Client>,
    feed: String,
    /// The cursor to begin at.
    start: Option<String>,
    /// `None` before the first read.
    shards: Option<Positions<ShardProgress>>,
    scan: ScanProgress,
    /// The shards that are being asked, each with the number of the call that has asked it.
    polls: JoinSet<(Route, u64, Answer)>,
    polled: BTreeSet<ShardId>,
    /// Whether the leaders hold those requests until they have a change.
    polls_wait: bool,
    calls: u64,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
struct ShardProgress {
    /// `None` until the shard has named one.
    position: Option<Position>,
    /// `None` when its scan has ended.
    scan: Option<ScanPosition>,
    #[serde(skip)]
    recent: Recent,
}

/// What a reader notes of a shard's last answers.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
struct Recent {
    /// Of the leader that has answered last.
    term: Option<TermId>,
    /// The batches of events since the last page of the scan, which is next at [`BATCHES_PER_PAGE`].
    batches: u8,
}

type Answer = Result<(FeedPage, Option<TermId>), Error>;

#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
struct ScanProgress {
    /// The highest that any shard has asked for.
    floor: u64,
    /// The caller knows that the scan with this floor is complete.
    is_reported: bool,
    /// The caller has yet to learn that it has missed changes.
    has_gap: bool,
    /// The floor of another scan, for a gap during this one.
    #[serde(skip)]
    next_floor: Option<u64>,
}

/// The skipped fields follow it, where release 0.1.6 ignores them.
#[derive(Serialize, Deserialize)]
struct Cursor {
    /// Inverted while another scan must follow, so that release 0.1.6 begins one.
    store: u64,
    children: Children,
    shards: Vec<ShardProgress>,
    scan: ScanProgress,
}

/// Takes the events of a page. After an error the reader stays before them.
type Accept<'a> = &'a mut (dyn FnMut(&[StoredEvent]) -> Result<(), Error> + Send);

/// What a batch has besides its changes.
struct Notices {
    complete: Option<u64>,
    has_gap: bool,
}

impl Caller {
    /// Reads the changes of a kind's states without their type.
    ///
    /// This is for a name that is known only at run time. Otherwise use [`get`](Self::get) with [`Changes`](crate::names::Changes).
    pub fn changes(&self, kind: &str) -> ChangeReader<Value> {
        ChangeReader::new(self.0.for_handle(), Subject { kind, field: None }, decode_untyped)
    }

    /// Like [`changes`](Self::changes), for the collection in a field.
    pub fn row_changes(&self, kind: &str, field: &str) -> ChangeReader<RowChange<Value, Value>> {
        ChangeReader::new(self.0.for_handle(), Subject { kind, field: Some(field) }, decode_row)
    }

    /// Has a consumer get all keys again, for example because its mirror was lost. `feed` is the
    /// [name](crate::names::Changes::name) of its changes. It returns when the scan has begun.
    ///
    /// A consumer that has [stopped at a gap](crate::Feed::consumer) goes on. It never gets the deletions that it has missed, so empty its copy first.
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] without such a consumer, or [`Error::Unavailable`]. The scan may have begun, and it is safe to repeat.
    pub async fn rescan(&self, feed: &str, consumer: &str) -> Result<(), Error> {
        let scan = Operation::ScanFeed { feed: feed.to_owned(), consumer: consumer.to_owned(), floor: None };
        self.0.ask_all::<bool>(&scan, self.0.deadline(None)).await.map(drop)
    }
}

impl<T> ChangeReader<T> {
    pub(crate) fn new(client: Arc<Client>, subject: Subject<'_>, decode: Decode<T>) -> Self {
        Self { pages: Pages::new(client, subject.stream(), None), decode, skips_unreadable: false }
    }

    /// Passes over each change that is no `T`, and logs it. **A mirror then lacks that key, or has an old state of it.**
    pub fn skip_unreadable(self) -> Self {
        Self { skips_unreadable: true, ..self }
    }

    /// Begins after the batch of a [`cursor`](Self::cursor). That of another feed fails as [`Error::Invalid`]. After a restore,
    /// or if a cold copy has replaced changes that the cursor has had, the reader gets all keys again.
    pub fn after(self, cursor: &str) -> Self {
        Self { pages: Pages::new(self.pages.client, self.pages.feed, Some(cursor.to_owned())), ..self }
    }

    /// An opaque text for [`after`](Self::after), which is safe in a URL. Store it after its batch. `None` before the first read.
    #[must_use]
    pub fn cursor(&self) -> Option<String> {
        self.pages.cursor()
    }
}

impl<T: Send> ChangeReader<T> {
    /// Waits for the next batch. It is cancel safe.
    ///
    /// # Errors
    ///
    /// The next call continues at the same place after each of these:
    ///
    /// - [`Error::UnreadableState`]: a change is no `T`, as during a deploy that raises the state's version. The log has its key and
    ///   the reason. Other shards go on.
    /// - [`Error::Unavailable`] or [`Error::Overloaded`].
    ///
    /// [`Error::Invalid`] for a wrong cursor, or a feed that the leaders have not declared.
    pub async fn next(&mut self) -> Result<ChangeBatch<T>, Error> {
        Ok(self.read(true).await?.expect("it has waited"))
    }

    /// Like [`next`](Self::next), but returns `None` instead of waiting. The reader then has all that was acknowledged before this call.
    ///
    /// # Errors
    ///
    /// As for `next`.
    pub async fn next_stored(&mut self) -> Result<Option<ChangeBatch<T>>, Error> {
        self.read(false).await
    }

    async fn read(&mut self, waits: bool) -> Result<Option<ChangeBatch<T>>, Error> {
        let Self { pages, decode, skips_unreadable } = self;
        let (client, mut changes) = (pages.client.for_handle(), Vec::new());
        let mut accept = |events: &[StoredEvent]| {
            for event in events {
                match Changed::decode(&client.system, event, *decode) {
                    Ok(change) => changes.push(change),
                    Err(reason) if *skips_unreadable => {
                        tracing::warn!(reason, "a reader of a feed skips a change");
                    }
                    Err(reason) => {
                        tracing::warn!(reason, "a reader of a feed stays before a change");
                        return Err(encoding::unreadable::<T>());
                    }
                }
            }
            Ok(())
        };
        let notices = pages.next(waits, &mut accept).await?;
        Ok(notices.map(|Notices { complete, has_gap }| ChangeBatch { changes, complete, has_gap }))
    }
}

impl Pages {
    fn new(client: Arc<Client>, feed: String, start: Option<String>) -> Self {
        Self {
            client,
            feed,
            start,
            shards: None,
            scan: ScanProgress::default(),
            polls: JoinSet::new(),
            polled: BTreeSet::new(),
            polls_wait: false,
            calls: 0,
        }
    }

    fn cursor(&self) -> Option<String> {
        let Some(Positions { shards, positions }) = &self.shards else { return self.start.clone() };
        let store = self.scan.store_in_cursor(shards);
        let place = Cursor { store, children: shards.children(), shards: positions.clone(), scan: self.scan };
        let recent = Vec::from_iter(positions.iter().map(|shard| shard.recent));
        Some(cursor::write(&encode(&(place, self.scan.next_floor, recent)), &self.feed))
    }

    /// `None` if it does not wait, and no shard has anything.
    async fn next(&mut self, waits: bool, accept: Accept<'_>) -> Result<Option<Notices>, Error> {
        self.calls += 1;
        if self.polls_wait != waits {
            self.end_polls();
            self.polls_wait = waits;
        }
        let mut exhausted = BTreeSet::new();
        loop {
            let shards = self.follow_shards().await?;
            if self.is_complete() {
                let notices = self.notices(Some(self.scan.floor));
                self.scan.is_reported = true;
                if let Some(floor) = self.scan.next_floor.take() {
                    self.scan_all(floor);
                }
                return Ok(Some(notices));
            }
            for route in shards.routes().filter(|route| !exhausted.contains(route)) {
                self.poll(route);
            }
            let Some(polled) = self.polls.join_next().await else { return Ok(None) };
            let (route, call, answer) =
                polled.map_err(|_| Error::unavailable("the runtime is shutting down"))?;
            self.polled.remove(&route.shard);
            let mut shard = self.shard(route.shard).clone();
            shard.recent.term = answer.as_ref().ok().and_then(|(_, term)| *term).or(shard.recent.term);
            let mut events = match answer.map(|(page, _)| page) {
                Ok(FeedPage::Restart { position, floor }) => {
                    *self.shard(route.shard) = shard;
                    self.restart(route.shard, position, floor);
                    exhausted.clear();
                    continue;
                }
                Ok(FeedPage::Events { events, backlog, is_last }) => {
                    if let Some(position) = &mut shard.position {
                        position.number = position.number.saturating_add(events.len() as u64);
                    }
                    shard.recent.batches =
                        if backlog == 0 { BATCHES_PER_PAGE } else { shard.recent.batches.saturating_add(1) };
                    if is_last && !waits && shard.scan.is_none() && call == self.calls {
                        exhausted.insert(route);
                    }
                    events
                }
                Ok(FeedPage::Scan { events, next }) => {
                    (shard.scan, shard.recent.batches) = (next, 0);
                    events
                }
                Err(_) if self.client.router.is_outdated(route) => continue,
                Err(error) => return Err(error),
            };
            let shards = self.shards.as_mut().expect("it has followed the shards");
            events.retain(|event| shards.belongs_to(route.shard, event));
            accept(&events)?;
            *shards.of(route.shard) = shard;
            if !events.is_empty() {
                return Ok(Some(self.notices(None)));
            }
        }
    }

    fn notices(&mut self, complete: Option<u64>) -> Notices {
        Notices { complete, has_gap: std::mem::take(&mut self.scan.has_gap) }
    }

    fn is_complete(&self) -> bool {
        let Some(Positions { shards, positions }) = &self.shards else { return false };
        let mut all = shards.routes().map(|route| &positions[usize::from(route.shard)]);
        !self.scan.is_reported && all.all(|shard| shard.position.is_some() && shard.scan.is_none())
    }

    /// A shard has no events for the reader's position. Its deletions since then show only if all shards scan with its floor.
    fn restart(&mut self, shard: ShardId, position: Position, floor: u64) {
        let is_gap = self.shard(shard).position.replace(position).is_some();
        self.scan.has_gap |= is_gap;
        if is_gap && !self.scan.is_reported {
            // A reader that keeps falling behind would never finish a scan that begins again.
            self.scan.next_floor = self.scan.next_floor.max(Some(floor));
        } else if floor > self.scan.floor {
            self.scan_all(floor);
        } else {
            self.shard(shard).scan = Some(ScanPosition::default());
            self.scan.is_reported = false;
        }
    }

    fn scan_all(&mut self, floor: u64) {
        self.scan.floor = self.scan.floor.max(floor);
        self.scan.is_reported = false;
        self.end_polls();
        for shard in self.shards.iter_mut().flat_map(|shards| &mut shards.positions) {
            shard.scan = Some(ScanPosition::default());
        }
    }

    /// Asks a shard for its next page, unless it is being asked.
    fn poll(&mut self, route: Route) {
        if !self.polled.insert(route.shard) {
            return;
        }
        let ShardProgress { position, scan, recent } = self.shard(route.shard).clone();
        let waits = self.polls_wait && position.is_some() && scan.is_none();
        let read = match scan.filter(|_| recent.batches >= BATCHES_PER_PAGE && position.is_some()) {
            Some(from) => FeedRead::Scan { floor: self.scan.floor, from },
            None => FeedRead::Events { from: position, waits },
        };
        let (client, call) = (self.client.for_handle(), self.calls);
        let read = Operation::ReadFeed { feed: self.feed.clone(), read };
        let deadline = client.deadline(waits.then_some(POLL_TIMEOUT));
        self.polls.spawn(async move {
            let reply = client.send_as_reader(route, (&read, recent.term), deadline).await;
            (route, call, reply.and_then(|reply| with_term(&reply)))
        });
    }

    fn end_polls(&mut self) {
        (self.polls, self.polled) = Default::default();
    }

    fn shard(&mut self, shard: ShardId) -> &mut ShardProgress {
        self.shards.as_mut().expect("it has followed the shards").of(shard)
    }

    /// The shards to read. After a restore, or a recovery that has undone a split, no position is valid any more.
    async fn follow_shards(&mut self) -> Result<ShardMap, Error> {
        let newest = self.client.shards(self.client.deadline(None)).await?;
        let mut is_valid = true;
        if self.shards.is_none() {
            let mut shards = Positions::new(newest.store());
            if let Some(start) = &self.start {
                let stored = Cursor::parse(&cursor::parse(start, &self.feed)?)?;
                is_valid = stored.store == stored.scan.store_in_cursor(&newest);
                shards.shards.merge(stored.children);
                (shards.positions, self.scan) = (stored.shards, stored.scan);
            }
            self.shards = Some(shards);
        }
        let shards = self.shards.as_mut().expect("it was just set");
        let is_undone = |route: Route| self.client.router.is_undone(route.store, route.shard, None);
        let was_undone =
            shards.shards.routes().any(|route| !newest.contains(route.shard) && is_undone(route));
        is_valid &= shards.shards.store() == newest.store() && !was_undone;
        if !is_valid {
            *shards = Positions::new(newest.store());
            self.scan = ScanProgress { has_gap: true, ..ScanProgress::default() };
        }
        let has_split = shards.follow(&newest);
        let shards = shards.shards;
        if has_split || !is_valid {
            self.end_polls();
        }
        Ok(shards)
    }
}

impl ScanProgress {
    fn store_in_cursor(&self, shards: &ShardMap) -> u64 {
        if self.next_floor.is_some() { !shards.store().id } else { shards.store().id }
    }
}

impl Cursor {
    fn parse(place: &[u8]) -> Result<Self, Error> {
        let (mut cursor, rest): (Self, _) = postcard::take_from_bytes(place).map_err(Error::invalid)?;
        let (next_floor, recent): (_, Vec<_>) = postcard::from_bytes(rest).unwrap_or_default();
        cursor.scan.next_floor = next_floor;
        for (shard, recent) in cursor.shards.iter_mut().zip(recent) {
            shard.recent = recent;
        }
        Ok(cursor)
    }
}

impl<T> fmt::Debug for ChangeReader<T> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("ChangeReader").field("feed", &self.pages.feed).finish_non_exhaustive()
    }
}
