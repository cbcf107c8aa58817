//! The state of a durable server in Python, and its stored forms.
//!
//! In CBOR it is a map of the object's fields, as a state in Rust is, so that collections are found by their fields' names. In postcard
//! it is the version and the JSON text, as release 0.1.2 reads and writes it.

use std::fmt::Write as _;
use std::marker::PhantomData;
use std::{fmt, io};

use clusterluck::durable::Value;
use clusterluck::durable::seams::foreign::is_named_form;
use clusterluck::genserver::Wire;
use serde::de::{self, MapAccess, Visitor};
use serde::ser::{self, SerializeMap};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::json;
use serde_json::value::RawValue;

use crate::ordering::{Form, sortable};
use crate::rows::{Collection, Failure, Shape, Slots};

/// The state of one key. `None` until a turn changes it.
#[derive(Default)]
pub(crate) struct Hosted(Option<State>);

struct State<C = Collection, F = Box<RawValue>> {
    /// Of its class.
    version: u32,
    fields: Entries<F>,
    collections: Vec<(String, C)>,
}

/// A state as Python has it: its version, its other fields in JSON, and the slot of each collection by its field.
pub(crate) type Stored = (u32, String, Entries<(usize, Shape)>);

impl Wire for Hosted {
    const TAG: &'static str = "python";
}

impl Hosted {
    /// Takes the state out for a turn. A turn that does not put one back is rolled back.
    pub(crate) fn take(&mut self) -> (Option<Stored>, Slots) {
        let Some(state) = self.0.take() else { return (None, Slots::default()) };
        let (text, mut slots, mut names) = (state.text(), Slots::default(), Vec::new());
        for (slot, (name, collection)) in state.collections.into_iter().enumerate() {
            names.push((name, (slot, collection.shape())));
            slots.0.insert(slot, collection);
        }
        (Some((state.version, text, Entries(names))), slots)
    }

    /// Sets the state after a turn. The collections that it does not name are deleted.
    pub(crate) fn put(&mut self, (version, text, names): Stored, mut slots: Slots) -> Result<(), Failure> {
        let named =
            |(name, (slot, shape))| (name, slots.0.remove(&slot).unwrap_or_else(|| Collection::new(shape)));
        let collections = names.0.into_iter().map(named).collect();
        self.0 = Some(State { version, fields: serde_json::from_str(&text)?, collections });
        Ok(())
    }

    /// Its value in an index of these fields. `None` if one is missing or null.
    pub(crate) fn indexed(&self, fields: &[(String, Form)]) -> Option<Indexed> {
        let stored = &self.0.as_ref()?.fields.0;
        let text = |(name, form): &(String, Form)| {
            let text = stored.iter().find(|(field, _)| field == name)?.1.get();
            // A state of an earlier class may have another type there.
            (text != "null").then(|| sortable(*form, text).unwrap_or_else(|| text.to_owned()))
        };
        let texts = fields.iter().map(text).collect::<Option<Vec<_>>>()?;
        Some(Indexed(if let [text] = &texts[..] { text.clone() } else { format!("[{}]", texts.join(",")) }))
    }
}

/// A value of an index, in JSON. It fails to serialise rather than round an integer.
pub(crate) struct Indexed(String);

impl Serialize for Indexed {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.parse::<Value>().map_err(ser::Error::custom)?.serialize(serializer)
    }
}

impl Serialize for Hosted {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Hosted {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let state = if is_named_form() {
            Option::<Entries<Value>>::deserialize(deserializer)?
                .map(|entries| State::from_named(entries, RawValue::from_string, collection))
        } else {
            Option::<(u32, String)>::deserialize(deserializer)?.map(|(version, text)| {
                Ok(State { version, fields: serde_json::from_str(&text)?, collections: Vec::new() })
            })
        };
        state.transpose().map(Self).map_err(de::Error::custom)
    }
}

impl<C, F: fmt::Display> State<C, F> {
    fn text(&self) -> String {
        let mut text = String::from("{");
        for (at, (name, json)) in self.fields.0.iter().enumerate() {
            let comma = if at > 0 { "," } else { "" };
            write!(text, "{comma}{}:{json}", json!(name)).expect("a string takes any text");
        }
        text + "}"
    }

    /// `field` takes the text of a field, and `collection` reads the header of a collection.
    fn from_named(
        Entries(entries): Entries<Value>,
        field: fn(String) -> serde_json::Result<F>,
        collection: fn(Shape, &str) -> serde_json::Result<C>,
    ) -> serde_json::Result<Self> {
        let mut state = Self { version: 1, fields: Entries(Vec::new()), collections: Vec::new() };
        for (name, value) in entries {
            let text = format!("{value:#}");
            if name == VERSION {
                state.version = serde_json::from_str(&text)?;
            } else if let Some(name) = name.strip_prefix(AS_TEXT) {
                state.fields.0.push((name.to_owned(), field(serde_json::from_str(&text)?)?));
            } else if text.starts_with(LOG) {
                state.collections.push((name, collection(Shape::Log, &text)?));
            } else if text.starts_with(MAP) {
                state.collections.push((name, collection(Shape::Map, &text)?));
            } else {
                state.fields.0.push((name, field(text)?));
            }
        }
        Ok(state)
    }
}

impl Serialize for State {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let is_named = is_named_form();
        if !is_named && !serializer.is_human_readable() {
            // This form has no place for collections. The store must still see them, to reject a turn that has used one.
            serde_json::to_writer(io::sink(), &self.collections).map_err(ser::Error::custom)?;
            return (self.version, self.text()).serialize(serializer);
        }
        let has_version = is_named && self.version != 1;
        let count = usize::from(has_version) + self.fields.0.len() + self.collections.len();
        let mut map = serializer.serialize_map(Some(count))?;
        if has_version {
            map.serialize_entry(VERSION, &self.version)?;
        }
        for (name, json) in &self.fields.0 {
            // An operator sees the fields alone, as those of a server in Rust.
            if !is_named {
                map.serialize_entry(name, json)?;
            } else if let Some(value) = exact(name, json.get()) {
                map.serialize_entry(name, &value)?;
            } else {
                map.serialize_entry(&format!("{AS_TEXT}{name}"), json.get())?;
            }
        }
        self.collections.iter().try_for_each(|(name, collection)| map.serialize_entry(name, collection))?;
        map.end()
    }
}

/// A state from a feed, in JSON: its version, its other fields as a JSON text, and the [`extent`] of each collection by its field.
///
/// A state of a server in Rust need not have fields.
pub(crate) fn delivered(state: &Value) -> String {
    // The fields stay texts, because one with a NaN is no `RawValue`.
    match state.entries().and_then(|entries| State::from_named(Entries(entries), Ok, extent).ok()) {
        Some(state) => {
            let (version, fields) = (state.version, state.text());
            serde_json::to_string(&(version, fields, Entries(state.collections)))
                .expect("it has only text keys")
        }
        None => json!([1, format!("{state:#}"), {}]).to_string(),
    }
}

fn collection(shape: Shape, header: &str) -> serde_json::Result<Collection> {
    match shape {
        Shape::Log => serde_json::from_str(header).map(Collection::Log),
        Shape::Map => serde_json::from_str(header).map(Collection::Map),
    }
}

/// The shape of a collection, the number of its first row, and the number after its last. A map counts from 0.
fn extent(shape: Shape, header: &str) -> serde_json::Result<(Shape, u64, u64)> {
    #[derive(Deserialize)]
    enum Header {
        #[serde(rename = "$log")]
        Log { first: u64, next: u64 },
        #[serde(rename = "$map")]
        Map { len: u64 },
    }
    Ok(match serde_json::from_str(header)? {
        Header::Log { first, next } => (shape, first, next),
        Header::Map { len } => (shape, 0, len),
    })
}

/// The value of a field, unless CBOR cannot hold it, or the store could take a part of it for a collection.
fn exact(name: &str, json: &str) -> Option<Value> {
    if name.starts_with('$') || json.contains(LOG) || json.contains(MAP) { None } else { json.parse().ok() }
}

/// A map that keeps its order.
pub(crate) struct Entries<V>(Vec<(String, V)>);

impl<V: Serialize> Serialize for Entries<V> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().map(|(name, value)| (name, value)))
    }
}

impl<'de, V: Deserialize<'de>> Deserialize<'de> for Entries<V> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct InOrder<V>(PhantomData<V>);
        impl<'de, V: Deserialize<'de>> Visitor<'de> for InOrder<V> {
            type Value = Entries<V>;

            fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                formatter.write_str("the fields of a state")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Entries<V>, A::Error> {
                std::iter::from_fn(|| map.next_entry().transpose()).collect::<Result<_, _>>().map(Entries)
            }
        }
        deserializer.deserialize_map(InOrder(PhantomData))
    }
}

/// No field of a dataclass has a `$`.
const VERSION: &str = "$version";
/// Before the name of a field that is stored as its JSON text.
const AS_TEXT: &str = "$json:";
/// How the store's collections begin in JSON.
const LOG: &str = r#"{"$log":"#;
const MAP: &str = r#"{"$map":"#;
