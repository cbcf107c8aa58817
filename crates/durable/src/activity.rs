//! The turn that a key is running: others can see it, and it ends at its time limit or at an operator's request.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Mutex;
use std::task::Poll;
use std::time::Duration;

use genserver::{Callers, Pid};
use netkernel::host;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::error::Error;
use crate::sync::locked;

/// What a key's task shares with its leader.
#[derive(Default)]
pub(crate) struct Activity {
    /// Its mailbox has work.
    pub(crate) wake: Notify,
    ended: Notify,
    current: Mutex<Current>,
}

#[derive(Default)]
struct Current {
    /// The server that was loaded last.
    server: Option<Pid>,
    turn: Option<Turn>,
    /// Its turn of a transaction waits for the outcome.
    is_locked: bool,
}

struct Turn {
    began: Instant,
    /// It retries an item that has failed.
    is_retry: bool,
    /// Why it is rolled back, whatever its handler returns.
    failure: Option<Error>,
}

impl Activity {
    pub(crate) fn loaded(&self, server: Pid) {
        locked(&self.current).server = Some(server);
    }

    /// Runs the user's code of one turn. After an error it has been dropped at an `await`.
    pub(crate) async fn run<T>(
        &self,
        limit: Duration,
        is_retry: bool,
        code: impl Future<Output = T>,
    ) -> Result<T, Error> {
        let (began, mut code) = (Instant::now(), pin!(code));
        locked(&self.current).turn = Some(Turn { began, is_retry, failure: None });
        // Most handlers never wait, and need no timer.
        let result = match poll_fn(|context| Poll::Ready(code.as_mut().poll(context))).await {
            Poll::Ready(output) => Ok(output),
            Poll::Pending => host::select! {
                biased;
                output = code => Ok(output),
                error = Box::pin(self.interruption(began, limit)) => Err(error),
            },
        };
        locked(&self.current).turn.take().and_then(|turn| turn.failure).map_or(result, Err)
    }

    async fn interruption(&self, began: Instant, limit: Duration) -> Error {
        let ended = async {
            loop {
                let failure = locked(&self.current).turn.as_ref().and_then(|turn| turn.failure.clone());
                match failure {
                    Some(error) => return error,
                    None => self.ended.notified().await,
                }
            }
        };
        let exceeded = |_| Error::rolled_back(format_args!("it exceeded its time limit of {limit:?}"));
        tokio::time::timeout(limit.saturating_sub(began.elapsed()), ended).await.unwrap_or_else(exceeded)
    }

    pub(crate) async fn while_locked<T>(&self, outcome: impl Future<Output = T>) -> T {
        locked(&self.current).is_locked = true;
        let outcome = outcome.await;
        locked(&self.current).is_locked = false;
        outcome
    }

    /// Has the running turn rolled back. Returns whether there is one.
    pub(crate) fn abort(&self, error: &Error) -> bool {
        self.fail_if(|_| true, error)
    }

    /// Whether the running turn is among the callers, so that it could never take their call.
    pub(crate) fn waits_among(&self, callers: &Callers) -> bool {
        if callers.is_empty() {
            return false;
        }
        let current = locked(&self.current);
        (current.turn.is_some() || current.is_locked)
            && current.server.as_ref().is_some_and(|server| callers.contains(server))
    }

    /// For how long the turn has run, if that is long enough to report.
    pub(crate) fn stuck_for(&self) -> Option<Duration> {
        locked(&self.current)
            .turn
            .as_ref()
            .map(|turn| turn.began.elapsed())
            .filter(|running| *running >= STUCK)
    }

    /// Keeps a discard from waiting behind a turn that hangs. It ends only the retry of an item that the discard deletes anyway.
    pub(crate) fn yield_to_discard(&self) -> Result<(), Error> {
        match self.stuck_for() {
            _ if self.end_if(|turn| turn.is_retry) => Ok(()),
            Some(running) => Err(Error::unavailable(format_args!(
                "a turn of this key has run for {} s and has not failed: end it first, with `clusterluck durable end-turn`",
                running.as_secs()
            ))),
            None => Ok(()),
        }
    }

    /// Has the running turn rolled back, for an operator. Returns whether there is one.
    pub(crate) fn end_turn(&self) -> bool {
        self.end_if(|_| true)
    }

    /// Returns whether it has ended a turn.
    fn end_if(&self, is_wanted: fn(&Turn) -> bool) -> bool {
        self.fail_if(is_wanted, &Error::rolled_back("an operator ended it"))
    }

    fn fail_if(&self, is_wanted: fn(&Turn) -> bool, error: &Error) -> bool {
        let mut current = locked(&self.current);
        let Some(turn) = current.turn.as_mut().filter(|turn| is_wanted(turn)) else { return false };
        turn.failure.get_or_insert_with(|| error.clone());
        self.ended.notify_one();
        true
    }
}

/// By then a call with the default timeout has failed behind it.
const STUCK: Duration = Duration::from_secs(5);
