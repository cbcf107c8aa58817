//! How a run goes on after its end, and how its failed children follow.

use std::collections::BTreeMap;

use durable::DurableCx;
use genserver::{Cx, Outcome, ReplyTo};

use super::plans::{child_question, refusal};
use super::{
    PAUSED_REMINDER, Phase, Server, TIMER, Until, definition, notify_parent, now_ms, own_key, typed,
};
use crate::format::error::Error;
use crate::format::failure::Failure;
use crate::format::features::Features;
use crate::format::journal::Entry;
use crate::format::mark::Note;
use crate::format::payload::Payload;
use crate::format::rewind::{Resume, Resumed, Rewind};
use crate::format::wire::{ChildEnded, ChildRefused, Parent};

pub(super) type HeldResume = (Resume, ResumeReply);

pub(super) enum ResumeReply {
    Plain(ReplyTo<Result<Resumed, Error>>),
    Detailed(ReplyTo<Result<Payload, Error>>),
}

impl Server {
    /// The caller waits until the children of a terminated run have ended.
    pub(super) async fn resume_or_hold(
        &mut self,
        choices: Resume,
        reply: ResumeReply,
        cx: &mut Cx<Self>,
    ) -> Outcome {
        if self.awaits_children() {
            self.check_children(cx);
            if let Some(earlier) = self.held_resume.replace(Box::new((choices, reply))) {
                earlier.1.send(Err(Error::invalid("a later resume has taken its place")));
            }
            return Outcome::Continue;
        }
        let resumed = self.resume(&choices, cx).await;
        if resumed.is_err() {
            cx.keep_idempotency_key_unused();
        }
        reply.send(resumed)
    }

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
            (Phase::Paused { .. }, _) => choices.is_dry_run || self.retry_despite_holds(cx).await,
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
        self.check_pause_is_kept(choices, cx).map_err(refusal)?;
        self.check_overlap(cx).await?;
        let (rewind, resumed) = self.plan(choices, cx).await?;
        if choices.is_dry_run {
            return Ok(resumed);
        }
        let text = match (&choices.from, &self.phase) {
            (Some(operation), _) => format!("rewound to `{operation}`"),
            (None, Phase::Ended { outcome: Err(failure), .. }) => format!("after: {failure}"),
            (None, _) => unreachable!("only a failure is resumed"),
        };
        self.note_resume(rewind, &text, cx).await;
        cx.cancel_reminder(TIMER);
        self.ask_for_readmission(cx).await;
        self.replay(cx).await;
        Ok(resumed)
    }

    /// Its last resume has led to the pause.
    async fn resume_paused(&mut self, choices: &Resume, cx: &mut Cx<Self>) -> Result<Resumed, Error> {
        let (rewind, resumed) = self.plan(choices, cx).await?;
        if !choices.is_dry_run {
            self.note_resume(rewind, "with further choices", cx).await;
            cx.cancel_reminder(PAUSED_REMINDER);
            self.replay(cx).await;
        }
        Ok(resumed)
    }

    async fn note_resume(&mut self, rewind: Rewind, text: &str, cx: &mut Cx<Self>) {
        self.discard_progress(&rewind, cx).await;
        let result = Payload::of(text).map_err(Failure::from);
        let mut note =
            Entry::note(Note::Resumed, "resumed".to_owned(), result, &definition(cx).build, now_ms(cx));
        note.mark.rewind = Some(Box::new(rewind));
        if self.extras.resumed.len() >= RESUMES_SHOWN {
            self.extras.resumed.remove(0);
        }
        self.extras.resumed.push(self.journal.push(note));
        self.clear_findings();
        self.checks.ending = None;
        self.losses = 0;
        self.phase.transition(Phase::Waiting(BTreeMap::new()));
        definition(cx).statistics.series("resume").start().end(None);
    }

    /// Its parent was resumed, and waits for it again.
    pub(super) async fn resume_child(&mut self, choices: &Resume, parent: &Parent, cx: &mut Cx<Self>) {
        if let Phase::Ended { outcome: outcome @ Ok(_), .. } = &self.phase {
            return notify_parent(parent, outcome, cx);
        }
        let reason = match self.resume_as_child(choices, cx).await {
            Ok(_) => return,
            Err(Error::Invalid { reason }) => reason,
            Err(error) => error.to_string(),
        };
        let child = own_key(cx);
        cx.send_unlimited(&typed(&parent.run, cx), ChildRefused { name: parent.name.clone(), child, reason });
    }

    pub(super) async fn resume_as_child(
        &mut self,
        choices: &Resume,
        cx: &mut Cx<Self>,
    ) -> Result<Resumed, Error> {
        match &self.phase {
            // A new run would repeat its effects.
            Phase::Absent => Err(Error::invalid("it no longer exists")),
            Phase::Ended { outcome: Err(_), .. } => self.resume_ended(choices, cx).await,
            _ => Ok(Resumed::without_repetitions(false)),
        }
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
            let reason = child_question(&name, id.nth, &reason);
            self.pause(&reason, Until::OtherThan(definition(cx).process), cx);
        }
    }
}

impl ResumeReply {
    fn is_cancelled(&self) -> bool {
        match self {
            Self::Plain(reply) => reply.is_cancelled(),
            Self::Detailed(reply) => reply.is_cancelled(),
        }
    }

    fn send(self, resumed: Result<Resumed, Error>) -> Outcome {
        match self {
            Self::Plain(reply) => reply.send(resumed),
            Self::Detailed(reply) => reply.send(resumed.and_then(|resumed| resumed.to_payload())),
        }
    }
}

const RESUMES_SHOWN: usize = 16;
