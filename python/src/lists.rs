//! The lists of a kind: rows, indexes and scans.

use clusterluck::durable::seams::foreign::ForeignLists;
use clusterluck::durable::seams::tools::ToolQuery;
use clusterluck::durable::{Durable, Error, Query, Value};
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::json;

use crate::peer::seconds;
use crate::rows::Bounds;
use crate::state::delivered;

/// Each row is a list in JSON that begins with its cursor. The comments name its other elements.
pub(crate) enum Listing {
    /// The key and the value.
    Rows(ToolQuery<Value>),
    /// The value, and the name of its key.
    Index(ToolQuery<String>),
    /// The same, and the [state](delivered).
    IndexWithStates(ToolQuery<(String, Value)>),
    /// The name of the key, and the state.
    States(Query<String, Value>),
    /// The name of the key, and the key and the value of the row.
    RowsOfAllKeys(Query<String, (Value, Value)>),
}

#[derive(Deserialize)]
struct Request {
    table: Table,
    bounds: Bounds,
    starts_with: Option<String>,
    after: Option<String>,
    /// In seconds.
    timeout: f64,
}

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum Table {
    /// A key and a field.
    Rows(String, String),
    Index(String),
    IndexWithStates(String),
    States,
    RowsOfAllKeys(String),
}

impl Listing {
    /// `request` is a [`Request`] in JSON.
    pub(crate) fn new(kind: &Durable<()>, request: &str) -> PyResult<Self> {
        let request: Request =
            serde_json::from_str(request).map_err(|error| PyValueError::new_err(error.to_string()))?;
        Ok(match &request.table {
            Table::Rows(key, field) => Self::Rows(request.bounded(kind.rows(key, field))?),
            Table::Index(name) => Self::Index(request.bounded(kind.index(name))?),
            Table::IndexWithStates(name) => {
                Self::IndexWithStates(request.bounded(kind.index_with_values(name))?)
            }
            Table::States => Self::States(request.configured(kind.scan_values())?),
            Table::RowsOfAllKeys(field) => Self::RowsOfAllKeys(request.configured(kind.scan_rows(field))?),
        })
    }

    pub(crate) async fn next(&mut self) -> Result<Option<String>, Error> {
        let (elements, cursor) = match self {
            Self::Rows(rows) => {
                (rows.next().await?.map(|(key, value)| format!("{key:#},{value:#}")), rows.cursor())
            }
            Self::Index(rows) => {
                (rows.next().await?.map(|(value, key)| format!("{value:#},{}", json!(key))), rows.cursor())
            }
            Self::IndexWithStates(rows) => {
                let row = rows.next().await?;
                (
                    row.map(|(value, (key, state))| {
                        format!("{value:#},{},{}", json!(key), delivered(&state))
                    }),
                    rows.cursor(),
                )
            }
            Self::States(rows) => (
                rows.next().await?.map(|(key, state)| format!("{},{}", json!(key), delivered(&state))),
                rows.cursor(),
            ),
            Self::RowsOfAllKeys(rows) => (
                rows.next().await?.map(|(key, (entry, value))| format!("{},{entry:#},{value:#}", json!(key))),
                rows.cursor(),
            ),
        };
        Ok(elements.map(|elements| format!("[{},{elements}]", json!(cursor))))
    }

    pub(crate) async fn count_up_to(&self, limit: u64) -> Result<u64, Error> {
        match self {
            Self::Rows(rows) => rows.count_up_to(limit).await,
            Self::Index(rows) => rows.count_up_to(limit).await,
            Self::IndexWithStates(rows) => rows.count_up_to(limit).await,
            Self::States(rows) => rows.count_up_to(limit).await,
            Self::RowsOfAllKeys(rows) => rows.count_up_to(limit).await,
        }
    }
}

impl Request {
    fn bounded<V>(&self, query: Query<Value, V>) -> PyResult<ToolQuery<V>> {
        Ok(ToolQuery::new(self.configured(query)?, self.bounds.clone().into()))
    }

    fn configured<K: DeserializeOwned, V>(&self, query: Query<K, V>) -> PyResult<Query<K, V>> {
        let mut query = query.timeout(seconds(self.timeout)?);
        if self.bounds.is_reversed {
            query = query.rev();
        }
        if let Some(text) = &self.starts_with {
            query = query.starts_with(text);
        }
        if let Some(cursor) = &self.after {
            query = query.after(cursor);
        }
        Ok(query)
    }
}
