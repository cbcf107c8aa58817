//! The JSON output of `workflow`. The page gets the same documents, with each value as a text.

use clusterluck::control::{OperationInfo, RunInfo, RunJournal, RunPage};

use super::list::why;
use crate::clock::rfc_3339;
use crate::commands::durable::documents::Json;
use crate::render::json::{document, each};

/// Makes a document's value from its JSON text.
type Embed = fn(String) -> Json;

document! {
    /// workflow list
    struct Runs(page: &RunPage, embed: Embed) {
        /// The most urgent first. They have no `result`, and at most four of their pending operations.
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
        /// The child that it waits for, as kind/key.
        child: Option<String>,
        /// That child was cancelled. No other operation begins until it has ended.
        cancelling: bool = operation.is_cancelling,
        /// The keys of a call, or the input of a step or child, as text for people. A long one is cut.
        target: Option<String>,
        /// The build that began it.
        build: Option<String>,
    }

    /// workflow start, signal, accept, cancel, terminate, and retry with a key
    struct Changed {
        /// false: the run was already started with this input, or already cancelled.
        changed: bool,
        /// The outcome, for people.
        says: String,
    }

    /// workflow retry without a key
    struct Retried { retried: u64 }

    /// workflow result, and start --wait
    struct Ended { result: Json }
}
