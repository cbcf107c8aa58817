//! How a run goes on after its end, and how its failed children follow.

use std::collections::BTreeMap;

use durable::DurableCx;
use genserver::Cx;

use super::{
    Checks, PAUSED_REMINDER, Phase, Server, TIMER, Until, definition, notify_parent, now_ms, own_key, typed,
};
use crate::format::error::Error;
use crate::format::failure::Failure;
use crate::format::features::Features;
use crate::format::journal::Entry;
use crate::format::mark::Note;
use crate::format::payload::Payload;
use crate::format::rewind::{Resume, Resumed, Rewind};
use crate::format::summary::Status;
use crate::format::wire::{ChildEnded, ChildRefused, Parent};
use crate::replay::{Replay, Setup};
use crate::resume;

impl Server {
    pub(super) async fn resume(&mut self, choices: &Resume, cx: &mut Cx<Self>) -> Result<Resumed, Error> {
        let is_changed = match (&self.phase, &self.parent) {
            (Phase::Absent, _) => return Err(Error::NotFound),
            (Phase::Ended { .. }, None) => return self.resume_ended(choices, cx).await,
            (Phase::Ended { .. }, Some(_)) => {
                return Err(Error::invalid(
                    "its parent has its outcome: resume the parent, which resumes its failed children",
                ));
            }
            _ if choices.from.is_some() => {
                return Err(Error::invalid("only a run that has ended can be rewound: cancel it first"));
            }
            (Phase::Scheduled(_), _) if choices.is_dry_run => self.timetable(cx)?.is_paused,
            (Phase::Scheduled(_), _) => self.set_paused(false, cx)?,
            (Phase::Paused { .. }, _) if self.checks.awaits_choices && choices.has_choices() => {
                return self.resume_paused(choices, cx).await;
            }
            (Phase::Paused { .. }, _) => choices.is_dry_run || self.retry(cx).await,
            (Phase::Active | Phase::Waiting(_), _) => false,
        };
        Ok(Resumed::without_repetitions(is_changed))
    }

    /// Whether it was terminated, and a child has not reported its own end. A resumed function would take that for a new failure.
    pub(super) fn awaits_children(&self) -> bool {
        matches!(self.phase, Phase::Ended { .. })
            && self.policy().children_end_first
            && self.pending.values().any(|pending| pending.child.is_some())
    }

    pub(super) async fn release_held_resume(&mut self, cx: &mut Cx<Self>) {
        if !self.awaits_children()
            && let Some((choices, reply)) = self.held_resume.take().map(|held| *held)
            && !reply.is_cancelled()
        {
            reply.send(self.resume(&choices, cx).await);
        }
    }

    /// A rejection changes nothing.
    async fn resume_ended(&mut self, choices: &Resume, cx: &mut Cx<Self>) -> Result<Resumed, Error> {
        if !Features::of(cx).resumes {
            return Err(Error::needs_version(3, "resumes"));
        } else if self.journal.is_empty() || self.extras.is_deleting {
            return Err(refusal("it was a schedule, or is being deleted"));
        } else if self.awaits_children() {
            return Err(refusal("its children have not ended yet, so try again in a moment"));
        }
        let (rewind, resumed) = self.plan(choices).await?;
        if choices.is_dry_run {
            return Ok(resumed);
        }
        let text = match (&choices.from, &self.phase) {
            (Some(operation), _) => format!("rewound to `{operation}`"),
            (None, Phase::Ended { outcome: Err(failure), .. }) => format!("after: {failure}"),
            (None, _) => unreachable!("only a failure is resumed"),
        };
        self.note_resume(rewind, &text, cx);
        cx.cancel_reminder(TIMER);
        self.notify_schedule(Status::Running, cx);
        if let Some(input) = self.first_input().await {
            self.ask_for_admission(&input, cx);
        }
        self.replay(cx).await;
        Ok(resumed)
    }

    /// Its last resume has led to the pause.
    async fn resume_paused(&mut self, choices: &Resume, cx: &mut Cx<Self>) -> Result<Resumed, Error> {
        let (rewind, resumed) = self.plan(choices).await?;
        if !choices.is_dry_run {
            self.note_resume(rewind, "with further choices", cx);
            cx.cancel_reminder(PAUSED_REMINDER);
            self.replay(cx).await;
        }
        Ok(resumed)
    }

    async fn plan(&mut self, choices: &Resume) -> Result<(Rewind, Resumed), Error> {
        let journal = Replay::of(self.entries().await, Setup::default(), None);
        let end =
            if let Phase::Ended { at_ms, outcome } = &self.phase { Some((outcome, *at_ms)) } else { None };
        resume::plan(journal.history(), end, choices).map_err(|reason| refusal(&reason))
    }

    fn note_resume(&mut self, rewind: Rewind, text: &str, cx: &mut Cx<Self>) {
        let result = Payload::of(text).map_err(Failure::from);
        let mut note =
            Entry::note(Note::Resumed, "resumed".to_owned(), result, &definition(cx).build, now_ms(cx));
        note.mark.rewind = Some(Box::new(rewind));
        if self.extras.resumed.len() >= RESUMES_SHOWN {
            self.extras.resumed.remove(0);
        }
        self.extras.resumed.push(self.journal.push(note));
        self.checks = Checks { mode: self.checks.mode, ..Checks::default() };
        self.losses = 0;
        self.phase.transition(Phase::Waiting(BTreeMap::new()));
        definition(cx).statistics.series("resume").end(None, None);
    }

    /// Its parent was resumed, and waits for it again.
    pub(super) async fn resume_child(&mut self, choices: &Resume, parent: &Parent, cx: &mut Cx<Self>) {
        let reason = match &self.phase {
            // A new run would repeat its effects.
            Phase::Absent => "it no longer exists".to_owned(),
            Phase::Ended { outcome: outcome @ Ok(_), .. } => return notify_parent(parent, outcome, cx),
            Phase::Ended { .. } => match self.resume_ended(choices, cx).await {
                Ok(_) => return,
                Err(error) => error.to_string(),
            },
            _ => return,
        };
        let child = own_key(cx);
        cx.send_unlimited(&typed(&parent.run, cx), ChildRefused { name: parent.name.clone(), child, reason });
    }

    /// If the function got this as a failure, it would undo what the resume has just repeated.
    pub(super) async fn child_refused(
        &mut self,
        ChildRefused { name, child, reason }: ChildRefused,
        cx: &mut Cx<Self>,
    ) {
        let awaited = self.pending.get(&name).filter(|pending| pending.child.as_ref() == Some(&child));
        let Some(pending) = awaited else { return };
        if pending.is_cancelling() || matches!(self.phase, Phase::Ended { .. }) {
            return self
                .child_ended(ChildEnded { name, child, outcome: Err(Failure::new(reason)) }, cx)
                .await;
        }
        let id = pending.id(&name);
        self.change(cx, |mut turn| turn.close(&id, false));
        if !matches!(self.phase, Phase::Paused { .. }) {
            self.checks.awaits_choices = true;
            let reason = format!(
                "the child `{name}` was not resumed: {reason}; resume this run with the choices for it, or with `repeat {name}` for a new child"
            );
            self.pause(&reason, Until::OtherThan(definition(cx).process), cx);
        }
    }
}

fn refusal(reason: &str) -> Error {
    Error::invalid(format_args!("the run cannot be resumed: {reason}"))
}

const RESUMES_SHOWN: usize = 16;
