//! What makes a bulk command change each run once: its id, its message, and its record while it is unfinished.

use genserver::{Request, Wire};
use serde::{Deserialize, Serialize};

use crate::format::error::Error;
use crate::format::filter::{Action, Filter};

/// What a run records of a command that has changed it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CommandId(u64);

/// Changes the run if it still matches, unless the command has changed it before.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Apply {
    pub(crate) filter: Filter,
    pub(crate) action: Action,
    pub(crate) command: CommandId,
    /// So only the retries of this call get its reply. Another call learns that its idempotency key is used.
    pub(crate) nonce: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Applied {
    Changed,
    Unchanged,
    AlreadyChanged,
}

/// The value of a register: the unfinished commands that differ only in their times.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Unfinished(pub(crate) Vec<UnfinishedCommand>);

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct UnfinishedCommand {
    pub(crate) id: u64,
    pub(crate) since_ms: u64,
    pub(crate) until_ms: u64,
    pub(crate) began_ms: u64,
}

impl CommandId {
    /// One name may serve for several actions, as in a repair that cancels runs and then rewinds them.
    pub(crate) fn new(name: &str, action: &Action) -> Self {
        Self(hash(&(name, effect(action))))
    }

    pub(crate) fn idempotency_key(self) -> String {
        format!("bulk command {:016x}", self.0)
    }
}

impl Unfinished {
    pub(crate) const REGISTERS: &str = "workflow:commands";

    /// It is a hash, because a prefix may name a tenant.
    pub(crate) fn key(kind: &str, filter: &Filter, action: &Action) -> String {
        format!("{kind}/{:016x}", hash(&(filter.status, &filter.label, &filter.prefix, effect(action))))
    }
}

/// What an action does. Without the answers to a resume's questions, which an operator adds for the runs that have refused.
/// A `repeat` may be such an answer.
fn effect(action: &Action) -> (&'static str, Option<&str>) {
    match action {
        Action::Cancel => ("cancel", None),
        Action::Terminate => ("terminate", None),
        Action::Retry => ("retry", None),
        Action::Delete => ("delete", None),
        Action::Accept => ("accept", None),
        Action::DiscardSetAside => ("discard", None),
        Action::Resume(choices) => ("resume", choices.from.as_deref()),
    }
}

fn hash(value: &impl Serialize) -> u64 {
    xxhash_rust::xxh3::xxh3_64(&serde_json::to_vec(value).expect("texts always encode"))
}

impl Wire for Apply {
    const TAG: &'static str = "workflow.apply";
}

impl Request for Apply {
    type Reply = Result<Applied, Error>;
}

impl Wire for Unfinished {
    const TAG: &'static str = "workflow.unfinished_commands";
}
