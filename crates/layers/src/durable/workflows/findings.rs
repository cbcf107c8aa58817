//! The problems of workflows. There is one finding for each kind, because one cause often stops thousands of runs.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use control::metrics::{Kind, Metric, Sample, metric, number};
use control::{CheckWorkflows, Failure, Finding, NodeStatus, OperationInfo, RunInfo, Severity};
use durable::{Caller, Error, KindInfo, Problem};
use workflow::{
    KIND_PREFIX, PAUSED_REMINDER, QUEUE_PREFIX, SET_ASIDE_INDEX, Status, TASK_PREFIX, UNINDEXED_PREFIX,
    WARNING_INDEX, Warning,
};

use super::list::{Rows, Section, rows};
use super::{now_ms, since_1970_ms, stuck};
use crate::durable::DurableLayer;

/// The paused runs that the store reports: by kind, their keys and reasons.
pub(in crate::durable) struct Paused(BTreeMap<String, BTreeMap<String, String>>);

impl Paused {
    /// Adds their findings, and returns the store's status without them.
    pub(in crate::durable) fn report(mut store: durable::Status, status: &mut NodeStatus) -> durable::Status {
        status.findings.extend(Self::take(&mut store.problems).findings());
        store
    }

    /// Likewise for their metric. `spawned` are the durable kinds of this node, whose series exist before the first pause.
    pub(in crate::durable) fn measure(
        mut store: durable::Status,
        spawned: &[String],
        metrics: &mut Vec<Metric>,
    ) -> durable::Status {
        metrics.push(Self::take(&mut store.problems).metric(spawned));
        store
    }

    /// Takes them out of the store's problems. Their reminders fail on purpose.
    fn take(problems: &mut Vec<Problem>) -> Self {
        let rolled_back = Error::RolledBack { reason: String::new() }.to_string();
        let mut paused = BTreeMap::<_, BTreeMap<_, _>>::new();
        problems.retain(|problem| {
            let Problem::Failing(failing) = problem else { return true };
            let run = failing.key.strip_prefix(KIND_PREFIX).and_then(|run| run.split_once('/'));
            let Some((kind, key)) = run.filter(|_| failing.reminder.as_deref() == Some(PAUSED_REMINDER))
            else {
                return true;
            };
            let reason = failing.error.strip_prefix(&rolled_back).unwrap_or(&failing.error);
            paused.entry(kind.to_owned()).or_default().insert(key.to_owned(), reason.to_owned());
            false
        });
        Self(paused)
    }

    fn findings(&self) -> impl Iterator<Item = Finding> {
        self.0.iter().filter_map(|(kind, runs)| {
            let (key, reason) = runs.first_key_value()?;
            let (others, advice) = match runs.len() - 1 {
                0 => (String::new(), command("retry", &[kind, key])),
                more => (format!(" and at least {more} more"), command("retry", &[kind])),
            };
            let problem = format!("has paused its run {key:?}{others}: {reason:?}");
            let advice = format!(
                "see {}; fix the cause, and run {advice} or deploy the nodes",
                command("show", &[kind, key])
            );
            Some(finding("workflow-paused", Severity::Fault, [kind, key], problem, &advice))
        })
    }

    fn metric(mut self, spawned: &[String]) -> Metric {
        for kind in spawned.iter().filter_map(|kind| kind.strip_prefix(KIND_PREFIX)) {
            self.0.entry(kind.to_owned()).or_default();
        }
        let sample = |(kind, runs): (String, BTreeMap<_, _>)| Sample {
            labels: vec![("kind".to_owned(), kind)],
            value: number(runs.len()),
        };
        Metric {
            samples: self.0.into_iter().map(sample).collect(),
            ..metric(
                Kind::Gauge,
                "workflow_runs_paused",
                "Paused runs, up to 8 for each shard that the node leads",
            )
        }
    }
}

impl DurableLayer {
    pub(super) async fn check_workflows(self: Arc<Self>, _: CheckWorkflows) -> Result<Vec<Finding>, Failure> {
        let store = self.service.caller();
        let queues = self.kinds_after(QUEUE_PREFIX).await?;
        let mut findings = Vec::new();
        for kind in &self.workflow_kinds().await? {
            findings.extend(stuck::differing_schedules(&store, &kind.name).await);
            if !kind.has_keys {
                continue;
            }
            let checked =
                if kind.is_spawned { self.retrying(kind).await } else { self.abandoned(kind).await };
            // The store reports a failing index or a missing leader itself, and the other kinds can still be checked.
            findings.extend(checked.unwrap_or_default());
            if kind.is_spawned {
                findings.extend(unindexed(&store, kind).await);
            }
            // A query would wait for the index.
            if kind.indexes.iter().any(|index| index.name == SET_ASIDE_INDEX && index.is_complete)
                && kind.is_spawned
            {
                findings.extend(self.set_aside(&kind.name).await);
            }
            if kind.is_spawned
                && kind.indexes.iter().any(|index| index.name == WARNING_INDEX && index.is_complete)
            {
                findings.extend(self.warned(&kind.name).await);
                findings.extend(stuck::schedules(&store, &kind.name).await);
                // This check wakes waiting runs.
                if queues.iter().any(|queue| queue.is_spawned) {
                    findings.extend(stuck::lost_request(&store, &kind.name).await);
                }
            }
        }
        for queue in queues {
            if queue.is_spawned {
                findings.extend(stuck::queue(&store, &queue.name).await);
            }
            findings.extend(stuck::differing_limits(&store, &queue.name).await);
        }
        Ok(findings)
    }

    async fn warned(&self, kind: &str) -> impl Iterator<Item = Finding> {
        let latest = self.runs(kind).warnings().rev().take(CHECKED_MAX).await.unwrap_or_default();
        let (waves, others): (Vec<_>, Vec<_>) = latest
            .into_iter()
            .map(|((time, text), key)| Warned {
                age: Duration::from_millis(now_ms().saturating_sub(since_1970_ms(time))),
                text,
                key,
            })
            .partition(|warned| warned.text.starts_with(Warning::WAVE));
        wave(kind, &waves).into_iter().chain(warning(kind, &others))
    }

    async fn set_aside(&self, kind: &str) -> Option<Finding> {
        let latest = self.runs(kind).set_aside().rev().take(CHECKED_MAX).await.unwrap_or_default();
        let ((_, text), key) = latest.first()?;
        let problem =
            format!("has set messages aside for its key {key:?}{}: {text:?}", others(latest.len() - 1));
        let advice = format!(
            "read them with `clusterluck durable rows -- {} {} set_aside.messages`; send again what must take effect, and then run {}",
            quoted(&[KIND_PREFIX, kind].concat()),
            quoted(key),
            command("discard", &[kind, key])
        );
        Some(finding("workflow-set-aside", Severity::Warning, [kind, key], problem, &advice))
    }

    async fn retrying(&self, kind: &KindInfo) -> Result<Option<Finding>, Failure> {
        let oldest = rows(self.runs(&kind.name).list(Status::Retrying), None, CHECKED_MAX).await?.keys;
        let runs = self.described(Section { status: Some(Status::Retrying), kind }, oldest).await;
        let mut stuck = runs.iter().filter_map(|run| Some((run, retried_for_long(run, now_ms())?)));
        let Some((RunInfo { kind, key, .. }, operation)) = stuck.next() else { return Ok(None) };
        let others = others(stuck.count());
        let OperationInfo { name, failures, last_error, .. } = operation;
        let problem = format!(
            "keeps retrying its run {key:?}{others}: {name:?} has failed {failures} times, last with {:?}",
            last_error.as_deref().unwrap_or_default()
        );
        let advice = format!(
            "see {}; after a fix the runs go on by themselves, or at once with {}",
            command("show", &[kind, key]),
            command("retry", &[kind])
        );
        Ok(Some(finding("workflow-retrying", Severity::Warning, [kind, key], problem, &advice)))
    }

    async fn abandoned(&self, KindInfo { name: kind, .. }: &KindInfo) -> Result<Option<Finding>, Failure> {
        for status in Status::ALL.iter().filter(|status| !status.has_ended()) {
            let Rows { keys, .. } = rows(self.runs(kind).list(*status), None, 1).await?;
            let Some((_, key)) = keys.first() else { continue };
            let problem = format!("is spawned by no node, and has unfinished runs, such as its run {key:?}");
            let advice = format!(
                "deploy a build that spawns it, and let the runs end or terminate them; {} lists them",
                command("list", &[kind])
            );
            return Ok(Some(finding("workflow-abandoned", Severity::Fault, [kind, key], problem, &advice)));
        }
        Ok(None)
    }
}

/// Reports the first index of the kind's view that lacks a run. A view of another type is missing from all of them.
async fn unindexed(store: &Caller, KindInfo { name: kind, indexes, .. }: &KindInfo) -> Option<Finding> {
    let runs = store.kind::<()>(&[KIND_PREFIX, kind].concat());
    for index in indexes {
        // A query would wait for an incomplete index.
        let Some(name) = index.name.strip_prefix(UNINDEXED_PREFIX).filter(|_| index.is_complete) else {
            continue;
        };
        let missing = runs.index::<u64>(&index.name).take(CHECKED_MAX).await.unwrap_or_default();
        let Some((_, key)) = missing.first() else { continue };
        let problem = format!(
            "cannot index the view of its run {key:?}{}, so the queries of its index `{name}` fail",
            others(missing.len() - 1)
        );
        let advice = format!(
            "see {}; deploy a type and an index function that accept this view, or delete the run with {}",
            command("show", &[kind, key]),
            command("delete", &[kind, key])
        );
        return Some(finding("workflow-unindexed", Severity::Fault, [kind, key], problem, &advice));
    }
    None
}

/// The warning of a run.
struct Warned {
    age: Duration,
    text: String,
    key: String,
}

fn wave(kind: &str, latest: &[Warned]) -> Option<Finding> {
    let Warned { text, key, .. } = latest.first().filter(|warned| warned.age < WAVE_LIFE)?;
    let problem = format!("has a wave of failures, such as its run {key:?}: {text:?}");
    let advice = format!(
        "see {}; after a fix, run {}",
        command("show", &[kind, key]),
        command("resume --status failed", &[kind])
    );
    Some(finding("workflow-failing", Severity::Warning, [kind, key], problem, &advice))
}

fn warning(kind: &str, latest: &[Warned]) -> Option<Finding> {
    let has_own_code = |text: &str| {
        [Warning::DISAGREEMENT, Warning::UNDECLARED, Warning::SET_ASIDE]
            .iter()
            .any(|start| text.starts_with(start))
    };
    let mut recent = latest.iter().filter(|warned| warned.age < Warning::LIFE && !has_own_code(&warned.text));
    let Warned { text, key, .. } = recent.next()?;
    let problem = format!("has a warning for its run {key:?}{}: {text:?}", others(recent.count()));
    let advice = format!(
        "if that run has started, see {}; a warning is reported for a day",
        command("show", &[kind, key])
    );
    Some(finding("workflow-warning", Severity::Warning, [kind, key], problem, &advice))
}

fn retried_for_long(run: &RunInfo, now_ms: u64) -> Option<&OperationInfo> {
    run.pending.iter().find(|operation| {
        let age = Duration::from_millis(now_ms.saturating_sub(operation.began_ms));
        // The age of a task includes its backlog and its present attempt, and either may take hours.
        let is_task_under_way = operation.worker.is_some()
            || operation.queue.as_ref().is_some_and(|queue| queue.starts_with(TASK_PREFIX));
        operation.failures >= MANY_FAILURES || operation.failures > 1 && age >= LONG && !is_task_under_way
    })
}

fn others(count: usize) -> String {
    if count == 0 { String::new() } else { format!(" and at least {count} more") }
}

fn finding(code: &str, severity: Severity, [kind, key]: [&str; 2], problem: String, advice: &str) -> Finding {
    Finding::new(code, severity, &format!("the workflow `{kind}`"), problem, advice)
        .about(&[KIND_PREFIX, kind].concat(), key)
}

/// People paste it into a shell, and a key is any user's text.
pub(super) fn command(action: &str, arguments: &[&str]) -> String {
    let end_of_options = if arguments.iter().any(|argument| argument.starts_with('-')) { "-- " } else { "" };
    format!(
        "`clusterluck workflow {action} {end_of_options}{}`",
        Vec::from_iter(arguments.iter().copied().map(quoted)).join(" ")
    )
}

pub(super) fn quoted(argument: &str) -> String {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "-_.,:/@+".contains(letter);
    match argument.chars().all(is_plain) {
        true => argument.to_owned(),
        false => format!("'{}'", argument.replace('\'', r"'\''")),
    }
}

/// The oldest retrying runs and the latest warnings of a kind that are checked. The dashboard asks every few seconds.
pub(super) const CHECKED_MAX: usize = 16;
/// While a wave lasts, it is noted every minute.
const WAVE_LIFE: Duration = Duration::from_secs(3_600);
const MANY_FAILURES: u32 = 10;
const LONG: Duration = Duration::from_secs(600);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_stays_one_argument_of_the_advised_command() {
        assert_eq!(command("show", &["orders", "eu/17"]), "`clusterluck workflow show orders eu/17`");
        assert_eq!(
            command("show", &["orders", "-it's $x"]),
            r"`clusterluck workflow show -- orders '-it'\''s $x'`"
        );
    }

    #[test]
    fn a_long_attempt_of_a_task_is_reported_only_after_many_failures() {
        for (failures, is_reported) in [(2, false), (10, true)] {
            let mut operation = OperationInfo::default();
            operation.failures = failures;
            operation.worker = Some("gpu-1".to_owned());
            let mut run = RunInfo::default();
            run.pending.push(operation);
            assert_eq!(retried_for_long(&run, 3_600_000).is_some(), is_reported);
        }
    }

    #[test]
    fn retries_are_reported_when_they_are_many_or_old() {
        for (failures, age_ms, is_reported) in
            [(9, 599_999, false), (10, 0, true), (2, 600_000, true), (1, 600_000, false)]
        {
            let (mut run, mut operation) = (RunInfo::default(), OperationInfo::default());
            operation.failures = failures;
            run.pending.push(operation);
            assert_eq!(retried_for_long(&run, age_ms).is_some(), is_reported, "{failures} {age_ms}");
        }
    }
}
