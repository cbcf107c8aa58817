//! Retries the opening of a layer that the node was started with.

use std::error::Error;
use std::time::Duration;

/// Calls `open` with backoff until it succeeds, after a first attempt that has failed with `first`. It logs each distinct failure once.
pub(super) async fn until_open<T, E: Error, F: Future<Output = Result<T, E>>>(
    subject: &str,
    first: E,
    mut open: impl FnMut() -> F,
) -> T {
    let (mut pause, mut error, mut logged) = (PAUSE_MIN, causes(&first), None);
    loop {
        if logged.as_ref() != Some(&error) {
            tracing::warn!(target: LOG, subject, error, "opening has failed; retrying");
            logged = Some(error);
        }
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(PAUSE_MAX);
        match open().await {
            Ok(opened) => {
                tracing::info!(target: LOG, subject, "opening has succeeded");
                return opened;
            }
            Err(failure) => error = causes(&failure),
        }
    }
}

/// The error and its causes, each once.
fn causes(error: &dyn Error) -> String {
    let sources = std::iter::successors(error.source(), |&cause| cause.source()).map(ToString::to_string);
    sources.fold(
        error.to_string(),
        |text, cause| if text.contains(&cause) { text } else { format!("{text}: {cause}") },
    )
}

const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(10);
const LOG: &str = "clusterluck::layers::retry";
