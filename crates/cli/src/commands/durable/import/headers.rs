//! The headers of a state's collections, which count their rows.

use ::values::stored::Tree;

use crate::datafiles::columns::header;

#[derive(Clone, Copy)]
pub(super) struct Count {
    pub(super) is_log: bool,
    /// The number of a log's first entry.
    pub(super) first: u128,
    pub(super) rows: u128,
}

impl Count {
    pub(super) fn header(self, id: u16) -> Tree {
        let (name, numbers) = match self.is_log {
            true => ("$log", vec![("first", self.first), ("next", self.first.saturating_add(self.rows))]),
            false => ("$map", vec![("len", self.rows)]),
        };
        let field = |(name, number): (&str, u128)| (Tree::Text(name.to_owned()), Tree::Unsigned(number));
        let fields = [("id", id.into())].into_iter().chain(numbers).map(field).collect();
        Tree::Map(vec![(Tree::Text(name.to_owned()), Tree::Map(fields))])
    }
}

/// Replaces each header with an empty one, and notes its path and its number of rows. An empty log keeps its next number.
pub(super) fn take_headers(tree: &mut Tree, path: &str, found: &mut Vec<(String, u128)>) {
    if let Some((is_log, fields)) = header(tree) {
        let number = |name: &str| match fields.iter().find(|(field, _)| field.name() == name) {
            Some((_, Tree::Unsigned(number))) => *number,
            _ => 0,
        };
        let next = number("next");
        found.push((
            path.to_owned(),
            if is_log { next.saturating_sub(number("first")) } else { number("len") },
        ));
        *tree = Count { is_log, first: next, rows: 0 }.header(0);
        return;
    }
    let within = |step: String| if path.is_empty() { step } else { format!("{path}.{step}") };
    match tree {
        Tree::List(items) => (0..)
            .zip(items)
            .for_each(|(at, item): (u32, _)| take_headers(item, &within(at.to_string()), found)),
        Tree::Map(entries) => {
            entries.iter_mut().for_each(|(key, value)| take_headers(value, &within(key.name()), found));
        }
        _ => {}
    }
}

/// The part of a state at a dotted path. A missing field is added.
pub(super) fn place_of<'a>(tree: &'a mut Tree, path: &str) -> Option<&'a mut Tree> {
    if path.is_empty() {
        return Some(tree);
    }
    let (step, rest) = path.split_once('.').unwrap_or((path, ""));
    if *tree == Tree::Null {
        *tree = Tree::Map(Vec::new());
    }
    match tree {
        Tree::List(items) => place_of(items.get_mut(step.parse::<usize>().ok()?)?, rest),
        Tree::Map(entries) => {
            // The key of a map may have dots itself.
            let after = |name: String| {
                path.strip_prefix(&name)
                    .and_then(|rest| rest.strip_prefix('.').or(rest.is_empty().then_some(rest)))
            };
            let found = entries.iter().enumerate().find_map(|(at, (key, _))| Some((at, after(key.name())?)));
            let (at, rest) = found.unwrap_or_else(|| {
                entries.push((Tree::Text(step.to_owned()), Tree::Null));
                (entries.len() - 1, rest)
            });
            place_of(&mut entries[at].1, rest)
        }
        _ => None,
    }
}
