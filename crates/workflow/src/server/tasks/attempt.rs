//! One attempt of a task, as its run sees it. This decides, and reads or changes nothing.
//!
//! An attempt is known by its *lease*, which is stored as a [`Ticket`](crate::format::ticket::Ticket). Unlike the lease of a lock, it does not stop its
//! holder when it expires. So a worker may report an attempt in any stage.
//!
//! | stage | heartbeat | outcome | the lease expires | the run itself |
//! |---|---|---|---|---|
//! | `Queued` | | `Ended` | `Ended` | begins it: `Running`. Cancels it: `Ended` |
//! | `Running` | | `Ended`, and it counts | `Lost` | cancels it: `Stopping` |
//! | `Lost` | `Running` | `Ended`, and it counts | | begins another, or closes the operation: `Replaced` |
//! | `Replaced` | `Stopping` | `Ended` | | |
//! | `Stopping` | | `Ended` | `Replaced` | |

use super::losses::Unreported;
use crate::format::pending::Pending;
use crate::format::task::{FinishTask, Offer, TaskOutcome};
use crate::server::stopping::StoppingAttempts;

/// It is not stored, but follows from where the run has the lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    /// No worker has begun it.
    Queued,
    Running,
    /// Its lease has expired, and no other attempt has begun. A run that has lost too many no longer has it among the [`Unreported`].
    Lost {
        is_unreported: bool,
    },
    /// The run has gone on without it, and its code may still run.
    Replaced,
    /// The run waits for its end.
    Stopping,
    /// The run knows nothing of it. A message about it is a late copy.
    Ended,
}

/// What a worker or a queue reports about an attempt.
#[derive(Clone, Copy)]
pub(super) enum Event<'a> {
    /// Its worker shows that it runs it.
    Heartbeat(&'a Offer),
    Outcome(&'a FinishTask),
    /// Its queue has lost the worker of this lease.
    LeaseExpired(u64),
    /// The worker of this lease has missed heartbeats, and is not lost yet.
    WorkerSilent(u64),
}

/// What the run does about an event.
#[derive(Debug, Clone, Copy)]
pub(super) enum Action<'a> {
    /// Has the queue count the lease again.
    RestoreLease(&'a Offer),
    /// Tells the queue that the code does not stop.
    ReportAbandoned(&'a Offer),
    /// Returns a lease that the queue may still count. The run may have been deleted with it.
    ReleaseLease(&'a Offer),
    /// Makes it the current attempt again. The event then applies to that stage.
    Revive(&'a Offer),
    /// Has the run wait for its end.
    Stop(&'a Offer),
    /// Gives the task the outcome.
    Conclude(&'a FinishTask),
    /// Counts a lost attempt, and asks for another worker.
    Lose,
    /// Asks for another worker.
    Requeue,
    /// Takes it off the [`Unreported`].
    NoteReported,
    /// Its worker no longer counts as back.
    NoteGone,
    /// The run no longer waits for its end.
    NoteStopped,
}

impl Stage {
    /// `operation` is the one that the lease is said to belong to.
    pub(super) fn of(
        lease: u64,
        operation: Option<&Pending>,
        stopping: &StoppingAttempts,
        unreported: &Unreported,
    ) -> Self {
        let is_unreported = unreported.contains(lease);
        match operation {
            Some(pending) if pending.attempts.has_ticket(lease) => {
                if pending.worker().is_some() {
                    Self::Running
                } else {
                    Self::Queued
                }
            }
            _ if stopping.has_ticket(lease) => Self::Stopping,
            Some(pending) if pending.attempts.silent().is_some_and(|lost| lost.ticket == lease) => {
                Self::Lost { is_unreported }
            }
            _ if is_unreported => Self::Replaced,
            _ => Self::Ended,
        }
    }
}

impl Event<'_> {
    pub(super) fn lease(self) -> u64 {
        match self {
            Self::Heartbeat(offer) | Self::Outcome(FinishTask { offer, .. }) => offer.ticket.id,
            Self::LeaseExpired(lease) | Self::WorkerSilent(lease) => lease,
        }
    }
}

/// The actions are in their order. They take the attempt to its next stage.
pub(super) fn step(stage: Stage, event: Event<'_>) -> Vec<Action<'_>> {
    match (event, stage) {
        (Event::Outcome(finish), stage) => after_outcome(stage, finish),
        (Event::Heartbeat(offer), Stage::Lost { is_unreported: true }) => {
            vec![Action::RestoreLease(offer), Action::Revive(offer)]
        }
        (Event::Heartbeat(offer), Stage::Replaced) => vec![Action::RestoreLease(offer), Action::Stop(offer)],
        // A task that has not begun has nothing to wait for.
        (Event::LeaseExpired(_) | Event::WorkerSilent(_), Stage::Queued) => vec![Action::Requeue],
        (Event::LeaseExpired(_), Stage::Running) => vec![Action::Lose],
        (Event::LeaseExpired(_), Stage::Stopping) => vec![Action::NoteGone, Action::NoteStopped],
        (Event::Heartbeat(_) | Event::LeaseExpired(_) | Event::WorkerSilent(_), _) => Vec::new(),
    }
}

fn after_outcome(stage: Stage, finish: &FinishTask) -> Vec<Action<'_>> {
    let offer = &finish.offer;
    let is_abandoned = matches!(finish.outcome, TaskOutcome::Abandoned);
    match (stage, is_abandoned) {
        (Stage::Queued | Stage::Running, false) => vec![Action::Conclude(finish)],
        (Stage::Queued | Stage::Running, true) => {
            vec![Action::ReportAbandoned(offer), Action::Conclude(finish)]
        }
        (Stage::Lost { .. }, _) => vec![Action::Revive(offer)],
        (Stage::Stopping, false) => vec![Action::NoteReported, Action::NoteStopped],
        (Stage::Stopping, true) => {
            vec![Action::NoteReported, Action::ReportAbandoned(offer), Action::NoteStopped]
        }
        (Stage::Replaced, false) => vec![Action::NoteReported, Action::ReleaseLease(offer)],
        (Stage::Replaced, true) => vec![Action::NoteReported],
        (Stage::Ended, false) => vec![Action::ReleaseLease(offer)],
        // A worker over HTTP reports an abandoned attempt with each heartbeat, which must cost no write.
        (Stage::Ended, true) => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::deaths::Deaths;
    use crate::format::fleet::SilentAttempt;
    use crate::format::pending::Runner;
    use crate::format::ticket::Ticket;

    const LOST: Stage = Stage::Lost { is_unreported: true };
    const STAGES: [Stage; 6] =
        [Stage::Queued, Stage::Running, LOST, Stage::Replaced, Stage::Stopping, Stage::Ended];

    fn finish(outcome: TaskOutcome) -> FinishTask {
        let ticket = Ticket {
            id: 7,
            queue: String::new(),
            tenant: String::new(),
            priority: 0,
            since_ms: 0,
            is_granted: true,
        };
        FinishTask {
            offer: Offer { ticket, run: String::new(), operation: String::new() },
            outcome,
            began_ms: 0,
        }
    }

    /// For each of [`STAGES`], the names of the actions.
    fn actions(event: Event<'_>) -> [String; 6] {
        let name = |action: &Action<'_>| format!("{action:?}").split('(').next().unwrap().to_owned();
        STAGES.map(|stage| Vec::from_iter(step(stage, event).iter().map(name)).join(" "))
    }

    #[test]
    fn the_stage_follows_from_what_the_run_stores() {
        let ticket = finish(TaskOutcome::Returned).offer.ticket;
        let task = r#"{"nth": 0, "sort": "step", "began_ms": 0, "failures": 0, "has_progress": false}"#;
        let mut pending: Pending = serde_json::from_str(task).unwrap();
        let (mut stopping, mut unreported) = (StoppingAttempts::default(), Unreported::default());
        assert_eq!(Stage::of(7, Some(&pending), &stopping, &unreported), Stage::Ended);
        let silent = SilentAttempt { ticket: 7, worker: String::new(), claim: 1, deaths: Deaths::default() };
        pending.attempts.record.get_or_insert_default().silent = Some(silent);
        assert_eq!(
            Stage::of(7, Some(&pending), &stopping, &unreported),
            Stage::Lost { is_unreported: false }
        );
        // Each further fact takes precedence over those before it.
        unreported.add(7, 1);
        assert_eq!(Stage::of(7, None, &stopping, &unreported), Stage::Replaced);
        assert_eq!(Stage::of(7, Some(&pending), &stopping, &unreported), LOST);
        stopping.add_task(ticket.clone());
        assert_eq!(Stage::of(7, Some(&pending), &stopping, &unreported), Stage::Stopping);
        pending.attempts.ticket = Some(ticket);
        assert_eq!(Stage::of(7, Some(&pending), &stopping, &unreported), Stage::Queued);
        pending.attempts.runner = Some(Runner::Worker { name: String::new(), claim: 1 });
        assert_eq!(Stage::of(7, Some(&pending), &stopping, &unreported), Stage::Running);
        assert_eq!(Stage::of(8, Some(&pending), &stopping, &unreported), Stage::Ended);
    }

    #[test]
    fn a_heartbeat_revives_a_lost_attempt_and_stops_a_replaced_one() {
        let finish = finish(TaskOutcome::Returned);
        let heartbeat = Event::Heartbeat(&finish.offer);
        assert_eq!(actions(heartbeat), ["", "", "RestoreLease Revive", "RestoreLease Stop", "", ""]);
        assert!(step(Stage::Lost { is_unreported: false }, heartbeat).is_empty());
    }

    #[test]
    fn an_outcome_counts_unless_the_run_has_gone_on() {
        assert_eq!(
            actions(Event::Outcome(&finish(TaskOutcome::Uploaded(0)))),
            [
                "Conclude",
                "Conclude",
                "Revive",
                "NoteReported ReleaseLease",
                "NoteReported NoteStopped",
                "ReleaseLease"
            ]
        );
    }

    #[test]
    fn an_abandoned_attempt_is_reported_to_its_queue_once() {
        let current = "ReportAbandoned Conclude";
        assert_eq!(
            actions(Event::Outcome(&finish(TaskOutcome::Abandoned))),
            [current, current, "Revive", "NoteReported", "NoteReported ReportAbandoned NoteStopped", ""]
        );
    }

    #[test]
    fn only_an_attempt_that_has_begun_is_lost_and_only_with_its_lease() {
        assert_eq!(actions(Event::LeaseExpired(7)), ["Requeue", "Lose", "", "", "NoteGone NoteStopped", ""]);
        assert_eq!(actions(Event::WorkerSilent(7)), ["Requeue", "", "", "", "", ""]);
    }
}
