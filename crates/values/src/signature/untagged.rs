//! The order of the variants of an untagged enum that read a number or a text. Their items do not show which of them has written one.

use std::cell::RefCell;

use serde::de::{Expected, Unexpected};

use super::layout::{Kind, Node, Part};
use super::probe::Name;
use crate::assumptions::Wording;
use crate::learned::Reader;

/// Notes a variant that has rejected the probe's map.
pub(super) fn note(item: Unexpected<'_>, expected: &dyn Expected) {
    let expected = expected.to_string();
    let reader = Reader::of(&expected);
    let is_scalar =
        item == Unexpected::Map && !Wording::of(&expected).is_some_and(Wording::rejects_maps_and_scalars);
    if !is_scalar && reader != Some(Reader::VariantName) {
        return;
    }
    let name = match reader {
        Some(Reader::String) => STRING,
        Some(Reader::Decimal) => DECIMAL,
        Some(Reader::Number(name)) => name,
        _ => PARSED,
    };
    // A thread that is ending needs no results.
    let _ending = NOTED.try_with(|noted| noted.borrow_mut().push(name));
}

/// The variants that were noted since the last call.
pub(super) fn take() -> Vec<Name> {
    NOTED.try_with(RefCell::take).unwrap_or_default()
}

/// Whether two variants that may take each other's items have changed places.
pub(super) fn are_reordered(written: &Node<'_>, read: &Node<'_>) -> bool {
    if written.kind != Kind::Untagged || read.kind != Kind::Untagged {
        return false;
    }
    let classes: [fn(&str) -> bool; 2] =
        [|name| [STRING, PARSED, DECIMAL].contains(&name), |name| ![STRING, PARSED].contains(&name)];
    classes.into_iter().any(|class| shared(written, read, class) != shared(read, written, class))
}

/// The variants of a class that both have, each once, in the order of `own`.
fn shared<'a>(own: &Node<'a>, other: &Node<'_>, class: fn(&str) -> bool) -> Vec<&'a str> {
    let mut names = Vec::new();
    for name in own.parts.iter().map(Part::name) {
        if class(name) && !names.contains(&name) && other.parts.iter().any(|part| part.name() == name) {
            names.push(name);
        }
    }
    names
}

thread_local!(static NOTED: RefCell<Vec<Name>> = const { RefCell::new(Vec::new()) });

/// These names are sent and stored.
const STRING: Name = "String";
const DECIMAL: Name = "Decimal";
/// Any other type, such as an id, a time or an enum.
const PARSED: Name = "parsed";
