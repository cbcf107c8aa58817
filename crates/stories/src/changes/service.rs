//! The kinds of the story, and their feeds in each build.

use clusterluck::app::prelude::*;
use clusterluck::durable::{Caller, ChangeBatch, Changes, Feed, Member, RowChange};
use clusterluck::sim::{self, SECOND};

use super::check::{Batch, Change, Contents, ROLLED_BACK};
use super::load::Load;
use crate::harness::{TURN_TIMEOUT, app};

pub(super) const FOLDERS: Server<Folder> = Server::named("folders");
/// They expire.
pub(super) const DRAFTS: Server<Folder> = Server::named("drafts");
const PAGES: Field<Map<u64, u64>> = field!(FOLDERS, pages);
const HISTORY: Field<Log<u64>> = field!(FOLDERS, history);
const DRAFT_PAGES: Field<Map<u64, u64>> = field!(DRAFTS, pages);

pub(super) const STATE_FEEDS: [Changes<Folder>; 2] = [FOLDERS.changes(), DRAFTS.changes()];
pub(super) const ROW_FEEDS: [Changes<RowChange<u64, u64>>; 3] =
    [PAGES.changes(), HISTORY.changes(), DRAFT_PAGES.changes()];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Build {
    WithoutFeeds,
    Early,
    /// It has a second consumer.
    Late,
}

#[derive(Default, Serialize, Deserialize, Wire)]
pub(super) struct Folder {
    /// The id of its last edit.
    id: u64,
    padding: String,
    pages: Map<u64, u64>,
    spare: Map<u64, u64>,
    history: Log<u64>,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) enum Edit {
    Pad(u16),
    /// The first page, and how many.
    Insert(u64, u64),
    Remove(u64),
    Clear,
    Swap,
    Push(u64),
    KeepLast(u64),
    Fail,
}

#[clusterluck::server]
impl Folder {
    pub(super) async fn edit(&mut self, id: u64, edits: Vec<Edit>) -> Result<(), String> {
        self.id = id;
        for edit in edits {
            match edit {
                Edit::Pad(bytes) => self.padding = "x".repeat(bytes.into()),
                Edit::Insert(first, count) => {
                    for page in first..first + count {
                        self.pages.insert(page, id).await;
                    }
                }
                Edit::Remove(page) => drop(self.pages.remove(&page).await),
                Edit::Clear => self.pages.clear(),
                Edit::Swap => std::mem::swap(&mut self.pages, &mut self.spare),
                Edit::Push(count) => {
                    for _ in 0..count {
                        self.history.push(id);
                    }
                }
                Edit::KeepLast(count) => self.history.keep_last(count),
                Edit::Fail => {
                    self.id = ROLLED_BACK;
                    self.pages.insert(0, ROLLED_BACK).await;
                    return Err("on purpose".to_owned());
                }
            }
        }
        Ok(())
    }

    pub(super) async fn close(&mut self, reply: ReplyTo<()>) -> Outcome {
        reply.send(());
        Outcome::Stop
    }

    async fn id(&self) -> u64 {
        self.id
    }
}

pub(super) fn declare(load: &Load) -> App {
    let mut app = app(2).server_with(FOLDERS, folders()).server_with(DRAFTS, drafts());
    if let Some(objects) = &load.objects {
        // The harness's tiny journal would be too short for an archive that lags, which would then get a gap.
        app = app.archive(objects.archive()).settings(|store| store.journal_bytes(256 << 20));
    }
    let build = load.choose_build();
    if build != Build::WithoutFeeds {
        for changes in STATE_FEEDS {
            app = app.changes_with(changes, feed(load, build, changes, of_state));
        }
        for changes in ROW_FEEDS {
            app = app.changes_with(changes, feed(load, build, changes, of_row));
        }
    }
    app
}

pub(super) fn declare_on(member: &Member, load: &Load) -> sim::Result {
    for changes in STATE_FEEDS {
        changes.declare(member, feed(load, Build::Late, changes, of_state))?;
    }
    for changes in ROW_FEEDS {
        changes.declare(member, feed(load, Build::Late, changes, of_row))?;
    }
    FOLDERS.declare(member, folders())?;
    Ok(DRAFTS.declare(member, drafts())?)
}

fn folders() -> durable::Kind<Folder> {
    durable::Kind::default().turn_timeout(TURN_TIMEOUT)
}

fn drafts() -> durable::Kind<Folder> {
    folders().idle(SECOND / 10).delete_after(2 * SECOND)
}

fn feed<T: 'static>(load: &Load, build: Build, changes: Changes<T>, convert: fn(T) -> Change) -> Feed<T> {
    let mut feed = Feed::new().timeout(SECOND).limit(load.feed_bytes);
    let count = if build == Build::Late { 2 } else { 1 };
    for consumer in &CONSUMERS[..count] {
        let load = load.clone();
        feed = feed.mirror(consumer, move |batch| {
            load.clone().consume((changes.name(), consumer), to_batch(batch, convert))
        });
    }
    feed
}

pub(crate) fn to_batch<T>(batch: ChangeBatch<T>, convert: fn(T) -> Change) -> Batch {
    let changes = batch.changes.into_iter().map(|change| {
        (change.key, change.version, change.value.map_or(Change::DroppedBefore(u64::MAX), convert))
    });
    Batch { changes: changes.collect(), complete: batch.complete, has_gap: batch.has_gap }
}

#[expect(clippy::needless_pass_by_value, reason = "it is a converter like `of_row`")]
pub(super) fn of_state(folder: Folder) -> Change {
    Change::Row(0, Some(folder.id))
}

#[expect(clippy::needless_pass_by_value, reason = "a batch gives its changes away")]
pub(super) fn of_row(change: RowChange<u64, u64>) -> Change {
    match change {
        RowChange::Set(number, value) => Change::Row(number, Some(value)),
        RowChange::Removed(number) => Change::Row(number, None),
        RowChange::DroppedBefore(first) => Change::DroppedBefore(first),
    }
}

/// What the store has for each feed, read without any. Drafts are not called, because that would keep them.
pub(super) async fn read(store: &Caller) -> sim::Result<Vec<(String, Contents)>> {
    let [mut states, mut pages, mut history] = [const { Contents::new() }; 3];
    for key in store.get(FOLDERS).keys("").take(usize::MAX).await? {
        states.insert((key.clone(), 0), store.get(FOLDERS).key(&key).id().await?);
        let with_key = |(number, value)| ((key.clone(), number), value);
        pages.extend(store.get(PAGES).rows(&key).take(usize::MAX).await?.into_iter().map(with_key));
        history.extend(store.get(HISTORY).rows(&key).take(usize::MAX).await?.into_iter().map(with_key));
    }
    if let Some(key) = store.get(DRAFTS).keys("").take(1).await?.pop() {
        return Err(format!("the draft `{key}` has not expired").into());
    }
    Ok(vec![
        (FOLDERS.changes().name(), states),
        (PAGES.changes().name(), pages),
        (HISTORY.changes().name(), history),
        (DRAFTS.changes().name(), Contents::new()),
        (DRAFT_PAGES.changes().name(), Contents::new()),
    ])
}

pub(super) const CONSUMERS: [&str; 2] = ["early", "late"];
