use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::fmt::Debug;
use std::ops::{Bound, RangeBounds};
use std::time::Duration;

use bytes::Bytes;
use chrono::{DateTime, FixedOffset, NaiveDate};
use proptest::prelude::*;
use proptest::sample::{Index, select};
use rust_decimal::Decimal;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use shards::rows::Page;
use values::keys::sorting::{AsStored, ByNumber, Descending};
use values::keys::{KeyModel, check};

use super::*;
use crate::format::encoding::ordered;

#[derive(Debug, Clone, PartialEq, PartialOrd, Serialize, Deserialize)]
enum Lane {
    Slow,
    Priced(f32),
    #[serde(alias = "Fast", alias = "Zippy")]
    Express,
    Numbered {
        #[serde(alias = "id")]
        number: u8,
    },
    Bulk,
}

#[derive(Debug, Clone, PartialEq, PartialOrd, Serialize, Deserialize)]
struct Newtype<T>(T);

fn stored<K: Serialize>(keys: impl IntoIterator<Item = K>) -> BTreeSet<Bytes> {
    keys.into_iter().map(|key| ordered::encode(&key).unwrap()).collect()
}

fn within<K: Serialize>(range: &impl RangeBounds<K>) -> Selection {
    Selection::of_range(ordered::range(range).unwrap())
}

/// The first keys of a selection, and the number of pages that they took.
fn scan<K: DeserializeOwned>(
    rows: &BTreeSet<Bytes>,
    selection: Selection,
    (limit, page_rows): (usize, usize),
) -> Result<(Vec<Bytes>, usize), String> {
    let mut scan = Scan::new(KeyModel::of::<K>(), selection)?;
    let mut found = Vec::new();
    let mut pages = 0;
    while found.len() < limit {
        match scan.step() {
            Step::Row((key, _)) => found.push(key),
            Step::End => break,
            Step::Read(span) => {
                let keys = span.ordered(rows.range::<Bytes, _>(&span.from..&span.until));
                let rows = Vec::from_iter(keys.take(page_rows).map(|key| (key.clone(), Bytes::new())));
                scan.add(Page { next: rows.last().map(|(key, _)| span.after(key)), rows })?;
                pages += 1;
            }
        }
    }
    Ok((found, pages))
}

/// Stores keys under any of their spellings, reads a range in two parts as with a cursor, and compares that with a sorted list.
fn assert_ranges_by<K, M>(keys: impl Strategy<Value = K> + 'static, model: fn(K) -> M)
where
    K: Serialize + DeserializeOwned + Clone + Debug + 'static,
    M: PartialOrd + Debug,
{
    let keys = keys.boxed();
    let bound = prop_oneof![
        Just(Bound::Unbounded),
        keys.clone().prop_map(Bound::Included),
        keys.clone().prop_map(Bound::Excluded)
    ];
    let lists = prop::collection::vec((keys, any::<Index>()), 0..24);
    let ways = (any::<bool>(), 1..5_usize, 1..9_usize);
    proptest!(ProptestConfig::with_cases(64), |(list in lists, range in (bound.clone(), bound), way in ways)| {
        let (is_reverse, page_rows, first_rows) = way;
        let spelled = |(key, spelling): &(K, Index)| {
            let key = ordered::encode(key).unwrap();
            spelling.get(&KeyModel::of::<K>().spellings(&key).unwrap()).clone()
        };
        let rows = BTreeSet::from_iter(list.iter().map(spelled));
        let mut selection = within::<K>(&range);
        selection.is_reverse = is_reverse;
        let (mut found, _) = scan::<K>(&rows, selection.clone(), (first_rows, page_rows)).unwrap();
        if let Some(last) = found.last() {
            selection.pass(last.clone());
            found.extend(scan::<K>(&rows, selection, (usize::MAX, page_rows)).unwrap().0);
        }
        if is_reverse {
            found.reverse();
        }
        let read = |key: &Bytes| model(ordered::decode(key).unwrap().0);
        let range = (range.0.map(model), range.1.map(model));
        let mut expected = Vec::from_iter(rows.iter().map(read).filter(|key| range.contains(key)));
        expected.sort_by(|one, other| one.partial_cmp(other).unwrap());
        prop_assert_eq!(Vec::from_iter(found.iter().map(read)), expected);
    });
}

fn assert_ranges<K>(keys: impl Strategy<Value = K> + 'static)
where
    K: Serialize + DeserializeOwned + PartialOrd + Clone + Debug + 'static,
{
    assert_ranges_by(keys, |key| key);
}

fn floats() -> impl Strategy<Value = f32> {
    select(&[-100.0, -f32::MIN_POSITIVE, -0.0, 0.0, f32::MIN_POSITIVE, 2.0, 10.0][..])
}

fn lanes() -> impl Strategy<Value = Lane> {
    prop_oneof![
        3 => select(vec![Lane::Slow, Lane::Express, Lane::Bulk]),
        1 => floats().prop_map(Lane::Priced),
        1 => (0..3_u8).prop_map(|number| Lane::Numbered { number }),
    ]
}

fn days() -> impl Strategy<Value = NaiveDate> {
    let years = select(&[-100_000, -10_000, -2, -1, 0, 1_999, 2_026, 10_000, 99_999, 100_000][..]);
    (years, 1..3_u32).prop_map(|(year, day)| NaiveDate::from_yo_opt(year, day).unwrap())
}

#[test]
fn floats_are_read_in_their_order_with_either_sign_of_zero() {
    assert_ranges(floats().prop_map(f64::from));
    assert_ranges(("[a\0]{0,2}", prop::option::of(floats().prop_map(Newtype)), 0..3_u8));
    assert_ranges(prop::collection::vec(floats(), 0..3));
}

#[tier::slow]
#[test]
fn dates_are_read_in_their_order() {
    assert_ranges((days(), 0..3_u8));
    assert_ranges(days().prop_map(Newtype));
    let nanoseconds = select(&[0, 1, 250_000_000, 250_001_000][..]);
    assert_ranges((days(), nanoseconds).prop_map(|(day, part)| day.and_hms_nano_opt(0, 0, 0, part).unwrap()));
    assert_ranges((-11..2_i16, 1..3_i8).prop_map(|(year, day)| jiff::civil::date(year, 1, day)));
}

#[tier::slow]
#[test]
fn variants_are_read_in_the_order_of_their_declaration_under_any_alias() {
    assert_ranges(lanes());
    assert_ranges((lanes(), 0..4_u8));
    assert_ranges(((0..2_u64).prop_map(Duration::from_secs), prop::option::of(lanes()), lanes()));
    assert_ranges(any::<std::net::IpAddr>());
}

#[tier::slow]
#[test]
fn descending_keys_are_read_from_the_highest() {
    assert_ranges_by((floats().prop_map(Descending), 0..3_u8), |(key, last)| (Reverse(key.0), last));
    let descending = (lanes(), days()).prop_map(Descending);
    assert_ranges_by((descending, 0..2_u8), |(key, last)| (Reverse(key.0), last));
}

#[test]
fn keys_that_are_nearly_in_order_take_few_pages() {
    fn pages<K: Serialize + DeserializeOwned>(key: fn(u16) -> K, until: u16) -> usize {
        let selection = within(&(key(300)..key(until)));
        let (found, pages) = scan::<K>(&stored((0..900).map(key)), selection, (1, 1)).unwrap();
        assert_eq!(found, [ordered::encode(&key(300)).unwrap()]);
        pages
    }
    let in_lane = |number| ([Lane::Slow, Lane::Express, Lane::Bulk][usize::from(number % 3)].clone(), number);
    assert_eq!(pages(|number| Newtype((number, "a".to_owned(), ByNumber(Decimal::ONE))), 600), 1);
    assert_eq!(pages(in_lane, 600), 1);
    assert!(pages(in_lane, 602) <= 5);
    assert!(pages(|number| f64::from(number) - 300.0, 600) <= 3);
}

#[test]
fn a_key_that_lacks_its_wrapper_fails_unless_it_is_read_as_stored() {
    fn refusal<K: Serialize + DeserializeOwned>(key: K) -> String {
        let rows = stored([Newtype(key)]);
        let as_stored = scan::<Newtype<K>>(&rows, Selection::default().in_stored_order(), (9, 1));
        assert_eq!(as_stored.unwrap().0.len(), 1);
        scan::<Newtype<K>>(&rows, Selection::default(), (9, 1)).unwrap_err()
    }
    assert!(refusal(Decimal::ONE).contains("`ByNumber`"));
    assert!(refusal(Reverse(1)).contains("`Descending`"));
    assert!(refusal(jiff::Timestamp::UNIX_EPOCH).contains("`ByTime`"));
    assert!(refusal(DateTime::<FixedOffset>::default()).contains("`ByTime`"));
}

#[test]
fn a_prefix_as_stored_has_the_rows_of_each_alias() {
    let rows = stored([("Bulk", 0), ("Express", 1), ("Fast", 2), ("Slow", 3), ("Zippy", 4)]);
    for (is_reverse, expected) in [(false, [1, 2, 4]), (true, [4, 2, 1])] {
        let mut selection = Selection::of_prefix(ordered::prefix(&Lane::Express).unwrap()).in_stored_order();
        selection.is_reverse = is_reverse;
        let (found, _) = scan::<AsStored<(Lane, u8)>>(&rows, selection, (9, 1)).unwrap();
        let numbers = found.iter().map(|key| ordered::decode::<(Lane, u8)>(key).unwrap().0.1);
        assert_eq!(Vec::from_iter(numbers), expected);
    }
}

#[test]
fn a_prefix_of_another_type_fails() {
    let selection = Selection::of_prefix(ordered::prefix(&Decimal::ONE).unwrap());
    let found = scan::<(ByNumber<Decimal>, u8)>(&BTreeSet::new(), selection, (1, 1));
    assert!(found.unwrap_err().contains("prefix"));
}

#[test]
fn a_stored_key_fits_a_type_unless_its_lookups_would_miss_it() {
    #[derive(Serialize, Deserialize)]
    struct Grown(u8, #[serde(default)] u8);
    fn fits<K: Serialize + DeserializeOwned>(old: impl Serialize) -> bool {
        check::<K>(&ordered::encode(&old).unwrap()).is_ok()
    }
    assert!(fits::<i64>(7_u8) && fits::<Option<Newtype<u8>>>(7) && fits::<Lane>("Fast"));
    assert!(
        fits::<u8>(300)
            && fits::<u8>(-1)
            && fits::<u8>(u128::MAX)
            && fits::<u8>(None::<u8>)
            && fits::<Lane>("Later")
    );
    assert!(!fits::<f64>(1.5_f32) && !fits::<f32>(1.0 / 3.0) && !fits::<f64>(1) && !fits::<Decimal>(1));
    assert!(
        !fits::<(String, u8)>((1, "a")) && !fits::<(u8, u8)>(1) && !fits::<u8>((1, 1)) && !fits::<Grown>(1)
    );
    assert!(!fits::<uuid::Uuid>(uuid::Uuid::max().to_string()) && !fits::<String>(uuid::Uuid::max()));
    assert!(
        !fits::<ByNumber<Decimal>>(Decimal::ONE) && !fits::<Descending<u8>>(1) && !fits::<Lane>("Priced")
    );
    assert!(!fits::<Decimal>(ByNumber(Decimal::ONE)));
}

proptest! {
    #[test]
    fn any_damage_to_a_key_leaves_it_a_place(lane in lanes(), day in days(), at: Index, byte in 0..46_u8) {
        type Key = (Duration, Descending<(Lane, NaiveDate)>, Lane);
        let key: Key = (Duration::ZERO, Descending((lane.clone(), day)), lane);
        let mut bytes = ordered::encode(&key).unwrap().to_vec();
        *at.get_mut(&mut bytes) = byte;
        let mut selection = Selection::default();
        selection.pass(bytes.into());
        let _either = scan::<Key>(&stored([key]), selection, (9, 1));
    }
}
