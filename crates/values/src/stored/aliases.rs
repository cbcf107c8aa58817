//! Tells a field that a type reads under an alias from one that it ignores. In a flattened or tagged part serde reports neither.

use std::collections::BTreeSet;

use super::Tree;

/// The names of a struct's known fields, which stand for its type, and the name of a further one.
type Field = (Vec<String>, String);

/// The fields that `full` has beyond `known`, and whose value matters to the type. `ignores` says whether it reads a tree as `known`.
pub(crate) fn find(known: &Tree, full: &Tree, ignores: impl Fn(&Tree) -> bool) -> BTreeSet<Field> {
    let mut fields = BTreeSet::new();
    retain(known, &mut full.clone(), &mut |field, _| {
        fields.insert(field);
        true
    });
    fields.retain(|field| {
        let mut trial = full.clone();
        retain(known, &mut trial, &mut |other, value| {
            *value = Tree::List(vec![Tree::Text("\0".to_owned()), Tree::Bool(true)]);
            other == *field
        });
        !ignores(&trial)
    });
    fields
}

/// Visits the fields that `full` has beyond `known`, and drops those for which `keep` is false.
pub(crate) fn retain(known: &Tree, full: &mut Tree, keep: &mut impl FnMut(Field, &mut Tree) -> bool) {
    match (known, full) {
        (Tree::List(known), Tree::List(full)) => {
            known.iter().zip(full).for_each(|(known, full)| retain(known, full, keep));
        }
        (Tree::Map(fields), Tree::Map(full)) => {
            let mut further = full.split_off(fields.len());
            let names = || fields.iter().map(|(name, _)| name.name()).collect();
            further.retain_mut(|(name, value)| keep((names(), name.name()), value));
            fields.iter().zip(&mut *full).for_each(|(known, full)| retain(&known.1, &mut full.1, keep));
            full.extend(further);
        }
        _ => {}
    }
}
