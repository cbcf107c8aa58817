//! The JSON output of `workflow`. The page gets the same documents, with each value as a text.

use clusterluck::control::{
    OperationInfo, PastRunInfo, PermitInfo, QueueInfo, QueueLimits, RunInfo, RunJournal, RunPage,
    ScheduleInfo, TenantInfo, WorkerInfo,
};

use super::list::why;
use super::queues::{awaited, described, shown_rate};
use super::tasks;
use crate::clock::rfc_3339;
use crate::commands::durable::documents::Json;
use crate::render::json::{document, each};

/// Makes a document's value from its JSON text.
type Embed = fn(String) -> Json;

document! {
    /// workflow list
    struct Runs(page: &RunPage, embed: Embed) {
        /// Without a filter, the most urgent come first. They have no `result`, and at most four of their pending operations.
        runs: Vec<Run> = each(&page.runs, |run| Run::new(run, page.now_ms, embed)),
        /// The value of --after for the next page; null at the end.
        next: Option<String>,
        /// All kinds of workflows.
        kinds: Vec<String>,
        /// The node's time of day. All times are in RFC 3339.
        now: String = rfc_3339(page.now_ms),
    }

    /// workflow show
    struct Shown(shown: &RunJournal, embed: Embed) {
        run: Run = Run::new(&shown.run, shown.now_ms, embed),
        /// Absent for a schedule.
        #[serde(skip_serializing_if = "Option::is_none")]
        input: Option<Json> = shown.input.clone().map(embed),
        /// The view that its function has set. Absent if it has none.
        #[serde(skip_serializing_if = "Option::is_none")]
        view: Option<Json> = shown.view.clone().map(embed),
        /// The signals that its kind declares. Empty if it takes any name, or if they are unknown.
        signals: Vec<String>,
        /// The build that began its journal.
        build: Option<String>,
        /// The last entries of its journal, oldest first.
        entries: Vec<Operation> = each(&shown.entries, |entry| Operation::new(entry, embed)),
        /// The number of entries before those. --before with the first one's number shows them.
        earlier: u64,
        /// The node's time of day. All times are in RFC 3339.
        now: String = rfc_3339(shown.now_ms),
    }

    struct Run(run: &RunInfo, now_ms: u64, embed: Embed) {
        kind: String,
        key: String,
        /// `paused`, `retrying`, `running`, `waiting`, `scheduled`, `failed`, `cancelled`, `terminated` or `completed`. null: see `obstacle`.
        status: Option<String>,
        /// Why it has this status, in one line for people. It may be empty.
        why: String = why(run, now_ms),
        /// Why the run cannot describe itself, as when no node has its kind. The other fields may then be missing.
        obstacle: Option<String>,
        label: Option<String>,
        started: Option<String> = run.started_ms.map(rfc_3339),
        ended: Option<String> = run.ended_ms.map(rfc_3339),
        /// Present if it has completed.
        #[serde(skip_serializing_if = "Option::is_none")]
        result: Option<Json> = run.result.clone().map(embed),
        /// Why it is paused, or has ended without a result.
        reason: Option<String>,
        pending: Vec<Operation> = each(&run.pending, |pending| Operation::new(pending, embed)),
        restarts: u64,
        /// It is cancelled, and its function has yet to learn that.
        cancelling: bool = run.is_cancelling,
        /// The run that waits for it, as kind/key.
        parent: Option<String>,
        /// The latest problem that has not stopped it.
        warning: Option<String>,
        /// It is paused for a reason that `workflow accept` ends.
        acceptable: bool = run.is_acceptable,
        /// It follows the strict rules of replay.
        strict: bool = run.is_strict,
        /// The queue for whose permit the whole run waits.
        queue: Option<String>,
        /// If it is a schedule.
        schedule: Option<Schedule> = run.schedule.as_ref().map(Schedule::new),
        /// Cancelled attempts of tasks and blocking steps that have not stopped yet. No operation begins meanwhile.
        stopping: u64,
        /// Why it has no permit of its `queue`, as for an operation.
        bottleneck: Option<String>,
    }

    struct Schedule(schedule: &ScheduleInfo) {
        /// Its cron line; null for a schedule of release 0.1.3.
        line: Option<String>,
        next: Option<String> = schedule.next_ms.map(rfc_3339),
        /// `allow`, `skip`, `wait` or `replace`.
        overlap: String,
        paused: bool = schedule.is_paused,
        /// The program declares it.
        declared: bool = schedule.is_declared,
        /// The latest times at which it was due, oldest first. A list of runs omits them.
        past: Vec<PastRun> = each(&schedule.past, PastRun::new),
    }

    struct PastRun(past: &PastRunInfo) {
        due: String = rfc_3339(past.due_ms),
        /// null: it was skipped, because an earlier run had not ended.
        key: Option<String>,
        /// How the run has ended; null until then.
        status: Option<String>,
    }

    struct Operation(operation: &OperationInfo, embed: Embed) {
        /// Its number in the journal; null while it is pending.
        number: Option<u64>,
        name: String,
        /// How many operations of this name had begun before.
        nth: u64,
        /// `step`, `transaction`, `sleep`, `signal`, `wait`, `child`, `send` or `value`.
        sort: String,
        began: String = rfc_3339(operation.began_ms),
        ended: Option<String> = operation.ended_ms.map(rfc_3339),
        /// When a sleep ends, or the next attempt begins.
        due: Option<String> = operation.due_ms.map(rfc_3339),
        /// Its failed attempts, without the one that was recorded.
        failures: u32,
        /// Why the latest of those failed.
        last_error: Option<String>,
        /// Present if it has succeeded.
        #[serde(skip_serializing_if = "Option::is_none")]
        value: Option<Json> = operation.value.clone().map(embed),
        /// The failure that the function got.
        error: Option<String>,
        /// The child that it has started, as kind/key.
        child: Option<String>,
        /// That child was cancelled. No other operation begins until it has ended.
        cancelling: bool = operation.is_cancelling,
        /// The keys of a call, or the input of a step or child, as text for people. A long one is cut.
        target: Option<String>,
        /// The build that began it.
        build: Option<String>,
        /// Attempts that were lost with their node or worker. They may have run, and are not among the `failures`.
        lost: u32,
        /// The queue for whose permit it waits.
        queue: Option<String>,
        /// It is a call or transaction that has committed nothing, because a handler has returned `Err`.
        refused: bool = operation.is_refused,
        /// It no longer counts, because the run was resumed.
        voided: bool = operation.is_voided,
        /// The worker that is running its task. A task that waits for a worker has the `queue` task:NAME.
        worker: Option<String>,
        /// What it waits for in its `queue`, if that is known: `pause`, `concurrency`, `rate`, `tenant-concurrency`, `tenant-rate` or `worker`.
        bottleneck: Option<String>,
        /// The same for people.
        waits_for: Option<String> = operation.queue.as_ref().map(|queue| awaited(queue, operation.bottleneck.as_deref())),
    }

    /// workflow start, signal, accept, pause, run-now and overlap; with a key, also retry, cancel, terminate and delete
    struct Changed {
        /// false: there was nothing to do, or it was a dry run.
        changed: bool,
        /// The outcome, for people.
        says: String,
    }

    /// workflow resume and rewind, with a key
    struct Resumed {
        /// false: it was a dry run.
        changed: bool,
        /// The outcome, for people.
        says: String,
        /// The first operations that run again.
        repeated: Vec<String>,
        /// Those of them that get new idempotency keys.
        renewed: Vec<String>,
        /// How many run again in all.
        operations: u64,
        /// The signals that may answer a repeated operation, and are kept.
        kept_signals: Vec<String>,
        /// The signals that are discarded, so that the run waits for new ones.
        awaited_signals: Vec<String>,
        /// The sleeps until a time that has passed, or is about to.
        passed_deadlines: Vec<String>,
        /// The runs that are deleted and started again.
        replaced_runs: Vec<String>,
        /// The operations that run again in children.
        repeated_in_children: Vec<String>,
        /// Why children cannot be resumed. The run pauses when it reaches such a child.
        questions: Vec<String>,
    }

    /// workflow retry, resume, rewind, cancel, terminate and delete, with a filter. The exit code is 1 if a run has refused.
    struct Tally {
        /// The runs that matched at the beginning.
        matched: u64,
        /// true: nothing has changed. Then only resume and rewind fill the other fields, with what would happen.
        dry_run: bool,
        changed: u64,
        /// Those that needed no change, or had ceased to match.
        unchanged: u64,
        /// Those of the unchanged runs that the same command had changed before.
        already_changed: u64,
        refused: u64,
        /// The first ten of those.
        refusals: Vec<Refusal>,
        /// `--since` as it was read, in UTC.
        since: Option<String>,
        /// `--until` as it was read, in UTC.
        until: Option<String>,
    }

    struct Refusal { key: String, reason: String }

    /// workflow count
    struct Counted { count: u64 }

    /// workflow queues
    struct Queues { queues: Vec<Queue> }

    /// workflow queue
    struct Queue(queue: &QueueInfo) {
        name: String,
        /// Why it cannot describe itself, as when no node declares it. Then only its name is known.
        obstacle: Option<String>,
        paused: bool = queue.is_paused,
        /// Those that apply.
        limits: Limits = Limits::new(&queue.limits),
        /// Those of the program.
        declared: Limits = Limits::new(&queue.declared),
        /// The permits that are held.
        running: u64,
        waiting: u64,
        /// All permits so far.
        granted: u64,
        /// The first 100 by name that hold a permit, wait for one, or have their own limits.
        tenants: Vec<Tenant> = each(&queue.tenants, Tenant::new),
        /// Up to 100 of those that are held.
        permits: Vec<Permit> = each(&queue.permits, Permit::new),
        /// If it is the queue of a kind of tasks.
        task: Option<Task> = queue.tasks.is_some().then(|| Task::new(queue)),
    }

    /// workflow tasks
    struct Tasks { tasks: Vec<Task> }

    /// workflow tasks, with a name
    struct Task(queue: &QueueInfo) {
        name: String = tasks::name(queue).to_owned(),
        /// Why it cannot describe itself, as when no node declares it. Then its numbers are null.
        obstacle: Option<String> = tasks::obstacle(queue).map(str::to_owned),
        paused: bool = queue.is_paused,
        /// Including draining workers.
        worker_count: Option<u64> = queue.tasks.as_ref().map(|tasks| tasks.worker_count),
        /// How many tasks the workers can run at once, without the draining and excluded ones.
        slots: Option<u64> = queue.tasks.as_ref().map(|tasks| tasks.slots),
        /// Attempts that are assigned to workers.
        running: Option<u64> = queue.tasks.is_some().then_some(queue.running),
        /// Attempts that wait for a worker or a limit.
        waiting: Option<u64> = queue.tasks.is_some().then_some(queue.waiting),
        /// The age of the oldest of those; 0 if none waits.
        oldest_waiting_ms: Option<u64> = queue.tasks.as_ref().map(|tasks| tasks.oldest_ms.unwrap_or(0)),
        /// Attempts that have ignored a timeout or a cancellation for a minute.
        overdue: Option<u64> = queue.tasks.as_ref().map(|tasks| tasks.overdue),
        /// Up to 100: those with overdue attempts, those on probation, and then by name.
        workers: Vec<Worker> = each(queue.tasks.iter().flat_map(|tasks| &tasks.workers), Worker::new),
        /// The workers and machines that get no tasks.
        excluded: Vec<String> = queue.tasks.as_ref().map_or_default(|tasks| tasks.excluded.clone()),
    }

    struct Worker(worker: &WorkerInfo) {
        /// It need not be unique.
        name: String,
        slots: u32,
        running: u64,
        overdue: u32,
        /// It takes no further tasks.
        draining: bool = worker.is_draining,
        /// The time since its last heartbeat, to about a second.
        silent_ms: u64,
        /// Its attempts that have succeeded, since the queue's leader has known it.
        succeeded: u64,
        /// Those that have failed or were abandoned in that time.
        failed: u64,
        /// It keeps failing tasks that other workers complete, and gets one at a time.
        probation: bool = worker.is_on_probation,
        excluded: bool = worker.is_excluded,
    }

    struct Limits(limits: &QueueLimits) {
        concurrency: Option<u32>,
        /// As --rate takes it, such as `100/1m`.
        rate: Option<String> = limits.rate.map(shown_rate),
        per_tenant: Option<u32> = limits.tenant_concurrency,
        rate_per_tenant: Option<String> = limits.tenant_rate.map(shown_rate),
        /// All of them, for people.
        says: String = described(limits),
    }

    struct Tenant(tenant: &TenantInfo) {
        /// It is empty for operations without a tenant.
        name: String,
        running: u64,
        waiting: u64,
        concurrency: Option<u32>,
        rate: Option<String> = tenant.rate.map(shown_rate),
    }

    struct Permit(permit: &PermitInfo) {
        /// As kind/key.
        run: String,
        /// null: it admits the whole run.
        operation: Option<String>,
        tenant: String,
        granted: String = rfc_3339(permit.granted_ms),
    }

    /// workflow retry without a key or a filter
    struct Retried { retried: u64 }

    /// workflow result, and start --wait
    struct Ended { result: Json }
}
