//! The operator's commands for the runs of workflows. They need none of the program's types, and no open store on this node.

mod bottlenecks;
mod bulk;
mod counts;
pub(super) mod findings;
mod info;
mod list;
mod queues;
mod stuck;
pub(super) mod tasks;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use control::server::Commands;
use control::{
    AwaitRun, ChangeRun, Failure, OperationInfo, ResumeChoices, ResumeRun, RunChange, RunJournal, RunResumed,
    ShowRun,
};
use durable::{KindInfo, Value};
use netkernel::host;
use workflow::{Command, Error, KIND_PREFIX, Overlap, QUEUE_PREFIX, Resume, Run, Workflows};

use self::bottlenecks::Bottlenecks;
use self::info::{entry_info, undescribed};
use super::DurableLayer;
use super::data::{Room, within};
use super::names::{self, invalid};

type Runs = Workflows<Value, Value>;

impl DurableLayer {
    pub(super) fn add_workflow_commands(self: &Arc<Self>, commands: &mut Commands) {
        commands.add_read(self, Self::list_runs);
        commands.add_read(self, Self::show_run);
        commands.add(self, Self::change_run);
        commands.add(self, Self::await_run);
        commands.add_read(self, Self::check_workflows);
        commands.add(self, Self::resume_run);
        commands.add_read(self, Self::find_runs);
        commands.add(self, Self::change_runs);
        commands.add(self, Self::change_runs_once);
        commands.add_read(self, Self::count_runs);
        commands.add_read(self, Self::count_matching);
        commands.add_read(self, Self::list_queues);
        commands.add(self, Self::operate_queue);
    }

    /// The plain deletion of a run would leave its children and permits behind. That is accepted only for a retired kind.
    pub(super) async fn check_plain_deletion(&self, kind: &str) -> Result<(), Failure> {
        let advice = match kind {
            _ if kind.starts_with(KIND_PREFIX) => "delete runs with `clusterluck workflow delete`",
            _ if kind.starts_with(QUEUE_PREFIX) => "a queue can be deleted when no node declares it",
            _ => return Ok(()),
        };
        match self.catalog().await?.kinds.iter().any(|one| one.name == kind && one.is_spawned) {
            true => Err(invalid(format_args!("nothing was deleted: {advice}"))),
            false => Ok(()),
        }
    }

    async fn show_run(self: Arc<Self>, command: ShowRun) -> Result<RunJournal, Failure> {
        let (ShowRun { kind, key, before, limit }, mut shown) = (command, RunJournal::default());
        let (is_spawned, run) = (self.is_spawned(&kind).await?, self.runs(&kind).key(&key));
        let mut resumes = Vec::new();
        // The journal is read second, so that an operation which ends meanwhile is not missing from both.
        shown.run = match is_spawned {
            true => match run.describe().await {
                Ok(summary) => {
                    resumes.clone_from(&summary.resumed);
                    shown.view = summary.view.as_ref().map(ToString::to_string);
                    shown.signals.clone_from(&summary.signals);
                    Bottlenecks::new(self.service.caller()).run_info(&kind, &key, summary).await
                }
                Err(Error::Store(error)) => undescribed(&kind, &key, error.to_string()),
                Err(error) => return Err(failure(&kind, &key, error)),
            },
            false => undescribed(&kind, &key, not_spawned(&kind)),
        };
        shown.now_ms = now_ms();
        let Some((first, input)) = run.journal().take(1).await.map_err(names::failure)?.pop() else {
            let is_schedule = self.inspected(&[KIND_PREFIX, &kind].concat(), &key).await?.state.is_some();
            return if is_schedule { Ok(shown) } else { Err(failure(&kind, &key, Error::NotFound)) };
        };
        shown.run.started_ms.get_or_insert(input.began_ms);
        shown.build = input.build().map(str::to_owned);
        shown.input = input.result.ok().map(|input| input.to_string());
        let before = before.unwrap_or(u64::MAX).max(first + 1);
        let (mut entries, mut room) = (run.journal().range(first + 1..before).rev(), Room::new(limit));
        let voided = voided(&run, resumes).await?;
        while room.is_left()
            && let Some((number, entry)) = entries.next().await.map_err(names::failure)?
        {
            let mut entry = entry_info(number, entry);
            entry.is_voided = voided.contains(&number);
            let text = if entry.value.is_some() { &mut entry.value } else { &mut entry.error };
            *text = text.take().map(|text| room.take(text));
            let is_same = |one: &OperationInfo| {
                (&one.name, one.nth, &one.sort) == (&entry.name, entry.nth, &entry.sort)
            };
            shown.run.pending.retain(|one| entry.is_voided || !is_same(one));
            shown.entries.push(entry);
            shown.earlier = number - first - 1;
        }
        shown.entries.reverse();
        Ok(shown)
    }

    async fn change_run(self: Arc<Self>, command: ChangeRun) -> Result<bool, Failure> {
        let ChangeRun { kind, key, change, wait_ms, idempotency_key } = command;
        let run = self.spawned(&kind).await?.key(&key);
        let value = |json: &str| {
            Value::parse_exact(json).map_err(|error| invalid(format_args!("nothing was sent: {error}")))
        };
        let limits = (within(wait_ms), idempotency_key);
        let changed = match change {
            RunChange::Start(input) => limited(run.start(&value(&input)?), limits).await,
            RunChange::Signal(name, json) => {
                limited(run.signal(&name, &value(&json)?), limits).await.map(|()| true)
            }
            RunChange::Cancel => limited(run.cancel(), limits).await,
            RunChange::Terminate => limited(run.terminate(), limits).await,
            RunChange::Accept => limited(run.accept(), limits).await,
            RunChange::Retry => match limited(run.retry(), limits).await {
                Err(Error::Ended(_)) => Ok(false),
                retried => retried,
            },
            RunChange::Delete => limited(run.delete(), limits).await,
            RunChange::DiscardSetAside => limited(run.discard_set_aside(), limits).await,
            RunChange::Pause => limited(run.pause(), limits).await,
            RunChange::RunNow => limited(run.run_now(), limits).await,
            RunChange::SetOverlap(name) => {
                let overlap = names::find(Overlap::ALL, |one| one.name(), "a schedule", "policy", &name)?;
                limited(run.set_overlap(*overlap), limits).await
            }
            _ => return Err(invalid("this node does not know that change of a run")),
        };
        changed.map_err(|error| failure(&kind, &key, error))
    }

    async fn resume_run(self: Arc<Self>, command: ResumeRun) -> Result<RunResumed, Failure> {
        let ResumeRun { kind, key, choices, wait_ms } = command;
        let resuming = self.spawned(&kind).await?.key(&key).resume_with(resume(&choices));
        let resumed = resuming.timeout(within(wait_ms)).await;
        let (resumed, mut info) =
            (resumed.map_err(|error| failure(&kind, &key, error))?, RunResumed::default());
        (info.is_changed, info.count) = (resumed.is_changed, resumed.count);
        (info.repeated, info.renewed) = (resumed.repeated, resumed.renewed);
        info.kept_signals = resumed.details.kept_signals;
        info.awaited_signals = resumed.details.awaited_signals;
        info.passed_deadlines = resumed.details.passed_deadlines;
        info.replaced_runs = resumed.details.replaced_runs;
        info.repeated_in_children = resumed.details.repeated_in_children;
        info.questions = resumed.details.questions;
        Ok(info)
    }

    async fn await_run(self: Arc<Self>, command: AwaitRun) -> Result<Option<String>, Failure> {
        let AwaitRun { kind, key, wait_ms } = command;
        let run = self.spawned(&kind).await?.key(&key);
        let result = tokio::time::timeout(within(wait_ms), run.result()).await.ok().transpose();
        Ok(result.map_err(|error| failure(&kind, &key, error))?.map(|result| result.to_string()))
    }

    fn runs(&self, kind: &str) -> Runs {
        Workflows::new(&self.service.caller(), kind)
    }

    async fn workflow_kinds(&self) -> Result<Vec<KindInfo>, Failure> {
        self.kinds_after(KIND_PREFIX).await
    }

    /// The durable kinds with a prefix, by the rest of their names.
    async fn kinds_after(&self, prefix: &str) -> Result<Vec<KindInfo>, Failure> {
        let own = |mut kind: KindInfo| {
            kind.name = kind.name.strip_prefix(prefix)?.to_owned();
            Some(kind)
        };
        Ok(self.catalog().await?.kinds.into_iter().filter_map(own).collect())
    }

    /// Fails for a misspelt kind.
    async fn is_spawned(&self, kind: &str) -> Result<bool, Failure> {
        if self.service.runs(&[KIND_PREFIX, kind].concat()) {
            return Ok(true);
        }
        // The catalog needs every shard, and a run needs one.
        self.workflow_kinds().await.map_or(Ok(true), |kinds| Ok(named(&kinds, kind)?.is_spawned))
    }

    async fn spawned(&self, kind: &str) -> Result<Runs, Failure> {
        if self.is_spawned(kind).await? { Ok(self.runs(kind)) } else { Err(invalid(not_spawned(kind))) }
    }
}

/// The numbers of the entries that no longer count. `resumes` are those of the entries that say so.
async fn voided(run: &Run<Value, Value>, resumes: Vec<u64>) -> Result<BTreeSet<u64>, Failure> {
    let mut voided = BTreeSet::new();
    for number in resumes {
        let note = run.journal().range(number..=number).take(1).await.map_err(names::failure)?;
        voided.extend(note.iter().flat_map(|(_, entry)| entry.voided(number)));
    }
    Ok(voided)
}

fn resume(choices: &ResumeChoices) -> Resume {
    let resume = choices.from.iter().fold(Resume::new(), |resume, operation| resume.from(operation));
    let resume = choices.undone.iter().fold(resume, |resume, (by, operation)| resume.undoes(by, operation));
    let resume = choices.kept.iter().fold(resume, |resume, operation| resume.keep(operation));
    let resume = choices.repeated.iter().fold(resume, |resume, operation| resume.repeat(operation));
    let resume = if choices.keeps_all { resume.keep_all() } else { resume };
    if choices.is_dry_run { resume.dry_run() } else { resume }
}

fn named<'a>(kinds: &'a [KindInfo], name: &str) -> Result<&'a KindInfo, Failure> {
    names::find(kinds, |kind| &kind.name, "the store", "workflow", name)
}

fn not_spawned(kind: &str) -> String {
    format!("no node spawns `{kind}`; its runs are kept, and go on when one does")
}

fn limited<T>(command: Command<T>, (timeout, idempotency_key): (Duration, Option<String>)) -> Command<T> {
    idempotency_key.into_iter().fold(command.timeout(timeout), Command::idempotency_key)
}

fn failure(kind: &str, key: &str, error: Error) -> Failure {
    match error {
        Error::Store(error) => names::failure(error),
        Error::NotFound => invalid(format_args!("`{kind}` has no run `{key}`, or its retention has passed")),
        error => invalid(format_args!("`{kind}/{key}`: {error}")),
    }
}

fn now_ms() -> u64 {
    since_1970_ms(host::time_of_day())
}

fn since_1970_ms(time: SystemTime) -> u64 {
    let since = time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    since.as_millis().try_into().unwrap_or(u64::MAX)
}
