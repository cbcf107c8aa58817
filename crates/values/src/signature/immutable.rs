//! Whether a shared reference can change what a value stores. Rust has no trait for that, so the type is [probed](super::probe).
//!
//! A hand-written `Deserialize` may put what it reads behind a lock. So only known types count, and those that serde derives of them.
//! A hand-written `Serialize` may store a lock that is never read back, so the value is then [walked](writing) to find one.

mod writing;

use std::any::{TypeId, type_name};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::layout::Kind;
use super::probe::{Asked, Findings, Name, Origin, Probe, Step};
use super::trace::{deserialize, probe_with, then};
use crate::assumptions::{contents_of_option, is_immutable_path, is_own_derived_visitor, without_pointers};
use crate::cbor::Form;
use crate::memo::{self, Memo};

/// Whether a value is known to store no `Mutex`, `Cell` or atomic, at any depth. A doubt gives `false`.
#[must_use]
pub fn is_immutable<T: Serialize + DeserializeOwned + 'static>(value: &T) -> bool {
    Known::of(TypeId::of::<T>(), type_name::<T>(), deserialize::<T>)
        .is_some_and(|known| writing::is_derived(value, &known))
}

/// The parts of a type that are immutable.
#[derive(Default)]
struct Known {
    roles: BTreeMap<Name, Role>,
    /// A shared reference cannot change a variant. So an enum is immutable while it has none of these.
    doubted_variants: BTreeSet<Name>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    /// No code of the user's writes it.
    Leaf,
    /// One of the standard library.
    Container,
    /// A struct or an enum, with the place at which `Deserialize` is derived. A unit struct has none.
    Derived(Option<Origin>),
}

impl Known {
    /// `None` if no value of the type is known to be immutable.
    fn of(type_id: TypeId, name: Name, deserialize: fn(Probe<'_>)) -> Option<Rc<Self>> {
        thread_local!(static KNOWN: Memo<Option<Rc<Known>>> = const { Memo::new() });

        memo::get_or_insert(&KNOWN, (type_id, 0), || {
            let mut search = Search::new(deserialize);
            search.is_immutable(name, &[]).then_some(())?;
            search.known.roles.retain(|name, _| search.assumed.contains(name));
            Some(Rc::new(search.known))
        })
    }

    fn role(&self, declared: Name) -> Option<Role> {
        let name = without_pointers(declared);
        if paths(name).all(is_immutable_path) { Some(Role::Leaf) } else { self.roles.get(name).copied() }
    }
}

struct Search {
    deserialize: fn(Probe<'_>),
    /// The types that are immutable, if those are that are still being searched. That assumption ends a recursion.
    assumed: Vec<Name>,
    doubted_types: BTreeSet<Name>,
    known: Known,
}

impl Search {
    fn new(deserialize: fn(Probe<'_>)) -> Self {
        Self { deserialize, assumed: Vec::new(), doubted_types: BTreeSet::new(), known: Known::default() }
    }

    fn probe(&self, path: &[Step]) -> Findings {
        probe_with(self.deserialize, Form::Readable, true, path)
    }

    /// `declared` is the type at the end of `path`.
    fn is_immutable(&mut self, declared: Name, path: &[Step]) -> bool {
        let name = without_pointers(declared);
        if paths(name).all(is_immutable_path) || self.assumed.contains(&name) {
            return true;
        } else if self.doubted_types.contains(name) {
            return false;
        }
        let earlier = self.assumed.len();
        self.assumed.push(name);
        let is_immutable = self.search(name, path);
        if !is_immutable {
            self.assumed.truncate(earlier);
            self.doubted_types.insert(name);
        }
        is_immutable
    }

    fn search(&mut self, name: Name, path: &[Step]) -> bool {
        if let Some(contents) = contents_of_option(name) {
            self.known.roles.insert(name, Role::Container);
            return self.is_immutable(contents, &then(path, Step::Position(0)));
        }
        let findings = self.probe(path);
        // A collection reports its own changes.
        if findings.collection.get().is_some_and(|(collection, _)| collection == name) {
            self.known.roles.insert(name, Role::Leaf);
            return true;
        }
        let Some(asked @ Asked { by: Some((visitor, value)), .. }) = findings.asked.get() else {
            return false;
        };
        let is_container = name.starts_with(['(', '[']) || paths(name).take(1).all(is_immutable_path);
        // If the value has another type, other code converts it.
        if value != name || !(is_container || is_own_derived_visitor(visitor)) {
            return false;
        }
        self.known
            .roles
            .insert(name, if is_container { Role::Container } else { Role::Derived(findings.origin.get()) });
        self.has_immutable_parts(asked, path)
    }

    fn has_immutable_parts(&mut self, asked: Asked, path: &[Step]) -> bool {
        let steps: Vec<_> = match asked.kind {
            Kind::Bare | Kind::Unit => Vec::new(),
            Kind::Struct | Kind::Enum => asked.names.iter().copied().map(Step::Name).collect(),
            Kind::List | Kind::Map | Kind::Tuple => {
                (0..asked.kind.arity().unwrap_or(asked.length)).map(Step::Position).collect()
            }
            _ => return false,
        };
        for step in steps {
            let path = then(path, step.clone());
            let findings = self.probe(&path);
            let is_immutable = match findings.asked.get() {
                Some(contents @ Asked { by: None, .. }) => self.has_immutable_parts(contents, &path),
                _ => findings.declared.get().is_some_and(|name| self.is_immutable(name, &path)),
            };
            match step {
                _ if is_immutable => {}
                Step::Name(variant) if asked.kind == Kind::Enum => {
                    self.known.doubted_variants.insert(variant);
                }
                _ => return false,
            }
        }
        true
    }
}

/// The paths in the name of a type, such as `alloc::vec::Vec` and `u8`.
fn paths(name: &str) -> impl Iterator<Item = &str> {
    name.split(|letter| "<>()[],; ".contains(letter)).filter(|path| !path.is_empty())
}

#[cfg(test)]
mod tests;
