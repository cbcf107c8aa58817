//! What an operator does with one run or schedule.

use crate::client::{Command, Run};
use crate::format::rewind::{Resume, Resumed};
use crate::format::timetable::Overlap;
use crate::format::wire::{Control, Describe, ResumeInDetail};

impl<I, O> Run<I, O> {
    /// Has the run's operations fail as [cancelled](crate::Failure::is_cancelled) from now on, except undo actions and those that are
    /// [uncancellable](crate::Operation::uncancellable). **A step that was running may have taken effect.**
    ///
    /// In a [lenient](crate::Summary::is_strict) run only the waiting operations fail, and it can be cancelled again after that.
    /// The result is `false` if an earlier cancellation is still in force.
    pub fn cancel(&self) -> Command<bool> {
        self.control(Control::Cancel)
    }

    /// Ends the run at once. Its function is dropped, and does not compensate. A strict run's children are terminated too.
    pub fn terminate(&self) -> Command<bool> {
        self.control(Control::Terminate)
    }

    /// Resumes a paused run, and retries its failing operations now.
    ///
    /// It also replays a run that waits. Do that after a deploy which has removed its wait. The result is `false` for any other run.
    pub fn retry(&self) -> Command<bool> {
        self.control(Control::Retry)
    }

    /// Resumes a run that is paused for a divergence, a lost call, an unknown field of its input, or a saga that could not undo its work. **Read its reason and its journal first.**
    ///
    /// An effect may then be repeated, or stay uncompensated. It accepts only that reason, so the run may pause again for another.
    /// The journal records it, except that a lost call simply counts as not made. A [resume](Self::resume) accepts nothing.
    /// The result is `false` unless the run is [acceptable](crate::Summary::is_acceptable).
    pub fn accept(&self) -> Command<bool> {
        self.control(Control::Accept)
    }

    /// Lets a run that has failed, or was cancelled or terminated, go on from where that happened. It also ends a pause.
    ///
    /// **No effect that still stands is repeated, and none that was undone is trusted.** The operation that has failed runs again,
    /// with the same idempotency key unless it was [refused](crate::Failure::refused). So do those that a saga has
    /// [undone](crate::Saga::with_undo), with new keys. Failed children are resumed too.
    ///
    /// It fails as [`Error::Invalid`](crate::Error::Invalid) for a child, and with a question wherever the journal lacks a fact:
    /// whether an effect after the failure has undone something, or whether a signal is still valid.
    /// [`resume_with`](Self::resume_with) takes the answers that the question names. The run pauses for further choices if a
    /// child refuses in that way, or if an operation's input has changed: see [`Resume::repeat`].
    pub fn resume(&self) -> Command<Resumed> {
        self.resume_with(Resume::new())
    }

    /// Like [`resume`](Self::resume), with choices.
    pub fn resume_with(&self, choices: Resume) -> Command<Resumed> {
        let detailed =
            self.address().call(ResumeInDetail { choices: choices.clone(), is_from_parent: false });
        Command::named(detailed, Resumed::from_payload, self.address().call(choices))
    }

    /// Has a run that has ended repeat an operation and all later ones, as [`Resume::from`] describes.
    pub fn rewind(&self, operation: &str) -> Command<Resumed> {
        self.resume_with(Resume::new().from(operation))
    }

    /// Deletes the run with its input, journal and progress, and moments later its children. One that has not ended is
    /// [terminated](Self::terminate) first. The result is whether there was one. A new run can then use its key,
    /// also an [expired](crate::Error::Expired) one, and its steps have other idempotency keys.
    pub fn delete(&self) -> Command<bool> {
        self.control(Control::Delete).after_lookup(self.address().call(Describe))
    }

    /// Deletes the messages that were [set aside](Self::set_aside) for this key. The result is whether it had any.
    pub fn discard_set_aside(&self) -> Command<bool> {
        self.control(Control::DiscardSetAside)
    }

    /// Has a schedule start no runs until it is [resumed](Self::resume). The result is `false` if it was paused already.
    pub fn pause(&self) -> Command<bool> {
        self.control(Control::Pause)
    }

    /// Makes a schedule due now, even if it is paused. The result is `false` if its [`Overlap`] has skipped the run.
    pub fn run_now(&self) -> Command<bool> {
        self.control(Control::RunNow)
    }

    /// Changes what a schedule does while an earlier run has not ended. The result is whether it had another policy.
    pub fn set_overlap(&self, overlap: Overlap) -> Command<bool> {
        self.control(Control::SetOverlap(overlap))
    }

    fn control(&self, control: Control) -> Command<bool> {
        Command::of(self.address().call(control))
    }
}
