//! Steps whose code blocks a thread.

use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;
use std::time::Duration;

use genserver::trace;
use netkernel::host;
use serde::Serialize;
use tokio::sync::Semaphore;
use tokio::sync::mpsc::{self, error::TrySendError};

use crate::execution::activity::{Activity, withdrawn};
use crate::execution::runtime::{isolated, lower_priority_of_thread};
use crate::execution::step::Step;
use crate::format::failure::Failure;
use crate::format::payload::Payload;

/// One attempt of a [blocking step](crate::Workflow::blocking_step).
pub struct BlockingStep {
    step: Arc<Step>,
    progress: Emitter,
}

/// Passes values of progress from an attempt's code to the task that stores them. The code waits while too many are on their way.
#[derive(Debug, Clone)]
pub struct Emitter(mpsc::Sender<Payload>);

/// The other end of an [`Emitter`].
#[derive(Debug)]
pub struct Emitted(mpsc::Receiver<Payload>);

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
    pub fn emit<T: Serialize + ?Sized>(&self, value: &T) -> Result<(), Failure> {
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
    let thread = on_thread(move || blocking.check().and_then(|()| work(&blocking)));
    let mut stored = Ok(());
    while let Some(value) = emitted.next().await {
        stored = stored.and(step.append(Some(value)).await);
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

impl Emitter {
    /// Creates both ends.
    #[must_use]
    pub fn channel(is_blocking: bool) -> (Self, Emitted) {
        // A simulation has one thread, so nothing is stored before blocking code has returned.
        let capacity =
            if is_blocking && host::has_simulated_clock() { Semaphore::MAX_PERMITS } else { UNSTORED_MAX };
        let (sender, receiver) = mpsc::channel(capacity);
        (Self(sender), Emitted(receiver))
    }

    /// Whether the next value would wait.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.0.capacity() == 0
    }

    /// # Errors
    ///
    /// The attempt has ended.
    pub async fn send(&self, value: Payload) -> Result<(), Failure> {
        self.0.send(value).await.map_err(|_| withdrawn())
    }

    /// # Errors
    ///
    /// The attempt must stop. A plain blocking send would not notice that.
    pub fn send_blocking(&self, mut value: Payload, activity: &Activity) -> Result<(), Failure> {
        loop {
            activity.check()?;
            match self.0.try_send(value) {
                Ok(()) => return Ok(()),
                Err(TrySendError::Closed(_)) => return Err(withdrawn()),
                Err(TrySendError::Full(unsent)) => value = unsent,
            }
            std::thread::sleep(FULL_PAUSE);
        }
    }
}

impl Emitted {
    /// `None` after the last value. It is cancel safe.
    pub async fn next(&mut self) -> Option<Payload> {
        self.0.recv().await
    }

    /// Rejects further values.
    pub fn close(&mut self) {
        self.0.close();
    }
}

impl fmt::Debug for BlockingStep {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("BlockingStep").field(&self.step).finish()
    }
}

const UNSTORED_MAX: usize = 64;
/// Some commits.
const FULL_PAUSE: Duration = Duration::from_millis(10);
