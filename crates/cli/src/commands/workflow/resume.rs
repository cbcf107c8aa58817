//! `workflow resume` and `workflow rewind`, for one run.

use anyhow::{Result, ensure};
use clap::Args;
use clusterluck::control::{self, ResumeChoices, RunResumed};

use super::Run;
use super::documents::Resumed;
use crate::client::Session;
use crate::commands::durable::ask;
use crate::output::Answer;
use crate::render::text::{count, printable};

/// What the operations after a failure have done.
#[derive(Debug, Clone, Args)]
pub(crate) struct Choices {
    /// A compensation has reversed an operation, which then runs again with a new idempotency key
    #[arg(long, value_name = "COMPENSATION=OPERATION", value_parser = undoing)]
    undoes: Vec<(String, String)>,
    /// This operation ran after the failure, and has reversed nothing; or the function has handled its failure. Also keeps a signal
    #[arg(long, value_name = "OPERATION")]
    keep: Vec<String>,
    /// Only the operations that --undoes names have reversed anything
    #[arg(long)]
    keep_all: bool,
    /// Run this operation again with a new idempotency key, even if its effect stands; or wait for this signal again
    #[arg(long, value_name = "OPERATION")]
    repeat: Vec<String>,
}

impl Choices {
    pub(super) fn of(&self, from: Option<String>, is_dry_run: bool) -> ResumeChoices {
        ResumeChoices {
            from,
            undone: self.undoes.clone(),
            kept: self.keep.clone(),
            keeps_all: self.keep_all,
            repeated: self.repeat.clone(),
            is_dry_run,
        }
    }
}

pub(super) async fn run(session: &Session, run: Run, choices: ResumeChoices) -> Result<Answer> {
    let command = command(session, run, choices);
    let resumed = outcome(&command, ask(session, command.clone()).await?)?;
    let text = printable(&resumed.says);
    Ok(Answer::new(resumed, text))
}

pub(crate) fn command(
    session: &Session,
    Run { kind, key }: Run,
    choices: ResumeChoices,
) -> control::ResumeRun {
    control::ResumeRun { kind, key, choices, wait_ms: session.timeout_ms() }
}

pub(crate) fn outcome(command: &control::ResumeRun, resumed: RunResumed) -> Result<Resumed> {
    let (run, dry_run) = (format!("`{}/{}`", command.kind, command.key), command.choices.is_dry_run);
    ensure!(resumed.is_changed, "nothing was resumed: {run} has not ended, and is not paused");
    let RunResumed { repeated, renewed, count: operations, .. } = resumed;
    let names = |names: &[String]| Vec::from_iter(names.iter().map(|name| format!("`{name}`"))).join(", ");
    let more = operations.saturating_sub(repeated.len() as u64);
    let part =
        |title: &str, list: &[String]| (!list.is_empty()).then(|| format!("; {title}: {}", names(list)));
    let says = [
        Some(format!("{} {run}", if dry_run { "would resume" } else { "resumed" })),
        part("to run again", &repeated),
        (more > 0).then(|| format!(" and {} more", count(more))),
        part("with new idempotency keys", &renewed),
        part("signals kept", &resumed.kept_signals),
        part("signals awaited again", &resumed.awaited_signals),
        part("deadlines that have passed or are about to", &resumed.passed_deadlines),
        part("runs to delete and start again", &resumed.replaced_runs),
        part("to run again in children", &resumed.repeated_in_children),
        resumed.questions.first().map(|question| format!("; expect a pause: {question}")),
    ];
    Ok(Resumed {
        changed: !dry_run,
        says: says.into_iter().flatten().collect(),
        repeated,
        renewed,
        operations,
        kept_signals: resumed.kept_signals,
        awaited_signals: resumed.awaited_signals,
        passed_deadlines: resumed.passed_deadlines,
        replaced_runs: resumed.replaced_runs,
        repeated_in_children: resumed.repeated_in_children,
        questions: resumed.questions,
    })
}

pub(crate) fn undoing(typed: &str) -> Result<(String, String), String> {
    let names = typed.split_once('=').filter(|(by, operation)| !by.is_empty() && !operation.is_empty());
    let (by, operation) = names.ok_or("expected two names, as in refund=charge")?;
    Ok((by.to_owned(), operation.to_owned()))
}
