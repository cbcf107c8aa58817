//! The shards that a node leads commit in rounds, so that their entries share packets, wake-ups and syncs.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::Notify;

use crate::sync::locked;

/// The rounds of one node. They decide only when an entry leaves.
#[derive(Debug, Default)]
pub(crate) struct Rounds {
    state: Mutex<State>,
    begun: Notify,
}

#[derive(Debug, Default)]
struct State {
    /// The number of the running round.
    number: u64,
    running: usize,
    /// The shards of the next round.
    waiting: usize,
}

/// The place of one batch in a round. Drop it when the batch is committed.
#[derive(Debug)]
#[must_use = "the next round waits for it"]
pub struct Round {
    rounds: Arc<Rounds>,
    number: u64,
}

impl Rounds {
    /// Returns when the next round begins, which is at once on an idle node.
    ///
    /// `previous` is the shard's place in the running round, which ends here. A round that outlasts `patience` is left behind, so a
    /// slow shard delays the others once for each of its entries, and a shard without a quorum only once.
    pub(crate) async fn next(self: &Arc<Self>, previous: Option<Round>, patience: Duration) -> Round {
        let (round, begun) = {
            let mut state = locked(&self.state);
            state.waiting += 1;
            (Round { rounds: Arc::clone(self), number: state.number + 1 }, self.begun.notified())
        };
        drop(previous);
        if !self.begin_if(round.number, |state| state.running == 0) {
            let _late = tokio::time::timeout(patience, begun).await;
            self.begin_if(round.number, |_| true);
        }
        round
    }

    /// Returns whether the round has begun, now or before.
    fn begin_if(&self, number: u64, is_due: impl FnOnce(&State) -> bool) -> bool {
        let mut state = locked(&self.state);
        if state.number + 1 == number && is_due(&state) {
            *state = State { number, running: state.waiting, waiting: 0 };
            self.begun.notify_waiters();
        }
        state.number >= number
    }
}

impl Drop for Round {
    fn drop(&mut self) {
        let mut state = locked(&self.rounds.state);
        if self.number > state.number {
            state.waiting -= 1;
        } else if self.number == state.number {
            state.running -= 1;
            drop(state);
            self.rounds.begin_if(self.number + 1, |state| state.running == 0);
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, sleep, timeout};

    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[tokio::test(start_paused = true)]
    async fn shards_that_wait_for_a_round_begin_the_next_one_together() {
        let (rounds, began) = (Arc::<Rounds>::default(), Instant::now());
        let first = rounds.next(None, 20 * MS).await;
        assert_eq!(began.elapsed(), Duration::ZERO);
        let again = async {
            sleep(3 * MS).await;
            rounds.next(Some(first), 20 * MS).await
        };
        let next = tokio::join!(rounds.next(None, 20 * MS), rounds.next(None, 20 * MS), again);
        assert_eq!(([next.0.number, next.1.number, next.2.number], began.elapsed()), ([2; 3], 3 * MS));
    }

    #[tokio::test(start_paused = true)]
    async fn a_shard_without_a_quorum_delays_the_others_once() {
        let (rounds, began) = (Arc::<Rounds>::default(), Instant::now());
        let (stuck, mut round) = (rounds.next(None, 5 * MS).await, None);
        for _ in 0..10 {
            round = Some(rounds.next(round, 5 * MS).await);
        }
        drop((stuck, round));
        drop(rounds.next(None, 5 * MS).await);
        assert_eq!(began.elapsed(), 5 * MS);
    }

    #[tokio::test(start_paused = true)]
    async fn a_shard_that_stops_waiting_delays_nobody() {
        let (rounds, began) = (Arc::<Rounds>::default(), Instant::now());
        let first = rounds.next(None, 20 * MS).await;
        timeout(MS, rounds.next(None, 20 * MS)).await.unwrap_err();
        drop(first);
        drop(rounds.next(None, 20 * MS).await);
        assert_eq!(began.elapsed(), MS);
    }
}
