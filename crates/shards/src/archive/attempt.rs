//! One attempt of a request, which fails when it falls silent or panics.
//!
//! The methods of [`Objects`](super::Objects) have no parameter for their progress, so they reach their attempt through the task.

use std::cell::Cell;
use std::io::{self, ErrorKind};
use std::pin::pin;
use std::time::Duration;

use netkernel::{BoxFuture, host};
use tokio::time::{Instant, timeout_at};

struct Attempt {
    deadline: Cell<Instant>,
    is_background: bool,
}

tokio::task_local! {
    static CURRENT: Attempt;
}

/// Makes a request, which must end or call [`allow`] within the limit.
pub(super) async fn run<'a, T>(
    limit: Duration,
    is_background: bool,
    begin: impl FnOnce() -> BoxFuture<'a, io::Result<T>>,
) -> io::Result<T> {
    let began = Instant::now();
    let watched = async {
        let request = pin!(async { begin().await });
        let mut request = pin!(host::catch_panic("the archive", request));
        let deadline = || CURRENT.with(|attempt| attempt.deadline.get());
        loop {
            if let Ok(answer) = timeout_at(deadline(), &mut request).await {
                return answer.unwrap_or_else(|| Err(io::Error::new(ErrorKind::Unsupported, PANICKED)));
            }
            if Instant::now() >= deadline() {
                let reason = format!("it has not answered within {} s", began.elapsed().as_secs());
                return Err(io::Error::new(ErrorKind::TimedOut, reason));
            }
        }
    };
    CURRENT.scope(Attempt { deadline: Cell::new(began + limit), is_background }, watched).await
}

/// Gives the current attempt at least this much more time.
pub(super) fn allow(time: Duration) {
    let extend = |attempt: &Attempt| attempt.deadline.set(attempt.deadline.get().max(Instant::now() + time));
    // A program may call a default method of `Objects` by itself.
    CURRENT.try_with(extend).unwrap_or_default();
}

/// Whether the current attempt is for an image or a merge.
pub(super) fn is_background() -> bool {
    CURRENT.try_with(|attempt| attempt.is_background).unwrap_or_default()
}

pub(super) const SILENCE_MAX: Duration = Duration::from_secs(30);
/// For a listing that shows no progress. A shard that was never merged may have millions of objects.
pub(super) const LISTING_MAX: Duration = Duration::from_secs(600);
const PANICKED: &str = "its client panicked; the log has the cause";
