//! Replicated tables of JSON values.

use std::sync::Arc;

use clusterluck::table::{Json, Key, Scan, Set};
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use tokio::sync::Mutex;

use crate::calls::Outcome;
use crate::peer::{Peer, UnderWay, seconds};

/// An open table.
#[pyclass(frozen, module = "clusterluck._native")]
pub(crate) struct Table {
    peer: Py<Peer>,
    table: clusterluck::table::Table<Json>,
}

/// An operation on one key: `get`, `set` or `remove`, the row, the field, the value in JSON, after how many seconds it
/// expires, and how long to wait.
type Wanted = (String, Vec<u8>, Option<Vec<u8>>, Option<String>, Option<f64>, f64);

impl Table {
    pub(crate) fn new(peer: Py<Peer>, table: clusterluck::table::Table<Json>) -> Self {
        Self { peer, table }
    }

    fn work(&self, wanted: Wanted) -> PyResult<impl Future<Output = Outcome> + Send + 'static> {
        let (verb, row, field, value, expires, within) = wanted;
        let key = match field {
            Some(field) => Key::field(row, field),
            None => Key::row(row),
        };
        let key = key.map_err(|error| PyValueError::new_err(error.to_string()))?;
        let value = value.map(|value| value.parse::<Json>()).transpose();
        let value = value.map_err(|error| PyValueError::new_err(error.to_string()))?;
        let (table, expires, within) =
            (self.table.clone(), expires.map(seconds).transpose()?, seconds(within)?);
        Ok(async move {
            let read = match (verb.as_str(), value) {
                ("get", _) => table.get(key).timeout(within).await?,
                (_, Some(value)) => {
                    let set = table.set(key, value).timeout(within);
                    expires.into_iter().fold(set, Set::expires_in).await?;
                    None
                }
                (_, None) => {
                    table.remove(key).timeout(within).await?;
                    None
                }
            };
            Ok(read.map_or_else(|| "null".to_owned(), |value| value.to_string()))
        })
    }
}

#[pymethods]
impl Table {
    /// Runs the operation, and waits. The result of a read is JSON.
    fn run(&self, py: Python<'_>, wanted: Wanted) -> PyResult<String> {
        Ok(self.peer.get().shared()?.host.wait(py, self.work(wanted)?)??)
    }

    /// The same, for [`Peer::finished`].
    fn begin(&self, number: u64, wanted: Wanted) -> PyResult<UnderWay> {
        self.peer.get().shared()?.begin(number, self.work(wanted)?)
    }

    /// Begins to read all keys.
    fn scan(&self, py: Python<'_>) -> Pages {
        Pages { peer: self.peer.clone_ref(py), scan: Arc::new(Mutex::new(self.table.scan())) }
    }
}

/// All keys of a table, some at a time.
#[pyclass(frozen, module = "clusterluck._native")]
pub(crate) struct Pages {
    peer: Py<Peer>,
    scan: Arc<Mutex<Scan<Json>>>,
}

#[pymethods]
impl Pages {
    /// The next keys in JSON, each as its row, its field and its value; none after the last.
    fn next(&self, py: Python<'_>) -> PyResult<String> {
        Ok(self.peer.get().shared()?.host.wait(py, page(Arc::clone(&self.scan)))??)
    }

    /// The same, for [`Peer::finished`].
    fn begin(&self, number: u64) -> PyResult<UnderWay> {
        self.peer.get().shared()?.begin(number, page(Arc::clone(&self.scan)))
    }
}

async fn page(scan: Arc<Mutex<Scan<Json>>>) -> Outcome {
    let (mut scan, mut page) = (scan.lock().await, Vec::new());
    while page.len() < PAGE_KEYS
        && let Some(read) = scan.next().await?
    {
        let (row, field) = (read.key().row_name().to_vec(), read.key().field_name().map(<[u8]>::to_vec));
        page.extend(read.into_values().into_iter().next().map(|value| (row, field, value)));
    }
    Ok(serde_json::to_string(&page).expect("it is JSON already"))
}

/// The number of keys in a page.
const PAGE_KEYS: usize = 256;
