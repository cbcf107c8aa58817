//! The error of steps and of workflow functions.

use std::error::Error;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::format::ending;
use crate::format::summary::Status;

/// Why a step or a run has failed. `?` converts any error or text into one, and a step that returns that is retried.
/// The store's `NotFound` and `AlreadyExists` are answers, so they are [permanent](Self::permanent).
///
/// ```
/// use std::time::Duration;
///
/// use workflow::Failure;
///
/// fn check(status: u16) -> Result<(), Failure> {
///     match status {
///         200 => Ok(()),
///         402 => Err(Failure::refused("the card was declined")),
///         429 => Err(Failure::new("rate limited").retry_after(Duration::from_secs(30))),
///         _ => Err(format!("status {status}").into()),
///     }
/// }
/// ```
///
/// Only its text is recorded. Return an outcome that the function must tell apart as `Ok`, in a type of your own.
///
/// Inside a function it knows the operation that it comes from, so that a [resume](crate::Run::resume) repeats that one. Return it, or
/// put its text into another: `Failure::new(format!("not shipped: {failure}"))`.
#[derive(Clone, Serialize, Deserialize)]
pub struct Failure {
    message: String,
    cause: Cause,
    #[serde(skip)]
    pub(crate) again: Again,
    #[serde(skip)]
    is_timeout: bool,
    /// Of a step that has certainly had no effect. Like `source`, it is no part of the value.
    #[serde(skip)]
    is_refusal: bool,
    /// It is no part of the value: equality and `Debug` ignore it.
    #[serde(skip)]
    source: Option<Arc<Source>>,
}

/// Where the function has got a failure. Its clones share this.
struct Source {
    causes: Vec<ending::Cause>,
    /// The function has read its text.
    is_read: AtomicBool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum Cause {
    Error,
    Cancelled,
    Terminated,
    NotFound,
}

/// When a step that has returned a failure runs again.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Again {
    #[default]
    ByPolicy,
    After(Duration),
    Never,
    /// Never, and the attempt has had no effect.
    Refused,
}

impl Failure {
    /// A failure after which a step is retried. Its text is cut at 4 KiB.
    pub fn new(message: impl fmt::Display) -> Self {
        Self {
            message: shortened(&message.to_string(), MESSAGE_BYTES_MAX),
            cause: Cause::Error,
            again: Again::ByPolicy,
            is_timeout: false,
            is_refusal: false,
            source: None,
        }
    }

    /// A failure after which a step is not retried. The function gets it at once.
    pub fn permanent(message: impl fmt::Display) -> Self {
        Self { again: Again::Never, ..Self::new(message) }
    }

    /// A permanent failure of a step that has **certainly had no effect**, such as a declined card.
    ///
    /// A saga does not undo that step. If its run is [resumed](crate::Run::resume), the step gets a new idempotency key, so that the provider does not repeat its
    /// stored answer. The step keeps its key after any other failure, and if it may have had an earlier attempt with that key.
    pub fn refused(message: impl fmt::Display) -> Self {
        Self { again: Again::Refused, is_refusal: true, ..Self::new(message) }
    }

    /// Retries the step after this delay, in place of its policy's. The attempt does not count towards pausing the run.
    #[must_use]
    pub fn retry_after(self, delay: Duration) -> Self {
        Self { again: Again::After(delay), ..self }
    }

    /// Whether the run was [cancelled](crate::Run::cancel).
    #[must_use]
    pub fn is_cancelled(&self) -> bool {
        self.cause == Cause::Cancelled
    }

    /// Whether a call has found its durable key [absent](durable::Error::NotFound).
    #[must_use]
    pub fn is_not_found(&self) -> bool {
        self.cause == Cause::NotFound
    }

    /// Whether the time of a [`timeout`](crate::Workflow::timeout) in this function has passed.
    #[must_use]
    pub fn is_timeout(&self) -> bool {
        self.is_timeout
    }

    /// Whether a step was [refused](Self::refused), and has certainly had no effect.
    ///
    /// It is false if the step had an earlier attempt that failed or was lost, because that one may have taken effect.
    #[must_use]
    pub fn is_refused(&self) -> bool {
        self.is_refusal
    }

    /// Its text.
    #[must_use]
    pub fn message(&self) -> &str {
        if let Some(source) = &self.source {
            source.is_read.store(true, Ordering::Relaxed);
        }
        &self.message
    }

    /// The status of a run that ends with it.
    #[must_use]
    pub fn status(&self) -> Status {
        match self.cause {
            Cause::Error | Cause::NotFound => Status::Failed,
            Cause::Cancelled => Status::Cancelled,
            Cause::Terminated => Status::Terminated,
        }
    }

    pub(crate) fn cancelled() -> Self {
        Self { cause: Cause::Cancelled, ..Self::new("the run was cancelled") }
    }

    pub(crate) fn timeout(name: &str, time: Duration) -> Self {
        Self { is_timeout: true, ..Self::new(format_args!("`{name}` has passed, after {time:?}")) }
    }

    /// Whether it is, or was, the timeout of this name.
    pub(crate) fn is_timeout_of(&self, name: &str) -> bool {
        self.message.contains(&format!("`{name}` has passed"))
    }

    pub(crate) fn terminated() -> Self {
        Self { cause: Cause::Terminated, ..Self::new("the run was terminated") }
    }

    /// As it is read from the journal, so that the function cannot tell a replay from the first time.
    pub(crate) fn recorded(self) -> Self {
        Self { again: Again::ByPolicy, is_timeout: false, is_refusal: false, source: None, ..self }
    }

    pub(crate) fn with_refusal(self, is_refusal: bool) -> Self {
        Self { is_refusal, ..self }
    }

    pub(crate) fn caused_by(self, causes: Vec<ending::Cause>) -> Self {
        Self { source: Some(Arc::new(Source { causes, is_read: false.into() })), ..self }
    }

    /// `None` if the function has created it.
    pub(crate) fn causes(&self) -> Option<&[ending::Cause]> {
        self.source.as_ref().map(|source| &source.causes[..])
    }

    /// Whether a clone of it still exists.
    pub(crate) fn is_shared(&self) -> bool {
        self.source.as_ref().is_some_and(|source| Arc::strong_count(source) > 1)
    }

    /// Whether the function has read the text of that very failure, and has put it into this one.
    pub(crate) fn wraps(&self, inner: &Self) -> bool {
        let is_read = inner.source.as_ref().is_some_and(|source| source.is_read.load(Ordering::Relaxed));
        is_read && self.message.contains(&inner.message)
    }
}

impl PartialEq for Failure {
    fn eq(&self, other: &Self) -> bool {
        let Self { message, cause, again, is_timeout, is_refusal: _, source: _ } = self;
        (message, cause, again, is_timeout) == (&other.message, &other.cause, &other.again, &other.is_timeout)
    }
}

impl Eq for Failure {}

impl fmt::Debug for Failure {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { message: _, cause, again, is_timeout, is_refusal: _, source: _ } = self;
        let mut fields = formatter.debug_struct("Failure");
        fields.field("message", &self.message()).field("cause", cause);
        fields.field("again", again).field("is_timeout", is_timeout).finish()
    }
}

impl<E: Into<Box<dyn Error + Send + Sync>>> From<E> for Failure {
    fn from(error: E) -> Self {
        let error = error.into();
        let causes = std::iter::successors(error.source(), |cause| (*cause).source());
        let text = causes.take(CAUSES_MAX).fold(error.to_string(), |text, cause| format!("{text}: {cause}"));
        match error.downcast_ref() {
            Some(durable::Error::NotFound { .. }) => Self { cause: Cause::NotFound, ..Self::permanent(text) },
            Some(durable::Error::AlreadyExists { .. }) => Self::permanent(text),
            _ => Self::new(text),
        }
    }
}

/// It cannot be an [`Error`] itself, because every error converts into it.
impl From<Failure> for anyhow::Error {
    fn from(failure: Failure) -> Self {
        Self::msg(failure)
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.message())
    }
}

/// The start of a text, cut between two characters.
pub(crate) fn shortened(text: &str, bytes_max: usize) -> String {
    let end = (0..=bytes_max.min(text.len())).rfind(|end| text.is_char_boundary(*end));
    text[..end.unwrap_or_default()].to_owned()
}

const MESSAGE_BYTES_MAX: usize = 4_096;
const CAUSES_MAX: usize = 8;
