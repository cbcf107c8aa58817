//! Which runs of a schedule may work at the same time: those that are due, and those that an operator has resumed.
//!
//! A schedule knows its open runs until they have ended, even if it is cancelled or deleted first. It may be set again meanwhile.

use std::time::Duration;

use durable::DurableCx;
use genserver::{Cx, Outcome};

use super::schedules::REVIEW;
use super::{Phase, Server, TIMER, definition, typed};
use crate::format::error::Error;
use crate::format::features::Features;
use crate::format::links::Link;
use crate::format::summary::{Status, Summary};
use crate::format::timetable::{Overlap, PastRun, Timetable};
use crate::format::wire::{Control, Describe, RunEnded};

impl Server {
    /// A run is due. Returns false if it is skipped.
    pub(super) fn trigger(&mut self, due_ms: u64, cx: &mut Cx<Self>) -> bool {
        let timetable = self.extras.timetable.as_mut().expect("the caller has made it");
        if timetable.has_room() {
            return self.start_run(due_ms, cx);
        }
        let is_skipped = timetable.overlap == Overlap::Skip || timetable.waiting_ms.is_some();
        let replaces = timetable.overlap == Overlap::Replace;
        if is_skipped {
            timetable.remember(PastRun { due_ms, key: None, status: None });
        } else {
            timetable.waiting_ms = Some(due_ms);
            for key in timetable.open.iter().filter(|_| replaces) {
                cx.send(&definition(cx).run::<Server>(key), Control::Cancel);
            }
        }
        // A resumed run may have taken the place of the one that was cancelled.
        timetable.check_open_runs(replaces && is_skipped, cx);
        !is_skipped
    }

    /// Returns whether it had another policy.
    pub(super) async fn set_overlap(&mut self, overlap: Overlap, cx: &mut Cx<Self>) -> Result<bool, Error> {
        let before = std::mem::replace(&mut self.timetable(cx)?.overlap, overlap);
        self.start_waiting(cx).await;
        Ok(before != overlap)
    }

    /// A resumed run asks for its turn.
    pub(super) async fn line_up(&mut self, key: &str, ticket: u64, cx: &mut Cx<Self>) {
        let Some(timetable) = &mut self.extras.timetable else { return };
        if timetable.is_open(key) {
            return cx.send_unlimited(&definition(cx).run::<Server>(key), Link::Proceed { ticket });
        }
        timetable.note_status(key, Status::Waiting);
        let line = self.extras.line.get_or_insert_default();
        line.insert(key.to_owned(), ticket).await;
        // The schedule may be paused, or not be due for a long time.
        if !timetable.has_room() && line.range(..).take(1).await.iter().any(|(first, _)| first == key) {
            timetable.check_open_runs(false, cx);
        }
        self.start_waiting(cx).await;
    }

    /// A deleted schedule is stored again while this run works, because it may be set again meanwhile.
    pub(super) async fn line_up_after_deletion(&mut self, key: &str, ticket: u64, cx: &mut Cx<Self>) {
        self.extras.timetable = Some(Default::default());
        self.line_up(key, ticket, cx).await;
        self.watch_open_runs(cx);
    }

    pub(super) async fn run_ended(&mut self, RunEnded { key, status }: RunEnded, cx: &mut Cx<Self>) {
        let Some(timetable) = &mut self.extras.timetable else { return };
        timetable.open.retain(|open| *open != key);
        timetable.note_status(&key, status);
        if let Some(line) = &mut self.extras.line {
            line.remove(&key).await;
        }
        if !status.has_ended() {
            timetable.add_open(key);
        }
        self.start_waiting(cx).await;
    }

    /// If the run is still open, its end was lost. The latest time was then skipped for nothing, and gets its run.
    pub(super) async fn run_gone(&mut self, ended: RunEnded, cx: &mut Cx<Self>) {
        let timetable = self.extras.timetable.as_mut().filter(|timetable| timetable.is_open(&ended.key));
        let Some(timetable) = timetable else { return };
        let was_skipped = timetable.past.back().is_some_and(|latest| latest.key.is_none());
        if was_skipped && timetable.open.len() == 1 && timetable.waiting_ms.is_none() && !timetable.is_paused
        {
            timetable.waiting_ms = timetable.past.pop_back().map(|latest| latest.due_ms);
        }
        self.run_ended(ended, cx).await;
    }

    /// Starts as many runs as the policy allows, in the order in which they were due. So the resumed ones come first.
    async fn start_waiting(&mut self, cx: &mut Cx<Self>) {
        let Some(timetable) = self.extras.timetable.as_mut().filter(|timetable| timetable.has_room()) else {
            return;
        };
        if let Some(line) = &mut self.extras.line {
            let room = if timetable.overlap == Overlap::Allow { OPEN_MAX } else { 1 };
            for (key, ticket) in line.range(..).take(room).await {
                line.remove(&key).await;
                cx.send_unlimited(&definition(cx).run::<Server>(&key), Link::Proceed { ticket });
                timetable.add_open(key);
            }
        }
        self.extras.line.take_if(|line| line.is_empty());
        if timetable.has_room()
            && let Some(due_ms) = timetable.waiting_ms.take()
            && self.follow_declarations(cx).await
        {
            self.start_run(due_ms, cx);
        }
    }

    /// The key is deleted, or has expired. A schedule with open runs only becomes absent, and is removed after them.
    pub(super) fn remove_key(&mut self, cx: &mut Cx<Self>) -> Outcome {
        let has_open_runs =
            self.extras.timetable.as_ref().is_some_and(|timetable| !timetable.open.is_empty());
        if !has_open_runs || !Features::of(cx).links {
            return Outcome::Stop;
        }
        if !matches!(self.phase, Phase::Absent) {
            self.phase.transition(Phase::Absent);
        }
        self.journal.keep_last(0);
        self.unread_bytes = 0;
        self.checks.warning = None;
        self.extras.commands.clear();
        cx.cancel_reminder(TIMER);
        self.watch_open_runs(cx);
        Outcome::Continue
    }

    /// A deleted schedule is never due, so only this finds a run whose end was lost.
    pub(super) fn watch_open_runs(&self, cx: &mut Cx<Self>) {
        if let Some(timetable) = &self.extras.timetable {
            timetable.check_open_runs(false, cx);
            cx.remind(REVIEW, WATCH_PAUSE, Link::Review);
        }
    }

    /// Removes a deleted schedule whose last run has ended.
    pub(super) fn finish_removal(&mut self) -> Outcome {
        let is_absent = matches!(self.phase, Phase::Absent);
        let removed = self.extras.timetable.take_if(|timetable| is_absent && timetable.open.is_empty());
        // Early signals and warnings have their own expiry.
        if removed.is_some() && self.journal.is_empty() && self.checks.warning.is_none() {
            Outcome::Stop
        } else {
            Outcome::Continue
        }
    }

    pub(super) fn notify_schedule(&self, status: Status, cx: &mut Cx<Self>) {
        if let Some(schedule) = &self.extras.schedule {
            let key = cx.key().to_owned();
            cx.send_unlimited(&typed(schedule, cx), RunEnded { key, status });
        }
    }

    /// Fails if this run would have to wait for its turn after a resume, and the store's version does not let it.
    pub(super) async fn check_overlap(&mut self, cx: &mut Cx<Self>) -> Result<(), Error> {
        let Some(schedule) = self.extras.schedule.as_ref().filter(|_| !Features::of(cx).links) else {
            return Ok(());
        };
        let described = typed(schedule, cx).call(Describe);
        let timetable = match described.await.unwrap_or_else(|error| Err(error.into())) {
            Ok(summary) => summary.decode::<Summary>()?.timetable,
            Err(Error::NotFound) => None,
            Err(error) => return Err(Error::invalid(format_args!("its schedule cannot be read: {error}"))),
        };
        match timetable.unwrap_or_default().overlap {
            Overlap::Allow => Ok(()),
            _ => Err(Error::needs_version(4, "resumes of runs whose schedule allows no overlap")),
        }
    }
}

impl Timetable {
    /// Keeps only what prevents an overlap.
    pub(super) fn end(&mut self) {
        *self = Self { overlap: self.overlap, open: std::mem::take(&mut self.open), ..Self::default() };
    }

    fn has_room(&self) -> bool {
        self.overlap == Overlap::Allow || self.open.is_empty()
    }

    fn is_open(&self, key: &str) -> bool {
        self.open.iter().any(|open| open == key)
    }

    /// A forced recovery may have lost a run, or the message of its end.
    fn check_open_runs(&self, cancels: bool, cx: &mut Cx<Server>) {
        if !Features::of(cx).links {
            return;
        }
        for key in &self.open {
            let run = definition(cx).run::<Server>(key);
            if cx.has_room_for(&run) {
                let schedule = definition(cx).run(cx.key());
                cx.send_unlimited(&run, Link::CheckRun { schedule, cancels });
            }
        }
    }

    fn note_status(&mut self, key: &str, status: Status) {
        if let Some(past) = self.past.iter_mut().find(|past| past.key.as_deref() == Some(key)) {
            past.status = status.has_ended().then_some(status);
        }
    }

    pub(super) fn add_open(&mut self, key: String) {
        if self.open.len() >= OPEN_MAX {
            self.open.pop_front();
        }
        self.open.push_back(key);
    }

    pub(super) fn remember(&mut self, run: PastRun) {
        if self.past.len() >= PAST_MAX {
            self.past.pop_front();
        }
        self.past.push_back(run);
    }
}

const PAST_MAX: usize = 20;
/// Only [`Overlap::Allow`] leads to more than one.
const OPEN_MAX: usize = 64;
/// Until then, a lost run only costs the row of its deleted schedule.
const WATCH_PAUSE: Duration = Duration::from_secs(3_600);
