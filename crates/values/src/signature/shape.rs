//! Describes the JSON of a type for people, from its layout.

use std::collections::BTreeMap;

use serde::de::DeserializeOwned;

use super::layout::{Id, Kind, Layout, Part};
use super::probe::Name;
use super::trace::{Traced, trace};
use crate::cbor::Form;

/// The JSON that a `T` reads, such as `{"name": string, "age": null | u8}`. Unknown parts are `…`.
#[must_use]
pub fn shape_of<T: DeserializeOwned>() -> String {
    let Traced { layout, names, .. } = trace::<T>(Form::Readable);
    Shape { layout: &layout, names, within: Vec::new(), nodes_left: NODES_MAX }.text(layout.root)
}

struct Shape<'a> {
    layout: &'a Layout<'a>,
    names: BTreeMap<Id, Name>,
    /// The nodes that are being described, the outermost first.
    within: Vec<Id>,
    nodes_left: usize,
}

impl Shape<'_> {
    fn text(&mut self, id: Id) -> String {
        // Within itself, its name stands for a type. One without a name is described once more, to get to one that has a name.
        let repeats = self.within.iter().filter(|outer| **outer == id).count();
        if let Some(name) = self.names.get(&id).filter(|_| repeats > 0) {
            return (*name).to_owned();
        } else if repeats > 1 || self.nodes_left == 0 || self.within.len() >= DEPTH_MAX {
            return UNKNOWN.to_owned();
        }
        self.nodes_left -= 1;
        let node = &self.layout[id];
        self.within.push(id);
        let parts = Vec::from_iter(node.parts.iter().map(|part| self.part(node.kind, part)));
        self.within.pop();
        match node.kind {
            Kind::Unknown | Kind::Any | Kind::Untagged | Kind::Mixed => UNKNOWN.to_owned(),
            Kind::Unit | Kind::Bare => "null".to_owned(),
            Kind::Text => "string".to_owned(),
            Kind::Bytes => "[u8, …]".to_owned(),
            Kind::Option => format!("null | {}", parts[0]),
            Kind::List => format!("[{}, …]", parts[0]),
            Kind::Map => format!("{{{}, …}}", parts.join(": ")),
            Kind::Tuple if parts.len() >= ARRAY_MIN && parts.iter().all(|part| *part == parts[0]) => {
                format!("[{}; {}]", parts[0], parts.len())
            }
            Kind::Tuple => format!("[{}]", parts.join(", ")),
            Kind::Struct => format!("{{{}}}", parts.join(", ")),
            Kind::Enum => parts.join(" | "),
            scalar => scalar.text().to_owned(),
        }
    }

    fn part(&mut self, of: Kind, part: &Part<'_>) -> String {
        let name = Vec::from_iter(part.names.iter().map(|name| format!("{name:?}"))).join("/");
        match of {
            Kind::Struct => format!("{name}: {}", self.text(part.of)),
            Kind::Enum if self.layout[part.of].kind == Kind::Bare => name,
            Kind::Enum => format!("{{{name}: {}}}", self.text(part.of)),
            _ => self.text(part.of),
        }
    }
}

const UNKNOWN: &str = "…";
/// A longer description is useless. Types that hold each other would have an exponential one.
const NODES_MAX: usize = 500;
const DEPTH_MAX: usize = 32;
/// Shorter ones may be tuples whose elements mean different things.
const ARRAY_MIN: usize = 5;

#[cfg(test)]
mod tests {
    use std::net::{IpAddr, SocketAddr};

    use serde::{Deserialize, Serialize};

    use super::*;

    #[derive(Serialize, Deserialize)]
    enum Term {
        Add(Box<Term>, Box<Term>),
        Not(Box<Term>),
        Number {
            #[serde(alias = "n")]
            value: f32,
        },
    }

    #[test]
    fn the_later_elements_of_a_tuple_and_the_aliases_of_a_field_are_shown() {
        assert_eq!(
            shape_of::<Term>(),
            r#"{"Add": [Term, Term]} | {"Not": Term} | {"Number": {"n"/"value": f32}}"#
        );
        type Times = (chrono::DateTime<chrono::Utc>, IpAddr, SocketAddr, u8);
        assert_eq!(shape_of::<Times>(), "[string, string, string, u8]");
    }
}
