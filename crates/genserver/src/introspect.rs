//! Introspection of running servers.

use std::time::Duration;

use crate::pid::Pid;

/// The state of one server, as seen from outside.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct ServerInfo {
    /// Its identity, with its name.
    pub pid: Pid,
    /// Its Rust type.
    pub type_name: &'static str,
    /// The number of messages in its mailbox.
    pub mailbox_messages: usize,
    /// The capacity of its mailbox.
    pub mailbox_capacity: usize,
    /// Messages handled since it started, including the current message.
    pub handled: u64,
    /// Whether it was paused.
    pub paused: bool,
    /// How long it has run.
    pub uptime: Duration,
    /// The current handler, if it is suspended or was sampled while running.
    pub handling: Option<Handling>,
}

/// A handler that has not finished immediately.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Handling {
    /// The type of its message.
    pub message: &'static str,
    /// The time since it first suspended, or was first sampled.
    pub busy: Duration,
}

/// The name of a type without its paths: `Put<Item>` for `shop::Put<shop::stock::Item>`.
#[must_use]
pub fn short_name(type_name: &str) -> String {
    let paths =
        type_name.split_inclusive(|letter: char| !(letter.is_alphanumeric() || "_:".contains(letter)));
    paths.map(|path| path.rsplit("::").next().unwrap_or(path)).collect()
}
