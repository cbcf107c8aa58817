//! Reads values for a kind whose types are in another language. That language answers these requests, in JSON:
//!
//! | request | reply |
//! |---|---|
//! | `{"describe": method or null}` | a [`Target`] |
//! | `{"read": {"states": [{"version", "state", "elements": [[field, key, value]]}], "is_stored"}}` | for each state `{"Ok": [state, [[key, value]]]}` as they are stored, or `{"Err": {"element", "reason"}}` |
//! | `{"read_rows": {"field", "values", "is_stored", "keeps_unknown"}}` | for each value `{"Ok": value}`, or such an `Err` |
//! | `{"read_keys": {"field", "keys"}}` | for each key of a map `{"Ok": "null"}`, or such an `Err` |
//!
//! States, keys and values are texts of JSON. Only a stored one may have fields that its class lacks.

use bytes::Bytes;
use genserver::{JsonFailure, Tagged};
use netkernel::BoxFuture;
use serde::Serialize;
use serde::de::DeserializeOwned;
use values::assumptions::RAW_JSON;
use values::stored::{self, Tree, Value};

use crate::error::Error;
use crate::format::encoding::{self, ordered};
use crate::format::import::{ImportRow, Rejection, Target};
use crate::format::rows::collections::Header;
use crate::kind::AnyKind;

/// The resource that [`import_through`](crate::seams::foreign::ForeignKind::import_through) sets.
pub(crate) struct Foreign(pub(crate) Box<Ask>);

type Ask = dyn Fn(String) -> BoxFuture<'static, Result<String, JsonFailure>> + Send + Sync;

#[derive(Serialize)]
#[serde(rename_all = "snake_case")]
enum Request<'a> {
    Describe(Option<&'a str>),
    Read { states: Vec<Given>, is_stored: bool },
    ReadRows { field: &'a str, values: Vec<String>, is_stored: bool, keeps_unknown: bool },
    ReadKeys { field: &'a str, keys: Vec<String> },
}

#[derive(Serialize)]
struct Given {
    version: Option<u32>,
    state: String,
    elements: Vec<(String, String, String)>,
}

type Read = (String, Vec<(String, String)>);

impl Foreign {
    pub(crate) fn of(kind: &dyn AnyKind) -> Option<&Self> {
        kind.options().resources.get()
    }

    pub(crate) async fn describe(&self, kind: &dyn AnyKind, method: Option<&str>) -> Result<Target, Error> {
        let mut target: Target = self.ask(&Request::Describe(method)).await?;
        if let Some(written) = &mut target.written {
            kind.tag().clone_into(&mut written.tag);
        }
        Ok(target)
    }

    /// The rows with their values as that language stores them.
    pub(crate) async fn read(&self, rows: &[ImportRow]) -> Result<Vec<Result<ImportRow, Rejection>>, Error> {
        let states = rows.iter().map(given).collect::<Result<_, _>>().map_err(Error::invalid)?;
        let reply = self.ask_each::<Read>(&Request::Read { states, is_stored: false }, rows.len()).await?;
        Ok(rows.iter().zip(reply).map(|(row, read)| Ok(replaced(row, read?)?)).collect())
    }

    /// What the class writes for some states, each of which has a version.
    pub(crate) async fn try_states(
        &self,
        states: Vec<Result<(Option<u32>, Tree), Rejection>>,
        is_stored: bool,
    ) -> Result<Vec<Result<Bytes, Rejection>>, Error> {
        let plain = |json| {
            let mut state = of_json(json);
            unwrap(&mut state);
            state.encode()
        };
        Ok(self.written(states, is_stored).await?.into_iter().map(|json| json.map(plain)).collect())
    }

    /// Stored states in the current version of their class. One that does not fit stays as it is.
    pub(crate) async fn upgrade(&self, states: Vec<Tagged>) -> Result<Vec<Tagged>, Error> {
        let written = self.written(states.iter().map(|state| unwrapped(&state.body)).collect(), true).await?;
        let replaced = |(state, json): (Tagged, Result<String, _>)| match json.map(|json| cbor(&json)) {
            Ok(Ok(body)) => Tagged { body, ..state },
            _ => state,
        };
        Ok(states.into_iter().zip(written).map(replaced).collect())
    }

    /// The JSON that the class would store for each state.
    async fn written(
        &self,
        states: Vec<Result<(Option<u32>, Tree), Rejection>>,
        is_stored: bool,
    ) -> Result<Vec<Result<String, Rejection>>, Error> {
        let given = |(version, state): &(Option<u32>, Tree)| Given {
            version: *version,
            state: format!("{state:#}"),
            elements: Vec::new(),
        };
        let given = Vec::from_iter(states.iter().flatten().map(given));
        let count = given.len();
        let mut replies =
            self.ask_each::<Read>(&Request::Read { states: given, is_stored }, count).await?.into_iter();
        let written = |state: Result<_, Rejection>| {
            let (json, _) = state.and_then(|_| replies.next().expect("it has answered for each state"))?;
            Ok(json)
        };
        Ok(states.into_iter().map(written).collect())
    }

    /// The same for some values of a collection.
    pub(crate) async fn try_rows(
        &self,
        field: &str,
        rows: &[Bytes],
        is_stored: bool,
    ) -> Result<Vec<Result<Bytes, Rejection>>, Error> {
        let request = Request::ReadRows { field, values: in_json(rows)?, is_stored, keeps_unknown: false };
        let reply = self.ask_each(&request, rows.len()).await?;
        Ok(reply.into_iter().map(|json| Ok(of_json(json?).encode())).collect())
    }

    /// Stored values of a collection as a turn would store them, with the fields that their class lacks.
    pub(crate) async fn convert_rows(
        &self,
        field: &str,
        rows: &[Bytes],
    ) -> Result<Vec<Result<Bytes, String>>, Error> {
        let request =
            Request::ReadRows { field, values: in_json(rows)?, is_stored: true, keeps_unknown: true };
        let reply = self.ask_each::<String>(&request, rows.len()).await?;
        Ok(reply.into_iter().map(|json| cbor(&json.map_err(|rejection| rejection.reason)?)).collect())
    }

    /// Whether the class reads these ordered keys of a map.
    pub(crate) async fn check_keys(
        &self,
        field: &str,
        rows: &[Bytes],
    ) -> Result<Vec<Result<(), String>>, Error> {
        let keys = rows.iter().map(|row| ordered::decode::<Value>(row).map(|(key, _)| format!("{key:#}")));
        let keys = keys.collect::<Result<_, _>>().map_err(Error::invalid)?;
        let reply = self.ask_each::<String>(&Request::ReadKeys { field, keys }, rows.len()).await?;
        Ok(reply.into_iter().map(|read| read.map(drop).map_err(|rejection| rejection.reason)).collect())
    }

    async fn ask_each<T: DeserializeOwned>(
        &self,
        request: &Request<'_>,
        count: usize,
    ) -> Result<Vec<Result<T, Rejection>>, Error> {
        let reply: Vec<_> = self.ask(request).await?;
        if reply.len() == count { Ok(reply) } else { Err(Error::UnreadableReply) }
    }

    async fn ask<T: DeserializeOwned>(&self, request: &Request<'_>) -> Result<T, Error> {
        let request = serde_json::to_string(request).map_err(Error::invalid)?;
        let reply = (self.0)(request).await.map_err(Error::invalid)?;
        serde_json::from_str(&reply).map_err(|_| Error::UnreadableReply)
    }
}

/// Takes the version of its class from a stored state of Python, and restores the fields that it has as texts of JSON.
pub(crate) fn unwrap(state: &mut Tree) -> u32 {
    let Tree::Map(fields) = state else { return 1 };
    let mut version = 1;
    fields.retain_mut(|(name, value)| {
        let Tree::Text(name) = name else { return true };
        match (name.strip_prefix(AS_TEXT), &mut *value) {
            (Some(own), Tree::Text(json)) => {
                *value = raw(std::mem::take(json));
                *name = own.to_owned();
            }
            (None, Tree::Unsigned(number)) if name == VERSION => {
                version = u32::try_from(*number).unwrap_or(u32::MAX);
                return false;
            }
            _ => {}
        }
        true
    });
    version
}

/// The version of a state's type, or of its class.
pub(crate) fn version_of(state: &Tagged) -> u32 {
    let tree = (encoding::tag_of(state) == TAG).then(|| encoding::tree_of(state)).flatten();
    tree.map_or(state.version.into(), |mut tree| unwrap(&mut tree))
}

fn in_json(rows: &[Bytes]) -> Result<Vec<String>, Error> {
    let texts = rows.iter().map(|row| stored::decode::<Tree>(row).map(|tree| format!("{tree:#}")));
    texts.collect::<Result<_, _>>().map_err(Error::invalid)
}

fn cbor(json: &str) -> Result<Bytes, String> {
    stored::encode(&Value::parse_exact(json).map_err(|error| error.to_string())?)
}

/// Like [`unwrap`], from CBOR.
pub(crate) fn unwrapped(state: &[u8]) -> Result<(Option<u32>, Tree), Rejection> {
    let mut tree = stored::decode(state)?;
    Ok((Some(unwrap(&mut tree)), tree))
}

/// What CBOR cannot hold exactly stays a text of JSON.
pub(crate) fn of_json(json: String) -> Tree {
    let cbor = Value::parse_exact(&json).ok().and_then(|value| stored::encode(&value).ok());
    cbor.and_then(|cbor| stored::decode(&cbor).ok()).unwrap_or_else(|| raw(json))
}

fn raw(json: String) -> Tree {
    Tree::Map(vec![(Tree::Text(RAW_JSON.to_owned()), Tree::Text(json))])
}

fn given(row: &ImportRow) -> Result<Given, String> {
    let state: Tree = stored::decode(&row.value)?;
    let fields = Header::all_in(&state);
    let json = |cbor| stored::decode::<Tree>(cbor).map(|tree| format!("{tree:#}"));
    let mut elements = Vec::new();
    for (id, key, value) in &row.elements {
        let field = fields.iter().find(|(_, header)| header.id() == u64::from(*id));
        let (field, _) = field.ok_or("an element belongs to no collection")?;
        elements.push((field.clone(), json(key)?, json(value)?));
    }
    Ok(Given { version: row.version, state: format!("{state:#}"), elements })
}

fn replaced(row: &ImportRow, (state, elements): Read) -> Result<ImportRow, String> {
    let element = |((id, ..), (key, value)): (&(u16, Bytes, Bytes), (String, String))| {
        Ok((*id, cbor(&key)?, cbor(&value)?))
    };
    let elements = row.elements.iter().zip(elements).map(element).collect::<Result<_, String>>()?;
    Ok(ImportRow { version: None, value: cbor(&state)?, elements, ..row.clone() })
}

/// The tag of a state of Python.
pub(crate) const TAG: &str = "python";
/// The field that has the version of its class, unless that is 1.
const VERSION: &str = "$version";
/// Before the name of a field that is stored as its JSON text.
const AS_TEXT: &str = "$json:";
