//! Imports into a kind whose types are in another language. That language answers two requests, in JSON:
//!
//! | request | reply |
//! |---|---|
//! | `{"describe": method or null}` | a [`Target`](super::Target) |
//! | `{"read": [{"version", "state", "elements": [[field, key, value]]}]}` | for each state `{"Ok": [state, [[key, value]]]}` as they are stored, or `{"Err": {"element", "reason"}}` |
//!
//! States, keys and values are texts of JSON.

use bytes::Bytes;
use genserver::{GenServer, JsonFailure, Wire};
use netkernel::BoxFuture;
use serde::Serialize;
use values::stored::{self, Tree};

use super::{ImportRow, Rejection};
use crate::error::Error;
use crate::format::rows::collections::Header;
use crate::kind::{AnyKind, Kind};

/// The resource that [`Kind::import_through`] sets.
pub(super) struct Foreign(Box<Ask>);

type Ask = dyn Fn(String) -> BoxFuture<'static, Result<String, JsonFailure>> + Send + Sync;

#[derive(Serialize)]
#[serde(rename_all = "snake_case")]
enum Request<'a> {
    Describe(Option<&'a str>),
    Read(Vec<Given>),
}

#[derive(Serialize)]
struct Given {
    version: Option<u32>,
    state: String,
    elements: Vec<(String, String, String)>,
}

type Read = (String, Vec<(String, String)>);

impl<S: GenServer + Wire> Kind<S> {
    /// For servers in other languages, whose types only they can describe and check. `import/foreign.rs` has the requests.
    #[doc(hidden)]
    #[must_use]
    pub fn import_through<F>(self, ask: impl Fn(String) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<String, JsonFailure>> + Send + 'static,
    {
        self.resource(Foreign(Box::new(move |request| Box::pin(ask(request)))))
    }
}

impl Foreign {
    pub(super) fn of(kind: &dyn AnyKind) -> Option<&Self> {
        kind.options().resources.get()
    }

    pub(super) async fn describe(&self, method: Option<&str>) -> Result<String, Error> {
        self.ask(&Request::Describe(method)).await
    }

    /// The rows with their values as that language stores them.
    pub(super) async fn read(&self, rows: &[ImportRow]) -> Result<Vec<Result<ImportRow, Rejection>>, Error> {
        let request =
            Request::Read(rows.iter().map(given).collect::<Result<_, _>>().map_err(Error::invalid)?);
        let reply = serde_json::from_str::<Vec<Result<Read, Rejection>>>(&self.ask(&request).await?);
        let reply = reply.ok().filter(|reply| reply.len() == rows.len()).ok_or(Error::UnreadableReply)?;
        Ok(rows.iter().zip(reply).map(|(row, read)| Ok(replaced(row, read?)?)).collect())
    }

    async fn ask(&self, request: &Request<'_>) -> Result<String, Error> {
        (self.0)(serde_json::to_string(request).map_err(Error::invalid)?).await.map_err(Error::invalid)
    }
}

fn given(row: &ImportRow) -> Result<Given, String> {
    let state: Tree = stored::decode(&row.value)?;
    let fields = Header::all_in(&state);
    let json = |cbor| stored::decode::<Tree>(cbor).map(|tree| tree.to_string());
    let mut elements = Vec::new();
    for (id, key, value) in &row.elements {
        let field = fields.iter().find(|(_, header)| header.id() == u64::from(*id));
        let (field, _) = field.ok_or("an element belongs to no collection")?;
        elements.push((field.clone(), json(key)?, json(value)?));
    }
    Ok(Given { version: row.version, state: state.to_string(), elements })
}

fn replaced(row: &ImportRow, (state, elements): Read) -> Result<ImportRow, String> {
    let cbor = |json: &str| -> Result<Bytes, String> {
        stored::encode(&stored::Value::parse_exact(json).map_err(|error| error.to_string())?)
    };
    let element = |((id, ..), (key, value)): (&(u16, Bytes, Bytes), (String, String))| {
        Ok((*id, cbor(&key)?, cbor(&value)?))
    };
    let elements = row.elements.iter().zip(elements).map(element).collect::<Result<_, String>>()?;
    Ok(ImportRow { version: None, value: cbor(&state)?, elements, ..row.clone() })
}
