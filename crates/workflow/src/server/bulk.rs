//! One run's part of a bulk command.

use durable::DurableCx;
use genserver::{Cx, HandleCall, Outcome, ReplyTo};

use super::{Phase, Server};
use crate::format::command::{Applied, Apply};
use crate::format::error::Error;
use crate::format::features::Features;
use crate::format::filter::{Action, Filter};
use crate::format::wire::{Control, IfMatching};

impl HandleCall<Apply> for Server {
    async fn call(
        &mut self,
        Apply { filter, action, command, .. }: Apply,
        reply: ReplyTo<Result<Applied, Error>>,
        cx: &mut Cx<Self>,
    ) -> Outcome {
        // A turn that changes the run uses it regardless.
        cx.keep_idempotency_key_unused();
        if self.extras.commands.contains(&command) {
            return reply.send(Ok(Applied::AlreadyChanged));
        }
        if !self.matches(&filter, &action) {
            return reply.send(Ok(Applied::Unchanged));
        }
        let (changed, outcome) = self.apply(&action, cx).await;
        if changed == Ok(true) && !action.is_dry_run() && Features::of(cx).command_ids {
            if self.extras.commands.len() >= COMMANDS_MAX {
                self.extras.commands.remove(0);
            }
            self.extras.commands.push(command);
        }
        let applied =
            changed.map(|is_changed| if is_changed { Applied::Changed } else { Applied::Unchanged });
        let _goes_on = reply.send(applied);
        outcome
    }
}

impl HandleCall<IfMatching> for Server {
    async fn call(
        &mut self,
        IfMatching { filter, action }: IfMatching,
        reply: ReplyTo<Result<Option<bool>, Error>>,
        cx: &mut Cx<Self>,
    ) -> Outcome {
        if !self.matches(&filter, &action) {
            return reply.send(Ok(None));
        }
        // Release 0.1.4 sends no id, and with such a filter it finds a run again under its new status.
        if action.repeats_effects() && filter.spans_statuses() && !self.extras.resumed.is_empty() {
            return reply.send(Err(Error::invalid(
                "it was resumed or rewound before, perhaps by this command: if you do mean this run, add a status to the filter",
            )));
        }
        let (changed, outcome) = self.apply(&action, cx).await;
        let _goes_on = reply.send(changed.map(Some));
        outcome
    }
}

impl Server {
    fn matches(&self, filter: &Filter, action: &Action) -> bool {
        let label = self.label.as_ref().map(|(label, _)| label.as_str());
        let resumes_schedule = matches!((action, &self.phase), (Action::Resume(_), Phase::Scheduled(_)));
        filter.admits(self.status(), label, self.started_ms)
            && (!resumes_schedule || filter.names_schedules())
            && !self.extras.is_deleting
    }

    /// Returns whether it has changed the run, and whether the key is deleted.
    async fn apply(&mut self, action: &Action, cx: &mut Cx<Self>) -> (Result<bool, Error>, Outcome) {
        let control = match action {
            Action::Resume(choices) => {
                let resumed = self.resume(choices, cx).await;
                return (resumed.map(|resumed| resumed.is_changed), Outcome::Continue);
            }
            Action::Cancel => Control::Cancel,
            Action::Terminate => Control::Terminate,
            Action::Retry => Control::Retry,
            Action::Delete => Control::Delete,
        };
        self.handle_control(control, cx).await
    }
}

/// Their receipts also keep all commands of the last day.
const COMMANDS_MAX: usize = 32;
