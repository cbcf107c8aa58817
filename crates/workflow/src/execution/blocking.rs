//! Steps whose code blocks a thread.

use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;

use durable::seams::hosting::with_requests;
use futures_util::future::join_all;
use genserver::trace;
use netkernel::host;

use crate::execution::emitter::Emitter;
use crate::execution::runtime::{isolated, lower_priority_of_thread};
use crate::execution::step::Step;
use crate::format::failure::Failure;
use crate::format::read_back::ReadBack;

/// One attempt of a [blocking step](crate::Workflow::blocking_step).
pub struct BlockingStep {
    step: Arc<Step>,
    progress: Emitter,
}

impl BlockingStep {
    /// Call it often, and return its failure. Nothing else can end a thread.
    ///
    /// # Errors
    ///
    /// The attempt has timed out, or its run was cancelled or has dropped it.
    pub fn check(&self) -> Result<(), Failure> {
        self.step.activity().check()
    }

    /// As [`Step::idempotency_key`].
    #[must_use]
    pub fn idempotency_key(&self) -> &str {
        self.step.idempotency_key()
    }

    /// As [`Step::attempt`].
    #[must_use]
    pub fn attempt(&self) -> u32 {
        self.step.attempt()
    }

    /// Like [`Step::emit`], without waiting for the commit. The value is stored before the step's result.
    ///
    /// # Errors
    ///
    /// Those of [`Step::emit`] and of [`check`](Self::check).
    pub fn emit<T: ReadBack + ?Sized>(&self, value: &T) -> Result<(), Failure> {
        self.progress.send_blocking(self.step.encode(value)?, self.step.activity())
    }
}

/// Runs one attempt on a thread, and stores its progress meanwhile.
pub(crate) async fn run<T: Send + 'static>(
    step: Step,
    work: impl FnOnce(&BlockingStep) -> Result<T, Failure> + Send + 'static,
) -> Result<T, Failure> {
    let step = Arc::new(step);
    let (progress, mut emitted) = Emitter::channel(true);
    let blocking = BlockingStep { step: Arc::clone(&step), progress };
    // The run may have found no thread, and have gone on.
    let thread = on_thread(move || blocking.check().and_then(|()| with_requests(|| work(&blocking))));
    let mut stored = Ok(());
    while let Some(values) = emitted.next().await {
        let appended = join_all(values.into_iter().map(|value| step.append(Some(value)))).await;
        stored = appended.into_iter().fold(stored, Result::and);
    }
    stored.and(thread.await)
}

/// Starts the user's code at once, on a thread that the disks do not use. Its panic continues in the future.
pub fn on_thread<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Failure> + Send + 'static,
) -> impl Future<Output = Result<T, Failure>> {
    let span = tracing::Span::current();
    let trace = trace::capture();
    let work = move || {
        lower_priority_of_thread();
        span.in_scope(|| trace.within(|| catch_unwind(AssertUnwindSafe(work))))
    };
    let thread = isolated(|| host::blocking(work));
    async { thread.await?.unwrap_or_else(|panic| resume_unwind(panic)) }
}

impl fmt::Debug for BlockingStep {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("BlockingStep").field(&self.step).finish()
    }
}
