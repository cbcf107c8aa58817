//! What remains of a key after its retention, and how it is freed.

use std::collections::BTreeMap;
use std::time::Duration;

use durable::DurableCx;
use genserver::{Cx, Outcome};
use serde::Serialize;

use crate::format::summary::{Status, Warning};
use crate::format::wire::Alarm;
use crate::server::bulk::AppliedCommands;
use crate::server::lives::Life;
use crate::server::schedule::overlap;
use crate::server::set_aside::SetAsideMessages;
use crate::server::{Phase, Server, TIMER, definition, is_upgraded};

/// The state of an expired key, without the fields of [`Server`] that it does not need. The export of release 0.1.6 needs the first three.
#[derive(Serialize)]
pub(super) struct Marker {
    phase: Phase,
    started_ms: u64,
    pending: BTreeMap<String, ()>,
    #[serde(skip_serializing_if = "Option::is_none")]
    life: Option<Life>,
    expired: Option<Status>,
}

impl Server {
    /// `None` unless the key has expired, and has nothing else.
    pub(super) fn marker(&self) -> Option<Marker> {
        let is_bare = self.expired.is_some() && self.set_aside.is_empty() && self.checks.warning().is_none();
        is_bare.then(|| Marker {
            phase: Phase::Absent,
            started_ms: 0,
            pending: BTreeMap::new(),
            life: self.life,
            expired: self.expired,
        })
    }

    /// Whether the key has nothing that must be stored.
    pub(in crate::server) fn is_vacant(&self) -> bool {
        matches!(self.phase, Phase::Absent)
            && self.journal.is_empty()
            && self.checks.warning().is_none()
            && self.expired.is_none()
            && self.set_aside.is_empty()
            && self.extras.timetable.is_empty()
    }

    /// The retention has passed. Only a parent or a schedule could start its run again, and those never repeat a key.
    pub(super) async fn expire(&mut self, cx: &mut Cx<Self>) -> Outcome {
        let has_starter = self.parent.is_some() || self.schedule().is_some();
        if definition(cx).retention.is_some() || has_starter || !self.extras.timetable.is_empty() {
            let outcome = self.remove_key(cx);
            if matches!(outcome, Outcome::Stop) {
                self.set_aside.outlast_key(cx).await;
            }
            return outcome;
        }
        if !is_upgraded(cx) {
            cx.remind(TIMER, UPGRADE_CHECK, Alarm::Expired);
            return Outcome::Continue;
        }
        let set_aside = std::mem::take(&mut self.set_aside);
        *self = Self { expired: self.status(), life: self.life, set_aside, ..Self::default() };
        Outcome::Continue
    }

    /// The key has no run and no early signals, and its warning has been reported for long enough.
    pub(super) fn expire_warning(&mut self) -> Outcome {
        self.checks.clear_warning();
        self.stop_if_vacant()
    }

    /// Returns whether there were any, and whether the key is deleted.
    pub(super) fn discard_set_aside(&mut self) -> (bool, Outcome) {
        if self.set_aside.is_empty() {
            return (false, Outcome::Continue);
        }
        self.set_aside = SetAsideMessages::default();
        self.checks.clear_warning_if(|warning| warning.text.starts_with(Warning::SET_ASIDE));
        (true, self.stop_if_vacant())
    }

    fn stop_if_vacant(&self) -> Outcome {
        if self.is_vacant() { Outcome::Stop } else { Outcome::Continue }
    }

    /// Frees the key. A schedule with open runs only becomes absent, and is removed after them.
    pub(super) fn remove_key(&mut self, cx: &mut Cx<Self>) -> Outcome {
        if let Some(life) = self.life.take() {
            life.end(cx);
        }
        let has_open_runs = self.extras.timetable.get().is_some_and(|timetable| !timetable.open.is_empty());
        if !has_open_runs {
            return Outcome::Stop;
        }
        if !matches!(self.phase, Phase::Absent) && self.enter(Phase::Absent, cx).is_none() {
            return Outcome::Continue;
        }
        self.journal.keep_last(0);
        self.unread_bytes = 0;
        self.checks.clear_warning();
        self.extras.commands = AppliedCommands::default();
        cx.cancel_reminder(TIMER);
        overlap::watch_open_runs(self, cx);
        Outcome::Continue
    }
}

/// Each check is a write, and a store may stay at its old version for long.
const UPGRADE_CHECK: Duration = Duration::from_secs(86_400);
