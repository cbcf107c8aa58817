//! Which points a listing restores, and what pruning keeps. Stamps are whole seconds here, and each entry has its index as its stamp.

mod aged;
mod live;
mod merges;

use std::collections::BTreeSet;

use bytes::Bytes;
use proptest::prelude::*;

use super::layout::{GroupId, Image, Mark, Object, Segment, seal, unseal};
use super::*;

const STORE: StoreInfo = StoreInfo { id: 7, shards: 1, copies: 3 };

#[derive(Default)]
struct Listing(MemoryObjects);

fn mark(second: u64, depth: Option<u8>) -> Mark {
    Mark { index: second, stamp: second * 1_000_000, ahead_ms: 0, depth }
}

fn at(second: u64) -> std::time::SystemTime {
    time_at(second * 1_000)
}

impl Listing {
    fn add(&self, (shard, generation): (u16, u64), object: Object) -> &Self {
        let name = GroupId { store: STORE.id, shard, generation }.name(object);
        self.0.with(|objects| {
            objects.extend([
                (name.clone(), seal(&name, &Vec::<Bytes>::new())),
                (Identity::name(STORE), Bytes::new()),
            ]);
        });
        self
    }

    /// An image that was read from the entry `base` until the entry `last`.
    fn image(&self, group: (u16, u64), base: u64, last: u64, depth: Option<u8>) -> &Self {
        let image = Image { base, id: 1, last: mark(last, depth), parts: 1, bytes: 0 };
        self.add(group, Object::Part(image.part(0))).add(group, Object::Image(image))
    }

    fn log(&self, group: (u16, u64), first: u64, last: u64, depth: Option<u8>) -> &Self {
        self.add(group, Object::Segment(Segment { first, last: mark(last, depth), bytes: 0, labels: 0 }))
    }

    fn history(&self) -> History {
        run(self.0.archive().history()).unwrap()
    }

    fn periods(&self) -> Vec<(u64, u64)> {
        let second = |time: std::time::SystemTime| time.duration_since(at(0)).unwrap().as_secs();
        self.history().periods().iter().map(|period| (second(period.from), second(period.until))).collect()
    }

    fn generations(&self, second: u64) -> Vec<u64> {
        let sources = self.history().sources(second * 1_000_000).unwrap();
        sources.iter().map(|source| source.group.generation).collect()
    }

    fn prune(&self, second: u64) -> &Self {
        run(self.history().prune(second * 1_000)).unwrap();
        self
    }

    fn count(&self, kind: &str) -> usize {
        self.0.with(|objects| objects.keys().filter(|name| name.contains(kind)).count())
    }
}

fn run<T>(work: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap().block_on(work)
}

const FIRST: (u16, u64) = (0, 0);
const CHILD: (u16, u64) = (1, 1);
const RECOVERED: u64 = crate::format::RECOVERED_GENERATION;
const WHOLE: Option<u8> = Some(0);
const HALF: Option<u8> = Some(1);

#[test]
fn an_image_counts_from_its_last_entry_on_and_only_with_its_parts_and_log() {
    let listing = Listing::default();
    assert_eq!(listing.image(FIRST, 10, 14, WHOLE).log(FIRST, 11, 13, WHOLE).periods(), []);
    assert_eq!(listing.log(FIRST, 12, 20, WHOLE).periods(), [(14, 20)]);
    listing.0.with(|objects| objects.retain(|name, _| !name.contains("data-")));
    assert_eq!(listing.periods(), []);
}

#[test]
fn a_period_begins_with_the_image_that_was_finished_first() {
    let listing = Listing::default();
    listing.image(FIRST, 10, 18, WHOLE).image(FIRST, 12, 14, WHOLE);
    // The first stamp of a depth is tried anyway, so it must not be that of the image.
    listing.log(FIRST, 11, 12, WHOLE).log(FIRST, 13, 20, WHOLE);
    assert_eq!(listing.periods(), [(14, 20)]);
}

#[test]
fn a_gap_ends_a_period_and_the_latest_point_is_refused_until_an_image_follows() {
    let listing = Listing::default();
    listing.image(FIRST, 1, 2, WHOLE).log(FIRST, 2, 10, WHOLE).log(FIRST, 15, 30, WHOLE);
    assert_eq!(listing.periods(), [(2, 10)]);
    assert!(
        matches!(listing.history().find(None), Err(ArchiveError::Incomplete { nearest }) if nearest == at(10))
    );
    assert_eq!(listing.image(FIRST, 20, 21, WHOLE).periods(), [(2, 10), (21, 30)]);
    assert_eq!(listing.history().find(None).unwrap(), 30_000_000);
    for (second, nearest) in [(1, 2), (12, 10), (19, 21), (99, 30)] {
        let refusal = listing.history().find(Some(at(second))).unwrap_err();
        assert!(
            matches!(refusal, ArchiveError::OutOfRange { nearest: Some(time) } if time == at(nearest)),
            "{refusal}"
        );
    }
}

#[test]
fn a_point_after_a_split_needs_the_child_and_ends_with_the_slowest_shard() {
    let listing = Listing::default();
    listing
        .image(FIRST, 1, 2, WHOLE)
        .log(FIRST, 2, 9, WHOLE)
        .log(FIRST, 10, 10, HALF)
        .log(FIRST, 11, 30, HALF);
    assert_eq!(listing.periods(), [(2, 9)]);
    assert_eq!(listing.image(CHILD, 0, 0, None).log(CHILD, 1, 10, None).periods(), [(2, 9)]);
    assert_eq!(listing.log(CHILD, 11, 20, HALF).periods(), [(2, 20)]);
    let shards = |second: u64| listing.history().sources(second * 1_000_000).unwrap().len();
    assert_eq!([shards(9), shards(10)], [1, 2]);
}

#[test]
fn pruning_keeps_the_image_before_the_horizon_and_the_last_point_for_ever() {
    let listing = Listing::default();
    for base in [1, 11, 21] {
        listing.image(FIRST, base, base + 1, WHOLE).log(FIRST, base + 1, base + 10, WHOLE);
    }
    assert_eq!(listing.prune(11).periods(), [(2, 31)]);
    assert_eq!(listing.prune(21).periods(), [(12, 31)]);
    assert_eq!(listing.prune(9_999).periods(), [(22, 31)]);
    assert_eq!(["image-", "data-", "log-"].map(|kind| listing.count(kind)), [1; 3]);
}

#[test]
fn pruning_deletes_abandoned_children_and_generations_that_a_recovery_has_replaced() {
    let listing = Listing::default();
    listing.image(FIRST, 1, 2, WHOLE).log(FIRST, 2, 10, WHOLE);
    listing.image((0, 99), 12, 13, WHOLE).log((0, 99), 13, 20, WHOLE);
    listing.log(CHILD, 1, 5, None).log((1, 2), 1, 7, None);
    assert_eq!(listing.prune(5).periods(), [(2, 10), (13, 20)]);
    assert_eq!(["-01-1/", "-01-2/"].map(|group| listing.count(group)), [0, 1]);
    assert_eq!(listing.prune(15).periods(), [(13, 20)]);
    assert_eq!(listing.count("-00-0/"), 0);
}

/// The store splits at 10. A recovery undoes that, and has its first point at `recovered`. Five seconds later the store splits again.
fn split_twice(recovered: u64) -> Listing {
    let listing = Listing::default();
    for (generation, from, split, until) in [(0, 2, 10, 20), (RECOVERED, recovered, recovered + 5, 50)] {
        let (parent, child) = ((0, generation), (1, generation + 2));
        listing.image(parent, from - 1, from, WHOLE).log(parent, from, split, HALF).log(
            parent,
            split + 1,
            until,
            HALF,
        );
        listing.image(child, 0, 0, None).log(child, 1, split, HALF).log(child, split + 1, until, HALF);
    }
    listing
}

#[test]
fn a_point_before_a_recovery_keeps_its_own_child() {
    let listing = split_twice(30);
    assert_eq!(listing.prune(15).periods(), [(2, 20), (30, 50)]);
    assert_eq!(listing.generations(15), [0, 2]);
    assert_eq!(listing.generations(32), [RECOVERED]);
    assert_eq!(listing.generations(35), [RECOVERED, RECOVERED + 2]);
    assert_eq!(listing.prune(32).count("-01-2/"), 0);
    assert_eq!(listing.periods(), [(30, 50)]);
}

#[test]
fn no_child_stands_in_for_that_of_another_split() {
    let without = |folder: &str| {
        let listing = split_twice(12);
        listing.0.with(|objects| objects.retain(|name, _| !name.contains(folder)));
        listing
    };
    assert_eq!(without("-01-10002/").periods(), [(2, 16)]);
    assert_eq!(without("-00-10000/data").generations(18), [0, 2]);
}

#[test]
fn stamps_that_a_recovery_gives_out_again_mix_no_generations_and_are_not_the_latest() {
    let listing = Listing::default();
    for (group, from, until) in
        [(FIRST, 2, 40), (CHILD, 2, 40), ((0, RECOVERED), 20, 30), ((1, RECOVERED), 25, 30)]
    {
        listing.image(group, from - 1, from, HALF).log(group, from, until, HALF);
    }
    assert_eq!(listing.periods(), [(2, 19), (25, 40)]);
    assert!(
        matches!(listing.history().latest(), Err(ArchiveError::Incomplete { nearest }) if nearest == at(30))
    );
}

#[test]
fn a_damaged_image_replaces_nothing() {
    let listing = Listing::default();
    for base in [1, 11] {
        listing.image(FIRST, base, base + 1, WHOLE).log(FIRST, base + 1, base + 10, WHOLE);
    }
    listing.0.with(|objects| objects.iter_mut().rfind(|(name, _)| name.contains("data-")).unwrap().1.clear());
    assert!(matches!(run(listing.history().prune(99_000)), Err(ArchiveError::Damaged { .. })));
    assert_eq!(listing.periods(), [(2, 21)]);
}

#[test]
fn a_clock_that_leaps_ahead_does_not_use_up_the_history() {
    let listing = Listing::default();
    for second in (1..=100).map(|minute| 60 * minute).chain([9_000_000]) {
        listing.log(FIRST, second, second, WHOLE);
    }
    let kept_since =
        |minutes: u64| listing.history().kept_since_ms(Duration::from_secs(60 * minutes)) / 60_000;
    assert_eq!([kept_since(60), kept_since(200)], [42, 0]);
}

#[test]
fn a_folder_that_has_become_empty_takes_no_upload() {
    let folder = tempfile::tempdir().unwrap();
    let (mounted, name) = (folder.path().join("mounted"), "group/object");
    let archive = Archive::folder(&mounted);
    run(archive.claim(STORE)).unwrap();
    run(archive.put(name, Bytes::new())).unwrap();
    std::fs::rename(&mounted, folder.path().join("away")).unwrap();
    assert!(run(archive.put(name, Bytes::new())).unwrap_err().to_string().contains("mount its volume"));
    assert!(!run(archive.is_of(STORE, None)).unwrap());
    assert!(!mounted.exists());
}

#[test]
fn the_next_process_removes_an_unfinished_upload() {
    let folder = tempfile::tempdir().unwrap();
    let (crashed, group) = (Archive::folder(folder.path()), folder.path().join("group"));
    run(crashed.claim(STORE)).unwrap();
    run(crashed.put("group/first", Bytes::new())).unwrap();
    std::fs::write(group.join("0123456789abcdef.new"), "half").unwrap();
    run(Archive::folder(folder.path()).put("group/second", Bytes::new())).unwrap();
    let mut files = storage::list(&group).unwrap();
    files.sort();
    assert_eq!(files, ["first", "second"]);
}

#[test]
fn the_content_of_an_object_is_valid_only_under_its_own_name() {
    let sealed = seal("one", &7_u8);
    assert_eq!(["one", "other"].map(|name| unseal::<u8>(name, &sealed)), [Some(7), None]);
    assert_eq!(unseal::<u8>("one", &sealed[1..]), None);
}

#[test]
fn a_mistaken_setting_is_refused_without_being_quoted() {
    assert_eq!("backups?keep=1M".parse::<Archive>().unwrap().keep.as_secs() / 86_400, 30);
    assert_eq!("backups?keep=2h".parse::<Archive>().unwrap().keep, Duration::from_secs(7_200));
    for text in [
        "",
        "s3://key:secret@bucket",
        "https://secret",
        "s3:/secret",
        "a?keep=secret",
        "a?keep=5s",
        "a?keep=1 2h",
        "a?secret",
    ] {
        let refusal = text.parse::<Archive>().unwrap_err().to_string();
        assert!(!refusal.contains("secret"), "{refusal}");
    }
}

proptest! {
    #[test]
    fn pruning_keeps_every_point_from_its_horizon_on(
        images in proptest::collection::vec((0..2_u16, 0..40_u64, 0..4_u64), 1..8),
        segments in proptest::collection::vec((0..2_u16, 1..40_u64, 0..20_u64), 1..16),
        horizon in 0..50_u64,
    ) {
        let listing = Listing::default();
        // The first shard splits at its entry 20.
        let depth = |shard, last| if last >= 20 { HALF } else { WHOLE.filter(|_| shard == 0) };
        listing.log(FIRST, 20, 20, HALF);
        for (shard, base, length) in images {
            listing.image((shard, 0), base, base + length, depth(shard, base + length));
        }
        for (shard, first, length) in segments {
            listing.log((shard, 0), first, first + length, depth(shard, first + length));
        }
        let points = || BTreeSet::from_iter(listing.periods().into_iter().flat_map(|(from, until)| from..=until));
        let before = points();
        listing.prune(horizon);
        let after = points();
        prop_assert!(after.is_subset(&before) && after.last() == before.last());
        prop_assert!(before.range(horizon + 1..).all(|point| after.contains(point)), "{before:?}, {after:?}");
    }

    #[test]
    fn no_name_makes_a_listing_panic(files in proptest::collection::vec("(log|image|data)(-[0-9a-f]{1,16}){2,8}", 0..8)) {
        let listing = Listing::default();
        let folder = GroupId { store: STORE.id, shard: 0, generation: 0 }.folder();
        listing.image(FIRST, 1, 2, WHOLE).log(FIRST, 2, 10, WHOLE);
        listing.0.with(|objects| objects.extend(files.iter().map(|file| (format!("{folder}/{file}"), Bytes::new()))));
        prop_assert!(!listing.prune(5).periods().is_empty());
    }
}
