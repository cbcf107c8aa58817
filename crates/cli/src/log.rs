//! Standard error: the log, and messages for the user.
//!
//! Writes block if the reader stalls, as when a log collector hangs or ctrl-s stops the terminal. A node must not block, so a
//! separate thread writes its lines from a bounded queue. Excess lines are dropped and counted.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::collections::VecDeque;
use std::env;
use std::io::{self, Write};
use std::panic::{self, PanicHookInfo};
use std::sync::{Condvar, Mutex, MutexGuard, OnceLock, PoisonError};
use std::thread;
use std::time::Duration;

use anstream::{AutoStream, ColorChoice};
use anyhow::{Context, Result, ensure};
use clusterluck::netkernel::input::variable;
use tracing::Level;
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;

use crate::render::text::in_order;

/// Starts logging to standard error, filtered by `CLUSTERLUCK_LOG`.
pub(crate) fn begin(unless_told: &str) -> Result<()> {
    let wanted = variable::list(LOG, &env::var_os(LOG).unwrap_or_default()).context(LOG)?.join(",");
    let filter = filter(if wanted.is_empty() { unless_told } else { &wanted })?;
    let colours = AutoStream::choice(&io::stderr()) != ColorChoice::Never;
    let lines = tracing_subscriber::fmt::layer().with_writer(|| Lines).with_ansi(colours);
    // If standard error is closed, the failure cannot be reported.
    tracing_subscriber::registry().with(lines.log_internal_errors(false)).with(filter).init();
    panic::set_hook(Box::new(report_panic));
    Ok(())
}

/// openraft's events would drown the others at `debug`.
fn filter(wanted: &str) -> Result<Targets> {
    let invalid = || {
        format!("{LOG}=`{wanted}` is not a valid filter: give a level such as `debug`, or `netkernel=trace`")
    };
    let targets: Targets = wanted.parse().with_context(invalid)?;
    // A target matches by prefix. `warning` and `netkernal=debug` match nothing, and would silence the log.
    let is_known = |target: &str| {
        let mut paths = TARGETS.split(' ').map(|name| format!("{name}::"));
        paths.any(|path| path.starts_with(target) || target.starts_with(&path))
    };
    // A filter that is shared with other programs may turn their targets down, as in `info,hyper=warn`.
    let default = targets.default_level().unwrap_or(LevelFilter::OFF);
    ensure!(targets.iter().all(|(target, level)| level <= default || is_known(target)), invalid());
    format!("openraft=off,{wanted}").parse().with_context(invalid)
}

/// The default hook prints the message as it is, so users' text in it could forge a line.
fn report_panic(info: &PanicHookInfo<'_>) {
    let panic = info.to_string();
    if tracing::enabled!(Level::ERROR) {
        tracing::error!(panic, "a thread panicked");
    } else {
        say(&format!("a thread panicked: {panic:?}"));
    }
    let backtrace = Backtrace::capture();
    if backtrace.status() == BacktraceStatus::Captured {
        say(&backtrace.to_string());
    }
    // The process may be about to end.
    finish();
}

/// Starts logging for a node. From now on, no write to standard error blocks.
pub(crate) fn begin_non_blocking(unless_told: &str) -> Result<()> {
    let queue = QUEUE.get_or_init(Queue::default);
    let writes = move || {
        loop {
            let line = queue.take();
            // If standard error is closed, the line is discarded.
            drop(anstream::stderr().write_all(&line));
            queue.written(&line);
        }
    };
    thread::Builder::new().name("log".to_owned()).spawn(writes).context("cannot start the log's thread")?;
    begin(unless_told)
}

/// Writes a line, and ignores errors.
pub(crate) fn say(line: &str) {
    drop(writeln!(Lines, "{line}"));
}

/// Waits until a node's queued lines are written, unless the reader has stalled.
pub(crate) fn finish() {
    if let Some(queue) = QUEUE.get() {
        queue.finish();
    }
}

/// Accepts whole lines.
struct Lines;

impl Write for Lines {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let text = String::from_utf8_lossy(line);
        let text = in_order(&text);
        match QUEUE.get() {
            Some(queue) => queue.put(text.as_bytes()),
            None => anstream::stderr().write_all(text.as_bytes())?,
        }
        Ok(line.len())
    }

    fn write_fmt(&mut self, line: std::fmt::Arguments<'_>) -> io::Result<()> {
        self.write_all(line.to_string().as_bytes())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The lines queued for standard error.
#[derive(Default)]
struct Queue {
    waiting: Mutex<Waiting>,
    changed: Condvar,
}

#[derive(Default)]
struct Waiting {
    lines: VecDeque<Vec<u8>>,
    /// The size of these lines, and of the line that is being written.
    bytes: usize,
    /// The lines dropped since the last queued line.
    dropped: u64,
}

impl Queue {
    fn put(&self, line: &[u8]) {
        let mut waiting = self.waiting();
        if waiting.bytes + line.len() > BYTES_MAX {
            waiting.dropped += 1;
            return;
        }
        waiting.report_dropped();
        waiting.push(line.to_vec());
        self.changed.notify_all();
    }

    /// Waits for the next line.
    fn take(&self) -> Vec<u8> {
        let mut waiting = self.waiting();
        loop {
            if let Some(line) = waiting.lines.pop_front() {
                return line;
            }
            waiting = self.changed.wait(waiting).unwrap_or_else(PoisonError::into_inner);
        }
    }

    fn written(&self, line: &[u8]) {
        self.waiting().bytes -= line.len();
        self.changed.notify_all();
    }

    fn finish(&self) {
        let mut waiting = self.waiting();
        waiting.report_dropped();
        self.changed.notify_all();
        drop(self.changed.wait_timeout_while(waiting, READ_WITHIN, |waiting| waiting.bytes > 0));
    }

    fn waiting(&self) -> MutexGuard<'_, Waiting> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Waiting {
    fn push(&mut self, line: Vec<u8>) {
        self.bytes += line.len();
        self.lines.push_back(line);
    }

    /// Queues a notice with the number of dropped lines.
    fn report_dropped(&mut self) {
        let dropped = std::mem::take(&mut self.dropped);
        if dropped > 0 {
            let line =
                format!("{dropped} lines of the log are missing here: standard error was not read in time\n");
            self.push(line.into_bytes());
        }
    }
}

/// Set when a node starts.
static QUEUE: OnceLock<Queue> = OnceLock::new();
const LOG: &str = "CLUSTERLUCK_LOG";
/// The crates that log.
const TARGETS: &str = "clusterluck consensus control durable genserver gossip groups keyed lock netkernel openraft shards storage table workflow";
/// A few thousand lines: enough for a burst, and for a restart of the reader.
const BYTES_MAX: usize = 1024 * 1024;
/// A reader that has not taken the last lines by then is not reading at all.
const READ_WITHIN: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn a_misspelt_target_is_rejected() {
        for wanted in ["warning", "netkernal=debug", "info,netkernal=debug", "tables=info"] {
            assert!(filter(wanted).is_err(), "{wanted}");
        }
        for wanted in [
            "net=debug",
            "workflow",
            "gossip",
            "netkernel::mesh=trace",
            "lock[{key}]=info",
            "info,hyper=warn",
        ] {
            assert!(filter(wanted).is_ok(), "{wanted}");
        }
    }

    /// A hook belongs to its process, so the test runs itself in another.
    #[test]
    fn a_panic_is_one_escaped_line_at_any_level() {
        if env::var_os("IS_CHILD").is_some() {
            begin_non_blocking("info").unwrap();
            panic!("key\nERROR forged");
        }
        for level in ["info", "off"] {
            let mut child = Command::new(env::current_exe().unwrap());
            child.args(["a_panic_is_one_escaped_line", "--nocapture"]);
            child.envs([("IS_CHILD", "1"), (LOG, level), ("RUST_LIB_BACKTRACE", "0")]);
            let log = String::from_utf8(child.output().unwrap().stderr).unwrap();
            assert!(log.contains(r"key\nERROR forged") && log.lines().count() == 1, "{log}");
        }
    }

    #[test]
    fn openraft_is_silent_unless_it_is_named() {
        let shows = |wanted, target| filter(wanted).unwrap().would_enable(target, &Level::ERROR);
        assert!(!shows("info", "openraft::replication") && shows("info", "lock::session"));
        assert!(shows("info,openraft=warn", "openraft::replication"));
    }

    #[test]
    fn what_finds_no_room_is_dropped_and_counted_in_its_place() {
        let queue = Queue::default();
        let long = vec![b'x'; BYTES_MAX / 2];
        (0..5).for_each(|_| queue.put(&long));
        let line = queue.take();
        // It is still on its way.
        queue.put(&long);
        queue.written(&line);
        queue.put(b"later\n");
        assert_eq!(queue.take(), long);
        let missing = String::from_utf8(queue.take()).unwrap();
        assert!(missing.starts_with("4 lines of the log are missing here"), "{missing}");
        assert_eq!(queue.take(), b"later\n");
    }
}
