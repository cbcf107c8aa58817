//! Real processes for tests, benchmarks and `cargo xtask deep`.
//!
//! Every wait has a deadline, and dropping a value removes what it started.
//!
//! | item | purpose |
//! |---|---|
//! | [`Process`] | a child process: its input, output, log, signals and resource usage |
//! | [`S3Server`] | a real S3 server on the loopback interface |
//! | [`Postgres`] | a real PostgreSQL on a Unix socket |
//! | [`Fleet`] | nodes that keep their ports and data folders across restarts, and the command line that asks them |
//! | [`Network`] | a network namespace for each host, behind a router that can drop or delay packets |
//! | [`Port`], [`free_ports`] | ports that no other test uses |
//! | [`Artifacts`] | the libraries that cargo has built, for a test that calls `rustc` |
//! | [`until`] | polling for a condition |
//!
//! All functions block. The feature `tokio` adds waits that do not.

mod artifacts;
#[cfg(feature = "tokio")]
mod asynchronous;
pub mod corpus;
mod fleet;
mod network;
mod ports;
#[cfg(unix)]
mod postgres;
mod process;
mod s3;
mod usage;
mod wait;

use std::io::Write;

#[cfg(unix)]
pub use rustix::process::Signal;

pub use self::artifacts::Artifacts;
#[cfg(feature = "tokio")]
pub use self::asynchronous::{eventually, in_time, until_ok};
pub use self::fleet::Fleet;
pub use self::network::{Network, address};
pub use self::ports::{Port, free_ports};
#[cfg(unix)]
pub use self::postgres::Postgres;
#[cfg(unix)]
pub use self::process::signal;
pub use self::process::{Process, output, this_test};
pub use self::s3::S3Server;
pub use self::wait::{PATIENCE, poll_pause, until};

/// Reports that this machine cannot run a test.
///
/// # Panics
///
/// If `CI_TEST_ALL` is set, as it is by `cargo xtask ci`.
pub fn not_tested(test: &str, needs: &str) {
    assert!(std::env::var_os("CI_TEST_ALL").is_none(), "{test} needs {needs}, and CI_TEST_ALL is set");
    // The test harness would capture `eprintln!`, and show nothing of a test that passes.
    writeln!(std::io::stderr(), "NOT TESTED: {test} needs {needs}").expect("standard error is open");
}
