//! The signals that stop a process.

#[cfg(unix)]
use std::fs;
use std::io;
use std::time::Duration;

#[cfg(unix)]
use tokio::signal::unix::{Signal, SignalKind, signal};

/// Receives signals from its creation on, so that none is missed between two waits.
#[derive(Debug)]
pub struct Signals {
    #[cfg(unix)]
    interrupt: Signal,
    #[cfg(unix)]
    terminate: Option<Signal>,
    #[cfg(unix)]
    hangup: Option<Signal>,
}

impl Signals {
    /// Listens for SIGINT, SIGTERM and, unless `nohup` has it ignored, SIGHUP.
    ///
    /// # Errors
    ///
    /// The handlers cannot be installed.
    #[cfg(unix)]
    pub fn listen() -> io::Result<Self> {
        let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
        let hangup = if may_handle_sighup(&status) { Some(signal(SignalKind::hangup())?) } else { None };
        Ok(Self { terminate: Some(signal(SignalKind::terminate())?), hangup, ..Self::interrupts()? })
    }

    #[cfg(not(unix))]
    pub fn listen() -> io::Result<Self> {
        Ok(Self {})
    }

    /// Listens for SIGINT alone. A handler cannot be removed again, and SIGTERM must still end an interactive session.
    ///
    /// # Errors
    ///
    /// The handler cannot be installed.
    #[cfg(unix)]
    pub fn interrupts() -> io::Result<Self> {
        Ok(Self { interrupt: signal(SignalKind::interrupt())?, terminate: None, hangup: None })
    }

    #[cfg(not(unix))]
    pub fn interrupts() -> io::Result<Self> {
        Self::listen()
    }

    /// Waits for a deliberate second signal. A program that stops a process group may signal each process twice.
    pub async fn another(&mut self) {
        let settled = tokio::time::sleep(SAME);
        tokio::pin!(settled);
        loop {
            netkernel::host::select! {
                () = &mut settled => break,
                () = self.next() => {}
            }
        }
        self.next().await;
    }

    /// The next signal.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: no signal is lost.
    #[cfg(unix)]
    pub async fn next(&mut self) {
        netkernel::host::select! {
            _ = self.interrupt.recv() => {}
            () = heard(self.terminate.as_mut()) => {}
            () = heard(self.hangup.as_mut()) => {}
        }
    }

    #[cfg(not(unix))]
    pub async fn next(&mut self) {
        if tokio::signal::ctrl_c().await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

#[cfg(unix)]
async fn heard(signal: Option<&mut Signal>) {
    match signal {
        Some(signal) => drop(signal.recv().await),
        None => std::future::pending().await,
    }
}

/// Whether this process may handle SIGHUP, according to its `/proc/self/status`. `nohup` sets the signal to be ignored, and a
/// handler would undo that. Without `/proc` the answer is unknown, and the signal keeps its disposition.
#[cfg(unix)]
fn may_handle_sighup(status: &str) -> bool {
    let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    // One bit for each signal. SIGHUP is the lowest.
    ignored
        .and_then(|signals| u128::from_str_radix(signals.trim(), 16).ok())
        .is_some_and(|bits| bits & 1 == 0)
}

/// Signals this close together count as one.
const SAME: Duration = Duration::from_millis(300);

#[cfg(all(test, unix))]
mod tests {
    use super::*;

    #[test]
    fn what_nohup_ignores_stays_ignored() {
        let status =
            |ignored: &str| format!("Name:\tclusterluck\nSigIgn:\t{ignored}\nSigCgt:\t0000000000000001\n");
        assert!(may_handle_sighup(&status("0000000000001000")));
        assert!(!may_handle_sighup(&status("0000000000001001")));
        assert!(!may_handle_sighup(""));
    }
}
