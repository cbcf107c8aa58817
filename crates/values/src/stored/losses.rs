//! Finds the parts of one stored value that a type does not read, or does not write again.

use std::collections::BTreeMap;

use super::Tree;
use crate::signature::Structure;

/// Shows `look` each part of a value with the part of the type that reads it.
pub fn visit<'a>(of: &'a Structure, value: &Tree, look: &mut dyn FnMut(&'a Structure, &Tree)) {
    look(of.opened(), value);
    match (of.opened(), value) {
        (Structure::Option(of), _) => visit(of, value, look),
        (Structure::List(of) | Structure::Set(of), Tree::List(items)) => {
            items.iter().for_each(|item| visit(of, item, look));
        }
        (Structure::Tuple(elements), Tree::List(items)) => {
            elements.iter().zip(items).for_each(|(of, item)| visit(of, item, look));
        }
        (Structure::Map(_, of), Tree::Map(entries)) => {
            entries.iter().for_each(|(_, item)| visit(of, item, look));
        }
        (Structure::Struct(members) | Structure::Enum(members), Tree::Map(entries)) => {
            for (name, item) in entries {
                if let Some(member) = members.iter().find(|member| member.names.contains(&name.name())) {
                    visit(&member.of, item, look);
                }
            }
        }
        _ => {}
    }
}

/// The fields of a value that the described structs of its type lack, each with whether it is other than null.
#[must_use]
pub fn unknown_fields(of: &Structure, value: &Tree) -> Vec<(String, bool)> {
    let mut unknown = Vec::new();
    visit(of, value, &mut |of, part| {
        let (Structure::Struct(fields), Tree::Map(entries)) = (of, part) else { return };
        let stored = entries.iter().map(|(name, value)| (name.name(), *value != Tree::Null));
        unknown.extend(stored.filter(|(name, _)| fields.iter().all(|field| !field.names.contains(name))));
    });
    unknown
}

/// The fields with values that a type has not written again, each with whether it has written a new field in that struct.
///
/// A value that has only moved to a new field beside it was read under an alias.
#[must_use]
pub fn unwritten_fields(stored: &Tree, written: &Tree) -> Vec<(String, bool)> {
    fn field<'a>(fields: &'a [(Tree, Tree)], name: &Tree) -> Option<&'a Tree> {
        fields.iter().find(|(known, _)| known == name).map(|(_, value)| value)
    }
    match (stored, written) {
        _ if stored == written => Vec::new(),
        (Tree::List(stored), Tree::List(written)) => stored
            .iter()
            .zip(written)
            .flat_map(|(stored, written)| unwritten_fields(stored, written))
            .collect(),
        (Tree::Map(stored), Tree::Map(written)) => {
            let new = Vec::from_iter(written.iter().filter(|(name, _)| field(stored, name).is_none()));
            let within = |(name, value): &(Tree, Tree)| match field(written, name) {
                Some(again) => unwritten_fields(value, again),
                None if *value == Tree::Null || new.iter().any(|(_, moved)| moved == value) => Vec::new(),
                None => vec![(name.name(), !new.is_empty())],
            };
            stored.iter().flat_map(within).collect()
        }
        _ => Vec::new(),
    }
}

/// The path of a list that a type has written again with fewer elements, as a set does with duplicates.
///
/// The elements of a set have no order, so all lists with one path are counted together.
#[must_use]
pub fn shortened_list(stored: &Tree, written: &Tree) -> Option<String> {
    // `None` is the step to the elements of a list.
    type Path = Vec<Option<String>>;
    fn count(value: &Tree, path: &mut Path, lengths: &mut BTreeMap<Path, usize>) {
        let children: Vec<_> = match value {
            Tree::List(items) => {
                *lengths.entry(path.clone()).or_default() += items.len();
                items.iter().map(|item| (None, item)).collect()
            }
            Tree::Map(entries) => entries.iter().map(|(key, value)| (Some(key.name()), value)).collect(),
            _ => return,
        };
        for (step, child) in children {
            path.push(step);
            count(child, path, lengths);
            path.pop();
        }
    }
    let [stored, written] = [stored, written].map(|value| {
        let mut lengths = BTreeMap::new();
        count(value, &mut Vec::new(), &mut lengths);
        lengths
    });
    let (path, _) =
        stored.into_iter().find(|(path, length)| written.get(path).is_some_and(|kept| kept < length))?;
    Some(Vec::from_iter(path.into_iter().flatten()).join("."))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_fewer_elements_shorten_a_list_and_not_another_order() {
        let shortened = |stored: &str, written: &str| {
            shortened_list(&serde_json::from_str(stored).unwrap(), &serde_json::from_str(written).unwrap())
        };
        assert_eq!(shortened(r#"{"a": [[1, 2], [3]], "gone": [1]}"#, r#"{"a": [[3], [2, 1]]}"#), None);
        assert_eq!(shortened(r#"{"a": [{"b": [1, 1]}]}"#, r#"{"a": [{"b": [1]}]}"#).as_deref(), Some("a.b"));
    }
}
