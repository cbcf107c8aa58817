//! Keeps openraft's events out of the log at the levels `info` and above.
//!
//! openraft logs several warnings a second about an unreachable replica, as dumps of its internal types. A library cannot filter its
//! user's subscriber. So all of openraft's code runs under the subscriber of this module, which lowers those events to `debug`. It
//! passes on all other events, such as those of the log and the transport.

use std::cell::RefCell;
use std::fmt::{self, Write};
use std::ops::Deref;
use std::pin::Pin;
use std::sync::LazyLock;
use std::task::{Context, Poll};

use tracing::field::Field;
use tracing::level_filters::LevelFilter;
use tracing::span::{Attributes, Id, Record};
use tracing::subscriber::Interest;
use tracing::{Dispatch, Event, Level, Metadata, Subscriber, dispatcher};

use crate::BoxFuture;

/// Runs code that calls openraft.
pub(super) fn quietly<T>(run: impl FnOnce() -> T) -> T {
    // Without a subscriber, setting one would also end the forwarding of events from `tracing` to `log`.
    if LevelFilter::current() == LevelFilter::OFF || dispatcher::get_default(Dispatch::is::<Filter>) {
        return run();
    }
    let outer = dispatcher::get_default(Dispatch::clone);
    let lowered = tracing::enabled!(target: TARGET, Level::DEBUG).then(Vec::new);
    // This fails only while the thread exits.
    let _ = SCOPE.try_with(|scope| scope.replace(Some(Scope { outer, lowered })));
    let result = dispatcher::with_default(&FILTER, run);
    let scope = SCOPE.try_with(RefCell::take).ok().flatten();
    for line in scope.and_then(|scope| scope.lowered).unwrap_or_default() {
        tracing::debug!(target: TARGET, line);
    }
    result
}

/// Boxes a future that calls openraft.
pub(super) fn quiet<'a, F: Future + Send + 'a>(future: F) -> BoxFuture<'a, F::Output> {
    Box::pin(Quiet::new(Box::pin(future)))
}

/// A value that is polled and dropped [`quietly`].
pub(super) struct Quiet<T>(Option<T>);

impl<T> Quiet<T> {
    pub(super) fn new(value: T) -> Self {
        Self(Some(value))
    }
}

impl<T> Deref for Quiet<T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.0.as_ref().expect("only `drop` takes it")
    }
}

impl<F: Future + Unpin> Future for Quiet<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        quietly(|| Pin::new(self.0.as_mut().expect("only `drop` takes it")).poll(cx))
    }
}

impl<T> Drop for Quiet<T> {
    fn drop(&mut self) {
        quietly(|| self.0 = None);
    }
}

/// The state of a running [`quietly`].
struct Scope {
    /// The program's subscriber.
    outer: Dispatch,
    /// The events to log at `debug` when the scope ends, because a subscriber cannot log. `None` if that level is off.
    lowered: Option<Vec<String>>,
}

/// The subscriber that openraft sees. It has no spans.
struct Filter;

impl Subscriber for Filter {
    /// `tracing` combines the interest of all subscribers, so this one enables nothing that the program's has not.
    fn register_callsite(&self, _: &'static Metadata<'static>) -> Interest {
        Interest::never()
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(LevelFilter::OFF)
    }

    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        let is_enabled = |scope: &mut Scope| match is_lowered(metadata) {
            true => scope.lowered.is_some(),
            false => scope.outer.enabled(metadata),
        };
        metadata.is_event() && with_scope(is_enabled).unwrap_or(false)
    }

    fn event(&self, event: &Event<'_>) {
        with_scope(|scope| {
            if !is_lowered(event.metadata()) {
                scope.outer.event(event);
            } else if let Some(lowered) = &mut scope.lowered {
                let mut line = format!("{} {}:", event.metadata().level(), event.metadata().target());
                event.record(&mut |field: &Field, value: &dyn fmt::Debug| {
                    write!(line, " {field}={value:?}").expect("a String takes all");
                });
                lowered.push(line);
            }
        });
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}
    fn record_follows_from(&self, _: &Id, _: &Id) {}
    fn enter(&self, _: &Id) {}
    fn exit(&self, _: &Id) {}
}

fn is_lowered(metadata: &Metadata<'_>) -> bool {
    *metadata.level() <= Level::INFO && metadata.target().starts_with(TARGET)
}

fn with_scope<T>(access: impl FnOnce(&mut Scope) -> T) -> Option<T> {
    SCOPE.try_with(|scope| scope.try_borrow_mut().ok()?.as_mut().map(access)).ok().flatten()
}

thread_local! {
    static SCOPE: RefCell<Option<Scope>> = const { RefCell::new(None) };
}

static FILTER: LazyLock<Dispatch> = LazyLock::new(|| Dispatch::new(Filter));
const TARGET: &str = "openraft";
