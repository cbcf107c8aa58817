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
    given: Tree,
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
    let (mut ascending, mut descending) = (given.clone(), given);
    reorder(&mut ascending, &forms, Order::Ascending);
    reorder(&mut descending, &forms, Order::Descending);
    if ascending == descending {
        return Ok(());
    }
    match lasting_difference(&|| Some([rewrite(&ascending)?, rewrite(&descending)?])) {
        Some(path) => Err(format!("two spellings of one key give `{}` different values", shortened(&path))),
        None => Ok(()),
    }
}

#[derive(Clone, Copy)]
enum Order {
    Ascending,
    Descending,
}

/// Sorts each map with a key that no `written` form has, and returns a hash of the value. A null counts as no entry.
///
/// It sorts by the hashes of the values. So among any number of spellings, each order ends with another value unless all are equal.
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
            let forms = Vec::from_iter(written.iter().map(|form| HashMap::<_, _>::from_iter(fields(form))));
            let mut has_unwritten_key = false;
            let mut hashed = Vec::from_iter(entries.drain(..).map(|(key, mut value)| {
                let written = Vec::from_iter(forms.iter().filter_map(|form| form.get(&key).copied()));
                has_unwritten_key |= value != Tree::Null && written.iter().all(|form| **form == Tree::Null);
                (reorder(&mut value, &written, order), key, value)
            }));
            let whole = hashed.iter().map(|(value, key, _)| hash((key, value))).fold(1, u64::wrapping_add);
            if has_unwritten_key {
                hashed.sort_by_key(|(value, ..)| match order {
                    Order::Ascending => *value,
                    Order::Descending => !*value,
                });
            }
            entries.extend(hashed.into_iter().map(|(_, key, value)| (key, value)));
            whole
        }
        scalar => hash(scalar),
    }
}

/// The path of a part in which two values differ alike each time that they are read. A random default and the order of a hash set do not.
fn lasting_difference(read: &dyn Fn() -> Option<[Tree; 2]>) -> Option<String> {
    let first = read().filter(|[one, other]| one != other)?;
    let mut lasting = differences(&first);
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
