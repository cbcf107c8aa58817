//! Cuts a value down to some of its items, so that a trial of one of them need not read all the others.

use std::collections::BTreeSet;
use std::ops::Range;

use cbor4ii::core::dec::IgnoredAny;

use super::decoder::{Decoder, LIST, MAP};
use crate::cbor::{BREAK, take_head};
use crate::hash::hash;

/// The bytes of an item in a value.
pub(super) type Item = Range<usize>;

/// The hashes of the parts that a type has not let go, such as the fields of a struct among the keys of its flattened map.
pub(super) type Required = BTreeSet<u64>;

/// A shorter value of the same type, which still has some suspects in their places.
pub(super) struct Excerpt {
    pub(super) cbor: Vec<u8>,
    /// Where they begin, in ascending order.
    pub(super) suspects: Vec<usize>,
}

/// Leaves out an entry of a long list or map, or puts a twig of a tree in the place of its branch.
#[derive(Clone)]
struct Cut {
    part: Item,
    /// What stays of it.
    kept: Range<usize>,
    /// The bytes of the length that it lowers by one, if any.
    length: Range<usize>,
}

impl Excerpt {
    /// `suspects` has the starts of the items to keep. `fits` says whether the type reads a shorter value.
    pub(super) fn of<E>(
        cbor: &[u8],
        suspects: &[usize],
        fits: &dyn Fn(&[u8]) -> Result<bool, E>,
        required: &mut Required,
    ) -> Result<Self, E> {
        let mut possible = possible_cuts(cbor, suspects);
        possible.retain(|cut| !required.contains(&hash(&cbor[cut.part.clone()])));
        // A bisection finds the few that do not fit.
        let mut cuts = Vec::new();
        let mut groups = vec![&possible[..]];
        while let Some(group) = groups.pop() {
            cuts.extend_from_slice(group);
            if group.is_empty() || fits(&shortened(cbor, &cuts))? {
                continue;
            }
            cuts.truncate(cuts.len() - group.len());
            if let [cut] = group {
                required.insert(hash(&cbor[cut.part.clone()]));
            } else {
                groups.extend(group.chunks(group.len().div_ceil(2)).rev());
            }
        }
        Ok(Self { cbor: shortened(cbor, &cuts), suspects: moved(suspects, &cuts) })
    }
}

/// In ascending order. None lies within another, or has a suspect.
fn possible_cuts(cbor: &[u8], suspects: &[usize]) -> Vec<Cut> {
    let mut cuts = Vec::new();
    let mut pending = Vec::new();
    pending.push(0..cbor.len());
    while let Some(item) = pending.pop() {
        if item.len() < cbor.len() / SHARES {
            continue;
        }
        let Some(parts) = parts_of(cbor, &item) else { continue };
        let is_map = cbor[item.start] >> 5 == MAP;
        if is_map
            && !has_suspect(suspects, &item)
            && let Some(twig) = parts.first().and_then(|key| twig_of(cbor, &item, key))
        {
            cuts.push(Cut { part: item, kept: twig, length: 0..0 });
            continue;
        }
        let entries = parts.chunks_exact(if is_map { 2 } else { 1 });
        let is_long = entries.len() > SHORT_ENTRIES_MAX;
        for entry in entries {
            let part = entry[0].start..entry[entry.len() - 1].end;
            if is_long && !has_suspect(suspects, &part) {
                cuts.push(Cut { part, kept: 0..0, length: item.start + 1..parts[0].start });
            } else {
                pending.extend_from_slice(entry);
            }
        }
    }
    cuts.sort_unstable_by_key(|cut| cut.part.start);
    cuts
}

/// The last map within a map that begins with the same length and key. In a tree it has the same type.
fn twig_of(cbor: &[u8], map: &Item, first_key: &Item) -> Option<Item> {
    let beginning = &cbor[map.start..first_key.end];
    let offset =
        cbor[first_key.end..map.end].windows(beginning.len()).rposition(|bytes| bytes == beginning)?;
    next_item(&mut Decoder::new(&cbor[first_key.end + offset..map.end]), map.end)
}

fn shortened(cbor: &[u8], cuts: &[Cut]) -> Vec<u8> {
    let mut bytes = cbor.to_vec();
    for cut in cuts {
        decrement(&mut bytes[cut.length.clone()]);
    }
    let mut shorter = Vec::new();
    let mut start = 0;
    for cut in cuts {
        shorter.extend_from_slice(&bytes[start..cut.part.start]);
        shorter.extend_from_slice(&bytes[cut.kept.clone()]);
        start = cut.part.end;
    }
    shorter.extend_from_slice(&bytes[start..]);
    shorter
}

/// Where the suspects begin after the cuts.
fn moved(suspects: &[usize], cuts: &[Cut]) -> Vec<usize> {
    let mut moved = Vec::with_capacity(suspects.len());
    let mut later = cuts.iter().peekable();
    let mut cut_bytes = 0;
    for start in suspects {
        while let Some(cut) = later.next_if(|cut| cut.part.start < *start) {
            cut_bytes += cut.part.len() - cut.kept.len();
        }
        moved.push(start - cut_bytes);
    }
    moved
}

/// A big-endian number keeps its width, which CBOR allows.
fn decrement(number: &mut [u8]) {
    for byte in number.iter_mut().rev() {
        *byte = byte.wrapping_sub(1);
        if *byte != u8::MAX {
            break;
        }
    }
}

/// Whether one of these ascending positions lies in the item.
pub(super) fn has_suspect(suspects: &[usize], item: &Item) -> bool {
    let next = suspects.partition_point(|start| *start < item.start);
    suspects.get(next).is_some_and(|start| item.contains(start))
}

/// The elements of a list, or the keys and values of a map. `None` for a scalar.
pub(super) fn parts_of(cbor: &[u8], item: &Item) -> Option<Vec<Item>> {
    let mut contents = &cbor[item.clone()];
    take_head(&mut contents).filter(|(major, _)| [LIST, MAP].contains(major))?;
    let mut decoder = Decoder::new(contents);
    Some(Vec::from_iter(std::iter::from_fn(|| next_item(&mut decoder, item.end))))
}

/// The decoder's bytes reach to the position `end` of the value.
fn next_item(decoder: &mut Decoder<'_>, end: usize) -> Option<Item> {
    let start = end - decoder.rest.len();
    decoder.major().filter(|_| decoder.rest != [BREAK])?;
    decoder.item::<IgnoredAny>("any type").ok()?;
    Some(start..end - decoder.rest.len())
}

/// A shorter one may be an array, a tuple or a struct, which needs all its entries. The length of a longer one follows its first byte.
const SHORT_ENTRIES_MAX: usize = 32;
/// A part with less than one such share of the value stays whole. So few cuts are tried that gain nothing.
const SHARES: usize = 64;
