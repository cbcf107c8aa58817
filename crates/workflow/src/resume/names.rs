//! The parts of an operation's name, and the names that an operator types.

use std::collections::BTreeSet;

use crate::format::journal::Entry;

pub(super) fn matches(entry: &Entry, typed: &str) -> bool {
    selects(typed, &entry.name, entry.nth)
}

/// Whether `charge` or `charge#3` means this operation. A name without a scope matches in all scopes.
pub(super) fn selects(typed: &str, name: &str, nth: u64) -> bool {
    let is_name = |typed| name == typed || unscoped(name) == typed;
    is_name(typed) || numbered(typed).is_some_and(|(typed, number)| is_name(typed) && number == nth)
}

/// `ask` and 2 for `ask#3`.
pub(super) fn numbered(typed: &str) -> Option<(&str, u64)> {
    let (name, number) = typed.rsplit_once('#')?;
    Some((name, number.parse::<u64>().ok()?.checked_sub(1)?))
}

pub(super) fn unscoped(name: &str) -> &str {
    name.rsplit('/').next().unwrap_or(name)
}

/// `photos` and `photos[17]` for `photos[17]/resize`, by its outermost `map`. Both are empty outside one.
pub(super) fn item_of(name: &str) -> (&str, &str) {
    let item = name.find("]/").map(|end| &name[..=end]);
    item.and_then(|item| Some((item.rsplit_once('[')?.0, item))).unwrap_or_default()
}

/// `albums[2]/photos[17]` for `albums[2]/photos[17]/resize`.
pub(super) fn innermost_item(name: &str) -> &str {
    name.rfind("]/").map_or("", |end| &name[..=end])
}

/// Whether they are in different items of one `map`, so that neither follows from the other.
pub(super) fn are_siblings(one: &str, other: &str) -> bool {
    let common = one.bytes().zip(other.bytes()).take_while(|(one, other)| one == other).count();
    let before = one.as_bytes()[..common].iter().rfind(|byte| !byte.is_ascii_digit());
    before == Some(&b'[')
}

pub(super) fn listed(names: &BTreeSet<&str>) -> String {
    let shown = Vec::from_iter(names.iter().take(LISTED_MAX).map(|name| format!("`{name}`"))).join(", ");
    match names.len() {
        0 => "its input".to_owned(),
        count if count > LISTED_MAX => format!("{shown} and {} more", count - LISTED_MAX),
        _ => shown,
    }
}

const LISTED_MAX: usize = 6;
