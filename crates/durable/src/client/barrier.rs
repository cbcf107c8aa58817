//! Holds back the requests of code that is replayed, and so would send them again.

use std::cell::RefCell;
use std::fmt::Display;

enum Requests {
    Allowed,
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
        Requests::Allowed => (output, None),
    }
}

/// Runs `run` with its requests, even inside [`without_requests`].
pub fn with_requests<T>(run: impl FnOnce() -> T) -> T {
    let _outer = Outer(REQUESTS.replace(Requests::Allowed));
    run()
}

/// Whether a request that begins now must wait for ever.
pub(super) fn holds_back(target: &dyn Display) -> bool {
    REQUESTS.with_borrow_mut(|requests| match requests {
        Requests::Allowed => false,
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
}
