//! The limits of a system, each with its reason.

use std::time::Duration;

/// The limits of a [`System`](crate::System) and its servers. The nodes of a cluster need not agree on them.
#[derive(Debug, Clone)]
pub struct Config {
    pub(crate) mailbox_messages: usize,
    pub(crate) mailbox_bytes: i64,
    pub(crate) timeout: Duration,
    pub(crate) start_timeout: Duration,
    pub(crate) slow_handler: Duration,
    pub(crate) tasks_max: usize,
    pub(crate) reply_bytes_max: usize,
}

impl Config {
    /// The defaults.
    #[must_use]
    pub fn new() -> Self {
        Self {
            mailbox_messages: MAILBOX_MESSAGES,
            mailbox_bytes: MAILBOX_BYTES,
            timeout: TIMEOUT,
            start_timeout: START_TIMEOUT,
            slow_handler: SLOW_HANDLER,
            tasks_max: TASKS_MAX,
            reply_bytes_max: usize::MAX,
        }
    }

    /// Sets the capacity of each mailbox, in messages. Default 1,024; zero counts as one.
    #[must_use]
    pub fn mailbox_messages(mut self, messages: usize) -> Self {
        self.mailbox_messages = messages.max(1);
        self
    }

    /// Sets the capacity of each mailbox, in bytes of remote messages. Default 8 MiB. A message is accepted while any capacity
    /// remains.
    #[must_use]
    pub fn mailbox_bytes(mut self, bytes: usize) -> Self {
        self.mailbox_bytes = i64::try_from(bytes).unwrap_or(i64::MAX).max(1);
        self
    }

    /// Sets the default timeout of calls, and of casts that wait for capacity. Default 5 s.
    #[must_use]
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Sets the timeout of a server's `init`. Default 30 s.
    #[must_use]
    pub fn start_timeout(mut self, timeout: Duration) -> Self {
        self.start_timeout = timeout;
        self
    }

    /// Sets how long a handler may run before a warning is logged. Default 1 s.
    #[must_use]
    pub fn slow_handler(mut self, after: Duration) -> Self {
        self.slow_handler = after;
        self
    }

    /// Limits a server's concurrent tasks ([`Cx::spawn`](crate::Cx::spawn), [`Cx::cast_when`](crate::Cx::cast_when)). At the
    /// limit, the server handles no messages until a task ends. Default 1,024; zero counts as one.
    #[must_use]
    pub fn tasks_max(mut self, tasks: usize) -> Self {
        self.tasks_max = tasks.max(1);
        self
    }

    /// Sets the maximum reply size. Use the kernel's `message_bytes_max`, 4 MiB by
    /// default. A larger reply causes [`Reply`](crate::CallError::Reply), which counts as executed. By default there is no limit
    /// here: the kernel drops an oversized reply, and the caller gets [`NoReply`](crate::CallError::NoReply).
    #[must_use]
    pub fn reply_bytes_max(mut self, bytes: usize) -> Self {
        self.reply_bytes_max = bytes;
        self
    }
}

impl Default for Config {
    fn default() -> Self {
        Self::new()
    }
}

/// Enough that a server which falls behind for a moment loses nothing, few enough that a caller at the end of a
/// full mailbox is still answered within its deadline by a handler of a few milliseconds.
const MAILBOX_MESSAGES: usize = 1_024;
/// Twice the largest message netkernel takes.
const MAILBOX_BYTES: i64 = 8 << 20;
/// As in Erlang.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Long enough to open a database, short enough that a supervisor does not hang.
const START_TIMEOUT: Duration = Duration::from_secs(30);
/// A fifth of the default timeout: the first callers are about to time out.
const SLOW_HANDLER: Duration = Duration::from_secs(1);
/// As many as the mailbox holds.
const TASKS_MAX: usize = 1_024;
