//! A key that is a schedule: when it starts a run, and what it remembers of its runs.

use std::sync::Arc;
use std::time::Duration;

use durable::{DurableCx, Schedule};
use genserver::Cx;
use netkernel::host;

use super::{Phase, Server, TIMER, definition, now_ms, own_key, typed};
use crate::execution::definition::Definition;
use crate::format::error::Error;
use crate::format::failure::shortened;
use crate::format::features::Features;
use crate::format::journal::{derived, since_1970_ms, time};
use crate::format::payload::Payload;
use crate::format::summary::Status;
use crate::format::timetable::{Overlap, PastRun, Timetable};
use crate::format::wire::{Alarm, Control, Launch, Origin, RunEnded, Start};

/// Stores the schedules that a kind declares, however long the store takes to accept them.
pub(super) async fn declare_schedules(definition: Arc<Definition>) {
    for (key, (schedule, input, overlap)) in &definition.schedules {
        let (run, mut pause) = (definition.run::<Server>(key), RETRY_PAUSE_MIN);
        loop {
            match run.call(Control::Declare(schedule.clone(), input.clone(), *overlap)).await {
                Ok(Ok(_)) => break,
                Ok(Err(Error::InputDiffers)) => {
                    tracing::error!(
                        kind = definition.name,
                        key,
                        "a schedule is not declared, because a run has its key"
                    );
                    break;
                }
                failed if pause == RETRY_PAUSE_MAX => {
                    let error =
                        failed.unwrap_or_else(|error| Err(error.into())).err().map(|error| error.to_string());
                    tracing::warn!(
                        kind = definition.name,
                        key,
                        error,
                        "a schedule is not declared yet, and is retried"
                    );
                }
                _ => {}
            }
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(RETRY_PAUSE_MAX);
        }
    }
}

impl Server {
    /// Returns whether the schedule is new. `declared` has the policy of a declaration.
    pub(super) fn schedule(
        &mut self,
        (schedule, input): (Schedule, Payload),
        declared: Option<Overlap>,
        cx: &mut Cx<Self>,
    ) -> Result<bool, Error> {
        super::requests::check_input(&input, cx)?;
        if declared.is_some() && !Features::of(cx).timetables {
            return Err(Error::needs_version(3, "declared schedules"));
        }
        if matches!(self.phase, Phase::Absent) && !self.journal.is_empty() {
            self.lose_early_signals(self.journal.len(), "the key has become a schedule", cx);
        }
        // A run has an input in its journal. A schedule that has ended may begin again.
        if !self.journal.is_empty() {
            return Err(Error::InputDiffers);
        }
        let is_new = !matches!(self.phase.transition(Phase::Scheduled(input)), Phase::Scheduled(_));
        if is_new {
            self.started_ms = now_ms(cx);
            self.nonce = [host::random(), host::random()];
        }
        cx.remind_on(TIMER, &schedule, Alarm::Tick);
        let Ok(timetable) = self.timetable(cx) else { return Ok(is_new) };
        if timetable.schedule.as_ref() != Some(&schedule) {
            timetable.next_ms = schedule.next_run(cx.now(), cx.now()).map(since_1970_ms);
            timetable.schedule = Some(schedule);
        }
        timetable.is_declared = declared.is_some();
        if std::mem::replace(&mut timetable.declared_overlap, declared) != declared {
            timetable.overlap = declared.unwrap_or(timetable.overlap);
        }
        Ok(is_new)
    }

    /// Fails unless the key is a schedule.
    pub(super) fn timetable(&mut self, cx: &mut Cx<Self>) -> Result<&mut Timetable, Error> {
        match self.phase {
            Phase::Scheduled(_) if Features::of(cx).timetables => {
                Ok(self.extras.timetable.get_or_insert_default())
            }
            Phase::Scheduled(_) => Err(Error::needs_version(3, "such changes of a schedule")),
            _ => Err(Error::invalid("it is a run, and no schedule")),
        }
    }

    /// Returns whether that has changed it.
    pub(super) fn set_paused(&mut self, is_paused: bool, cx: &mut Cx<Self>) -> Result<bool, Error> {
        let timetable = self.timetable(cx)?;
        timetable.waiting_ms.take_if(|_| is_paused);
        Ok(std::mem::replace(&mut timetable.is_paused, is_paused) != is_paused)
    }

    /// Its reminder is due.
    pub(super) fn tick(&mut self, cx: &mut Cx<Self>) {
        let due_ms = cx.due().map_or_else(|| now_ms(cx), since_1970_ms);
        let is_in_build = definition(cx).schedules.contains_key(cx.key());
        let Ok(timetable) = self.timetable(cx) else {
            self.start_run(due_ms, cx);
            return;
        };
        let next = timetable.schedule.as_ref().and_then(|schedule| schedule.next_run(time(due_ms), cx.now()));
        timetable.next_ms = next.map(since_1970_ms);
        if timetable.is_declared && !is_in_build {
            self.warn("it has started no run, because this build does not declare it: delete it", cx);
        } else if !timetable.is_paused {
            self.trigger(due_ms, cx);
        }
    }

    /// Follows the policy for overlap. Returns false if the run is skipped.
    pub(super) fn trigger(&mut self, due_ms: u64, cx: &mut Cx<Self>) -> bool {
        let timetable = self.extras.timetable.as_mut().expect("the caller has made it");
        if timetable.overlap == Overlap::Allow || timetable.open.is_empty() {
            return self.start_run(due_ms, cx);
        }
        if timetable.overlap == Overlap::Skip || timetable.waiting_ms.is_some() {
            timetable.remember(PastRun { due_ms, key: None, status: None });
            return false;
        }
        timetable.waiting_ms = Some(due_ms);
        for key in timetable.open.iter().filter(|_| timetable.overlap == Overlap::Replace) {
            cx.send(&definition(cx).run::<Server>(key), Control::Cancel);
        }
        true
    }

    /// The run's nonce follows from when it was due, so that a restored schedule repeats it with the same idempotency keys.
    /// Returns false if it has started one in this millisecond already.
    fn start_run(&mut self, due_ms: u64, cx: &mut Cx<Self>) -> bool {
        let Phase::Scheduled(input) = &self.phase else { return false };
        let time = i64::try_from(now_ms(cx)).ok().and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
        let key = format!("{}/{:.3}", shortened(cx.key(), 230), time.unwrap_or_default());
        if let Some(timetable) = &mut self.extras.timetable {
            if timetable.past.iter().any(|past| past.key.as_ref() == Some(&key)) {
                return false;
            }
            timetable.add_open(key.clone());
            timetable.remember(PastRun { due_ms, key: Some(key.clone()), status: None });
        }
        let nonce = derived([self.started_ms, self.nonce[0]], &own_key(cx), due_ms);
        let origin = Origin { schedule: Some(definition(cx).run(cx.key())), ..Origin::default() };
        let (run, start) = (definition(cx).run::<Server>(&key), Start::new(input.clone(), None));
        // No function is lost if this turn is rolled back, and its reminder is tried again.
        match Features::of(cx).launch {
            true => cx.send(&run, Launch { start, nonce, origin }),
            false => cx.send(&run, start),
        }
        true
    }

    pub(super) fn notify_schedule(&self, status: Status, cx: &mut Cx<Self>) {
        if let Some(schedule) = &self.extras.schedule {
            let key = cx.key().to_owned();
            cx.send_unlimited(&typed(schedule, cx), RunEnded { key, status });
        }
    }

    pub(super) fn run_ended(&mut self, RunEnded { key, status }: RunEnded, cx: &mut Cx<Self>) {
        let Some(timetable) = &mut self.extras.timetable else { return };
        timetable.open.retain(|open| *open != key);
        if let Some(past) = timetable.past.iter_mut().find(|past| past.key.as_ref() == Some(&key)) {
            past.status = status.has_ended().then_some(status);
        }
        if !status.has_ended() {
            timetable.add_open(key);
        }
        if let Some(due_ms) = timetable.waiting_ms.take_if(|_| timetable.open.is_empty()) {
            self.start_run(due_ms, cx);
        }
    }
}

impl Timetable {
    fn add_open(&mut self, key: String) {
        if self.open.len() >= OPEN_MAX {
            self.open.pop_front();
        }
        self.open.push_back(key);
    }

    fn remember(&mut self, run: PastRun) {
        if self.past.len() >= PAST_MAX {
            self.past.pop_front();
        }
        self.past.push_back(run);
    }
}

const PAST_MAX: usize = 20;
/// Only [`Overlap::Allow`] and resumes lead to more than one.
const OPEN_MAX: usize = 64;
const RETRY_PAUSE_MIN: Duration = Duration::from_millis(250);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(60);
