//! Every point reads the same before, during and after merges.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::SystemTime;

use netkernel::{BoxFuture, host};
use sim::{Machine, SECOND, Simulation, World};
use tokio::time::sleep;

use super::*;
use crate::archive::layout::{ENTRY_BYTES, Logged};
use crate::archive::merging::WINDOW;
use crate::format::encode;
use crate::format::rows::{self, Span};

/// What the leaders of one group upload. Each entry writes a row of its own, and one that all entries write.
struct Log {
    objects: MemoryObjects,
    group: GroupId,
    marks: Vec<Mark>,
    uploaded: u64,
}

impl Log {
    fn new(objects: &MemoryObjects, (shard, generation): (u16, u64)) -> Self {
        objects.with(|objects| objects.insert(Identity::name(STORE), Bytes::new()));
        let group = GroupId { store: STORE.id, shard, generation };
        Self { objects: objects.clone(), group, marks: vec![mark(0, None)], uploaded: 0 }
    }

    fn end(&self) -> Mark {
        self.marks[self.marks.len() - 1]
    }

    fn commit(&mut self, mark: Mark) {
        self.marks.push(Mark { index: self.end().index + 1, ..mark });
    }

    fn put(&self, object: Object, content: &impl serde::Serialize) {
        let name = self.group.name(object);
        self.objects.with(|objects| objects.insert(name.clone(), seal(&name, content)));
    }

    fn segment(&self, first: u64) {
        let entry = |&Mark { index, stamp, .. }: &Mark| Logged {
            index,
            stamp,
            writes: encode(&Vec::from(written(index).map(|(row, value)| (row, Some(value))))),
        };
        let entries = Vec::from_iter(self.marks[first as usize..].iter().map(entry));
        let bytes = entries.iter().map(|entry| (ENTRY_BYTES + entry.writes.len()) as u64).sum();
        self.put(Object::Segment(Segment { first, last: self.end(), bytes, labels: 0 }), &entries);
    }

    fn upload(&mut self) {
        self.segment(self.uploaded + 1);
        self.uploaded = self.end().index;
    }

    fn image(&self) {
        let last = self.end();
        let image = Image { base: last.index.saturating_sub(1), id: 1, last, parts: 1, bytes: 0 };
        self.put(Object::Part(image.part(0)), &BTreeMap::from_iter((1..=image.base).flat_map(written)));
        self.put(Object::Image(image), &vec![Bytes::new()]);
    }
}

fn written(index: u64) -> [(Bytes, Bytes); 2] {
    [(format!("k{index}").into(), Bytes::new()), ("last".into(), encode(&index))]
}

fn below(limit: u64) -> u64 {
    host::random() % limit
}

/// A history with a split, deposed leaders and images. It may have an outage, a gap, and stamps that get ahead.
fn random_history(objects: &MemoryObjects) -> Vec<Log> {
    let [split, outage, gap, leap] = [1, 2, 3, 3].map(|odds| 2 + below(odds * STEPS));
    let mut logs = vec![Log::new(objects, FIRST)];
    let mut time_ms = 1_000_000;
    for step in 0..STEPS {
        time_ms += if step == outage { 1_000_000 } else { 1 + below(3_000) };
        let stamp = if step >= leap { (1 << 50) + step } else { time_ms * 1_000 };
        let depth = if step >= split { HALF } else { WHOLE };
        if step == split {
            logs.push(Log::new(objects, CHILD));
            logs[1].image();
        }
        for log in &mut logs {
            log.commit(Mark { index: 0, stamp, ahead_ms: stamp / 1_000 - time_ms, depth });
            if step == gap && step != split {
                log.uploaded = log.end().index - 1;
            }
            if step == 0 || step == gap || below(20) == 0 {
                log.image();
            }
            match below(8) {
                _ if [0, split, STEPS - 1].contains(&step) => log.upload(),
                0 => log.segment(log.uploaded + 1),
                1 if step > split + 3 => log.segment(log.end().index - below(3)),
                1 | 2 => {}
                _ => log.upload(),
            }
        }
    }
    logs
}

/// One shard with a segment each second, for 100 s.
fn steady_history() -> (MemoryObjects, GroupId) {
    let objects = MemoryObjects::default();
    let mut log = Log::new(&objects, FIRST);
    log.image();
    for second in 1..=100 {
        log.commit(mark(second, WHOLE));
        log.upload();
    }
    (objects, log.group)
}

/// A place without pages. Like a file system, it lists in the order of a hash, and takes its time.
#[derive(Clone, Default)]
struct Place {
    objects: MemoryObjects,
    refuses_deletions: Arc<AtomicBool>,
    damages_uploads: Arc<AtomicBool>,
    uploads: Arc<AtomicU64>,
}

impl Place {
    fn new(objects: &MemoryObjects) -> Self {
        Self { objects: objects.clone(), ..Self::default() }
    }

    fn archive(&self) -> Archive {
        Archive::new("place", self.clone())
    }
}

impl Objects for Place {
    fn put<'a>(&'a self, name: &'a str, bytes: Bytes) -> BoxFuture<'a, io::Result<()>> {
        self.uploads.fetch_add(1, Ordering::Relaxed);
        self.objects.put(name, bytes.slice(usize::from(self.damages_uploads.load(Ordering::Relaxed))..))
    }

    fn get<'a>(&'a self, name: &'a str) -> BoxFuture<'a, io::Result<Bytes>> {
        self.objects.get(name)
    }

    fn list_top(&self) -> BoxFuture<'_, io::Result<Vec<String>>> {
        self.objects.list_top()
    }

    fn list<'a>(&'a self, folder: &'a str) -> BoxFuture<'a, io::Result<Vec<String>>> {
        Box::pin(async move {
            let is_early = |file: &String| xxhash_rust::xxh3::xxh3_64(file.as_bytes()).is_multiple_of(2);
            let early = self.objects.list(folder).await?.into_iter().filter(is_early);
            sleep(Duration::from_millis(below(400))).await;
            Ok(self
                .objects
                .list(folder)
                .await?
                .into_iter()
                .filter(|file| !is_early(file))
                .chain(early)
                .collect())
        })
    }

    fn delete<'a>(&'a self, name: &'a str) -> BoxFuture<'a, io::Result<()>> {
        match self.refuses_deletions.load(Ordering::Relaxed) {
            true => Box::pin(async { Err(ErrorKind::PermissionDenied.into()) }),
            false => self.objects.delete(name),
        }
    }
}

/// A window has 20 s.
fn simulate<F: Future<Output = ()> + Send + 'static>(seeds: u64, branches: &'static [&str], test: fn() -> F) {
    let run = move |world: World| async move {
        world.set_limit(WINDOW.name, 20_000);
        world.set_limit("names of a page of an archive in memory", 16);
        for branch in branches {
            world.must_reach(branch);
        }
        let machine = world.start(1, |_: Machine| async { Ok(()) }).await?;
        Ok(machine.on(&machine.names()[0], move |_| Box::pin(test())).await?)
    };
    Simulation::new(run).self_check(0).time_limit(3_600 * SECOND).run(0..seeds);
}

/// `None` outside its periods.
async fn read(history: &History, time: SystemTime) -> Option<PastRows> {
    match history.rows(time, &|_| vec![Span::new(Bytes::new(), rows::END)]).await {
        Err(ArchiveError::OutOfRange { .. }) => None,
        past => Some(past.unwrap()),
    }
}

async fn merge_all(archive: &Archive, history: &History) {
    for group in history.groups() {
        let obstacles = archive.patient().merge(group).await;
        assert!(obstacles.damaged.is_empty() && obstacles.failure.is_none(), "{obstacles:?}");
    }
}

fn segments(objects: &MemoryObjects) -> Vec<(u64, u64)> {
    let entries = |name: &String| match Object::parse(name.split_once('/')?.1)? {
        Object::Segment(segment) => Some((segment.first, segment.last.index)),
        _ => None,
    };
    objects.with(|objects| objects.keys().filter_map(entries).collect())
}

fn damage(objects: &MemoryObjects, last: u64) -> String {
    objects.with(|objects| {
        let (name, content) =
            objects.iter_mut().find(|(name, _)| name.contains(&Segment::prefix(last))).unwrap();
        content.clear();
        name.clone()
    })
}

/// The rows at each entry from the horizon on. Where stamps are times, it checks them against the log.
async fn points(history: &History, logs: &[Log], horizon_ms: u64) -> Vec<(SystemTime, Option<PastRows>)> {
    let mut points = Vec::new();
    for mark in logs[0].marks[1..].iter().filter(|mark| mark.time_ms() >= horizon_ms) {
        let past = read(history, time_at(mark.time_ms())).await;
        for (route, rows) in past.iter().flat_map(|past| &past.shards).filter(|_| mark.ahead_ms == 0) {
            let entries =
                logs[usize::from(route.shard)].marks[1..].iter().filter(|it| it.stamp <= mark.stamp);
            assert_eq!(*rows, BTreeMap::from_iter(entries.flat_map(|entry| written(entry.index))));
            assert_eq!(Some(route.depth), mark.depth);
        }
        points.push((time_at(mark.time_ms()), past));
    }
    points
}

#[tier::slow]
#[test]
fn every_point_stays_while_two_nodes_merge_and_prune_and_requests_fail() {
    const BRANCHES: &[&str] = &[
        "another node has merged or pruned",
        "a reader continues with a merged segment",
        "an object of the archive is pruned",
    ];
    simulate(12, BRANCHES, || async {
        let objects = MemoryObjects::default();
        let logs = random_history(&objects);
        let archive = if below(2) == 0 { objects.archive() } else { Place::new(&objects).archive() };
        // Half of the seeds prune nothing.
        let horizon_ms = logs[0].marks[(below(2) * below(STEPS)) as usize].time_ms();
        let held = archive.history().await.unwrap();
        let points = points(&held, &logs, horizon_ms).await;
        let segments_before = segments(&objects).len();
        let kept = |history: &History| {
            let horizon = time_at(horizon_ms);
            let periods = history.periods().into_iter().filter(|period| period.until >= horizon);
            (
                Vec::from_iter(periods.map(|period| (period.from.max(horizon), period.until))),
                history.latest().ok(),
            )
        };

        objects.fail(below(2) * 5);
        objects.delay(SECOND / 50);
        let surveyors = AtomicU64::new(2);
        let survey = || async {
            sleep(Duration::from_millis(below(1_000))).await;
            let crash = Duration::from_millis(below(1_000));
            let _it_may_stop_anywhere = tokio::time::timeout(crash, merge_all(&archive, &held)).await;
            archive.history().await.unwrap().prune(horizon_ms).await.unwrap();
            merge_all(&archive, &held).await;
            surveyors.fetch_sub(1, Ordering::Relaxed);
        };
        let list = async {
            while surveyors.load(Ordering::Relaxed) > 0 {
                assert_eq!(kept(&archive.history().await.unwrap()), kept(&held));
            }
        };
        let look = async {
            while surveyors.load(Ordering::Relaxed) > 0 {
                let (time, past) = &points[below(points.len() as u64) as usize];
                assert_eq!(read(&held, *time).await, *past);
                sleep(SECOND / 100).await;
            }
        };
        let (verified, ..) = tokio::join!(held.verify(drop), survey(), survey(), list, look);
        let verified = verified.unwrap();
        assert!(verified.damaged.is_empty() && (horizon_ms > 0 || verified.periods == held.periods()));

        merge_all(&archive, &held).await;
        let merged = objects.copy().archive().history().await.unwrap();
        assert!(segments(&objects).len() < segments_before, "{:?}", segments(&objects));
        assert_eq!(kept(&merged), kept(&held));
        for (time, past) in points {
            assert_eq!(read(&merged, time).await, past);
        }
    });
}

#[test]
fn the_archive_of_release_0_1_4_has_the_same_points_when_it_is_merged() {
    simulate(1, &[], || async {
        let golden =
            Path::new(env!("CARGO_MANIFEST_DIR")).join("../clusterluck/tests/golden/0.1.4/app/archive");
        let objects = MemoryObjects::default();
        let mut stamps = BTreeSet::new();
        for top in std::fs::read_dir(golden).unwrap().map(Result::unwrap) {
            let folder = top.file_name().into_string().unwrap();
            let Ok(files) = std::fs::read_dir(top.path()) else {
                objects.with(|objects| objects.insert(folder, Bytes::new()));
                continue;
            };
            for file in files.map(Result::unwrap) {
                let name = format!("{folder}/{}", file.file_name().display());
                let content = std::fs::read(file.path()).unwrap();
                if name.contains("log-") {
                    stamps.extend(
                        unseal::<Vec<Logged>>(&name, &content).unwrap().iter().map(|entry| entry.stamp),
                    );
                }
                objects.with(|objects| objects.insert(name, content.into()));
            }
        }
        let merged = objects.copy();
        let before = objects.archive().history().await.unwrap();
        merge_all(&merged.archive(), &before).await;
        let after = merged.archive().history().await.unwrap();
        assert!(segments(&merged).len() + 5 < segments(&objects).len(), "{:?}", segments(&merged));
        assert_eq!((after.periods(), before.periods().len()), (before.periods(), 1));
        for time_ms in BTreeSet::from_iter(
            stamps.iter().flat_map(|stamp| [stamp / 1_000, stamp.saturating_sub(1_000) / 1_000]),
        ) {
            assert_eq!(read(&after, time_at(time_ms)).await, read(&before, time_at(time_ms)).await);
        }
    });
}

/// Those of [`steady_history`]. The first has the shard's depth, and the last window has not ended.
const MERGED: [(u64, u64); 7] = [(1, 1), (2, 19), (20, 39), (40, 59), (60, 79), (80, 99), (100, 100)];

#[test]
fn a_damaged_part_stays_and_the_rest_is_merged() {
    simulate(1, &[], || async {
        let (objects, group) = steady_history();
        let name = damage(&objects, 30);
        assert_eq!(objects.archive().merge(group).await.damaged, [name].into());
        assert_eq!(segments(&objects)[1..6], [(2, 19), (20, 29), (30, 30), (31, 39), (40, 59)]);
    });
}

#[test]
fn a_damaged_upload_replaces_nothing_and_is_repeated() {
    simulate(1, &[], || async {
        let (objects, group) = steady_history();
        let place = Place::new(&objects);
        let history = objects.archive().history().await.unwrap();
        let before = read(&history, at(100)).await;
        place.damages_uploads.store(true, Ordering::Relaxed);
        assert_eq!(place.archive().merge(group).await.damaged.len(), 5);
        assert_eq!(read(&history, at(100)).await, before);
        merge_all(&objects.archive(), &history).await;
        assert_eq!(segments(&objects), MERGED);
    });
}

#[test]
fn a_place_that_refuses_deletions_gets_each_merged_segment_once() {
    simulate(1, &[], || async {
        let (objects, group) = steady_history();
        let place = Place::new(&objects);
        for refuses in [true, true, false] {
            place.refuses_deletions.store(refuses, Ordering::Relaxed);
            assert_eq!(place.archive().merge(group).await.failure.is_some(), refuses);
            assert_eq!(place.uploads.load(Ordering::Relaxed), 5);
        }
        assert_eq!(segments(&objects), MERGED);
    });
}

#[test]
fn a_segment_that_is_lost_after_the_listing_fails_the_points_that_need_it() {
    simulate(1, &[], || async {
        let (objects, _) = steady_history();
        let history = objects.archive().history().await.unwrap();
        let name = damage(&objects, 30);
        objects.with(|objects| objects.remove(&name));
        let refusal = history.rows(at(50), &|_| vec![Span::new(Bytes::new(), rows::END)]).await.unwrap_err();
        assert!(
            matches!(refusal, ArchiveError::Damaged { nearest: Some(time), .. } if time == at(29)),
            "{refusal}"
        );
        assert!(read(&history, at(29)).await.is_some());
    });
}

#[test]
fn merged_hours_count_as_history_and_an_outage_does_not() {
    let listing = Listing::default();
    let minutes = (1..=300).chain(6_000..=6_120);
    for (before, minute) in [0].into_iter().chain(minutes.clone()).zip(minutes) {
        listing.log(FIRST, 60 * before + 1, 60 * minute, WHOLE);
    }
    let kept_since_minute = || listing.history().kept_since_ms(4 * 3_600 * SECOND) / 60_000;
    assert_eq!(kept_since_minute(), 182);
    run(merge_all(&listing.0.archive(), &listing.history()));
    assert_eq!((kept_since_minute(), listing.count("log-")), (179, 11));
}

#[test]
fn a_long_log_whose_stamps_are_ahead_keeps_the_time_of_each_upload() {
    let objects = MemoryObjects::default();
    let mut log = Log::new(&objects, FIRST);
    log.image();
    for second in 1..=2_100 {
        let stamp = (1 << 50) + second;
        log.commit(Mark { index: 0, stamp, ahead_ms: stamp / 1_000 - 4_000 * second, depth: WHOLE });
        log.upload();
    }
    run(async {
        for count in [2_100, 304] {
            let history = objects.archive().history().await.unwrap();
            assert_eq!(segments(&objects).len(), count);
            for index in 1_001..=1_004 {
                let time = Some(at(4 * index + 1));
                assert_eq!(history.around(time).await.unwrap().find(time).unwrap(), (1 << 50) + index);
            }
            merge_all(&objects.archive(), &history).await;
        }
    });
}

const STEPS: u64 = 50;
