//! The commands that take one run by its key, or many by a filter.

use anyhow::{Context, Result, ensure};
use clap::builder::NonEmptyStringValueParser;
use clap::{ArgGroup, Args};
use clusterluck::control::{self, RUNS_MAX, RunChange, RunFilter, RunsAction};

use super::documents::{Changed, Counted, Refusal, Tally};
use super::resume::{self, Choices};
use super::{Run, answer, retry_all, statuses};
use crate::client::Session;
use crate::clock::{rfc_3339, typed_ms};
use crate::commands::durable::ask;
use crate::confirmation::Confirmation;
use crate::output::{self, Answer};
use crate::progress_bar::ProgressBar;
use crate::render::text::{BAD, FAINT, count, counted, on_one_line, printable};

#[derive(Debug, Clone, Args)]
#[group(id = "filter")]
pub(crate) struct Filter {
    /// Only runs with this status; `open` is any that has not ended
    #[arg(short, long, value_parser = statuses())]
    status: Option<String>,
    /// Only unfinished runs with this label
    #[arg(short, long)]
    label: Option<String>,
    /// Only runs whose keys begin with this
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    prefix: Option<String>,
    /// Only runs that were started then or later: 2h for two hours ago, 2026-01-31, or 2026-01-31T09:00:00+02:00
    #[arg(long, value_name = "TIME", value_parser = typed_ms)]
    since: Option<u64>,
    /// Only runs that were started before then
    #[arg(long, value_name = "TIME", value_parser = typed_ms)]
    until: Option<u64>,
}

/// One run, or those that match a filter.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("runs").required(true).multiple(true).args(["name", "status", "label", "prefix", "since", "until"]))]
pub(crate) struct Target {
    /// The kind of workflows
    kind: String,
    /// The run's key; without it, give a filter
    #[arg(id = "name", value_name = "KEY", conflicts_with = "filter")]
    key: Option<String>,
    #[command(flatten)]
    filter: Filter,
    /// Names this command, so that it skips the runs that it has changed before, even if it had finished
    #[arg(long, value_name = "ID", conflicts_with = "name", value_parser = NonEmptyStringValueParser::new())]
    command_id: Option<String>,
    #[command(flatten)]
    confirmation: Confirmation,
}

/// Unlike a [`Target`], it needs neither a key nor a filter.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("filtered").multiple(true).requires("filter").args(["command_id", "dry_run"]))]
pub(crate) struct Retry {
    /// The kind of workflows
    kind: String,
    /// The run's key; without it or a filter, all paused and retrying runs of the kind
    #[arg(id = "name", value_name = "KEY", conflicts_with_all = ["filter", "filtered"])]
    key: Option<String>,
    /// Also replay all waiting runs, after a deploy that has removed their wait
    #[arg(long, conflicts_with_all = ["name", "filter", "filtered"])]
    waiting: bool,
    #[command(flatten)]
    filter: Filter,
    /// Names this command, so that it skips the runs that it has changed before, even if it had finished
    #[arg(long, value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    command_id: Option<String>,
    #[command(flatten)]
    confirmation: Confirmation,
}

/// Its keys may have no run, and so no status that a filter could name.
#[derive(Debug, Args)]
pub(crate) struct Discard {
    /// The kind of workflows
    kind: String,
    /// The key; without it or a filter, all keys of the kind
    #[arg(id = "name", value_name = "KEY", conflicts_with = "filter")]
    key: Option<String>,
    #[command(flatten)]
    filter: Filter,
    #[command(flatten)]
    confirmation: Confirmation,
}

/// A change that many runs can take at once.
pub(super) enum Change {
    Accept,
    Discard,
    Retry,
    Cancel,
    Terminate,
    Delete,
    /// With the operation to rewind to.
    Resume(Choices, Option<String>),
}

impl From<Filter> for RunFilter {
    fn from(Filter { status, label, prefix, since, until }: Filter) -> Self {
        Self { status, label, prefix: prefix.unwrap_or_default(), since_ms: since, until_ms: until }
    }
}

impl Retry {
    pub(super) async fn run(self, session: &Session) -> Result<Answer> {
        let Self { kind, key, waiting, filter, command_id, confirmation } = self;
        if key.is_none() && RunFilter::from(filter.clone()) == RunFilter::default() {
            return retry_all(session, kind, waiting).await;
        }
        Target { kind, key, filter, command_id, confirmation }.change(session, Change::Retry).await
    }
}

impl Discard {
    pub(super) async fn run(self, session: &Session) -> Result<Answer> {
        let Self { kind, key, filter, confirmation } = self;
        if confirmation.dry_run {
            let keys = key.as_ref().map_or_else(|| "the matching keys".to_owned(), |key| format!("`{key}`"));
            let says = format!("would discard the messages that `{kind}` has set aside for {keys}");
            return Ok(answer(Changed { changed: false, says }));
        }
        Target { kind, key, filter, command_id: None, confirmation }.change(session, Change::Discard).await
    }
}

impl Target {
    pub(super) async fn change(self, session: &Session, change: Change) -> Result<Answer> {
        let Some(key) = self.key else { return self.change_all(session, &change).await };
        let (run, dry_run) = (Run { kind: self.kind, key }, self.confirmation.dry_run);
        let (verb, _) = change.verbs();
        let change = match change {
            Change::Accept => RunChange::Accept,
            Change::Discard => RunChange::DiscardSetAside,
            Change::Retry => RunChange::Retry,
            Change::Cancel => RunChange::Cancel,
            Change::Terminate => RunChange::Terminate,
            Change::Delete => RunChange::Delete,
            Change::Resume(choices, from) => {
                return resume::run(session, run, choices.of(from, dry_run)).await;
            }
        };
        if !dry_run {
            return run.change(session, change, None).await.map(answer);
        }
        let run = ask(session, control::ShowRun { kind: run.kind, key: run.key, before: None, limit: 1 })
            .await?
            .run;
        let name = format!("`{}/{}`", run.kind, run.key);
        ensure!(run.ended_ms.is_none() || change == RunChange::Delete, "{name} has already ended");
        Ok(answer(Changed { changed: false, says: format!("would {verb} {name}") }))
    }

    async fn change_all(self, session: &Session, change: &Change) -> Result<Answer> {
        let (Self { kind, filter, command_id, confirmation, .. }, (verb, past)) = (self, change.verbs());
        let (filter, dry_run) = (RunFilter::from(filter), confirmation.dry_run);
        let matched = matching(session, &kind, &filter).await?;
        let mut tally = Tally {
            matched,
            dry_run,
            changed: 0,
            unchanged: 0,
            already_changed: 0,
            refused: 0,
            refusals: Vec::new(),
            since: filter.since_ms.map(rfc_3339),
            until: filter.until_ms.map(rfc_3339),
        };
        let started = started(&tally);
        // An erasure also waits for a message that would start the first run.
        let is_erasing = matches!(change, Change::Delete)
            && confirmation.is_given()
            && !dry_run
            && is_only_prefix(&filter);
        if matched == 0 && !is_erasing && !matches!(change, Change::Discard) {
            return Ok(Answer::new(tally, format!("no run{started} matches")));
        }
        confirmation.obtain(&format!(
            "this will {verb} {} of `{kind}`{started}{}",
            counted(matched, "run"),
            change.consequence()
        ))?;
        let action = match change {
            Change::Resume(choices, from) => RunsAction::Resume(choices.of(from.clone(), dry_run)),
            _ if dry_run => {
                let examples = examples(session, kind, filter, matched).await?;
                return Ok(Answer::new(
                    tally,
                    format!("would {verb} up to {}{started}\n{examples}", counted(matched, "run")),
                ));
            }
            Change::Accept => RunsAction::Accept,
            Change::Discard => RunsAction::DiscardSetAside,
            Change::Retry => RunsAction::Retry,
            Change::Cancel => RunsAction::Cancel,
            Change::Terminate => RunsAction::Terminate,
            Change::Delete => RunsAction::Delete,
        };
        let command = control::ChangeRuns { kind, filter, action, after: None, limit: RUNS_AT_ONCE };
        let last_page =
            apply(session, command, command_id.as_deref(), &mut tally).await.with_context(|| {
                format!(
                    "stopped after at least {}{started}; repeat the command for the rest",
                    counted(tally.changed, "run")
                )
            })?;
        let text = tally_text(&tally, &if dry_run { format!("would {verb}") } else { past.to_owned() });
        let has_failed = tally.refused > 0;
        // It stays unfinished unless the operator has seen it succeed. After a refusal it is repeated with an answer.
        Answer::new(tally, text).failing(has_failed).print(session.format)?;
        if let Some(last_page) = last_page
            && let Err(error) = ask(session, last_page).await
        {
            output::warn(&format!(
                "the command has finished, but the next one like it may skip its runs: {error}"
            ));
        }
        Ok(Answer::printed())
    }
}

impl Change {
    /// What it does, and what it has done.
    fn verbs(&self) -> (&'static str, &'static str) {
        match self {
            Self::Accept => ("accept", "accepted"),
            Self::Discard => ("discard the messages of", "discarded the messages of"),
            Self::Retry => ("retry", "retried"),
            Self::Cancel => ("cancel", "cancelled"),
            Self::Terminate => ("terminate", "terminated"),
            Self::Delete => ("delete", "deleted"),
            Self::Resume(_, None) => ("resume", "resumed"),
            Self::Resume(_, Some(_)) => ("rewind", "rewound"),
        }
    }

    fn consequence(&self) -> &'static str {
        match self {
            Self::Retry | Self::Cancel | Self::Resume(_, None) => "",
            Self::Accept => ", although effects may be repeated or stay",
            Self::Discard => ", and of the keys without a run",
            Self::Terminate => ", without compensation",
            Self::Delete => ", with their children and all their data",
            Self::Resume(_, Some(_)) => ", and repeat effects that have succeeded",
        }
    }
}

pub(super) async fn count_runs(session: &Session, kind: &str, filter: Filter) -> Result<Answer> {
    let count = matching(session, kind, &filter.into()).await?;
    Ok(Answer::new(Counted { count }, count.to_string()))
}

/// How many runs match.
async fn matching(session: &Session, kind: &str, filter: &RunFilter) -> Result<u64> {
    let (kind, filter, mut count) = (kind.to_owned(), filter.clone(), 0);
    let mut command =
        control::ChangeRuns { kind, filter, action: RunsAction::Count, after: None, limit: RUNS_MAX };
    loop {
        let page = ask(session, command.clone()).await?;
        (count, command.after) = (count + page.unchanged, page.next);
        if command.after.is_none() {
            return Ok(count);
        }
    }
}

fn is_only_prefix(filter: &RunFilter) -> bool {
    *filter == RunFilter { prefix: filter.prefix.clone(), ..RunFilter::default() }
}

/// Handles all runs. Returns the request that finishes the command, if it needs one.
async fn apply(
    session: &Session,
    mut command: control::ChangeRuns,
    id: Option<&str>,
    tally: &mut Tally,
) -> Result<Option<control::ChangeRuns>> {
    let mut bar = ProgressBar::new(session.format);
    loop {
        let done = tally.changed + tally.unchanged + tally.refused;
        bar.show(done, tally.matched, || format!("{} of {}", count(done), counted(tally.matched, "run")));
        let page = control::ChangeRunsOnce { change: command.clone(), id: id.map(str::to_owned) };
        let page = ask(session, page).await?;
        tally.changed += page.changed;
        tally.already_changed += page.already_changed;
        tally.unchanged += page.unchanged;
        tally.refused += page.refused;
        tally.refusals.extend(page.refusals.into_iter().map(|(key, reason)| Refusal { key, reason }));
        tally.refusals.truncate(SHOWN_MAX as usize);
        command.after = page.next;
        if command.after.is_none() || page.is_finishing {
            return Ok(page.is_finishing.then_some(command));
        }
    }
}

/// The first keys that match, a line for each.
async fn examples(session: &Session, kind: String, filter: RunFilter, matched: u64) -> Result<String> {
    let runs = ask(session, control::FindRuns { kind: Some(kind), filter, after: None, limit: SHOWN_MAX })
        .await?
        .runs;
    let lines = runs
        .iter()
        .map(|run| format!("  {}  {FAINT}{}{FAINT:#}\n", printable(&run.key), super::list::status(run)));
    Ok(lines.chain(and_more(matched, runs.len())).collect())
}

/// The filter's times as they were read, to follow the word "runs".
fn started(tally: &Tally) -> String {
    match (&tally.since, &tally.until) {
        (None, None) => String::new(),
        (Some(since), None) => format!(" started at or after {since}"),
        (None, Some(until)) => format!(" started before {until}"),
        (Some(since), Some(until)) => format!(" started at or after {since} and before {until}"),
    }
}

fn tally_text(tally: &Tally, verb: &str) -> String {
    let unchanged = tally.unchanged.saturating_sub(tally.already_changed);
    let unchanged = (unchanged > 0).then(|| format!("; {} left unchanged", count(unchanged)));
    let refused = (tally.refused > 0).then(|| format!("; {BAD}{} refused{BAD:#}:", count(tally.refused)));
    let mut text = format!("{verb} {}{}", counted(tally.changed, "run"), started(tally));
    text.extend(unchanged.into_iter().chain(refused).chain(["\n".to_owned()]));
    let refusals = tally
        .refusals
        .iter()
        .map(|Refusal { key, reason }| format!("  {}: {}\n", printable(key), on_one_line(reason)));
    text.extend(refusals.chain(and_more(tally.refused, tally.refusals.len())));
    if tally.already_changed > 0 {
        text.push_str(&format!(
            "skipped {} that the same command had changed before; to change them again, give a new --command-id\n",
            counted(tally.already_changed, "run")
        ));
    }
    text
}

fn and_more(all: u64, shown: usize) -> Option<String> {
    let more = all.saturating_sub(shown as u64);
    (more > 0).then(|| format!("  {FAINT}⋮ {} more{FAINT:#}\n", count(more)))
}

/// A page takes a fraction of a second, and an interrupt loses no more than its count.
const RUNS_AT_ONCE: u32 = 256;
const SHOWN_MAX: u32 = 10;
