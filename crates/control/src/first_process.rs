//! Makes a container's first process react to signals like any other process. It is not a public interface.
//!
//! Linux discards a signal for process 1 unless that has a handler. This module's handler stands in for the default action, and
//! yields to every other handler, whether that is installed before or after it. tokio and signal-hook cannot do that: their
//! listeners share one handler, and none can learn whether the program has another. So it needs unsafe code.

/// In process 1, lets SIGTERM, SIGINT and SIGHUP end the process while the program neither handles nor ignores them. The exit code is
/// the one that a shell reports for the signal. In other processes it does nothing.
pub fn obey_signals() {
    #[cfg(target_os = "linux")]
    if std::process::id() == 1 {
        linux::install();
    }
}

#[cfg(target_os = "linux")]
#[expect(unsafe_code, reason = "no safe interface tells which handler a signal has")]
mod linux {
    use libc::{SIG_DFL, SIGHUP, SIGINT, SIGTERM, c_int, sighandler_t};

    /// A function may have several addresses, and a static has one value.
    static STAND_IN: extern "C" fn(c_int) = stand_in;

    pub(super) fn install() {
        for signal in [SIGTERM, SIGINT, SIGHUP] {
            if exchange(signal, None).sa_sigaction == SIG_DFL {
                let replaced = exchange(signal, Some(&action(STAND_IN as sighandler_t)));
                // Another thread has just installed its handler.
                if replaced.sa_sigaction != SIG_DFL {
                    exchange(signal, Some(&replaced));
                }
            }
        }
    }

    /// It may call only async-signal-safe functions.
    extern "C" fn stand_in(signal: c_int) {
        // The handler of tokio and signal-hook calls the one that it has replaced.
        if exchange(signal, None).sa_sigaction != STAND_IN as sighandler_t {
            return;
        }
        // A forked child inherits this handler, and there the real default action works.
        exchange(signal, Some(&action(SIG_DFL)));
        // SAFETY: both functions are async-signal-safe, and take no pointer.
        unsafe {
            libc::raise(signal);
            libc::_exit(128 + signal);
        }
    }

    fn action(handler: sighandler_t) -> libc::sigaction {
        // SAFETY: all zeros are a valid `sigaction`, with an empty mask.
        let mut action: libc::sigaction = unsafe { std::mem::zeroed() };
        action.sa_sigaction = handler;
        action.sa_flags = libc::SA_NODEFER;
        action
    }

    /// Returns a signal's action, and replaces it if there is a new one.
    fn exchange(signal: c_int, new: Option<&libc::sigaction>) -> libc::sigaction {
        let mut old = action(SIG_DFL);
        // SAFETY: the pointers are valid or null. A new action is the default, `stand_in`, or the one that was installed.
        // The call fails only for a signal that cannot be caught.
        unsafe { libc::sigaction(signal, new.map_or(std::ptr::null(), std::ptr::from_ref), &raw mut old) };
        old
    }
}
