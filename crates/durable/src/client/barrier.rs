//! Limits the requests of the code that this thread is polling: a handler only reads, and replayed code sends nothing.

use std::cell::RefCell;
use std::fmt::Display;
use std::future::poll_fn;
use std::pin::pin;

enum Requests {
    Allowed,
    /// Also those of [confined](super::replayed) handles.
    InOperation,
    Reads(InTurn),
    /// With the target of the first that was held back.
    Barred(Option<String>),
}

thread_local! {
    static REQUESTS: RefCell<Requests> = const { RefCell::new(Requests::Allowed) };
}

/// Runs `run`. A request to the store that begins in it is never sent, and never ends. Also returns the target of the first, such as
/// `accounts/ada`.
pub fn without_requests<T>(run: impl FnOnce() -> T) -> (T, Option<String>) {
    let _outer = Outer(REQUESTS.replace(Requests::Barred(None)));
    let output = run();
    match REQUESTS.replace(Requests::Allowed) {
        Requests::Barred(first) => (output, first),
        Requests::Allowed | Requests::InOperation | Requests::Reads(_) => (output, None),
    }
}

/// Runs an operation that no replay repeats. It has its requests, even inside [`without_requests`].
pub fn with_requests<T>(run: impl FnOnce() -> T) -> T {
    let _outer = Outer(REQUESTS.replace(Requests::InOperation));
    run()
}

/// Whether this is inside [`with_requests`].
pub(super) fn is_in_operation() -> bool {
    REQUESTS.with_borrow(|requests| matches!(requests, Requests::InOperation))
}

/// Awaits `future` with its requests, even in a handler.
pub(super) async fn outside_turn<T>(future: impl Future<Output = T>) -> T {
    let mut future = pin!(future);
    poll_fn(|context| with_requests(|| future.as_mut().poll(context))).await
}

/// The turn of a durable handler. Its requests would not be rolled back with it, so they may only read its store.
#[derive(Debug, Clone, Copy)]
pub struct InTurn {
    /// To the handler, any other store is an external system, which no message can reach.
    pub(crate) store: u64,
}

impl InTurn {
    /// That of the handler that this thread is polling.
    #[must_use]
    pub fn current() -> Option<Self> {
        REQUESTS.with_borrow(|requests| match requests {
            Requests::Reads(turn) => Some(*turn),
            Requests::Allowed | Requests::InOperation | Requests::Barred(_) => None,
        })
    }

    /// Awaits a request that the handler makes from another thread.
    pub async fn run<T>(self, future: impl Future<Output = T>) -> T {
        let mut future = pin!(future);
        poll_fn(|context| self.scope(|| future.as_mut().poll(context))).await
    }

    pub(crate) fn scope<T>(self, run: impl FnOnce() -> T) -> T {
        let _outer = Outer(REQUESTS.replace(Requests::Reads(self)));
        run()
    }
}

/// Whether a request to this store may only read.
pub(super) fn allows_only_reads(store: u64) -> bool {
    InTurn::current().is_some_and(|turn| turn.store == store)
}

/// Whether a request that begins now must wait for ever.
pub(super) fn holds_back(target: &dyn Display) -> bool {
    REQUESTS.with_borrow_mut(|requests| match requests {
        Requests::Allowed | Requests::InOperation | Requests::Reads(_) => false,
        Requests::Barred(first) => {
            first.get_or_insert_with(|| target.to_string());
            true
        }
    })
}

/// Restores the state of the enclosing scope, also after a panic.
struct Outer(Requests);

impl Drop for Outer {
    fn drop(&mut self) {
        REQUESTS.set(std::mem::replace(&mut self.0, Requests::Allowed));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scopes_nest_and_report_the_first_request() {
        let (held, first) = without_requests(|| {
            [with_requests(|| holds_back(&"a/1")), holds_back(&"a/2"), holds_back(&"a/3")]
        });
        assert_eq!((held, first.as_deref()), ([false, true, true], Some("a/2")));
        assert!(std::panic::catch_unwind(|| without_requests(|| panic!("in the scope"))).is_err());
        assert!(!holds_back(&"a/4"));
    }

    #[test]
    fn a_turn_limits_only_the_requests_to_its_own_store() {
        assert_eq!(InTurn { store: 1 }.scope(|| [1, 2].map(allows_only_reads)), [true, false]);
        assert!(!allows_only_reads(1));
    }
}
