//! The native extension of the Python package `clusterluck`.
//!
//! A stored `Value` is written with `{:#}`, so that Python reads NaN and the infinities as floats.
//!
//! | file | contents |
//! |---|---|
//! | `host` | the runtime behind a client or a node, and how Python's threads wait in it |
//! | `peer` | a client or a node, as a Python object |
//! | `calls` | messages to gen_servers, and how they fail |
//! | `serving` | gen_servers whose handlers are written in Python |
//! | `keyed` | the same, one for each key |
//! | `durable` | the same, with a state that is committed with each turn |
//! | `state` | how such a state is stored and indexed |
//! | `ordering` | decimals and times as keys of maps and indexes |
//! | `rows` | its collections, in a turn |
//! | `changes` | the feeds of their changes, for consumers and readers |
//! | `deploys` | the check of a new program against their stored data, and migrations |
//! | `store` | calls to durable servers; registers, collections, indexes, streams and feeds from outside |
//! | `transactions` | transactions over them |
//! | `workflows` | the runs of workflows that Rust nodes execute |
//! | `worker` | a worker for their tasks |
//! | `tables` | tables of values in JSON |
//! | `environment` | the values of environment variables |
//! | `logs` | a node's log, for `logging` |
//! | `watching` | a node's events |
//!
//! **No thread of the runtime ever takes the interpreter's lock, or blocks on Python.** Python's own threads come here for work
//! and for results, and wait without the lock. So links never wait for Python, and nothing of ours runs in an interpreter
//! that is ending.
#![expect(clippy::needless_pass_by_value, reason = "pyo3 extracts owned arguments")]
#![expect(clippy::semicolon_if_nothing_returned, reason = "some files are older than this lint")]

mod calls;
mod changes;
mod deploys;
mod durable;
mod environment;
mod host;
mod keyed;
mod lists;
mod logs;
mod operating;
mod ordering;
mod peer;
mod rows;
mod serving;
mod state;
mod store;
mod tables;
mod transactions;
mod watching;
mod worker;
mod workflows;

use pyo3::prelude::*;

/// The exceptions are Python's, so that they can be read there.
mod errors {
    pyo3::import_exception!(clusterluck._errors, Backlog);
    pyo3::import_exception!(clusterluck._errors, CallFailed);
    pyo3::import_exception!(clusterluck._errors, CallTimeout);
    pyo3::import_exception!(clusterluck._errors, Conflict);
    pyo3::import_exception!(clusterluck._errors, Cycle);
    pyo3::import_exception!(clusterluck._errors, NotFound);
    pyo3::import_exception!(clusterluck._errors, AlreadyExists);
    pyo3::import_exception!(clusterluck._errors, DeployRefused);
    pyo3::import_exception!(clusterluck._errors, Error);
    pyo3::import_exception!(clusterluck._errors, Gap);
    pyo3::import_exception!(clusterluck._errors, IndexIncomplete);
    pyo3::import_exception!(clusterluck._errors, InputDiffers);
    pyo3::import_exception!(clusterluck._errors, NoSuchRun);
    pyo3::import_exception!(clusterluck._errors, NotMigrated);
    pyo3::import_exception!(clusterluck._errors, RunEnded);
    pyo3::import_exception!(clusterluck._errors, RunExpired);
    pyo3::import_exception!(clusterluck._errors, RunFailed);
}

#[pymodule(gil_used = true)]
fn _native(module: &Bound<'_, PyModule>) -> PyResult<()> {
    // Imported now, so that no thread of a program that is ending has to.
    let py = module.py();
    let _imported = [
        py.get_type::<errors::Error>(),
        py.get_type::<errors::CallFailed>(),
        py.get_type::<errors::CallTimeout>(),
        py.get_type::<errors::Conflict>(),
        py.get_type::<errors::Cycle>(),
        py.get_type::<errors::NotFound>(),
        py.get_type::<errors::AlreadyExists>(),
        py.get_type::<errors::DeployRefused>(),
        py.get_type::<errors::Gap>(),
        py.get_type::<errors::IndexIncomplete>(),
        py.get_type::<errors::Backlog>(),
        py.get_type::<errors::InputDiffers>(),
        py.get_type::<errors::NoSuchRun>(),
        py.get_type::<errors::NotMigrated>(),
        py.get_type::<errors::RunEnded>(),
        py.get_type::<errors::RunExpired>(),
        py.get_type::<errors::RunFailed>(),
    ];
    serving::import_context(py)?;
    host::obey_signals();
    module.add_class::<deploys::Check>()?;
    module.add_class::<peer::Peer>()?;
    module.add_class::<peer::UnderWay>()?;
    module.add_class::<rows::Memory>()?;
    module.add_class::<serving::Turn>()?;
    module.add_class::<serving::Work>()?;
    module.add_class::<store::Cursor>()?;
    module.add_class::<store::Job>()?;
    module.add_class::<store::Store>()?;
    module.add_class::<tables::Table>()?;
    module.add_class::<tables::Pages>()?;
    module.add_class::<watching::Watcher>()?;
    module.add_class::<worker::Attempt>()?;
    module.add_class::<worker::Signals>()?;
    module.add_class::<worker::Worker>()?;
    module.add_class::<workflows::Runs>()?;
    module.add_class::<operating::Queue>()?;
    module.add_function(wrap_pyfunction!(environment::variable, module)?)?;
    module.add_function(wrap_pyfunction!(operating::typed_time, module)?)?;
    module.add_function(wrap_pyfunction!(ordering::sortable, module)?)?;
    module.add_function(wrap_pyfunction!(host::obey_signals, module)?)?;
    module.add_function(wrap_pyfunction!(host::forked, module)?)
}
