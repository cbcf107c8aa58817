//! Receives the messages between a run and its starter, and finds the ends that a forced recovery has lost.

use durable::DurableCx;
use genserver::{Cx, HandleCast, Outcome};

use super::schedules::is_scheduled_run;
use super::{Phase, Server, definition, own_key, run_at, typed};
use crate::format::failure::Failure;
use crate::format::features::Features;
use crate::format::links::Link;
use crate::format::summary::Status;
use crate::format::wire::{ChildEnded, Parent, RunAddr, RunEnded};

impl HandleCast<Link> for Server {
    async fn cast(&mut self, link: Link, cx: &mut Cx<Self>) -> Outcome {
        match link {
            Link::Yielded { child } => self.child_yielded(&child, cx),
            Link::Request { run, ticket } => match run.key() {
                Some(key) if self.extras.timetable.is_some() => self.line_up(key.name(), ticket, cx).await,
                Some(key) if self.has_child(key.as_str()) => self.admit_child(key.as_str(), ticket, cx).await,
                Some(key) if matches!(self.phase, Phase::Absent) && is_scheduled_run(&run, cx) => {
                    self.line_up_after_deletion(key.name(), ticket, cx).await;
                }
                // Its starter is gone, and has no rule for it any more.
                _ => cx.send_unlimited(&typed(&run, cx), Link::Proceed { ticket }),
            },
            Link::Proceed { ticket } => self.proceed(ticket, cx).await,
            Link::CheckRun { schedule, cancels } => self.answer_schedule(&schedule, cancels, cx).await,
            Link::RunGone(ended) => {
                self.run_gone(ended, cx).await;
                return self.finish_removal();
            }
            Link::CheckChild { parent, resume } => self.answer_parent(parent, resume, cx),
            Link::ChildGone { ended, resume } => {
                if resume == self.extras.resumed.last().copied() {
                    self.child_ended(ended, cx).await;
                }
            }
            Link::RequestAgain => self.ask_starter(cx),
            Link::Review if matches!(self.phase, Phase::Absent) => self.watch_open_runs(cx),
            Link::Review => _ = self.follow_declarations(cx).await,
        }
        Outcome::Continue
    }
}

impl Server {
    /// Asks the children that it waits for whether they have ended.
    pub(super) fn check_children(&self, cx: &mut Cx<Self>) {
        if !Features::of(cx).links {
            return;
        }
        let resume = self.extras.resumed.last().copied();
        for (name, pending) in self.pending.iter() {
            if let Some(child) = pending.child.as_ref().and_then(|child| run_at(child, cx)) {
                let parent = Parent { run: definition(cx).run(cx.key()), name: name.clone() };
                cx.send_unlimited(&child, Link::CheckChild { parent, resume });
            }
        }
    }

    fn answer_parent(&self, Parent { run, name }: Parent, resume: Option<u64>, cx: &mut Cx<Self>) {
        let outcome = match &self.phase {
            Phase::Ended { outcome, .. } => outcome.clone(),
            Phase::Absent => Err(Failure::new("it no longer exists, and may have taken effect")),
            _ => return,
        };
        let ended = ChildEnded { name, child: own_key(cx), outcome };
        cx.send_unlimited(&typed(&run, cx), Link::ChildGone { ended, resume });
    }

    async fn answer_schedule(&mut self, schedule: &RunAddr, cancels: bool, cx: &mut Cx<Self>) {
        // A run that is gone counts as deleted.
        let status = self.status().unwrap_or(Status::Terminated);
        if status.has_ended() {
            let ended = RunEnded { key: cx.key().to_owned(), status };
            cx.send_unlimited(&typed(schedule, cx), Link::RunGone(ended));
        } else if cancels && !self.is_cancelled {
            self.cancel(cx).await;
        }
    }
}
