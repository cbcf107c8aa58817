//! A cheap timeout for waits that are nearly always short.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::time::{Instant, Sleep};

use crate::call::deadline_after;

/// A timer that stays armed between waits. Arming it for each wait could cost a system call, which is more than most waits. It
/// may therefore fire early, and is then rearmed.
#[derive(Debug, Default)]
pub struct Patience(Option<Pin<Box<Sleep>>>);

impl Patience {
    /// Ready when it is later than `until`.
    #[inline]
    #[doc(hidden)]
    pub fn poll(&mut self, until: Instant, context: &mut Context<'_>) -> Poll<()> {
        let timer = self.0.get_or_insert_with(|| Box::pin(tokio::time::sleep_until(until)));
        if timer.deadline() > until {
            timer.as_mut().reset(until);
        }
        loop {
            ready!(timer.as_mut().poll(context));
            if until <= Instant::now() {
                return Poll::Ready(());
            }
            timer.as_mut().reset(until);
        }
    }

    /// Awaits a future for so long; `None` if it takes longer. Cancel safe if the future is.
    pub async fn within<T>(&mut self, limit: Duration, future: impl Future<Output = T>) -> Option<T> {
        let (mut future, mut until) = (pin!(future), None);
        poll_fn(|context| {
            if let Poll::Ready(output) = future.as_mut().poll(context) {
                return Poll::Ready(Some(output));
            }
            let until = *until.get_or_insert_with(|| deadline_after(limit));
            self.poll(until, context).map(|()| None)
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn each_wait_has_its_own_time() {
        let mut patience = Patience::default();
        for limit in [3, 5, 2] {
            let begun = Instant::now();
            assert_eq!(patience.within(limit * SECOND, tokio::time::sleep(SECOND)).await, Some(()));
            assert_eq!(patience.within(limit * SECOND, pending::<()>()).await, None);
            assert_eq!(begun.elapsed().as_secs(), u64::from(limit) + 1);
        }
    }
}
