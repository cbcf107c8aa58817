//! The keys of maps and indexes: their bytes, which of them are one key, and in which order they come.
//!
//! [`ordered`] has the bytes, and [`sorting`] the wrappers for types that those do not sort. Stored keys keep their bytes, in which
//! a variant has its name and a zero has its sign. So a [`KeyModel`] watches a type read a key, and [`place`] derives bytes that sort as
//! the value does.

mod key_type;
pub mod ordered;
pub mod place;
pub mod sorting;
pub mod tool_keys;
mod trace;

use std::any::type_name;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::panic::catch_unwind;
use std::rc::Rc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use serde::Serialize;
use serde::de::{DeserializeOwned, IgnoredAny};

pub use self::key_type::KeyType;
use self::sorting::{AsStored, ByNumber, ByTime, Descending};
use self::trace::{Failure, Name, Part, Role, Trace};
use crate::assumptions;
use crate::stored::{Tree, Value};

/// The type of the keys of a map or an index. Use it in the scope of a system.
#[derive(Debug, Clone, Copy)]
pub struct KeyModel {
    /// The name of the type.
    pub name: &'static str,
    /// Which checks its keys need.
    pub class: Class,
    trace: fn(&[u8]) -> Trace,
}

/// What the name of a type shows. Each class needs the checks of those before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Class {
    /// It reads any key as it is stored, and has only the two zeros of a float as spellings of one key.
    Untyped,
    /// Its keys sort as its values do, and it reads only what it would write.
    Plain,
    /// It also reads the keys of other types, as a `Uuid` reads a text.
    Converting,
    /// It may have variants, dates or floats.
    Traced,
}

impl KeyModel {
    /// The model of a `K`.
    pub fn of<K: DeserializeOwned>() -> Self {
        let name = type_name::<K>();
        let address = (name.as_ptr().addr(), name.len());
        let class = CLASSES.with_borrow_mut(|known| *known.entry(address).or_insert_with(|| class_of(name)));
        let trace = if class == Class::Untyped { trace::trace::<IgnoredAny> } else { trace::trace::<K> };
        Self { name, class, trace }
    }

    /// Whether the type is [`AsStored`].
    pub fn is_as_stored(&self) -> bool {
        contents_of::<AsStored<()>>(self.name).is_some()
    }

    /// All bytes under which a build may have stored this key. These bytes come first.
    pub fn spellings(&self, key: &Bytes) -> Result<Vec<Bytes>, String> {
        let mut all = Vec::new();
        for signed in self.signs(key)? {
            all.extend(self.names(&signed)?);
        }
        Ok(all)
    }

    /// This key, and then the same with each other sign of its floats that are zero.
    pub fn signs(&self, key: &Bytes) -> Result<Vec<Bytes>, String> {
        let parts = if self.is_as_stored() { Vec::new() } else { self.parts(key) };
        let other_zero = |part: &Part| {
            let is_other = |zero: &Tree| !matches!(&part.role, Role::Scalar(own) if own == zero);
            part.zeros().into_iter().flatten().filter(is_other).collect()
        };
        respelled(key, &parts, other_zero).ok_or_else(|| {
            format!(
                "a key of the type `{}` has too many floats that are zero: wrap it in `AsStored`",
                self.name
            )
        })
    }

    /// This key, and then the same with each alias of its variants and fields.
    pub fn names(&self, key: &Bytes) -> Result<Vec<Bytes>, String> {
        let aliases = |part: &Part| {
            let Role::Name(name) = &part.role else { return Vec::new() };
            let aliases = self.declaration(key, part, name).aliases;
            aliases.into_iter().map(|alias| Tree::Text(alias.to_owned())).collect()
        };
        respelled(key, &self.parts(key), aliases).ok_or_else(|| {
            format!(
                "aliases give a key of the type `{}` more than {SPELLINGS_MAX} stored forms: use `#[serde(rename)]` instead",
                self.name
            )
        })
    }

    /// Fails if no key of this type can begin with these elements, as when a wrapper is missing.
    pub fn check_prefix(&self, elements: &[u8]) -> Result<(), String> {
        if self.class > Class::Plain {
            let trace = self.probe(&ordered::joined(elements, &[ordered::END]));
            if trace.failure == Some(Failure::Structure) && trace.accepted < elements.len() {
                return Err(format!("a prefix must have the types of the first elements of `{}`", self.name));
            }
        }
        Ok(())
    }

    /// The parts of a key, unless none of them can have another spelling or another place.
    fn parts(&self, key: &[u8]) -> Vec<Part> {
        match self.class {
            Class::Traced => (self.trace)(key).parts,
            Class::Untyped if ordered::may_have_zero(key) => (self.trace)(key).parts,
            _ => Vec::new(),
        }
    }

    fn declaration(&self, key: &[u8], part: &Part, name: &Name) -> Declaration {
        let Some(position) = name.known.iter().position(|known| *known == name.text) else {
            return Declaration { position: name.known.len(), aliases: Vec::new() };
        };
        let identities = self.identities(key, part, name);
        let is_same = |other: &usize| name.identity.is_some() && identities[*other] == name.identity;
        let same = (0..name.known.len()).filter(is_same);
        Declaration {
            position: same.clone().next().unwrap_or(position),
            aliases: same.map(|other| name.known[other]).filter(|alias| *alias != name.text).collect(),
        }
    }

    /// The identity of each name that the owner of this one knows.
    fn identities(&self, key: &[u8], part: &Part, name: &Name) -> Identities {
        let owner = (name.known.as_ptr().addr(), name.known.len(), name.owner);
        if let Some(identities) = IDENTITIES.with_borrow(|known| known.get(&owner).cloned()) {
            return identities;
        }
        let identity = |known: &&str| {
            let trace = self.probe(&part.replaced(key, &Tree::Text((*known).to_owned())));
            trace.parts.into_iter().find_map(|other| match other.role {
                Role::Name(name) if other.bytes.start == part.bytes.start => name.identity,
                _ => None,
            })
        };
        let identities: Identities = name.known.iter().map(identity).collect();
        IDENTITIES.with_borrow_mut(|known| known.insert(owner, Rc::clone(&identities)));
        identities
    }

    /// Traces a key that no program has written, so its type may not be prepared for it.
    fn probe(&self, key: &[u8]) -> Trace {
        catch_unwind(|| (self.trace)(key)).unwrap_or_default()
    }
}

/// A variant or a field. One that the type does not know comes last.
struct Declaration {
    position: usize,
    aliases: Vec<&'static str>,
}

type Identities = Rc<[Option<u64>]>;

/// Encodes a key to be stored, and checks that it is read back as the same key.
pub fn encode<K: Serialize + DeserializeOwned>(key: &K) -> Result<Bytes, String> {
    let stored = ordered::encode(key)?;
    let (read, _) = ordered::decode::<K>(&stored)?;
    if KeyModel::of::<K>().class == Class::Traced && !is_stored_as(&read, &stored) {
        return Err(format!(
            "a key of the type `{}` is read back as another key: make it read what it writes",
            type_name::<K>()
        ));
    }
    Ok(stored)
}

/// Fails if a stored key was written by a type with other bytes, so that lookups and bounds would miss it.
///
/// A value that `K` merely lacks passes, because no lookup can mean it.
pub fn check<K: Serialize + DeserializeOwned>(stored: &[u8]) -> Result<(), String> {
    let fits = match ordered::decode::<K>(stored) {
        Ok((key, _)) => is_stored_as(&key, stored),
        Err(_) => trace::trace::<K>(stored).failure == Some(Failure::Value),
    };
    if fits { Ok(()) } else { Err(misfit(type_name::<K>())) }
}

/// Why a map cannot be used with this type of key.
pub fn misfit(key_type: &str) -> String {
    format!(
        "the map has a key that `{key_type}` writes differently, so lookups and ranges would miss it: \
         restore the earlier type of its keys, and move the rows to a new map with `drain`"
    )
}

/// Whether a lookup of the key finds these bytes.
fn is_stored_as<K: Serialize + DeserializeOwned>(key: &K, stored: &[u8]) -> bool {
    let Ok(written) = ordered::encode(key) else { return false };
    let spellings = || KeyModel::of::<K>().spellings(&written).unwrap_or_default();
    stored.starts_with(&written) || spellings().iter().any(|other| stored.starts_with(other))
}

/// A key, and each that has other elements in some of its parts. `None` if they are too many.
fn respelled(key: &Bytes, parts: &[Part], others: impl Fn(&Part) -> Vec<Tree>) -> Option<Vec<Bytes>> {
    let mut keys = vec![key.clone()];
    // From the end, so that the parts before a replaced one keep their offsets.
    for part in parts.iter().rev() {
        let mut more = Vec::new();
        for other in others(part) {
            more.extend(keys.iter().map(|key| part.replaced(key, &other)));
        }
        keys.extend(more);
        if keys.len() > SPELLINGS_MAX {
            return None;
        }
    }
    Some(keys)
}

fn class_of(name: &str) -> Class {
    if [type_name::<Value>(), type_name::<IgnoredAny>()].contains(&name) {
        return Class::Untyped;
    }
    let plain = [
        type_name::<String>(),
        type_name::<Duration>(),
        type_name::<SystemTime>(),
        path_of::<Option<()>>(),
        path_of::<Vec<()>>(),
        path_of::<AsStored<()>>(),
    ];
    let converting = [type_name::<Bytes>(), path_of::<Descending<()>>()];
    let mut class = Class::Plain;
    let mut words = name.split(|letter| "<>()[],; ".contains(letter));
    while let Some(word) = words.next() {
        if [path_of::<ByNumber<()>>(), path_of::<ByTime<()>>()].contains(&word) {
            let _contents = words.next();
            class = Class::Converting;
        } else if converting.contains(&word) || assumptions::is_id_or_time_zone(word) {
            class = Class::Converting;
        } else if ["f32", "f64"].contains(&word) || (word.contains("::") && !plain.contains(&word)) {
            return Class::Traced;
        }
    }
    class
}

/// The name of a generic type without its parameters.
fn path_of<T>() -> &'static str {
    type_name::<T>().split_once('<').map_or("", |(path, _)| path)
}

/// The parameter of a type, if it is the same generic type as `T`.
fn contents_of<T>(name: &'static str) -> Option<&'static str> {
    name.strip_prefix(path_of::<T>())?.strip_prefix('<')?.strip_suffix('>')
}

// By the address and length of a constant of each type, because a `TypeId` would need `K: 'static`.
thread_local! {
    static CLASSES: RefCell<BTreeMap<(usize, usize), Class>> = const { RefCell::new(BTreeMap::new()) };
    static IDENTITIES: RefCell<BTreeMap<(usize, usize, &'static str), Identities>> = const { RefCell::new(BTreeMap::new()) };
}

/// A lookup reads a row for each.
const SPELLINGS_MAX: usize = 256;
