//! An old archive of 16 shards with light, steady writes: its objects, the memory of its upkeep, and its worst restore.
//!
//! The test has a small one. With variables it measures a store of 100 MB, in virtual time plus the real time of all computing:
//!
//! ```sh
//! ARCHIVE_DAYS=365 cargo test --release -p clusterluck-shards --lib aged -- --nocapture
//! ```
//!
//! The last two hours are not merged yet. With `ARCHIVE_UNMERGED=1` none is, as release 0.1.4 leaves them.

use std::io::{self, ErrorKind};
use std::ops::Bound;
use std::sync::Mutex;

use netkernel::BoxFuture;
use tokio::time::{Instant, sleep};

use super::*;
use crate::archive::layout::{ENTRY_BYTES, Logged, Part};
use crate::format::encode;
use crate::settings::Settings;
use crate::sync::locked;

#[derive(Clone, Copy)]
struct Plan {
    shards: u16,
    /// Of each shard, as are the next two. It has one entry and one segment for every four seconds.
    entries: u64,
    merged_entries: u64,
    rows: u64,
}

/// It makes each content from its name, so it takes little memory itself. A page takes 100 ms, and any other request 30 ms.
#[derive(Clone)]
struct Bucket {
    plan: Plan,
    folders: Arc<[Mutex<Folder>]>,
}

struct Folder {
    /// Whether the segment with only this entry exists.
    singles: Vec<bool>,
    others: BTreeSet<String>,
}

fn mark_at(index: u64) -> Mark {
    Mark { index, stamp: (1_800_000_000 + 4 * index) * 1_000_000, ahead_ms: 0, depth: WHOLE }
}

fn row(number: u64) -> (Bytes, Bytes) {
    (format!("k{number:09}").into(), Bytes::from_static(&[7; ROW_BYTES as usize - 10]))
}

fn segment_file(first: u64, last: u64) -> String {
    let bytes = (last + 1 - first) * LOGGED_BYTES;
    Object::Segment(Segment { first, last: mark_at(last), bytes, labels: 0 }).file()
}

impl Plan {
    fn image(self, base: u64) -> Image {
        let parts = self.rows.div_ceil(PART_ROWS);
        Image { base, id: 1, last: mark_at(base + 1), parts, bytes: self.rows * ROW_BYTES }
    }

    /// Its last entry is the worst point: the next image is just due, and its hour is just ending.
    fn folder(self) -> Folder {
        let is_due = |entries: &u64| self.image(0).is_outdated(entries / (24 * HOUR), entries * LOGGED_BYTES);
        let period = (1..).find(is_due).unwrap();
        let mut others = BTreeSet::new();
        for base in (0..=self.entries.saturating_sub(period)).rev().step_by(period as usize).chain([0]) {
            let image = self.image(base);
            others.extend((0..image.parts).map(|number| Object::Part(image.part(number)).file()));
            others.insert(Object::Image(image).file());
        }
        let hours = (0..self.merged_entries).step_by(HOUR as usize);
        others.extend(hours.map(|first| segment_file(first.max(1), first + HOUR - 1)));
        Folder {
            singles: (0..self.entries).map(|index| index >= self.merged_entries.max(1)).collect(),
            others,
        }
    }

    fn content(self, name: &str, object: Object) -> Bytes {
        let entry = |index: u64| {
            let (row, value) = row(index * 7_919 % self.rows);
            Logged { index, stamp: mark_at(index).stamp, writes: encode(&vec![(row, Some(value))]) }
        };
        match object {
            Object::Segment(segment) => {
                seal(name, &Vec::from_iter((segment.first..=segment.last.index).map(entry)))
            }
            Object::Image(image) => {
                seal(name, &Vec::from_iter((0..image.parts).map(|part| row(part * PART_ROWS).0)))
            }
            Object::Part(Part { number, .. }) => seal(
                name,
                &Vec::from_iter((number * PART_ROWS..self.rows.min((number + 1) * PART_ROWS)).map(row)),
            ),
        }
    }
}

impl Bucket {
    fn count(&self) -> usize {
        let count = |folder: &Folder| folder.others.len() + folder.singles.iter().filter(|it| **it).count();
        self.folders.iter().map(|folder| count(&locked(folder))).sum()
    }

    fn folder(&self, folder: &str) -> &Mutex<Folder> {
        &self.folders[usize::from(GroupId::parse(folder).unwrap().shard)]
    }

    /// Returns the object if it existed.
    fn access(&self, name: &str, deletes: bool) -> Option<Object> {
        let (folder, file) = name.split_once('/')?;
        let mut folder = locked(self.folder(folder));
        let object = Object::parse(file)?;
        let existed = match object {
            Object::Segment(Segment { first, last, .. }) if first == last.index => {
                let exists = &mut folder.singles[first as usize];
                std::mem::replace(exists, *exists && !deletes)
            }
            _ if deletes => folder.others.remove(file),
            _ => folder.others.contains(file),
        };
        existed.then_some(object)
    }
}

fn answer<'a, T>(
    delay_ms: u64,
    work: impl FnOnce() -> io::Result<T> + Send + 'a,
) -> BoxFuture<'a, io::Result<T>> {
    Box::pin(async move {
        sleep(Duration::from_millis(delay_ms)).await;
        work()
    })
}

impl Objects for Bucket {
    fn put<'a>(&'a self, name: &'a str, bytes: Bytes) -> BoxFuture<'a, io::Result<()>> {
        answer(30, move || {
            let (folder, file) = name.split_once('/').unwrap();
            assert!(bytes == self.plan.content(name, Object::parse(file).unwrap()), "{name} is wrong");
            locked(self.folder(folder)).others.insert(file.to_owned());
            Ok(())
        })
    }

    fn get<'a>(&'a self, name: &'a str) -> BoxFuture<'a, io::Result<Bytes>> {
        answer(30, move || Ok(self.plan.content(name, self.access(name, false).ok_or(ErrorKind::NotFound)?)))
    }

    fn list_top(&self) -> BoxFuture<'_, io::Result<Vec<String>>> {
        let shards = self.plan.shards;
        let folders = (0..shards).map(|shard| GroupId { store: STORE.id, shard, generation: 0 }.folder());
        answer(100, move || Ok(folders.chain([Identity::name(StoreInfo { shards, ..STORE })]).collect()))
    }

    fn list<'a>(&'a self, _: &'a str) -> BoxFuture<'a, io::Result<Vec<String>>> {
        answer(0, || Err(ErrorKind::Unsupported.into()))
    }

    fn list_page<'a>(&'a self, folder: &'a str, after: &'a str) -> BoxFuture<'a, io::Result<ObjectPage>> {
        answer(100, move || {
            let folder = locked(self.folder(folder));
            let from =
                after.strip_prefix("log-").map_or(0, |rest| u64::from_str_radix(&rest[..16], 16).unwrap());
            let singles = (from.max(self.plan.merged_entries)..self.plan.entries)
                .filter(|index| folder.singles[*index as usize]);
            let singles =
                singles.map(|index| segment_file(index, index)).filter(|file| file.as_str() > after);
            let others = folder.others.range::<str, _>((Bound::Excluded(after), Bound::Unbounded)).cloned();
            let mut files = Vec::from_iter(singles.take(PAGE_NAMES + 1).chain(others.take(PAGE_NAMES + 1)));
            files.sort();
            let has_more = files.len() > PAGE_NAMES;
            files.truncate(PAGE_NAMES);
            Ok(ObjectPage { files, has_more })
        })
    }

    fn delete<'a>(&'a self, name: &'a str) -> BoxFuture<'a, io::Result<()>> {
        answer(30, move || {
            self.access(name, true);
            Ok(())
        })
    }
}

/// The most that this process has had in memory. Only Linux tells.
fn peak_mib() -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    Some(status.split("VmHWM:").nth(1)?.split_whitespace().next()?.parse::<u64>().ok()? / 1_024)
}

#[expect(clippy::disallowed_methods, reason = "it prints the real time, and asserts nothing about it")]
async fn timed<T>(what: &str, work: impl Future<Output = T>) -> T {
    let began = Instant::now();
    let really_began = std::time::Instant::now();
    let output = work.await;
    println!("{what}: {:.1?} of requests + {:.1?} of computing", began.elapsed(), really_began.elapsed());
    output
}

#[tokio::test(start_paused = true)]
async fn an_aged_archive_shrinks_to_a_segment_an_hour_and_restores() {
    let days = std::env::var("ARCHIVE_DAYS").ok().map(|days| days.parse::<u64>().unwrap());
    let (shards, hours, rows) =
        days.map_or((1, 30, 100), |days| (16, 24 * days, 100_000_000 / 16 / ROW_BYTES));
    let merged_hours = if std::env::var_os("ARCHIVE_UNMERGED").is_some() { 0 } else { hours - 2 };
    let plan = Plan { shards, entries: hours * HOUR, merged_entries: merged_hours * HOUR, rows };
    let bucket = Bucket { plan, folders: (0..shards).map(|_| Mutex::new(plan.folder())).collect() };
    let archive = Archive::new("bucket", bucket.clone()).keep(Duration::from_secs(3_600 * hours));
    let latest = time_at(mark_at(plan.entries - 1).time_ms());
    println!("objects before: {}", bucket.count());
    let before_mib = peak_mib();

    let history = timed("listing", archive.background().history()).await.unwrap();
    let one_row = |route: crate::Route| {
        Vec::from_iter((route.shard == 0).then(|| crate::rows::Span::new(row(0).0, row(1).0)))
    };
    let past = timed("reading one row", history.rows(latest, &one_row)).await.unwrap();
    assert_eq!(Vec::from_iter(past.shards.into_values().flatten()), [row(0)]);
    let merge = async {
        for group in history.groups() {
            assert!(archive.background().merge(group).await.failure.is_none());
        }
    };
    timed("merging", merge).await;
    let objects = bucket.count();
    println!("objects after, with a whole hour that is not merged: {objects}");
    assert!(objects as u64 <= u64::from(shards) * (HOUR + hours + hours / 4));
    timed("pruning two days", history.prune(mark_at(48 * HOUR).time_ms())).await.unwrap();
    if let Some((before, peak)) = before_mib.zip(peak_mib()) {
        println!("memory for all of that: {} MiB", peak - before);
    }

    let folder = tempfile::tempdir().unwrap();
    let restore = async {
        let history = archive.history().await?;
        history.restore(None, (folder.path(), &"ash".parse().unwrap()), &Settings::default(), drop).await
    };
    assert_eq!(timed("the worst restore, with its listing", Box::pin(restore)).await.unwrap().time, latest);
}

/// In entries.
const HOUR: u64 = 900;
const ROW_BYTES: u64 = 200;
const LOGGED_BYTES: u64 = ENTRY_BYTES as u64 + ROW_BYTES + 5;
const PART_ROWS: u64 = (4 << 20) / ROW_BYTES;
const PAGE_NAMES: usize = 1_000;
