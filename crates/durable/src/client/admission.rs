//! The kinds and registers of this node that the store has yet to accept.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};

use netkernel::host::watch;
use tokio::time::Instant;

use crate::error::Error;
use crate::status::Problem;
use crate::verdict::Refusal;

/// On a client it holds nothing.
pub(crate) struct Admission {
    /// Spares each request the lock.
    holds_any: AtomicBool,
    held: watch::Sender<Held>,
}

#[derive(Clone, Default)]
pub(crate) struct Held {
    pub(crate) names: BTreeSet<String>,
    pub(crate) stage: Stage,
}

#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) enum Stage {
    #[default]
    Asking,
    /// Why the store has not answered.
    Waiting(String),
    Refused(Vec<Refusal>),
}

impl Admission {
    pub(crate) fn new() -> Self {
        Self { holds_any: AtomicBool::new(false), held: watch::Sender::new(Held::default()) }
    }

    pub(crate) fn change(&self, change: impl FnOnce(&mut Held)) {
        self.held.send_modify(|held| {
            change(held);
            self.holds_any.store(!held.names.is_empty(), Ordering::Release);
        });
    }

    pub(crate) fn holds_any(&self) -> bool {
        self.holds_any.load(Ordering::Acquire)
    }

    pub(crate) fn holds(&self, name: &str) -> bool {
        self.holds_any() && self.held.borrow().names.contains(name)
    }

    pub(crate) fn is_refused(&self) -> bool {
        self.holds_any() && matches!(self.held.borrow().stage, Stage::Refused(_))
    }

    pub(crate) fn problem(&self) -> Option<Problem> {
        let held = self.held.borrow();
        (!held.names.is_empty()).then(|| match held.stage {
            Stage::Refused(_) => Problem::Refused { reason: held.reason() },
            Stage::Asking | Stage::Waiting(_) => Problem::Unchecked { reason: held.reason() },
        })
    }

    /// Why this node runs none of the held kinds.
    pub(crate) fn error(&self) -> Option<Error> {
        self.holds_any().then(|| self.held.borrow().error())
    }

    /// Waits until it holds nothing.
    pub(crate) async fn emptied(&self) {
        if self.holds_any() {
            drop(self.held.subscribe().wait_for(|held| held.names.is_empty()).await);
        }
    }

    /// Waits until a name, or every name, is accepted or refused.
    pub(crate) async fn verdict(&self, name: Option<&str>, deadline: Instant) -> Result<(), Held> {
        let is_free = |held: &Held| name.map_or(held.names.is_empty(), |name| !held.names.contains(name));
        let mut held = self.held.subscribe();
        let decided = async {
            drop(held.wait_for(|held| is_free(held) || matches!(held.stage, Stage::Refused(_))).await);
        };
        let _undecided = tokio::time::timeout_at(deadline, decided).await;
        let held = self.held.borrow();
        if is_free(&held) { Ok(()) } else { Err(held.clone()) }
    }

    /// Precedes a request whose reply this process reads with its own types. No leader could check those.
    pub(crate) async fn check(&self, name: &str, deadline: Instant) -> Result<(), Error> {
        if !self.holds(name) {
            return Ok(());
        }
        Box::pin(self.verdict(Some(name), deadline)).await.map_err(|held| held.error())
    }
}

impl Held {
    pub(crate) fn reason(&self) -> String {
        match &self.stage {
            Stage::Asking => "the store has not answered yet".to_owned(),
            Stage::Waiting(reason) => reason.clone(),
            Stage::Refused(refusals) => {
                refusals.iter().map(Refusal::to_string).collect::<Vec<_>>().join("\n")
            }
        }
    }

    pub(crate) fn error(&self) -> Error {
        let what = match self.stage {
            Stage::Refused(_) => "this build would lose or hide stored data:\n",
            Stage::Asking | Stage::Waiting(_) => "this build has yet to be compared with the stored types: ",
        };
        Error::unavailable(format_args!("{what}{}", self.reason()))
    }
}
