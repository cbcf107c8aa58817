//! What a [`Kind`](super::kind::Kind) has without its types, and how a node begins to execute its runs.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use durable::seams::hosting::{HostingKind, HostingService};
use durable::{Caller, Schedule, Service, SpawnError};
use genserver::Resources;
use netkernel::host::{self, Tasks};

use crate::execution::busy_keys::BusyKeys;
use crate::execution::definition::{Admission, Check, Definition, Function, Indexes, InitialView, InputType};
use crate::execution::failure_log::FailureLog;
use crate::execution::handover::Records;
use crate::execution::retry::Retry;
use crate::execution::runtime::{can_isolate, isolated};
use crate::execution::slots::Slots;
use crate::execution::wave::Wave;
use crate::format::deaths::Process;
use crate::format::error::Error;
use crate::format::failure::shortened;
use crate::format::payload::Payload;
use crate::format::timetable::Overlap;
use crate::format::wire::KIND_PREFIX;
use crate::queue::{QUEUE_PREFIX, Retired};
use crate::server::{self, Server};

pub(crate) struct Settings {
    input: InputType,
    function: Function,
    pub(super) signals: BTreeMap<String, Check>,
    pub(crate) indexes: Indexes,
    pub(super) initial_view: Option<InitialView>,
    pub(super) idempotency_ttl: Option<Duration>,
    pub(super) retry: Retry,
    pub(super) step_timeout: Duration,
    pub(super) concurrent_steps: usize,
    pub(super) blocking_steps: usize,
    pub(super) is_isolated: bool,
    pub(super) retention: Option<Duration>,
    pub(super) journal_limit: usize,
    pub(super) checks_replay: Option<bool>,
    pub(super) build: Option<String>,
    pub(super) early_signals: Duration,
    pub(super) admission: Admission,
    pub(super) schedules: BTreeMap<String, (Schedule, Result<Payload, Error>, Overlap)>,
    pub(super) is_strict: bool,
    pub(super) resources: Resources,
}

impl Settings {
    pub(super) fn new(function: Function, input: InputType) -> Self {
        Self {
            function,
            input,
            signals: BTreeMap::new(),
            indexes: Vec::new(),
            initial_view: None,
            idempotency_ttl: None,
            retry: Retry::default(),
            step_timeout: Duration::from_secs(60),
            concurrent_steps: 10_000,
            blocking_steps: 64,
            is_isolated: true,
            retention: None,
            journal_limit: 50_000,
            checks_replay: None,
            build: None,
            early_signals: Duration::from_secs(86_400),
            admission: Admission::default(),
            schedules: BTreeMap::new(),
            is_strict: true,
            resources: Resources::default(),
        }
    }

    /// Lets a node execute runs under this name.
    pub(crate) fn declare(self, node: &Service, name: &str) -> Result<(), SpawnError> {
        let store = node.caller();
        let definition = Arc::new(self.define(&store, name)?);
        node.stand_in(QUEUE_PREFIX, Retired::kind(store));
        node.declare(&[KIND_PREFIX, name].concat(), server::kind(Arc::clone(&definition)).of_workflow())?;
        server::start_keeper(&definition);
        Ok(())
    }

    pub(crate) fn define(self, store: &Caller, name: &str) -> Result<Definition, SpawnError> {
        if let (Some((index, ..)), None) = (self.indexes.first(), &self.initial_view) {
            return Err(SpawnError::NoInitialView { flow: name.to_owned(), index: (*index).to_owned() });
        }
        let system = store.system();
        let process = Process::new_id(system);
        let mut schedules = BTreeMap::new();
        let runs = store.kind::<Server>(&[KIND_PREFIX, name].concat());
        for (key, (schedule, input, overlap)) in self.schedules {
            let input =
                runs.key(&key).key().map_or_else(|| Err(Error::invalid("its key is malformed")), |_| input);
            let invalid =
                |error: Error| SpawnError::Schedule { key: shortened(&key, 255), reason: error.to_string() };
            let input = input.map_err(invalid)?;
            schedules.insert(key, (schedule, input, overlap));
        }
        let is_isolated = self.is_isolated && can_isolate();
        Ok(Definition {
            name: name.to_owned(),
            function: self.function,
            statistics: system.statistics().subject("workflow", name),
            input: self.input,
            signals: self.signals,
            indexes: self.indexes,
            initial_view: self.initial_view,
            idempotency_ttl: self.idempotency_ttl,
            retry: self.retry,
            step_timeout: self.step_timeout,
            steps: Slots::new(self.concurrent_steps),
            blocking_steps: Slots::new(self.blocking_steps),
            isolated: is_isolated.then(|| isolated(|| Tasks::new("the workflow layer", system.panics()))),
            retention: self.retention,
            journal_limit: self.journal_limit,
            checks_replay: self.checks_replay.unwrap_or_else(host::has_simulated_clock),
            resources: self.resources,
            store: store.clone(),
            process,
            failures: FailureLog::default(),
            build: self
                .build
                .or_else(durable::seams::hosting::build_of_program)
                .unwrap_or_else(|| format!("{:012x}", process % (1 << 48))),
            is_strict: self.is_strict,
            early_signals: self.early_signals,
            admission: self.admission,
            schedules,
            records: Arc::new(Records::new(store.system().tasks("the workflow layer"))),
            busy_keys: BusyKeys::new(),
            wave: Wave::default(),
            logged: Mutex::default(),
        })
    }
}
