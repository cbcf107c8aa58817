//! Recognises keys that do not sort as their values do, and corrects a range of numbers that are stored as text.
//!
//! No trait names such a type, and its stored keys must keep their bytes. So the type is asked which texts it reads.

use std::any::type_name;
use std::collections::VecDeque;
use std::ops::{Bound, RangeBounds};
use std::panic::{AssertUnwindSafe, catch_unwind};

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use shards::rows::Span;

use super::sorting::Wrapped;
use super::{Tree, decode, encode, ordered};

/// The wrapper that keys of this type lack, judged by a stored one. Call it in the scope of a system.
pub(crate) fn missing_wrapper<K: DeserializeOwned>(key: &[u8]) -> Option<&'static str> {
    if type_name::<K>().contains("::cmp::Reverse<") {
        return Some("Descending");
    }
    let (elements, _) = ordered::split(key)?;
    (0..elements.len()).find_map(|place| {
        let reads = |text| with_text::<K>(&elements, place, text).is_some();
        if reads("x") {
            None
        } else if reads("10.5") {
            Some("ByNumber")
        } else {
            reads("2001-01-01T00:00:00.250Z").then_some("ByTime")
        }
    })
}

/// A range whose bounds have a number as text. Its rows lie anywhere in [`scan`](Self::scan), so they are sorted in memory.
#[derive(Debug, Clone)]
pub(crate) struct NumberRange {
    /// The keys with the leading elements that both bounds share.
    pub(crate) scan: Span,
    /// The range as the stored bytes sort, and as the values do.
    pub(crate) by_text: Span,
    by_value: Span,
    /// The elements that are such numbers.
    places: Vec<usize>,
    key_type: &'static str,
}

/// The first rows of a scan.
#[derive(Default)]
pub(crate) struct Scanned {
    rows: Vec<(Bytes, Bytes)>,
    bytes: usize,
}

impl Scanned {
    pub(crate) fn add(&mut self, rows: impl IntoIterator<Item = (Bytes, Bytes)>) {
        for row in rows {
            self.bytes += row.0.len() + row.1.len();
            self.rows.push(row);
        }
    }

    pub(crate) fn is_full(&self) -> bool {
        self.rows.len() > SORTED_ROWS_MAX || self.bytes > SORTED_BYTES_MAX
    }
}

impl NumberRange {
    /// `None` for any other range.
    pub(crate) fn of<K: Serialize + DeserializeOwned>(range: &impl RangeBounds<K>) -> Option<Self> {
        let elements = |key: &K| ordered::split(&ordered::encode(key).ok()?).map(|(elements, _)| elements);
        let [from, until] = [range.start_bound(), range.end_bound()].map(|bound| match bound {
            Bound::Included(key) | Bound::Excluded(key) => elements(key).unwrap_or_default(),
            Bound::Unbounded => Vec::new(),
        });
        // A number, unlike a text, loses its leading zero.
        let is_number = |bound: &[Tree], place| {
            let again = with_text::<K>(bound, place, "09.5").and_then(|key| elements(&key));
            again.is_some_and(|again| again.get(place) == Some(&Tree::Text("9.5".to_owned())))
        };
        let places: Vec<_> = (0..from.len().max(until.len()))
            .filter(|place| is_number(&from, *place) || is_number(&until, *place))
            .collect();
        let shared =
            from.iter().zip(&until).take(*places.first()?).take_while(|(one, other)| one == other).count();
        let by_value = (
            range.start_bound().map(|_| wrapped(from.clone(), &places)),
            range.end_bound().map(|_| wrapped(until.clone(), &places)),
        );
        Some(Self {
            scan: ordered::prefix(&from[..shared]).ok()?,
            by_text: ordered::range(range).ok()?,
            by_value: ordered::range::<Vec<Tree>>(&by_value).ok()?,
            places,
            key_type: type_name::<K>(),
        })
    }

    /// The rows that are in both.
    pub(crate) fn and(mut self, other: Self) -> Self {
        for (own, other) in [
            (&mut self.scan, other.scan),
            (&mut self.by_text, other.by_text),
            (&mut self.by_value, other.by_value),
        ] {
            own.narrow(other.from, other.until);
        }
        self
    }

    /// Its rows beyond the key `last`, in their order. `None` if there are too many to sort, and the stored order may be right.
    pub(crate) fn select(
        &self,
        scanned: Scanned,
        last: Option<&Bytes>,
        is_reverse: bool,
    ) -> Result<Option<VecDeque<(Bytes, Bytes)>>, String> {
        let has = |span: &Span, key: &Bytes| (&span.from..&span.until).contains(&key);
        let is_full = scanned.is_full();
        let mut rows: Vec<_> = scanned.rows.into_iter().map(|row| (self.sort_key(&row.0), row)).collect();
        let has_right_rows =
            rows.iter().all(|(key, row)| has(&self.by_value, key) == has(&self.by_text, &row.0));
        rows.retain(|(key, _)| has(&self.by_value, key));
        if is_full {
            return match has_right_rows && rows.is_sorted() {
                true => Ok(None),
                false => Err(format!(
                    "keys of the type `{}` sort as text, and are too many to sort in memory: wrap the number in `ByNumber`",
                    self.key_type
                )),
            };
        }
        if let Some(last) = last.map(|last| self.sort_key(last)) {
            rows.retain(|(key, _)| if is_reverse { *key < last } else { *key > last });
        }
        rows.sort_by(|one, other| if is_reverse { other.cmp(one) } else { one.cmp(other) });
        Ok(Some(rows.into_iter().map(|(_, row)| row).collect()))
    }

    /// The stored key follows, because 1.5 and 1.50 are two.
    fn sort_key(&self, stored: &Bytes) -> Bytes {
        let key = ordered::split(stored)
            .and_then(|(elements, _)| ordered::encode(&wrapped(elements, &self.places)).ok());
        ordered::joined(&key.unwrap_or_default(), stored)
    }
}

fn wrapped(mut elements: Vec<Tree>, places: &[usize]) -> Vec<Tree> {
    for (_, element) in elements.iter_mut().enumerate().filter(|(place, _)| places.contains(place)) {
        if let Some(number) = Wrapped::number(element).and_then(|number| decode(&encode(&number).ok()?).ok())
        {
            *element = number;
        }
    }
    elements
}

/// The key with another text at a place that has one, if its type reads that.
fn with_text<K: DeserializeOwned>(elements: &[Tree], place: usize, text: &str) -> Option<K> {
    let Tree::Text(_) = elements.get(place)? else { return None };
    let mut probe = elements.to_vec();
    probe[place] = Tree::Text(text.to_owned());
    catch_unwind(AssertUnwindSafe(|| ordered::typed(probe).ok())).ok()?
}

/// Reading and sorting this much takes some tens of milliseconds.
const SORTED_ROWS_MAX: usize = 10_000;
const SORTED_BYTES_MAX: usize = 16 << 20;

#[cfg(test)]
mod tests {
    use rust_decimal::Decimal;

    use super::*;
    use crate::format::encoding::sorting::ByNumber;

    fn lacks<K: Serialize + DeserializeOwned>(key: &K) -> Option<&'static str> {
        missing_wrapper::<K>(&ordered::encode(key).unwrap())
    }

    #[test]
    fn only_a_type_that_sorts_wrongly_lacks_a_wrapper() {
        assert_eq!(lacks(&("a".to_owned(), Some(Decimal::ONE))), Some("ByNumber"));
        assert_eq!(lacks(&jiff::Timestamp::UNIX_EPOCH), Some("ByTime"));
        assert_eq!(lacks(&std::cmp::Reverse(1)), Some("Descending"));
        assert_eq!(
            lacks(&(
                "10".to_owned(),
                ByNumber(Decimal::ONE),
                jiff::civil::date(2026, 1, 1),
                uuid::Uuid::nil()
            )),
            None
        );
    }

    #[test]
    fn a_range_of_many_numbers_fails_only_if_their_order_is_seen_to_be_wrong() {
        let select = |numbers: std::ops::Range<i64>| {
            let mut rows: Vec<_> = numbers
                .map(|number| (ordered::encode(&Decimal::from(number)).unwrap(), Bytes::new()))
                .collect();
            rows.sort();
            let mut scanned = Scanned::default();
            scanned.add(rows);
            NumberRange::of(&(..Decimal::from(20_000)))
                .unwrap()
                .select(scanned, None, false)
                .map(|rows| rows.map(|rows| rows.len()))
        };
        assert_eq!((select(0..100), select(10_000..30_000)), (Ok(Some(100)), Ok(None)));
        assert!(select(0..30_000).unwrap_err().contains("`ByNumber`"));
        assert!(NumberRange::of(&(.."20".to_owned())).is_none());
    }
}
