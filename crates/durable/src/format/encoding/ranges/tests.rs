use std::any::type_name;
use std::cmp::{Ordering, Reverse};
use std::collections::BTreeSet;
use std::fmt::Debug;
use std::ops::{Bound, RangeBounds};
use std::time::Duration;

use bytes::Bytes;
use chrono::{DateTime, FixedOffset, Utc};
use proptest::prelude::*;
use proptest::sample::{Index, select};
use rust_decimal::Decimal;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use shards::rows::Page;
use values::keys::sorting::{ByNumber, Descending};
use values::keys::{KeyModel, Order, check};

use super::*;
use crate::format::encoding::ordered;

#[derive(Debug, Clone, PartialEq, PartialOrd, Serialize, Deserialize)]
enum Lane {
    Slow,
    Priced(Decimal),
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

/// It compares its second field first.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Month(u8, u16);

impl PartialOrd for Month {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        (self.1, self.0).partial_cmp(&(other.1, other.0))
    }
}

#[derive(Debug, Clone, PartialEq, PartialOrd, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
struct Release(u8, u8);

impl From<Release> for String {
    fn from(Release(major, minor): Release) -> Self {
        format!("v{major}.{minor}")
    }
}

impl TryFrom<String> for Release {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let numbers = text.strip_prefix('v').and_then(|text| text.split_once('.'));
        numbers
            .and_then(|(major, minor)| Some(Self(major.parse().ok()?, minor.parse().ok()?)))
            .ok_or("no release")
    }
}

fn stored<K: Serialize>(keys: impl IntoIterator<Item = K>) -> BTreeSet<Bytes> {
    keys.into_iter().map(|key| ordered::encode(&key).unwrap()).collect()
}

fn within<K: Serialize>(range: &impl RangeBounds<K>) -> Selection {
    Selection::of_range(ordered::range(range).unwrap())
}

/// The first keys of a selection, and the number of pages that they took.
fn scan<K: DeserializeOwned>(
    order: Order,
    rows: &BTreeSet<Bytes>,
    selection: Selection,
    (limit, page_rows): (usize, usize),
) -> Result<(Vec<Bytes>, usize), String> {
    let mut scan = Scan::new(KeyModel::of::<K>(order), selection)?;
    let mut found = Vec::new();
    let mut pages = 0;
    while found.len() < limit {
        match scan.step() {
            Step::Row((key, _)) => found.push(key),
            Step::End => break,
            Step::Read(span, least) => {
                let keys = span.ordered(rows.range::<Bytes, _>(&span.from..&span.until));
                let rows =
                    Vec::from_iter(keys.take(page_rows.max(least)).map(|key| (key.clone(), Bytes::new())));
                scan.add(Page { next: rows.last().map(|(key, _)| span.after(key)), rows })?;
                pages += 1;
            }
        }
    }
    Ok((found, pages))
}

/// Stores keys under any of their spellings, reads a range in two parts as with a cursor, and compares that with a sorted list.
fn assert_ranges_by<K, M>(order: Order, keys: impl Strategy<Value = K> + 'static, model: fn(K) -> M)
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
            let others = KeyModel::of::<K>(order).other_spellings(&key).unwrap();
            spelling.get(&[others, vec![key]].concat()).clone()
        };
        let rows = BTreeSet::from_iter(list.iter().map(spelled));
        let mut selection = within::<K>(&range);
        selection.is_reverse = is_reverse;
        let (mut found, _) = scan::<K>(order, &rows, selection.clone(), (first_rows, page_rows)).unwrap();
        if let Some(last) = found.last() {
            selection.pass(last.clone());
            found.extend(scan::<K>(order, &rows, selection, (usize::MAX, page_rows)).unwrap().0);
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
    let keys = keys.boxed();
    for order in [Order::Unknown, Order::of::<K>()] {
        assert_ranges_by(order, keys.clone(), |key| key);
    }
}

fn decimals() -> impl Strategy<Value = Decimal> {
    (select(&[-100, -9, 0, 2, 9, 10, 20, 200][..]), 0..3_u32)
        .prop_map(|(digits, scale)| Decimal::new(digits, scale))
}

fn lanes() -> impl Strategy<Value = Lane> {
    prop_oneof![
        3 => select(vec![Lane::Slow, Lane::Express, Lane::Bulk]),
        1 => decimals().prop_map(Lane::Priced),
        1 => (0..3_u8).prop_map(|number| Lane::Numbered { number }),
    ]
}

fn times() -> impl Strategy<Value = DateTime<Utc>> {
    let seconds = select(&[-1 << 42, -1 << 38, -1 << 37, 0, 1, 3_600, 1 << 31, 1 << 40, 1 << 42][..]);
    let nanoseconds = select(&[0, 1, 250_000_000, 250_001_000][..]);
    (seconds, nanoseconds)
        .prop_map(|(seconds, nanoseconds)| DateTime::from_timestamp(seconds, nanoseconds).unwrap())
}

#[test]
fn numbers_as_text_are_read_in_their_order() {
    assert_ranges(decimals());
    assert_ranges(("[a\0]{0,2}", prop::option::of(decimals().prop_map(Newtype)), 0..2_u8));
    assert_ranges(prop::collection::vec(decimals(), 0..3));
}

#[tier::slow]
#[test]
fn times_as_text_are_read_in_their_order() {
    assert_ranges((times(), 0..3_u8));
    assert_ranges(times().prop_map(|time| Newtype(time.date_naive())));
    assert_ranges(times().prop_map(|time| time.naive_utc()));
    assert_ranges(times().prop_map(|time| {
        jiff::Timestamp::from_microsecond(time.timestamp_micros()).unwrap_or(jiff::Timestamp::MAX)
    }));
    assert_ranges((0..9_i64, -2..3).prop_map(|(quarters, hours)| {
        let offset = FixedOffset::east_opt(hours * 3_600).unwrap();
        DateTime::from_timestamp_millis(quarters * 250).unwrap().with_timezone(&offset)
    }));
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
fn reversed_keys_are_read_from_the_highest() {
    assert_ranges((0..300_u16).prop_map(|number| Newtype(Reverse(number))));
    assert_ranges((prop::option::of("[a\0]{0,2}".prop_map(Reverse)), 0..3_u8));
    assert_ranges((lanes(), times()).prop_map(Reverse));
    assert_ranges(prop::collection::vec(0..2_u8, 0..3).prop_map(Reverse));
    let descending = (lanes(), times(), (0..2_u8).prop_map(Reverse)).prop_map(Descending);
    assert_ranges_by(Order::Unknown, (descending, 0..2_u8), |(key, last)| (Reverse(key.0), last));
}

#[test]
fn keys_with_an_order_of_their_own_are_read_in_it() {
    let months = (1..4_u8, 2_025..2_028_u16).prop_map(|(month, year)| Month(month, year));
    assert_ranges_by(Order::of::<(u8, Month)>(), (0..2_u8, months), |key| key);
    let releases = (1..3_u8, 8..12_u8).prop_map(|(major, minor)| Release(major, minor));
    assert_ranges_by(Order::of::<Release>(), releases, |key| key);
}

#[test]
fn a_parsed_text_of_unknown_order_can_only_be_looked_up() {
    let rows = stored([(Release(1, 9), 1), (Release(1, 9), 2), (Release(1, 10), 1)]);
    let read = |selection| {
        scan::<(Release, u8)>(Order::Unknown, &rows, selection, (9, 1)).map(|(keys, _)| keys.len())
    };
    assert!(read(Selection::default()).unwrap_err().contains("Release, u8)` are stored as text"));
    assert_eq!(read(within(&((Release(1, 9), 0)..(Release(1, 9), 9)))), Ok(2));
}

#[test]
fn keys_that_are_nearly_in_order_take_few_pages() {
    fn pages<K: Serialize + DeserializeOwned + PartialOrd>(key: fn(u16) -> K, until: u16) -> usize {
        let selection = within(&(key(300)..key(until)));
        let (found, pages) =
            scan::<K>(Order::of::<K>(), &stored((0..900).map(key)), selection, (1, 1)).unwrap();
        assert_eq!(found, [ordered::encode(&key(300)).unwrap()]);
        pages
    }
    let in_lane = |number| ([Lane::Slow, Lane::Express, Lane::Bulk][usize::from(number % 3)].clone(), number);
    assert_eq!(pages(|number| Newtype((number, "a".to_owned(), ByNumber(Decimal::ONE))), 600), 1);
    assert_eq!(pages(in_lane, 600), 1);
    assert!(pages(in_lane, 602) <= 5);
    assert!(pages(|number| (number, Decimal::ONE), 600) <= 2);
    assert!(pages(|number| DateTime::from_timestamp(number.into(), 0).unwrap(), 600) <= 2);
}

#[test]
fn too_many_keys_to_sort_fail_with_their_type_and_the_remedy() {
    fn refusal<K: Serialize + DeserializeOwned + PartialOrd>(key: fn(u16) -> K) -> String {
        let reason = scan::<K>(Order::of::<K>(), &stored((0..10_001).map(key)), Selection::default(), (1, 1))
            .unwrap_err();
        assert!(reason.contains(type_name::<K>()), "{reason}");
        reason
    }
    assert!(refusal(Reverse).contains("`Descending`"));
    assert!(refusal(|year| Month(1, year)).contains("a tuple"));
}

#[test]
fn a_prefix_of_another_type_fails() {
    let selection = Selection::of_prefix(ordered::prefix(&Decimal::ONE).unwrap());
    let found = scan::<(ByNumber<Decimal>, u8)>(Order::Unknown, &BTreeSet::new(), selection, (1, 1));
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
    fn any_damage_to_a_key_leaves_it_a_place(lane in lanes(), time in times(), at: Index, byte in 0..46_u8) {
        type Key = (Duration, Descending<(Lane, DateTime<Utc>)>, Reverse<Lane>);
        let key: Key = (Duration::ZERO, Descending((lane.clone(), time)), Reverse(lane));
        let mut bytes = ordered::encode(&key).unwrap().to_vec();
        *at.get_mut(&mut bytes) = byte;
        let mut selection = Selection::default();
        selection.pass(bytes.into());
        let _either = scan::<Key>(Order::Unknown, &stored([key]), selection, (9, 1));
    }
}
