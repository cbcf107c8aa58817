//! `workflow`: lists, draws and changes the runs of workflows.

mod bulk;
pub(crate) mod documents;
mod follow;
mod list;
pub(crate) mod queues;
pub(crate) mod replies;
pub(crate) mod resume;
mod tasks;
mod timeline;

use anyhow::{Context, Result, anyhow, ensure};
use clap::{Args, Subcommand, value_parser};
use clusterluck::control::{self, PAGE_ITEMS_MAX, RUNS_MAX, RunChange, RunFilter};
use clusterluck::workflow::{Overlap, Status};

use self::bulk::{Change, Discard, Filter, Retry, Target};
use self::documents::{Changed, Retried, Runs, Shown};
use self::queues::Queue;
use self::resume::Choices;
use self::tasks::Tasks;
use super::call::{check, input, is_err};
use super::durable::documents::Json;
use super::durable::{ask, exact};
use crate::args::Options;
use crate::client::Session;
use crate::output::{Answer, Format, Progress};
use crate::render::json::pretty;
use crate::render::ring::terminal_columns;
use crate::render::text::{counted, printable};
use crate::values::unmarked;

#[derive(Debug, Subcommand)]
pub(crate) enum Workflow {
    /// List runs. Without a filter, the most urgent come first
    List {
        /// Only this kind of workflows
        kind: Option<String>,
        #[command(flatten)]
        filter: Filter,
        /// The most runs to list
        #[arg(short = 'n', long, default_value_t = 50, value_parser = value_parser!(u32).range(1..=i64::from(RUNS_MAX)))]
        max: u32,
        /// Continue at the cursor that the previous page has printed
        #[arg(long, value_name = "CURSOR")]
        after: Option<String>,
    },
    /// Count the runs of a kind
    Count {
        /// The kind of workflows
        kind: String,
        #[command(flatten)]
        filter: Filter,
    },
    /// Draw a run's operations, with their times, attempts and last errors
    Show {
        #[command(flatten)]
        run: Run,
        /// Also show each operation's result
        #[arg(long)]
        values: bool,
        /// The most entries of the journal, from its end
        #[arg(short = 'n', long, default_value_t = 40)]
        #[arg(value_parser = value_parser!(u32).range(1..=i64::from(PAGE_ITEMS_MAX)))]
        max: u32,
        /// Only the entries before this number, which the later page has printed
        #[arg(long, value_name = "NUMBER")]
        before: Option<u64>,
    },
    /// Start a run; a key starts once, so this is safe to repeat
    Start {
        #[command(flatten)]
        run: Run,
        /// The input; `-` reads it from standard input
        #[arg(value_name = "JSON", default_value = "null", allow_negative_numbers = true)]
        input: String,
        /// Wait for the run's end, and print its result
        #[arg(short, long)]
        wait: bool,
    },
    /// Wait for a run's end, and print its result; it fails if that is an `Err`, or the run has none
    Result(Run),
    /// Print what a run's steps emit, until it ends
    Follow {
        #[command(flatten)]
        run: Run,
        /// The number of the first entry [default: the last ten]
        #[arg(long, value_name = "NUMBER")]
        from: Option<u64>,
    },
    /// Send a signal to a run
    Signal {
        #[command(flatten)]
        run: Run,
        /// The signal's name
        signal: String,
        /// Its value; `-` reads it from standard input
        #[arg(value_name = "JSON", default_value = "null", allow_negative_numbers = true)]
        value: String,
        /// Repeating the command with the same ID takes effect once
        #[arg(long, value_name = "ID")]
        idempotency_key: Option<String>,
    },
    /// Resume paused runs, retry failing operations now, and replay runs that wait
    Retry(Retry),
    /// Resume runs that have diverged, or could not undo their work; an effect may be repeated or stay
    Accept(Target),
    /// Let failed, cancelled or terminated runs go on from where they ended; or end a pause
    Resume {
        #[command(flatten)]
        target: Target,
        #[command(flatten)]
        choices: Choices,
    },
    /// Have runs that have ended repeat an operation and all later ones
    Rewind {
        #[command(flatten)]
        target: Target,
        /// The operation's name, for its last use; or one such as ask#3
        #[arg(long, value_name = "OPERATION")]
        to: String,
        #[command(flatten)]
        choices: Choices,
    },
    /// Cancel runs, so that they can compensate; or end a schedule
    Cancel(Target),
    /// End runs at once; they do not compensate
    Terminate(Target),
    /// Delete runs with their children; those that have not ended are terminated first
    Delete(Target),
    /// Delete the starts and signals that were set aside
    Discard(Discard),
    /// Have a schedule start no runs until it is resumed
    Pause(Run),
    /// Have a schedule start a run now
    RunNow(Run),
    /// Choose what a schedule does when it is due while an earlier run has not ended
    Overlap {
        #[command(flatten)]
        run: Run,
        /// Start another run, skip it, wait for the earlier run, or cancel that one
        #[arg(value_parser = Vec::from_iter(Overlap::ALL.iter().map(|overlap| overlap.name())))]
        policy: String,
    },
    /// List the queues, with their limits and how many wait
    Queues,
    /// Show a queue with its tenants and permits; pause it, or change its limits
    Queue(Queue),
    /// List the kinds of tasks, with their workers and backlogs; take a worker out
    Tasks(Tasks),
}

#[derive(Debug, Clone, Args)]
pub(crate) struct Run {
    /// The kind of workflows
    pub(crate) kind: String,
    /// The run's key
    #[arg(id = "name", value_name = "KEY")]
    pub(crate) key: String,
}

impl Workflow {
    /// Whether it reads standard input.
    pub(super) fn is_piped(&self) -> bool {
        matches!(self, Self::Start { input: json, .. } | Self::Signal { value: json, .. } if json == "-")
    }

    /// Whether only an interrupt may end it.
    pub(super) fn is_endless(&self) -> bool {
        matches!(self, Self::Follow { .. })
    }

    pub(super) async fn run(self, options: &Options, format: Format) -> Result<()> {
        let session = Session::open(options, format).await?;
        let answer = match self {
            Self::List { kind, filter, max, after } => {
                let page = match Search::new(kind, filter.into(), after, max) {
                    Search::Listed(command) => ask(&session, command).await?,
                    Search::Filtered(command) => ask(&session, command).await?,
                };
                exact(&Runs::new(&page, Json), list::text(&page, terminal_columns()))
            }
            Self::Show { run: Run { kind, key }, values, max, before } => {
                let shown = ask(&session, control::ShowRun { kind, key, before, limit: max }).await?;
                exact(
                    &Shown::new(&shown, Json),
                    timeline::text(&replies::unwrapped(shown), values, terminal_columns()),
                )
            }
            Self::Start { run, input, wait } => run.start(&session, json(input).await?, wait).await,
            Self::Result(run) => run.result(&session).await,
            Self::Count { kind, filter } => bulk::count_runs(&session, &kind, filter).await,
            Self::Follow { run, from } => return follow::run(session, options, run, from).await,
            Self::Signal { run, signal, value, idempotency_key } => {
                let signal = RunChange::Signal(signal, json(value).await?);
                run.change(&session, signal, idempotency_key).await.map(answer)
            }
            Self::Retry(retry) => retry.run(&session).await,
            Self::Accept(target) => target.change(&session, Change::Accept).await,
            Self::Discard(discard) => discard.run(&session).await,
            Self::Resume { target, choices } => target.change(&session, Change::Resume(choices, None)).await,
            Self::Rewind { target, to, choices } => {
                target.change(&session, Change::Resume(choices, Some(to))).await
            }
            Self::Cancel(target) => target.change(&session, Change::Cancel).await,
            Self::Terminate(target) => target.change(&session, Change::Terminate).await,
            Self::Delete(target) => target.change(&session, Change::Delete).await,
            Self::Pause(run) => run.change(&session, RunChange::Pause, None).await.map(answer),
            Self::RunNow(run) => run.change(&session, RunChange::RunNow, None).await.map(answer),
            Self::Overlap { run, policy } => {
                run.change(&session, RunChange::SetOverlap(policy), None).await.map(answer)
            }
            Self::Queues => queues::list(&session).await,
            Self::Queue(queue) => queue.run(&session).await,
            Self::Tasks(tasks) => tasks.run(&session).await,
        };
        session.close().await;
        answer?.print(format)
    }
}

impl Run {
    async fn start(&self, session: &Session, input: String, waits: bool) -> Result<Answer> {
        let started = self.change(session, RunChange::Start(input), None).await?;
        if waits { self.result(session).await } else { Ok(answer(started)) }
    }

    async fn result(&self, session: &Session) -> Result<Answer> {
        let Self { kind, key } = self.clone();
        let (mut command, mut progress) =
            (control::AwaitRun { kind, key, wait_ms: 1_000 }, Progress::new(session.format));
        loop {
            if let Some(result) = ask(session, command.clone()).await? {
                let text = pretty(&result, terminal_columns());
                let fails = is_err(&result);
                return Ok(exact(&documents::Ended { result: Json(result) }, text)?.failing(fails));
            }
            let show =
                control::ShowRun { kind: self.kind.clone(), key: self.key.clone(), before: None, limit: 1 };
            let run = ask(session, show).await.ok().map(|shown| shown.run);
            let paused = run.filter(|run| run.status.as_deref() == Some("paused"));
            let reason = paused.and_then(|run| run.reason);
            progress.show(reason.map_or_else(
                || "waiting for the run's end; ctrl-c does not affect the run".to_owned(),
                |reason| format!("the run is paused: {reason}"),
            ));
            command.wait_ms = POLL_MS;
        }
    }

    async fn change(
        &self,
        session: &Session,
        change: RunChange,
        idempotency_key: Option<String>,
    ) -> Result<Changed> {
        let command = self.command(session, change, idempotency_key);
        let changed = ask(session, command.clone()).await?;
        outcome(&command, changed)
    }

    pub(crate) fn command(
        &self,
        session: &Session,
        change: RunChange,
        idempotency_key: Option<String>,
    ) -> control::ChangeRun {
        let Self { kind, key } = self.clone();
        control::ChangeRun { kind, key, change, wait_ms: session.timeout_ms(), idempotency_key }
    }
}

/// The command for a page of runs. If only a status or only a label is given, the most urgent come first.
pub(crate) enum Search {
    Listed(control::ListRuns),
    Filtered(control::FindRuns),
}

impl Search {
    pub(crate) fn new(kind: Option<String>, filter: RunFilter, after: Option<String>, limit: u32) -> Self {
        let is_listed = filter.prefix.is_empty()
            && filter.status.as_deref() != Some(RunFilter::OPEN)
            && filter.since_ms.or(filter.until_ms).is_none()
            && (filter.status.is_none() || filter.label.is_none());
        match is_listed {
            true => Self::Listed(control::ListRuns {
                kind,
                status: filter.status,
                label: filter.label,
                after,
                limit,
            }),
            false => Self::Filtered(control::FindRuns { kind, filter, after, limit }),
        }
    }
}

/// What a change has done. A retry without anything to retry is an error, because the operator expects the run to go on.
pub(crate) fn outcome(command: &control::ChangeRun, changed: bool) -> Result<Changed> {
    let run = format!("`{}/{}`", command.kind, command.key);
    ensure!(
        changed || command.change != RunChange::Retry,
        "nothing was retried: {run} is not paused or waiting, and has no failing operation"
    );
    ensure!(
        changed || command.change != RunChange::Accept,
        "nothing was accepted: {run} is not paused for a divergence or a saga"
    );
    let says = match &command.change {
        RunChange::Start(_) if changed => format!("started {run}"),
        RunChange::Start(_) => format!("{run} was already started with this input"),
        RunChange::Signal(name, _) => format!("sent the signal `{name}` to {run}"),
        RunChange::Cancel if changed => format!("cancelled {run}; it may compensate before it ends"),
        RunChange::Cancel => format!("{run} was already cancelled, and has not ended yet"),
        RunChange::Accept => format!("accepted the journal of {run} as it is; the run goes on"),
        RunChange::Terminate => format!("terminated {run}"),
        RunChange::Delete if changed => format!("deleted {run}; its children follow in a moment"),
        RunChange::Delete => format!("there is no run {run}"),
        RunChange::DiscardSetAside if changed => format!("discarded the messages that {run} had set aside"),
        RunChange::DiscardSetAside => format!("{run} has set no message aside"),
        RunChange::Pause if changed => format!("paused the schedule {run}; its runs go on"),
        RunChange::Pause => format!("the schedule {run} was already paused"),
        RunChange::RunNow if changed => format!("the schedule {run} starts a run"),
        RunChange::RunNow => {
            format!("the schedule {run} has skipped the run, because an earlier one has not ended")
        }
        RunChange::SetOverlap(policy) => format!("the policy of {run} for overlap is `{policy}`"),
        _ => format!("retrying {run}"),
    };
    Ok(Changed { changed, says })
}

fn answer(changed: Changed) -> Answer {
    let text = printable(&changed.says);
    Answer::new(changed, text)
}

/// A run that is resumed may be waiting or retrying a moment later, so the paused ones come last.
async fn retry_all(session: &Session, kind: String, waiting: bool) -> Result<Answer> {
    let (mut retried, mut progress) = (0, Progress::new(session.format));
    for status in waiting.then_some(Status::Waiting).into_iter().chain([Status::Retrying, Status::Paused]) {
        let (kind, status) = (Some(kind.clone()), Some(status.to_string()));
        let mut list = control::ListRuns { kind, status, label: None, after: None, limit: RETRIES_AT_ONCE };
        loop {
            let page = ask(session, list.clone()).await?;
            let runs = page.runs.into_iter().map(|run| Run { kind: run.kind, key: run.key });
            let retries = runs.map(|run| ask(session, run.command(session, RunChange::Retry, None)));
            for outcome in crate::survey::all(retries).await {
                let changed =
                    outcome.with_context(|| format!("stopped after at least {}", counted(retried, "run")))?;
                retried += u64::from(changed);
            }
            let Some(next) = page.next else { break };
            progress.show(format!("retried {}", counted(retried, "run")));
            list.after = Some(next);
        }
    }
    ensure!(retried > 0, "nothing was retried: `{kind}` has no paused or retrying run");
    Ok(Answer::new(Retried { retried }, format!("retrying {}", counted(retried, "run"))))
}

async fn json(typed: String) -> Result<String> {
    checked(&if typed == "-" { input().await? } else { typed })
}

/// A text is not taken for a string: the run would set a mistyped signal aside.
pub(crate) fn checked(typed: &str) -> Result<String> {
    let typed = unmarked(typed);
    check(typed).map_err(|error| {
        anyhow!(
            r#"nothing was sent: the value is not valid JSON: {error}; a string needs quotes, as in "Ada""#
        )
    })?;
    Ok(typed.to_owned())
}

fn statuses() -> Vec<&'static str> {
    Status::ALL.iter().map(|status| status.name()).chain([RunFilter::OPEN]).collect()
}

/// How long one request stays open. It is below the patience of [`ask`].
const POLL_MS: u64 = 20_000;
/// A node runs at most 64 commands at a time.
const RETRIES_AT_ONCE: u32 = 32;
