//! The operator's commands for the runs of workflows. They need none of the program's types, and no open store on this node.

pub(super) mod findings;
mod list;

use std::fmt::Display;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use control::server::Commands;
use control::{AwaitRun, ChangeRun, Failure, OperationInfo, RunChange, RunInfo, RunJournal, ShowRun};
use durable::{KindInfo, Value};
use netkernel::host;
use workflow::{Command, Entry, Error, KIND_PREFIX, Pending, Summary, Workflows};

use super::DurableLayer;
use super::data::{Room, within};
use super::names::{self, invalid};

type Runs = Workflows<Value, Value>;

impl DurableLayer {
    pub(super) fn add_workflow_commands(self: &Arc<Self>, commands: &mut Commands) {
        commands.add(self, Self::list_runs);
        commands.add(self, Self::show_run);
        commands.add(self, Self::change_run);
        commands.add(self, Self::await_run);
        commands.add(self, Self::check_workflows);
    }

    async fn show_run(self: Arc<Self>, command: ShowRun) -> Result<RunJournal, Failure> {
        let (ShowRun { kind, key, before, limit }, mut shown) = (command, RunJournal::default());
        let (is_spawned, run) = (self.is_spawned(&kind).await?, self.runs(&kind).key(&key));
        // The journal is read second, so that an operation which ends meanwhile is not missing from both.
        shown.run = match is_spawned {
            true => match run.describe().await {
                Ok(summary) => run_info(&kind, &key, summary),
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
        while room.is_left()
            && let Some((number, entry)) = entries.next().await.map_err(names::failure)?
        {
            let mut entry = entry_info(number, entry);
            let text = if entry.value.is_some() { &mut entry.value } else { &mut entry.error };
            *text = text.take().map(|text| room.take(text));
            let is_same = |one: &OperationInfo| {
                (&one.name, one.nth, &one.sort) == (&entry.name, entry.nth, &entry.sort)
            };
            shown.run.pending.retain(|one| !is_same(one));
            shown.entries.push(entry);
            shown.earlier = number - first - 1;
        }
        shown.entries.reverse();
        Ok(shown)
    }

    async fn change_run(self: Arc<Self>, command: ChangeRun) -> Result<bool, Failure> {
        let ChangeRun { kind, key, change, wait_ms, idempotency_key } = command;
        let run = self.spawned(&kind).await?.key(&key);
        let value = async |signal: Option<&str>, json: &str| {
            let unsent = |reason: &dyn Display| invalid(format_args!("nothing was sent: {reason}"));
            let value = Value::parse_exact(json).map_err(|error| unsent(&error))?;
            match run.unknown_field(signal, &value).await.map_err(|error| failure(&kind, &key, error))? {
                Some(field) => Err(unsent(&format!("unknown field `{field}`"))),
                None => Ok(value),
            }
        };
        let limits = (within(wait_ms), idempotency_key);
        let changed = match change {
            RunChange::Start(input) => limited(run.start(&value(None, &input).await?), limits).await,
            RunChange::Signal(name, json) => {
                limited(run.signal(&name, &value(Some(&name), &json).await?), limits).await.map(|()| true)
            }
            RunChange::Cancel => limited(run.cancel(), limits).await,
            RunChange::Terminate => limited(run.terminate(), limits).await,
            RunChange::Accept => limited(run.accept(), limits).await,
            RunChange::Retry => match limited(run.retry(), limits).await {
                Err(Error::Ended(_)) => Ok(false),
                retried => retried,
            },
            _ => return Err(invalid("this node does not know that change of a run")),
        };
        changed.map_err(|error| failure(&kind, &key, error))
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

    /// The kinds of workflows, by their own names.
    async fn workflow_kinds(&self) -> Result<Vec<KindInfo>, Failure> {
        let own = |mut kind: KindInfo| {
            kind.name = kind.name.strip_prefix(KIND_PREFIX)?.to_owned();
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

fn undescribed(kind: &str, key: &str, obstacle: String) -> RunInfo {
    let mut info = RunInfo::default();
    (info.kind, info.key, info.obstacle) = (kind.to_owned(), key.to_owned(), Some(obstacle));
    info
}

fn run_info(kind: &str, key: &str, summary: Summary) -> RunInfo {
    let mut info = RunInfo::default();
    (info.kind, info.key, info.status) = (kind.to_owned(), key.to_owned(), Some(summary.status.to_string()));
    info.is_strict = summary.is_strict();
    info.is_acceptable = summary.is_acceptable;
    info.warning = summary.warning.map(|warning| warning.text);
    (info.label, info.started_ms, info.ended_ms) =
        (summary.label, Some(summary.started_ms), summary.ended_ms);
    (info.restarts, info.is_cancelling) = (summary.restarts, summary.is_cancelling);
    (info.reason, info.parent) = (summary.reason, summary.parent.map(unprefixed));
    match summary.outcome {
        Some(Ok(result)) => info.result = Some(result.to_string()),
        Some(Err(failure)) => info.reason = Some(failure.to_string()),
        None => {}
    }
    info.pending = summary.pending.into_iter().map(pending_info).collect();
    info.pending.sort_by_key(|pending| pending.began_ms);
    info
}

fn pending_info((name, pending): (String, Pending)) -> OperationInfo {
    let mut info = OperationInfo::default();
    info.target = pending.target().map(str::to_owned);
    info.build = pending.build().map(str::to_owned);
    info.is_cancelling = pending.is_cancelling();
    (info.name, info.nth, info.sort) = (name, pending.nth, pending.sort.to_string());
    (info.began_ms, info.due_ms, info.child) =
        (pending.began_ms, pending.due_ms, pending.child.map(unprefixed));
    (info.failures, info.last_error) = (pending.failures, pending.last_error);
    info
}

fn entry_info(number: u64, entry: Entry) -> OperationInfo {
    let mut info = OperationInfo::default();
    info.target = entry.target().map(str::to_owned);
    info.build = entry.build().map(str::to_owned);
    (info.number, info.name, info.nth, info.sort) =
        (Some(number), entry.name, entry.nth, entry.sort.to_string());
    (info.began_ms, info.ended_ms) = (entry.began_ms, Some(entry.ended_ms));
    (info.failures, info.last_error) = (entry.failures, entry.last_error);
    match entry.result {
        Ok(value) => info.value = Some(value.to_string()),
        Err(failure) => info.error = Some(failure.to_string()),
    }
    info
}

fn unprefixed(run: String) -> String {
    run.strip_prefix(KIND_PREFIX).map(str::to_owned).unwrap_or(run)
}

fn now_ms() -> u64 {
    since_1970_ms(host::time_of_day())
}

fn since_1970_ms(time: SystemTime) -> u64 {
    let since = time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    since.as_millis().try_into().unwrap_or(u64::MAX)
}
