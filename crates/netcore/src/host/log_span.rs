//! The span that gives a log line its kind, key, step and attempt.
//!
//! It belongs to no distributed trace, so a key can keep one for all its turns. It has no parent, so no field appears twice. Its level
//! is `ERROR`, because a subscriber drops the spans below its level.

use std::cell::RefCell;
use std::sync::Arc;

use tracing::level_filters::LevelFilter;
use tracing::{Id, Span};

/// A span that [`blocking`](super::blocking) work inherits. It is a null pointer unless a subscriber has enabled it.
#[derive(Debug, Clone, Default)]
pub struct LogSpan(Option<Arc<Span>>);

thread_local! {
    // `Span::current` may be a span of a trace, which would not end before the work that inherits it.
    static CURRENT: RefCell<LogSpan> = const { RefCell::new(LogSpan(None)) };
}

impl LogSpan {
    /// The target of all these spans.
    pub const TARGET: &'static str = TARGET;

    /// For the handlers of a durable server. Only the retry of a reminder or stored message has an attempt.
    #[must_use]
    pub fn server(kind: &str, key: &str, attempt: Option<u32>) -> Self {
        Self::new(|| tracing::error_span!(target: TARGET, parent: None, "server", kind, key, attempt))
    }

    /// For a workflow's function.
    #[must_use]
    pub fn workflow(kind: &str, key: &str) -> Self {
        Self::new(|| tracing::error_span!(target: TARGET, parent: None, "workflow", kind, key))
    }

    /// For one attempt of a step, transaction or task.
    #[must_use]
    pub fn step(kind: &str, key: &str, step: &str, attempt: u32) -> Self {
        Self::new(|| tracing::error_span!(target: TARGET, parent: None, "step", kind, key, step, attempt))
    }

    /// The span of this thread's innermost [scope](Self::scope).
    #[must_use]
    pub fn current() -> Self {
        CURRENT.with_borrow(Self::clone)
    }

    /// Its id, for a child span.
    #[must_use]
    pub fn id(&self) -> Option<Id> {
        self.0.as_ref()?.id()
    }

    /// Runs `body` in the span. A disabled span changes nothing.
    #[inline]
    pub fn scope<T>(&self, body: impl FnOnce() -> T) -> T {
        struct Restore(LogSpan);
        impl Drop for Restore {
            fn drop(&mut self) {
                CURRENT.set(std::mem::take(&mut self.0));
            }
        }
        let _entered = self.0.as_ref().map(|span| (span.enter(), Restore(CURRENT.replace(self.clone()))));
        body()
    }

    fn new(create: impl FnOnce() -> Span) -> Self {
        // Without a subscriber, the feature `log` of `tracing` would log each new span as an error.
        if LevelFilter::current() == LevelFilter::OFF {
            return Self(None);
        }
        Self(Some(create()).filter(|span| !span.is_disabled()).map(Arc::new))
    }
}

const TARGET: &str = "clusterluck::context";
