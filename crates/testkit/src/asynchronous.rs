//! Waits that leave a tokio runtime free, for the nodes and the load that run on it.

use std::panic::Location;
use std::process::ExitStatus;
use std::sync::mpsc::TryRecvError;

use serde_json::Value;
use tokio::time::{Instant, sleep, timeout};

use crate::Process;
use crate::process::parsed;
use crate::wait::{PATIENCE, poll_pause, short_pause};

/// Bounds a wait by [`PATIENCE`].
///
/// # Panics
///
/// After that time. The message names the line that waited.
#[track_caller]
pub fn in_time<T>(waited_for: impl Future<Output = T>) -> impl Future<Output = T> {
    let caller = Location::caller();
    async move {
        let waited = timeout(PATIENCE, waited_for).await;
        waited.unwrap_or_else(|_| panic!("the wait at {caller} took over {PATIENCE:?}"))
    }
}

/// Polls until a condition holds.
///
/// # Panics
///
/// After [`PATIENCE`].
pub async fn eventually(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let began = Instant::now();
    let polls = async {
        while !holds().await {
            sleep(poll_pause(began.elapsed())).await;
        }
    };
    assert!(timeout(PATIENCE, polls).await.is_ok(), "it did not come true within {PATIENCE:?} that {what}");
}

/// Retries until the attempt succeeds.
///
/// # Errors
///
/// The last attempt's error, after [`PATIENCE`].
///
/// # Panics
///
/// If one attempt takes that long.
pub async fn until_ok<T, E>(mut attempt: impl AsyncFnMut() -> Result<T, E>) -> Result<T, E> {
    let began = Instant::now();
    loop {
        match in_time(attempt()).await {
            Err(_) if began.elapsed() < PATIENCE => sleep(poll_pause(began.elapsed())).await,
            outcome => return outcome,
        }
    }
}

/// These are for tests: they panic after [`PATIENCE`].
impl Process {
    /// The next line of its output, or `None` at the end. It is cancel safe.
    pub async fn next_line(&mut self) -> Option<String> {
        self.awaits("printed a line", |process| match process.lines.get_mut().ok()?.try_recv() {
            Err(TryRecvError::Empty) => None,
            line => Some(line.ok()),
        })
        .await
    }

    /// The next line of its output that contains this text.
    pub async fn line_with(&mut self, text: &str) -> String {
        loop {
            match self.next_line().await {
                Some(line) if line.contains(text) => return line,
                Some(_) => {}
                None => panic!("`{}` ended before it printed `{text}`", self.name),
            }
        }
    }

    /// The next JSON document of its output, which may have several lines.
    pub async fn next_document(&mut self) -> Value {
        let mut text = String::new();
        loop {
            text += &self.line_with("").await;
            if let Some(document) = parsed(&text) {
                return document.unwrap_or_else(|error| panic!("{error:#}"));
            }
        }
    }

    /// Waits until its log contains this text.
    pub async fn logs(&mut self, text: &str) {
        self.awaits(&format!("logged `{text}`"), |process| process.log().contains(text).then_some(())).await;
    }

    /// Waits until it has exited.
    pub async fn exited(&mut self) -> ExitStatus {
        self.awaits("exited", Self::status).await
    }

    async fn awaits<T>(&mut self, what: &str, mut poll: impl FnMut(&mut Self) -> Option<T>) -> T {
        let began = Instant::now();
        loop {
            if let Some(found) = poll(self) {
                return found;
            }
            assert!(began.elapsed() < PATIENCE, "`{}` has not {what} within {PATIENCE:?}", self.name);
            sleep(short_pause(began.elapsed())).await;
        }
    }
}
