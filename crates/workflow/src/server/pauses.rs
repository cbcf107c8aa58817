//! A pause that needs an operator ends when its cause is gone, or by an acceptance. A termination and a resume do not end it.

use std::collections::BTreeMap;

use genserver::Cx;

use super::{Phase, Server, definition, now_ms};
use crate::format::concern::Concern;
use crate::format::failure::Failure;
use crate::format::features::Features;
use crate::format::journal::{Entry, Id};
use crate::format::mark::Note;
use crate::format::payload::Payload;
use crate::format::pending::Pending;
use crate::format::rewind::Resume;

impl Server {
    /// Returns false unless the run is paused for something that can be accepted.
    pub(super) async fn accept(&mut self, cx: &mut Cx<Self>) -> bool {
        if let Some(call) = self.lost_call() {
            self.change(cx, |mut turn| turn.close(&call, false));
            return self.retry(cx).await;
        }
        let Some(reason) = self.acceptable_reason() else { return false };
        let result = Payload::of(reason).map_err(Failure::from);
        let mut note =
            Entry::note(Note::Accepted, "accepted".to_owned(), result, &definition(cx).build, now_ms(cx));
        note.mark.concern = self.checks.concern.take();
        let concern = note.mark.concern.as_ref();
        let is_of_path = note.accepts_path();
        self.checks.is_acceptable = false;
        if is_of_path || matches!(concern, Some(Concern::Targets(_))) {
            self.checks.diverged = None;
        }
        if is_of_path {
            self.checks.waits.clear();
        }
        for (name, pending) in self.pending.iter_mut().chain(&mut self.checks.waits) {
            pending.mark.is_accepted |=
                is_of_path || concern.is_some_and(|concern| concern.covers_target(name, pending.nth));
        }
        self.change(cx, |mut turn| turn.append(note));
        self.retry(cx).await
    }

    fn acceptable_reason(&self) -> Option<&str> {
        match &self.phase {
            Phase::Paused { reason, .. } if self.is_acceptable() => Some(reason),
            _ => None,
        }
    }

    /// Ends the run, and keeps all that a replay is compared with. So a resumed run pauses wherever this one would have.
    pub(super) fn terminate(&mut self, cx: &mut Cx<Self>) {
        let warning =
            self.acceptable_reason().map(|reason| format!("it was paused when it was terminated: {reason}"));
        let mut abandoned = self.open_operations();
        self.terminate_children(cx);
        self.end(Err(Failure::terminated()), cx);
        if Features::of(cx).concerns {
            // A child stays pending until it has its entry, and a turn has no room for a thousand copies.
            abandoned.retain(|name, _| self.pending.get(name).is_none_or(|pending| pending.child.is_none()));
            self.checks.waits = abandoned;
        }
        if let Some(warning) = warning {
            self.warn(&warning, cx);
        }
    }

    /// The operations that have begun and have no entry, without their timers and attempts.
    fn open_operations(&self) -> BTreeMap<String, Pending> {
        let mut open = self.checks.waits.clone();
        if let Phase::Waiting(signals) = &self.phase {
            open.extend(signals.clone());
        }
        let mut add = |id: &Id, is_inserted| {
            let mut pending = Pending::new(id);
            pending.is_inserted = is_inserted;
            open.insert(id.name.clone(), pending);
        };
        if let Some(running) = &self.running {
            let replay = &running.execution.lock().replay;
            for id in replay.running() {
                add(id, replay.is_inserted(id));
            }
        }
        for (name, pending) in self.pending.iter() {
            add(&pending.id(name), pending.is_inserted);
        }
        open
    }

    /// Fails if the run was terminated during a pause that a resume might hide.
    pub(super) fn check_pause_is_kept(
        &self,
        choices: &Resume,
        cx: &mut Cx<Self>,
    ) -> Result<(), &'static str> {
        if !self.checks.is_acceptable || self.checks.concern.is_some() {
            Ok(())
        } else if !Features::of(cx).concerns {
            // A leader of release 0.1.4 would take the resume for an acceptance.
            Err("it was paused when it was terminated, so that needs version 4 of the store")
        } else if choices.keeps_all {
            Ok(())
        } else {
            Err(
                "it was paused when it was terminated, and has not recorded its unfinished operations, which may have had effects: check those, and give `keep-all`",
            )
        }
    }

    /// The run is resumed. Its replay finds the cause of a pause again, unless that is gone.
    pub(super) fn clear_findings(&mut self) {
        self.checks.is_acceptable = false;
        self.checks.concern = None;
        self.checks.awaits_choices = false;
        self.checks.warning = None;
    }
}
