//! Finds a key of a map that is given in two spellings, such as a `Uuid` in upper and in lower case. serde keeps only the later entry.
//!
//! Only the type knows which keys are equal. So it reads the entries in two opposite orders, and must give the same value for both.

use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};

use netcore::input::quote::shortened;

use super::Tree;

/// Checks a value that its type has `written` again. `rewrite` reads another one as that type, and writes it.
///
/// A message is written with the names of its `arguments`, which `given` may omit.
///
/// # Errors
///
/// The description of a key whose spellings have different values.
pub(crate) fn check(
    given: &Tree,
    written: &Tree,
    arguments: &[&str],
    rewrite: &dyn Fn(&Tree) -> Option<Tree>,
) -> Result<(), String> {
    let argument = |name: &&str| fields(written).find(|(key, _)| key.name() == *name).map(|(_, value)| value);
    let by_position = arguments.iter().map(|name| argument(name).cloned().unwrap_or(Tree::Null));
    let by_position = Tree::List(by_position.collect());
    let mut forms = vec![written, &by_position];
    if let [only] = arguments {
        forms.extend(argument(only));
    }
    // serde cannot read some contents of an adjacently tagged enum before their tag.
    for are_texts_first in [false, true] {
        let [one, other] = [false, true].map(|is_descending| {
            let mut trial = given.clone();
            reorder(&mut trial, &forms, Order { are_texts_first, is_descending });
            trial
        });
        if one == other {
            break;
        }
        let read = || Some([rewrite(&one)?, rewrite(&other)?]);
        if let Some(first) = read() {
            let error = |path: String| {
                format!("two spellings of one key give `{}` different values", shortened(&path))
            };
            return lasting_difference(&first, &read).map(error).map_or(Ok(()), Err);
        }
    }
    Ok(())
}

#[derive(Clone, Copy)]
struct Order {
    are_texts_first: bool,
    is_descending: bool,
}

/// Sorts each map with a key that no `written` form has, and returns a hash of the value. A null counts as no entry.
///
/// It sorts by the hashes of the values. Merely reversing three spellings would miss the one in the middle.
fn reorder(given: &mut Tree, written: &[&Tree], order: Order) -> u64 {
    match given {
        Tree::List(items) => items.iter_mut().enumerate().fold(0, |earlier, (nth, item)| {
            let written = written.iter().filter_map(|form| match form {
                Tree::List(items) => items.get(nth),
                _ => None,
            });
            hash((earlier, reorder(item, &Vec::from_iter(written), order)))
        }),
        Tree::Map(entries) => {
            // A type that makes a list or a text of it may depend on its order.
            let is_converted = !written.is_empty()
                && written.iter().all(|form| matches!(form, Tree::List(_) | Tree::Text(_)));
            // Each is taken once, because a raw value may repeat a name many times.
            let mut forms =
                Vec::from_iter(written.iter().map(|form| HashMap::<_, _>::from_iter(fields(form))));
            let mut has_unwritten_key = false;
            let mut hashed = Vec::new();
            for (key, value) in &mut *entries {
                let written = Vec::from_iter(forms.iter_mut().filter_map(|form| form.remove(&*key)));
                has_unwritten_key |= *value != Tree::Null && written.iter().all(|form| **form == Tree::Null);
                hashed.push(reorder(value, &written, order));
            }
            let whole = entries
                .iter()
                .zip(&hashed)
                .map(|((key, _), value)| hash((key, value)))
                .fold(1, u64::wrapping_add);
            if has_unwritten_key && !is_converted {
                let mut ranked = Vec::from_iter(hashed.into_iter().zip(entries.drain(..)));
                ranked.sort_by_key(|(hash, (_, value))| {
                    let is_late = order.are_texts_first && !matches!(value, Tree::Text(_));
                    (is_late, if order.is_descending { !*hash } else { *hash })
                });
                entries.extend(ranked.into_iter().map(|(_, entry)| entry));
            }
            whole
        }
        scalar => hash(scalar),
    }
}

/// The path of a part in which two values differ alike each time that they are read. A random default and the order of a hash set do not.
fn lasting_difference(first: &[Tree; 2], read: &dyn Fn() -> Option<[Tree; 2]>) -> Option<String> {
    if first[0] == first[1] {
        return None;
    }
    let mut lasting = differences(first);
    for _ in 0..REPETITIONS {
        if lasting.is_empty() {
            return None;
        }
        lasting = &lasting & &differences(&read()?);
    }
    let mut found = None;
    for (side, value) in first.iter().enumerate() {
        each_leaf(value, [0; 2], &mut Vec::new(), &mut |path, leaf| {
            if found.is_none() && lasting.contains(&(side, leaf)) {
                found = Some(Vec::from_iter(path.iter().map(|key| key.name())).join("."));
            }
        });
    }
    found
}

/// The leaves that only one of the values has, each with the position of that value.
fn differences(values: &[Tree; 2]) -> HashSet<(usize, u64)> {
    let [one, other] = values.each_ref().map(|value| {
        let mut leaves = HashSet::new();
        each_leaf(value, [0; 2], &mut Vec::new(), &mut |_, leaf| leaves.extend([leaf]));
        leaves
    });
    let of_one = one.difference(&other).map(|leaf| (0, *leaf));
    of_one.chain(other.difference(&one).map(|leaf| (1, *leaf))).collect()
}

/// Visits the keys above each scalar or empty container, with a hash of it and of its place.
///
/// Each leaf has two places: one with the positions in lists, and one without them, which stays the same in a hash set.
fn each_leaf<'a>(
    value: &'a Tree,
    places: [u64; 2],
    path: &mut Vec<&'a Tree>,
    visit: &mut dyn FnMut(&[&Tree], u64),
) {
    match value {
        Tree::List(items) if !items.is_empty() => {
            for (nth, item) in items.iter().enumerate() {
                each_leaf(item, [hash((places[0], nth)), hash(places[1])], path, visit);
            }
        }
        Tree::Map(entries) if !entries.is_empty() => {
            for (key, value) in entries {
                path.push(key);
                each_leaf(value, places.map(|place| hash((place, key))), path, visit);
                path.pop();
            }
        }
        leaf => places.into_iter().for_each(|place| visit(path, hash((place, leaf)))),
    }
}

fn fields(value: &Tree) -> impl Iterator<Item = (&Tree, &Tree)> {
    let entries = if let Tree::Map(entries) = value { &entries[..] } else { &[] };
    entries.iter().map(|(key, value)| (key, value))
}

fn hash(value: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one(value)
}

/// A default that tosses a coin survives each with a chance of one in four.
const REPETITIONS: usize = 16;

#[cfg(test)]
mod tests;
