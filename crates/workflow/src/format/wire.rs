//! The messages of a run's server. Those that are cast are stored too.

use bytes::Bytes;
use durable::{Caller, DurableAddr, Schedule};
use genserver::{Request, Wire};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::format::deaths::Process;
use crate::format::error::Error;
use crate::format::filter::{Action, Filter};
use crate::format::journal::Nonce;
use crate::format::payload::{Payload, Recorded};
use crate::format::rewind::{Resume, Resumed};
use crate::format::summary::Status;
use crate::format::timetable::Overlap;

/// A kind of workflows is stored as the durable kind with this before its name.
pub const KIND_PREFIX: &str = durable::seams::hosting::WORKFLOW_PREFIX;

/// The address of a run, without the type of its server. Only its key is stored and sent.
pub(crate) type RunAddr = DurableAddr<AnyRun>;

/// Stands for the server of a run in the layers below it.
pub(crate) enum AnyRun {}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Start {
    pub(crate) input: Payload,
    pub(crate) parent: Option<Parent>,
    pub(crate) trace: Bytes,
}

/// A start by another run or by a schedule, which chooses the nonce.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Launch {
    pub(crate) start: Start,
    pub(crate) nonce: Nonce,
    pub(crate) origin: Origin,
}

/// What a run gets from the one that starts it.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Origin {
    /// The queues whose permits its ancestors hold.
    pub(crate) permits: Vec<String>,
    /// It is notified of the run's end.
    pub(crate) schedule: Option<RunAddr>,
    /// The child has failed before, and its parent was resumed with these choices.
    pub(crate) resume: Option<Resume>,
}

/// The run that waits for a child, and the name of that operation.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Parent {
    pub(crate) run: RunAddr,
    pub(crate) name: String,
}

/// Waits for the run's end for a while, after starting it if there is a message for that.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Await(pub(crate) Option<Start>);

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Signal {
    pub(crate) name: String,
    pub(crate) value: Payload,
}

impl Signal {
    /// The same for one signal, however its JSON was written. It is stored.
    pub(crate) fn meaning(&self) -> u64 {
        let json = self.value.decode::<durable::Value>().ok().and_then(|value| value.canonical_json());
        let seed = xxh3_64(self.name.as_bytes());
        match json {
            Some(json) => xxh3_64_with_seed(json.as_bytes(), seed),
            None => xxh3_64_with_seed(self.value.as_bytes(), !seed),
        }
    }
}

/// Its reply is whether it has changed anything.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Control {
    Cancel,
    Terminate,
    Retry,
    Schedule(Schedule, Payload),
    Accept,
    Delete,
    Pause,
    RunNow,
    SetOverlap(Overlap),
    Declare(Schedule, Payload, Overlap),
    DiscardSetAside,
}

/// Deletes the run if it still matches. Its reply is `None` otherwise, and else whether it has changed anything.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct IfMatching {
    pub(crate) filter: Filter,
    pub(crate) action: Action,
}

/// To the schedule that has started the run. A status that is no end takes that back, after a resume.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct RunEnded {
    pub(crate) key: String,
    pub(crate) status: Status,
}

/// Its reply is a [`Summary`](crate::Summary) with field names, so that later releases can add some.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Describe;

/// Its reply is whether a start with this input would find its key taken. It is sent from version 6 on.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct CheckStart(pub(crate) Payload);

/// Its reply is a field of an input, or of the signal of that name, that the kind's type ignores. Only release 0.1.6 sends it.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct CheckFields {
    pub(crate) signal: Option<String>,
    pub(crate) value: Payload,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ChildEnded {
    pub(crate) name: String,
    pub(crate) child: String,
    pub(crate) outcome: Recorded,
}

/// Resumes the run. Its reply is a [`Resumed`] with its details.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ResumeInDetail {
    pub(crate) choices: Resume,
    /// The parent plans its own resume, and this is a dry run.
    pub(crate) is_from_parent: bool,
}

/// A failed child cannot be resumed with its parent's choices.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ChildRefused {
    pub(crate) name: String,
    pub(crate) child: String,
    pub(crate) reason: String,
}

/// Asks a child whether it still exists.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Probe {
    /// Both are `kind/key`.
    pub(crate) parent: String,
    pub(crate) child: String,
    /// The child's, in its parent's list.
    pub(crate) number: u64,
    /// How many running children this round may still pass.
    pub(crate) skips_left: u32,
}

/// The status is `None` if the child has expired, or was deleted.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Probed {
    pub(crate) probe: Probe,
    pub(crate) status: Option<Status>,
}

/// The reminder of a run that was held back, until it has sent [`LiftHolds`] to each paused run.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct ReviewHolds {
    /// Random. A run may have several.
    pub(crate) id: u64,
    pub(crate) explained: Vec<Process>,
    /// Where it continues.
    pub(crate) kind: String,
    pub(crate) cursor: Option<String>,
}

/// Another operation has probably ended these processes.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct LiftHolds {
    pub(crate) explained: Vec<Process>,
}

/// A reminder of the server.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Alarm {
    /// The sleeps and retries up to this time are due.
    Due(u64),
    /// The function was lost with its server.
    Lost,
    /// It fails while the run is paused, and is reported for that.
    Paused,
    /// A schedule starts a run.
    Tick,
    /// The retention has passed, or the time for which signals wait for the start.
    Expired,
    /// A run that is being deleted has further children.
    Deleting,
    /// The threads of blocking steps may have ended.
    Stopping,
}

impl Wire for Start {
    const TAG: &'static str = "workflow.start";
}

impl Request for Start {
    type Reply = Result<bool, Error>;
}

impl Wire for Launch {
    const TAG: &'static str = "workflow.launch";
}

impl Wire for Await {
    const TAG: &'static str = "workflow.await";
}

impl Request for Await {
    type Reply = Result<Option<Recorded>, Error>;
}

impl Wire for Signal {
    const TAG: &'static str = "workflow.signal";
}

impl Request for Signal {
    type Reply = Result<(), Error>;
}

impl Wire for Control {
    const TAG: &'static str = "workflow.control";
}

impl Request for Control {
    type Reply = Result<bool, Error>;
}

impl Wire for Resume {
    const TAG: &'static str = "workflow.resume";
}

/// Release 0.1.4 sent it, and its receipts may be stored. Without a receipt it is rejected.
impl Request for Resume {
    type Reply = Result<Resumed, Error>;
}

impl Wire for ResumeInDetail {
    const TAG: &'static str = "workflow.resume_in_detail";
}

impl Request for ResumeInDetail {
    type Reply = Result<Payload, Error>;
}

impl Wire for IfMatching {
    const TAG: &'static str = "workflow.if_matching";
}

impl Request for IfMatching {
    type Reply = Result<Option<bool>, Error>;
}

impl Wire for RunEnded {
    const TAG: &'static str = "workflow.run_ended";
}

impl Wire for Describe {
    const TAG: &'static str = "workflow.describe";
    const IS_COUNTED: bool = false;
}

impl Request for Describe {
    type Reply = Result<Payload, Error>;
}

impl Wire for CheckStart {
    const TAG: &'static str = "workflow.check_start";
}

impl Request for CheckStart {
    type Reply = Result<(), Error>;
}

impl Wire for CheckFields {
    const TAG: &'static str = "workflow.check_fields";
}

impl Request for CheckFields {
    type Reply = Option<String>;
}

impl Wire for ChildEnded {
    const TAG: &'static str = "workflow.child_ended";
}

impl Wire for ChildRefused {
    const TAG: &'static str = "workflow.child_refused";
}

impl Wire for Probe {
    const TAG: &'static str = "workflow.probe";
}

impl Wire for Probed {
    const TAG: &'static str = "workflow.probed";
}

impl Wire for ReviewHolds {
    const TAG: &'static str = "workflow.review_holds";
}

impl Wire for LiftHolds {
    const TAG: &'static str = "workflow.lift_holds";
}

impl Wire for Alarm {
    const TAG: &'static str = "workflow.alarm";
}

impl Start {
    /// The run continues the current trace.
    pub(crate) fn new(input: Payload, parent: Option<Parent>) -> Self {
        Self { input, parent, trace: genserver::trace::encode(&genserver::trace::capture()).into() }
    }
}

/// Converts to or from a [`RunAddr`]. A malformed address stays malformed.
pub(crate) fn retyped<S, T>(run: &DurableAddr<S>, store: &Caller) -> DurableAddr<T> {
    let (kind, key) = run.key().and_then(|key| key.as_str().split_once('/')).unwrap_or_default();
    store.kind(kind).key(key)
}
