//! Feeds of changes: their scans, their versions, and what makes a reader scan again.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use durable::macros::Wire;
use durable::names::{Field, Server};
use durable::{
    ChangeBatch, ChangeReader, Changes, Error, Feed, Kind, Log, Map, RowChange, Store, WhenFull, field,
};
use genserver::{Outcome, ReplyTo};
use serde::{Deserialize, Serialize};
use sim::SECOND;

use super::builds::{Build, Site, on_build, shards};
use super::one_seed::in_a_world;

pub(super) const NOTES: Server<Note> = Server::named("notes");
const TAGS: Field<Map<String, u32>> = field!(NOTES, tags);
const HISTORY: Field<Log<u32>> = field!(NOTES, history);
pub(super) const CHANGES: Changes<Note> = NOTES.changes();
pub(super) const FEED: &str = "notes/changes";

#[derive(Default, Serialize, Deserialize, Wire)]
#[wire(tag = "note", version = 2)]
pub(super) struct Note {
    text: String,
    tags: Map<String, u32>,
    spare: Map<String, u32>,
    history: Log<u32>,
}

#[derive(Serialize, Deserialize)]
enum Edit {
    Tag(String, u32),
    Untag(String),
    Clear,
    Swap,
    Push(u32),
    KeepLast(u64),
}

#[durable::macros::server]
impl Note {
    pub(super) async fn write(&mut self, text: String) -> Result<(), String> {
        self.text = text;
        if self.text == "invalid" { Err("it is invalid".to_owned()) } else { Ok(()) }
    }

    async fn close(&mut self, reply: ReplyTo<()>) -> Outcome {
        reply.send(());
        Outcome::Stop
    }

    async fn edit(&mut self, edits: Vec<Edit>) {
        for edit in edits {
            match edit {
                Edit::Tag(name, value) => drop(self.tags.insert(name, value).await),
                Edit::Untag(name) => drop(self.tags.remove(&name).await),
                Edit::Clear => self.tags.clear(),
                Edit::Swap => std::mem::swap(&mut self.tags, &mut self.spare),
                Edit::Push(value) => drop(self.history.push(value)),
                Edit::KeepLast(count) => self.history.keep_last(count),
            }
        }
    }
}

/// A consumer's outside service, which survives the nodes. It rejects the text `poison`.
#[derive(Clone, Default)]
pub(super) struct Warehouse {
    batches: Arc<Mutex<Vec<ChangeBatch<Note>>>>,
    pub(super) is_down: Arc<AtomicBool>,
}

impl Warehouse {
    pub(super) fn build(&self, configure: fn(Feed<Note>) -> Feed<Note>) -> Build {
        let warehouse = self.clone();
        Arc::new(move |app| {
            let warehouse = warehouse.clone();
            let feed =
                Feed::new().mirror("warehouse", move |batch| std::future::ready(warehouse.take(batch)));
            CHANGES.declare(&app.member, configure(feed))?;
            TAGS.changes().declare(&app.member, Feed::new())?;
            HISTORY.changes().declare(&app.member, Feed::new())?;
            Ok(NOTES.declare(&app.member, kind())?)
        })
    }

    pub(super) fn take(&self, batch: ChangeBatch<Note>) -> Result<(), &'static str> {
        let is_poison =
            batch.changes.iter().flat_map(|change| &change.value).any(|note| note.text == "poison");
        if is_poison || self.is_down.load(Ordering::Relaxed) {
            return Err("it is rejected");
        }
        self.batches.lock().unwrap().push(batch);
        Ok(())
    }

    async fn read(&self, reader: &mut ChangeReader<Note>) {
        while let Some(batch) = reader.next_stored().await.unwrap() {
            self.take(batch).unwrap();
        }
    }

    /// Each delivered change of a key, with its version.
    fn history(&self, key: &str) -> Vec<(u64, Option<String>)> {
        let batches = self.batches.lock().unwrap();
        let changes = batches.iter().flat_map(|batch| &batch.changes).filter(|change| change.key == key);
        changes.map(|change| (change.version, change.value.as_ref().map(|note| note.text.clone()))).collect()
    }

    /// What a mirror by the guide's two rules has, as `key=text`.
    pub(super) fn mirror(&self) -> String {
        let batches = self.batches.lock().unwrap();
        let floor = batches.iter().filter_map(|batch| batch.complete).max().expect("a scan is complete");
        let mut changes = Vec::from_iter(batches.iter().flat_map(|batch| &batch.changes));
        changes.sort_by_key(|change| change.version);
        let highest = BTreeMap::from_iter(changes.into_iter().map(|change| (&change.key, change)));
        let kept = highest.into_values().filter(|change| change.version >= floor);
        let shown = kept.filter_map(|change| Some(format!("{}={}", change.key, change.value.as_ref()?.text)));
        Vec::from_iter(shown).join(" ")
    }

    pub(super) fn is_complete(&self) -> bool {
        self.batches.lock().unwrap().iter().any(|batch| batch.complete.is_some())
    }

    /// Whether a batch since the last call has reported a gap.
    pub(super) fn take_gap(&self) -> bool {
        let mut has_gap = false;
        for batch in self.batches.lock().unwrap().iter_mut() {
            has_gap |= std::mem::take(&mut batch.has_gap);
        }
        has_gap
    }
}

pub(super) fn kind() -> Kind<Note> {
    Kind::default().upgrade::<OldNote>()
}

fn without_feeds() -> Build {
    Arc::new(|app| Ok(NOTES.declare(&app.member, kind())?))
}

fn on_warehouse<F>(configure: fn(Feed<Note>) -> Feed<Note>, test: fn(Site, Warehouse) -> F)
where
    F: Future<Output = sim::Result> + Send + 'static,
{
    let warehouse = Warehouse::default();
    on_build(1, warehouse.build(configure), move |site| {
        let warehouse = warehouse.clone();
        async move {
            site.world.run_for(SECOND).await;
            test(site, warehouse).await
        }
    });
}

/// Writes `key=text`, or deletes `key`, for each word. Then consumers get a second.
pub(super) async fn write(site: &Site, words: &str) {
    let words = words.to_owned();
    let write_all = async move |store: Store| {
        for word in words.split_whitespace() {
            match word.split_once('=') {
                Some((key, text)) => store.get(NOTES).key(key).write(text.to_owned()).await.unwrap().unwrap(),
                None => assert!(store.get(NOTES).key(word).delete().await.unwrap()),
            }
        }
    };
    site.with(write_all).await;
    site.world.run_for(SECOND).await;
}

/// Lets a warehouse catch up as an outside reader, and returns its cursor.
pub(super) async fn read(site: &Site, warehouse: &Warehouse, cursor: Option<String>) -> Option<String> {
    let warehouse = warehouse.clone();
    let read_all = async move |store: Store| {
        let mut reader = cursor.iter().fold(store.get(CHANGES), |reader, cursor| reader.after(cursor));
        warehouse.read(&mut reader).await;
        reader.cursor()
    };
    site.with(read_all).await
}

#[test]
fn a_new_consumer_gets_the_existing_keys_and_then_each_committed_change_with_a_higher_version() {
    on_build(1, without_feeds(), |site| async move {
        write(&site, "a=old b=old c=old").await;
        let warehouse = Warehouse::default();
        site.switch_to(warehouse.build(|feed| feed)).await;
        site.world.run_for(SECOND).await;
        assert_eq!(warehouse.mirror(), "a=old b=old c=old");

        write(&site, "a=1 a a=2").await;
        site.with(async |store| {
            let note = |key| store.get(NOTES).key(key);
            note("a").write("invalid".into()).await.unwrap().unwrap_err();
            let both = store.atomically((note("a").write("3".into()), note("b").write("3".into())));
            assert_eq!(both.await.unwrap().unwrap(), (Ok(()), Ok(())));
            note("a").close().await.unwrap();
        })
        .await;
        site.restart().await;
        write(&site, "a=4").await;
        let mut history = warehouse.history("a");
        // Shards that agree on their floor may scan twice.
        history.dedup_by(|later, earlier| later.1 == earlier.1);
        let texts = Vec::from_iter(history.iter().map(|(_, text)| text.as_deref().unwrap_or("-")));
        assert_eq!(texts, ["old", "1", "-", "2", "3", "-", "4"]);
        assert!(
            history.is_sorted_by(|earlier, later| earlier.0 < later.0 && later.0 < 1 << 53),
            "{history:?}"
        );
        assert_eq!((warehouse.mirror().as_str(), warehouse.take_gap()), ("a=4 b=3 c=old", false));
        Ok(())
    });
}

#[test]
fn a_consumer_and_a_reader_that_fall_into_a_gap_lose_the_keys_that_were_deleted_in_it() {
    on_warehouse(
        |feed| feed.limit(500),
        |site, consumer| async move {
            let reader = Warehouse::default();
            write(&site, "a=1 b=1 c=1 d=1").await;
            let cursor = read(&site, &reader, None).await;
            consumer.is_down.store(true, Ordering::Relaxed);
            write(&site, "b c=2").await;
            // Only this key's shard drops changes.
            write(&site, &format!("a {} a", "a=busy ".repeat(20))).await;
            write(&site, &format!("d d=2 {} e", "e=busy ".repeat(20))).await;
            consumer.is_down.store(false, Ordering::Relaxed);
            site.world.run_for(12 * SECOND).await;
            read(&site, &reader, cursor).await;
            for warehouse in [consumer, reader] {
                assert_eq!((warehouse.mirror().as_str(), warehouse.take_gap()), ("c=2 d=2", true));
            }
            Ok(())
        },
    );
}

#[test]
fn a_feed_that_refuses_turns_loses_no_change() {
    on_warehouse(
        |feed| feed.limit(500).when_full(WhenFull::Refuse),
        |site, warehouse| async move {
            warehouse.is_down.store(true, Ordering::Relaxed);
            let fill = async |store: Store| {
                for count in 0..50 {
                    if let Err(error) = store.get(NOTES).key("a").write(count.to_string()).await {
                        return (count, error);
                    }
                }
                panic!("no turn is refused");
            };
            let (count, error) = site.with(fill).await;
            assert_eq!(error, Error::Overloaded);
            assert!(site.problems().await.contains(FEED));
            warehouse.is_down.store(false, Ordering::Relaxed);
            site.world.run_for(12 * SECOND).await;
            assert_eq!((warehouse.history("a").len(), warehouse.take_gap()), (count, false));
            Ok(())
        },
    );
}

#[test]
fn a_rollback_to_a_build_without_the_feed_is_followed_by_a_scan() {
    on_warehouse(
        |feed| feed,
        |site, consumer| async move {
            let reader = Warehouse::default();
            write(&site, "a=1 b=1 c=1").await;
            let cursor = read(&site, &reader, None).await;
            site.switch_to(without_feeds()).await;
            write(&site, "a=2 b").await;
            site.switch_to(consumer.build(|feed| feed)).await;
            site.world.run_for(SECOND).await;
            read(&site, &reader, cursor).await;
            for warehouse in [consumer, reader] {
                assert_eq!((warehouse.mirror().as_str(), warehouse.take_gap()), ("a=2 c=1", true));
            }
            Ok(())
        },
    );
}

#[test]
fn a_mirror_follows_two_restores_of_one_backup_and_a_third_with_a_wrong_clock() {
    in_a_world(|world| async move {
        let (consumer, reader, restored) = (Warehouse::default(), Warehouse::default(), Arc::default());
        world.run_for(SECOND).await;
        let site =
            Site::restoring(&world, 1, (consumer.build(|feed| feed), shards(2)), Arc::clone(&restored))
                .await?;
        write(&site, "a=1 b=1").await;
        let (backup, mut cursor) = (Arc::new(site.backup().await.0), None);
        for round in 0..3 {
            write(&site, "a=2 b c=2").await;
            cursor = read(&site, &reader, cursor).await;
            assert_eq!([consumer.mirror(), reader.mirror()], ["a=2 c=2"; 2]);
            world.lose_disk("n1");
            if round == 2 {
                world.set_clock_behind("n1", 86_400 * SECOND);
            }
            *restored.lock().unwrap() = Some(Arc::clone(&backup));
            site.prepare(consumer.build(|feed| feed), |_| shards(1 << round));
            site.restart().await;
            world.run_for(SECOND).await;
            cursor = read(&site, &reader, cursor).await;
            for warehouse in [&consumer, &reader] {
                assert_eq!((warehouse.mirror().as_str(), warehouse.take_gap()), ("a=1 b=1", true), "{round}");
            }
        }
        Ok(())
    });
}

#[test]
fn a_split_causes_no_scan_and_a_forced_recovery_takes_lost_writes_out_of_a_mirror() {
    let consumer = Warehouse::default();
    on_build(3, consumer.build(|feed| feed), move |site| {
        let consumer = consumer.clone();
        async move {
            let reader = Warehouse::default();
            write(&site, "a=1 b=1 c=1 d=1").await;
            let mut cursor = read(&site, &reader, None).await;
            let before = consumer.history("d");
            site.with(async |store| store.split(0, 1).await).await?;
            site.world.run_for(5 * SECOND).await;
            assert_eq!(site.with(async |store| store.status().unwrap().shards.len()).await, 3);
            cursor = read(&site, &reader, cursor).await;
            assert_eq!(
                (consumer.history("d"), consumer.take_gap(), reader.take_gap()),
                (before, false, false)
            );

            site.world.kill("n1");
            site.world.run_for(3 * SECOND).await;
            let lost = site.on("n2", async |app| {
                for key in ["a", "e"] {
                    app.get(NOTES).key(key).write("lost".into()).await.unwrap().unwrap();
                }
            });
            lost.await?;
            site.world.run_for(SECOND).await;
            assert_eq!(consumer.mirror(), "a=lost b=1 c=1 d=1 e=lost");
            for node in ["n2", "n3"] {
                site.world.lose_disk(node);
            }
            for node in ["n1", "n2", "n3"] {
                site.world.restart(node);
            }
            site.world.run_for(10 * SECOND).await;
            site.with(async |store| store.recover_accepting_loss().await).await?;
            site.world.run_for(10 * SECOND).await;
            read(&site, &reader, cursor).await;
            for warehouse in [consumer, reader] {
                assert_eq!((warehouse.mirror().as_str(), warehouse.take_gap()), ("a=1 b=1 c=1 d=1", true));
            }
            Ok(())
        }
    });
}

#[test]
fn a_key_that_stalls_a_scan_is_reported_and_can_be_skipped_and_an_operator_can_repeat_the_scan() {
    on_build(1, without_feeds(), |site| async move {
        write(&site, "a=1 b=poison c=1 d=1 e=1").await;
        let warehouse = Warehouse::default();
        site.switch_to(warehouse.build(|feed| feed)).await;
        for _ in 0..5 {
            write(&site, "a=2 a=1 c=2 c=1 d=2 d=1 e=2 e=1").await;
            site.world.run_for(6 * SECOND).await;
        }
        let problems = site.problems().await;
        let id =
            problems.split_once("the event ").and_then(|(_, rest)| rest.split_once(':')).expect(&problems).0;
        assert!(id.starts_with("notes/b#"), "{problems}");
        assert!(warehouse.batches.lock().unwrap().iter().all(|batch| batch.complete.is_none()));
        let id = id.to_owned();
        let skip_twice = async move |store: Store| {
            let skip = async || store.skip_event(FEED, "warehouse", &id).await.unwrap();
            (skip().await, skip().await)
        };
        assert_eq!(site.with(skip_twice).await, (true, false));
        site.world.run_for(12 * SECOND).await;
        assert_eq!(warehouse.mirror(), "a=1 c=1 d=1 e=1");

        write(&site, "b=1").await;
        warehouse.batches.lock().unwrap().clear();
        let mistyped = site.with(async |store| store.rescan(FEED, "warehose").await).await;
        assert!(matches!(mistyped, Err(Error::Invalid { .. })), "{mistyped:?}");
        site.with(async |store| store.rescan(FEED, "warehouse").await).await?;
        site.world.run_for(SECOND).await;
        assert_eq!(warehouse.mirror(), "a=1 b=1 c=1 d=1 e=1");
        Ok(())
    });
}

/// The changes of rows that a reader has not had, without their keys.
async fn rows<K: std::fmt::Debug + Send>(reader: &mut ChangeReader<RowChange<K, u32>>) -> String {
    let mut shown = Vec::new();
    while let Some(batch) = reader.next_stored().await.unwrap() {
        let show = |value: Option<_>| value.map_or("Cleared".to_owned(), |change| format!("{change:?}"));
        shown.extend(batch.changes.into_iter().map(|change| show(change.value)));
    }
    shown.join(" ").replace('"', "")
}

#[test]
fn the_feed_of_a_collection_has_its_rows_also_when_it_is_cleared_moved_or_deleted() {
    on_warehouse(
        |feed| feed,
        |site, _| async move {
            site.with(async |store| {
                let tag = |name: &str, value| Edit::Tag(name.to_owned(), value);
                let edit = async |edits| store.get(NOTES).key("a").edit(edits).await.unwrap();
                edit(vec![tag("x", 1), Edit::Push(7), Edit::Push(8)]).await;
                let (mut tags, mut history) = (store.get(TAGS.changes()), store.get(HISTORY.changes()));
                assert!(rows(&mut tags).await.ends_with("Set(x, 1)"));
                assert!(rows(&mut history).await.ends_with("Set(0, 7) Set(1, 8)"));
                for (edits, in_tags, in_history) in [
                    (vec![tag("y", 2), Edit::Untag("x".into())], "Removed(x) Set(y, 2)", ""),
                    (vec![Edit::Push(9), Edit::KeepLast(1)], "", "DroppedBefore(2) Set(2, 9)"),
                    (vec![Edit::Swap, tag("z", 3)], "Cleared Set(z, 3)", ""),
                    (vec![Edit::Swap], "Cleared Set(y, 2)", ""),
                    (vec![Edit::Clear, tag("y", 4)], "Cleared Set(y, 4)", ""),
                ] {
                    edit(edits).await;
                    assert_eq!([rows(&mut tags).await, rows(&mut history).await], [in_tags, in_history]);
                }
                store.get(NOTES).key("a").close().await.unwrap();
                assert_eq!([rows(&mut tags).await, rows(&mut history).await], ["Cleared"; 2]);
            })
            .await;
            Ok(())
        },
    );
}

#[test]
fn a_state_that_fits_a_turn_without_a_feed_fits_with_one() {
    on_warehouse(
        |feed| feed,
        |site, warehouse| async move {
            let text = "x".repeat(1_000_000);
            write(&site, &format!("a={text}")).await;
            assert!(warehouse.mirror() == format!("a={text}"));
            Ok(())
        },
    );
}

#[test]
fn large_turns_keep_each_state_report_their_removals_and_hold_up_no_other_feed() {
    on_warehouse(
        |feed| feed,
        |site, warehouse| async move {
            site.world.set_limit("bytes of a turn with its changes", 1_000);
            site.with(async |store| {
                let note = store.get(NOTES).key("a");
                let (mut tags, mut history) = (store.get(TAGS.changes()), store.get(HISTORY.changes()));
                assert_eq!([rows(&mut tags).await, rows(&mut history).await], ["", ""]);
                note.write("x".repeat(1_000)).await.unwrap().unwrap();
                let tag = |number| note.edit(vec![Edit::Tag(format!("{number:02}"), number)]).into_future();
                let written = futures_util::future::join_all((0..40).rev().map(tag));
                let (_, idle) = tokio::join!(biased; written, rows(&mut history));
                assert_eq!(idle, "");
                let delivered = rows(&mut tags).await;
                assert!((0..40).all(|number| delivered.contains(&format!("Set({number:02}, {number})"))));
                note.edit(vec![Edit::Untag("07".into())]).await.unwrap();
                assert_eq!(rows(&mut tags).await, "Removed(07)");
            })
            .await;
            site.world.run_for(SECOND).await;
            assert_eq!(warehouse.history("a").len(), 42);
            Ok(())
        },
    );
}

#[test]
fn an_expired_key_is_a_change_and_its_old_states_leave_the_feed() {
    let warehouse = Warehouse::default();
    let shared = warehouse.clone();
    let build: Build = Arc::new(move |app| {
        let warehouse = shared.clone();
        let feed = Feed::new().consumer("warehouse", move |batch| std::future::ready(warehouse.take(batch)));
        CHANGES.declare(&app.member, feed.keep(60 * SECOND))?;
        Ok(NOTES.declare(&app.member, kind().idle(SECOND).delete_after(5 * SECOND))?)
    });
    on_build(1, build, move |site| {
        let warehouse = warehouse.clone();
        async move {
            site.world.run_for(SECOND).await;
            write(&site, "a=secret").await;
            let has_secret =
                async || site.with(async |store| store.catalog().await.unwrap().streams[0].events > 0).await;
            site.world.run_for(50 * SECOND).await;
            assert_eq!(
                Vec::from_iter(warehouse.history("a").into_iter().map(|it| it.1)),
                [Some("secret".into()), None]
            );
            assert!(has_secret().await);
            site.world.run_for(80 * SECOND).await;
            assert!(!has_secret().await);
            Ok(())
        }
    });
}

#[derive(Default, Serialize, Deserialize, Wire)]
#[wire(tag = "note")]
struct OldNote {
    words: Vec<String>,
    labels: Map<String, u32>,
}

#[durable::macros::server]
impl OldNote {
    async fn add(&mut self, word: String) {
        self.labels.insert(word.clone(), 1).await;
        self.words.push(word);
    }
}

impl From<OldNote> for Note {
    fn from(old: OldNote) -> Self {
        Self { text: old.words.concat(), tags: old.labels, ..Self::default() }
    }
}

const OLD_NOTES: Server<OldNote> = Server::named("notes");

#[test]
fn readers_get_an_old_state_in_the_present_type_and_another_type_is_an_error() {
    on_build(1, Arc::new(|app| Ok(OLD_NOTES.declare(&app.member, Kind::default())?)), |site| async move {
        site.with(async |store| store.get(OLD_NOTES).key("a").add("old".into()).await).await?;
        let undeclared = site.with(async |store| store.get(CHANGES).next().await.map(drop)).await;
        assert!(
            matches!(&undeclared, Err(Error::Invalid { reason }) if reason.contains(FEED)),
            "{undeclared:?}"
        );
        let (consumer, reader) = (Warehouse::default(), Warehouse::default());
        site.switch_to(consumer.build(|feed| feed)).await;
        read(&site, &reader, None).await;
        site.world.run_for(SECOND).await;
        assert_eq!([consumer.mirror(), reader.mirror()], ["a=old"; 2]);
        site.with(async |store| {
            assert!(rows(&mut store.get(TAGS.changes())).await.ends_with("Set(old, 1)"));
            let untyped = store.changes("notes").next().await.unwrap().changes.remove(0).value.unwrap();
            assert!(untyped.to_string().contains(r#""text":"old""#), "{untyped}");
            let mut mistyped = store.get(OLD_NOTES.changes());
            for _ in 0..2 {
                assert!(matches!(mistyped.next().await, Err(Error::UnreadableState { .. })));
            }
            let cursor = mistyped.cursor().unwrap();
            let note = store.get(CHANGES).after(&cursor).next().await.unwrap().changes.remove(0).value;
            assert!(serde_json::to_string(&note).unwrap().starts_with(r#"{"text":"old","tags":{"$map":"#));
            assert!(mistyped.skip_unreadable().next().await.unwrap().changes.is_empty());
            let foreign = store.get(TAGS.changes()).after(&cursor).next().await;
            assert!(matches!(foreign, Err(Error::Invalid { .. })));
        })
        .await;
        Ok(())
    });
}

#[test]
fn a_feed_of_a_field_that_the_state_lacks_is_reported() {
    let build: Build = Arc::new(|app| {
        NOTES.field("labels", |note| &note.tags).changes().declare(&app.member, Feed::new())?;
        Ok(NOTES.declare(&app.member, kind())?)
    });
    on_build(1, build, |site| async move {
        site.world.run_for(SECOND).await;
        write(&site, "a=1").await;
        assert!(site.problems().await.contains("no collection `labels`"));
        Ok(())
    });
}

#[test]
fn a_feed_delivers_the_keys_of_a_store_of_version_4() {
    in_a_world(|world| async move {
        let warehouse = Warehouse::default();
        let _site =
            super::frozen::Frozen::<()>::read("4-feed").restore(&world, warehouse.build(|feed| feed)).await?;
        world.run_for(5 * SECOND).await;
        assert_eq!(warehouse.mirror(), "a=1");
        Ok(())
    });
}
