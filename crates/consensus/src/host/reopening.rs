//! The pauses before a failed disk is opened again.

use std::time::Duration;

use tokio::time::{Instant, sleep};

/// Reopens the files of replicas after a failure, with exponential backoff.
///
/// A full disk can be opened, and fails the next write. So the pause is reset only once the files have worked for a while.
#[derive(Debug)]
pub struct Reopening {
    pause: Duration,
    pause_max: Duration,
    opened: Instant,
}

impl Reopening {
    /// A failure after this long is a new outage.
    pub const STABLE_AFTER: Duration = Duration::from_secs(30);

    /// The pause doubles from one second up to `pause_max`.
    #[must_use]
    pub fn new(pause_max: Duration) -> Self {
        Self { pause: PAUSE_MIN, pause_max, opened: Instant::now() }
    }

    /// Calls `open` after each pause, until it returns something.
    pub async fn retry<T, F: Future<Output = Option<T>>>(&mut self, mut open: impl FnMut() -> F) -> T {
        if self.opened.elapsed() >= Self::STABLE_AFTER {
            self.pause = PAUSE_MIN;
        }
        loop {
            sleep(self.pause).await;
            self.pause = self.pause_max.min(self.pause * 2);
            if let Some(opened) = open().await {
                self.opened = Instant::now();
                return opened;
            }
        }
    }
}

const PAUSE_MIN: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_pause_grows_until_the_files_have_worked_for_a_while() {
        let mut reopening = Reopening::new(Duration::from_secs(5));
        for (worked_s, failures, outage_s) in [(0, 1, 1 + 2), (29, 1, 4 + 5), (30, 0, 1)] {
            sleep(Duration::from_secs(worked_s)).await;
            let (began, mut results) = (Instant::now(), std::iter::repeat_n(None, failures));
            reopening.retry(|| std::future::ready(results.next().unwrap_or(Some(())))).await;
            assert_eq!(began.elapsed().as_secs(), outage_s);
        }
    }
}
