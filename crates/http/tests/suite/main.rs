//! The router on simulated nodes, and the server on pipes with paused time. `python/tests/test_http.py` has the real clients.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod calls;
mod connections;
mod costs;
mod integers;
mod javascript;
mod lists;
#[cfg(target_os = "linux")]
mod open_files;
mod records;
mod runs;
mod service;
#[expect(dead_code, reason = "other suites use the rest")]
#[path = "../../../sim/tests/shared/site.rs"]
mod simulated;
mod starts;
mod streams;
mod tasks;
mod views;
