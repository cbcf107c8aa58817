//! Compares two encoded values as values. The order of a hash map and the marks of texts do not count.

use super::{BREAK, sort_items, unmarked};

/// Whether a reader could see no difference between two results of [`encode_sorted`](super::encode_sorted).
///
/// Only the order of a flattened part does not count, because no encoder can sort a hash map there.
#[must_use]
pub fn same_value(one: &[u8], other: &[u8]) -> bool {
    are_equal(one, other, Unordered::FlattenedParts)
}

/// Like [`same_value`], whatever the order of any list or map. A type may keep a list in a set, and loses nothing by that.
#[must_use]
pub fn same_items(one: &[u8], other: &[u8]) -> bool {
    are_equal(one, other, Unordered::All)
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Unordered {
    FlattenedParts,
    All,
}

fn are_equal(one: &[u8], other: &[u8], unordered: Unordered) -> bool {
    let (one, other) = (unmarked(one), unmarked(other));
    one == other || canonical(one, unordered).is_some_and(|one| Some(one) == canonical(other, unordered))
}

/// A list or a map that is being copied.
struct Open {
    /// Keys count too. `None` until a break.
    items: Option<u64>,
    done: u64,
    /// Two for a map, and one for a list.
    items_per_entry: u64,
    /// Where each entry begins in the copy, and where the next one would.
    starts: Vec<usize>,
}

/// Equal bytes for equal values. `None` if the value is malformed.
fn canonical(mut rest: &[u8], unordered: Unordered) -> Option<Vec<u8>> {
    let mut copy = Vec::with_capacity(rest.len());
    let mut stack = Vec::<Open>::new();
    loop {
        let start = rest;
        let (major, argument) = take_head(&mut rest)?;
        let head = &start[..start.len() - rest.len()];
        match major {
            BYTES | TEXT => {
                let length = argument?;
                copy.push(major << 5);
                copy.extend(length.to_be_bytes());
                copy.extend(rest.split_off(..usize::try_from(length).ok()?)?);
            }
            LIST | MAP if argument != Some(0) => {
                copy.extend(head);
                let items_per_entry = if major == MAP { 2 } else { 1 };
                let items = argument.map(|entries| entries.saturating_mul(items_per_entry));
                stack.push(Open { items, done: 0, items_per_entry, starts: vec![copy.len()] });
                continue;
            }
            TAG => {
                copy.extend(head);
                continue;
            }
            _ if head == [BREAK] => {
                stack.pop().filter(|open| open.items.is_none())?.close(&mut copy, unordered);
                copy.push(BREAK);
            }
            _ => copy.extend(head),
        }
        // An item has ended, and with it each list or map whose last item it is.
        loop {
            let Some(open) = stack.last_mut() else { return rest.is_empty().then_some(copy) };
            open.done += 1;
            if open.done % open.items_per_entry == 0 {
                open.starts.push(copy.len());
            }
            if open.items != Some(open.done) {
                break;
            }
            stack.pop()?.close(&mut copy, unordered);
        }
    }
}

impl Open {
    fn close(mut self, copy: &mut [u8], unordered: Unordered) {
        // serde writes a struct with a flattened part as a map without a length.
        let is_flattened = self.items.is_none() && self.items_per_entry == 2;
        if unordered == Unordered::All || is_flattened {
            self.starts.pop();
            sort_items(copy, &self.starts);
        }
    }
}

/// The major type and the argument, which an indefinite length and a break lack (RFC 8949, section 3).
pub(crate) fn take_head(rest: &mut &[u8]) -> Option<(u8, Option<u64>)> {
    let head = *rest.split_off_first()?;
    let argument = match head & 0x1F {
        small @ 0..24 => Some(small.into()),
        width @ 24..28 => {
            let bytes = rest.split_off(..1_usize << (width - 24))?;
            Some(bytes.iter().fold(0, |number, byte| number << 8 | u64::from(*byte)))
        }
        _ => None,
    };
    Some((head >> 5, argument))
}

const BYTES: u8 = 2;
const TEXT: u8 = 3;
const LIST: u8 = 4;
const MAP: u8 = 5;
const TAG: u8 = 6;

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, HashMap};

    use proptest::prelude::*;
    use serde::Serialize;

    use super::*;
    use crate::cbor::{Form, Marked, encode_sorted};

    /// As values, and as items.
    fn compare(one: &impl Serialize, other: &impl Serialize) -> [bool; 2] {
        let one = encode_sorted(one, Form::Compact).unwrap();
        let other = encode_sorted(other, Form::Compact).unwrap();
        [same_value(&one, &other), same_items(&one, &other)]
    }

    #[test]
    fn the_same_bytes_in_another_order_are_another_value() {
        assert_eq!(compare(&"ab", &"ba"), [false, false]);
        assert_eq!(compare(&0x0102, &0x0201), [false, false]);
        assert_eq!(compare(&[[1, 2], [3, 4]], &[[1, 3], [2, 4]]), [false, false]);
        let fields = |a, b| BTreeMap::from([("a", a), ("b", b)]);
        assert_eq!(compare(&fields(1, 2), &fields(2, 1)), [false, false]);
        assert_eq!(compare(&[Some(None), Some(Some(1))], &[Some(Some(1)), Some(None)]), [false, true]);
    }

    #[test]
    fn neither_a_flattened_hash_map_nor_a_mark_makes_another_value() {
        #[derive(Serialize)]
        struct Labels {
            #[serde(flatten)]
            all: HashMap<String, Vec<u8>>,
        }
        let labels = || [Labels { all: (0..50).map(|number| (number.to_string(), vec![number])).collect() }];
        assert_eq!(compare(&labels(), &labels()), [true, true]);
        assert_eq!(compare(&[Marked("1.5")], &["1.5"]), [true, true]);
    }

    proptest! {
        #[test]
        fn any_bytes_are_compared_without_a_panic(one: Vec<u8>, other: Vec<u8>) {
            prop_assert!(same_items(&one, &other) || !same_value(&one, &other));
        }
    }
}
