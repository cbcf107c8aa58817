//! All that outlives a process: machines, disks, the network and the records of the run.
//!
//! No code of a program runs while the state is locked, not even a destructor.

use std::any::Any;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::Hash;
use std::sync::Arc;
use std::thread::ThreadId;

use netkernel::BoxFuture;
use netkernel::host::Limit;
use storage::sim::{Disk, Mount, PowerLoss};
use tokio_util::sync::CancellationToken;

use super::clock::Clock;
use super::history::Ledger;
use super::nemesis::Schedule;
use super::network::Network;
use super::summary::Summary;
use super::timeline::{EntryId, Kind, Timeline, Trace, digest};
use super::{Machine, Member, Result};
use crate::Random;

pub(super) struct State {
    pub(super) seed: u64,
    pub(super) now_ms: u64,
    /// The process whose turn it is.
    pub(super) running: Option<ProcessId>,
    /// The first is the [`TEST`]'s.
    pub(super) machines: Vec<MachineState>,
    pub(super) groups: Vec<Group>,
    pub(super) network: Network,
    cuts: BTreeMap<EntryId, Cut>,
    /// What ended processes held. The scheduler drops it.
    pub(super) remains: Vec<(ProcessId, Resident)>,
    pub(super) schedule: Schedule,
    /// The limits that have been read, if the test shrinks them.
    pub(super) limits: Option<BTreeMap<Limit, usize>>,
    /// By name, those that it has set.
    pub(super) set_limits: BTreeMap<String, usize>,
    pub(super) ledger: Ledger,
    /// When the world settled, if no fault has happened since. No later operation may fail.
    pub(super) settled: Option<EntryId>,
    pub(super) timeline: Timeline,
    pub(super) trace: Trace,
    pub(super) summary: Summary,
    pub(super) failure: Option<Failure>,
    /// The run's thread, once the watchdog has given up on it.
    pub(super) abandoned: Option<ThreadId>,
}

/// One start of a machine's program.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct ProcessId {
    pub(super) machine: usize,
    /// How many processes of the machine have ended before.
    pub(super) life: u64,
}

pub(super) struct MachineState {
    pub(super) name: String,
    /// The index of its [`Group`]. The test has none.
    pub(super) group: Option<usize>,
    pub(super) life: u64,
    pub(super) phase: Phase,
    pub(super) next_turn_ms: u64,
    /// Whether it was paused since its last turn.
    pub(super) was_paused: bool,
    /// Whether the nemesis is taking it out of the ring.
    pub(super) is_departing: bool,
    /// Whether it has left the ring. A restart would make it join again.
    pub(super) has_left: bool,
    /// How many of its handlers have begun to hang.
    pub(super) hung_handlers: u64,
    /// The marked branches that any of its processes has reached.
    pub(super) reached: BTreeSet<&'static str>,
    /// How often a file of it has been damaged.
    pub(super) damaged_files: u64,
    pub(super) clock: Clock,
    pub(super) disk: Disk,
    pub(super) mount: Mount,
    /// For programs, so that their draws do not shift the library's.
    pub(super) random: Random,
    pub(super) resident: Resident,
    /// Why the program last failed to start.
    pub(super) start_error: Option<String>,
    /// The faults that last, with their entries in the timeline.
    conditions: BTreeMap<Condition, EntryId>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    /// Its process starts with its next turn.
    Booting,
    /// Its program has not returned yet.
    Starting,
    Running,
    Down,
    /// It has left the ring or was removed, and never starts again.
    Retired,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Condition {
    Stopped,
    Unpowered,
    Paused,
    WrongTime,
    Drifting,
    DiskFull,
    BadSync,
    DiskStalled,
    Hanging,
}

/// What the world holds of the present process of a machine.
#[derive(Default)]
pub(super) struct Resident {
    /// What its program returned.
    pub(super) service: Option<Service>,
    pub(super) member: Option<Arc<dyn Member>>,
    /// Tasks to spawn in its next turn.
    pub(super) inbox: Vec<BoxFuture<'static, ()>>,
    pub(super) ended: CancellationToken,
}

/// The machines of one call of `World::start`.
#[derive(Clone)]
pub(super) struct Group {
    pub(super) is_member: bool,
    pub(super) rebuilt_folder: Option<&'static str>,
    pub(super) program: Program,
    /// Tasks to spawn after each start.
    pub(super) loads: Vec<Load>,
}

pub(super) type Program = Arc<dyn Fn(Machine) -> BoxFuture<'static, Result<Service>> + Send + Sync>;
pub(super) type Service = Arc<dyn Any + Send + Sync>;
pub(super) type Load = Arc<dyn Fn(Service) -> BoxFuture<'static, ()> + Send + Sync>;

/// A network fault. It names machines, because they may be added later.
#[derive(Debug, Clone)]
pub(super) struct Cut {
    pub(super) shape: Shape,
    pub(super) names: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Shape {
    /// Nothing passes between the named machines and the others.
    Whole,
    /// The named machines hear the others, and are not heard.
    OneWay,
    /// Nothing passes among the named machines.
    Partial,
    /// Connections among the named machines are reset, and new ones are refused.
    Refusing,
}

/// Why a run failed.
#[derive(Debug, Clone)]
pub(super) struct Failure {
    /// Which check failed. Shrinking looks for runs that fail the same one.
    pub(super) rule: String,
    pub(super) message: String,
    pub(super) at_ms: u64,
    pub(super) machine: usize,
    /// The operation that shows it.
    pub(super) operation: Option<EntryId>,
}

/// The machine that runs the test itself. No fault touches it.
pub(super) const TEST: usize = 0;

/// Queries and records.
impl State {
    pub(super) fn new(seed: u64, schedule: Schedule) -> Self {
        let mut state = Self {
            seed,
            now_ms: 0,
            running: None,
            machines: Vec::new(),
            groups: Vec::new(),
            network: Network::new(digest(seed, "network")),
            cuts: BTreeMap::new(),
            remains: Vec::new(),
            schedule,
            limits: None,
            set_limits: BTreeMap::new(),
            ledger: Ledger::default(),
            settled: None,
            timeline: Timeline::default(),
            trace: Trace::default(),
            summary: Summary::default(),
            failure: None,
            abandoned: None,
        };
        state.add("test".to_owned(), None);
        state.machines[TEST].phase = Phase::Running;
        state
    }

    pub(super) fn find(&self, name: &str) -> Option<usize> {
        self.machines.iter().position(|machine| machine.name == name && machine.group.is_some())
    }

    #[track_caller]
    pub(super) fn index(&self, name: &str) -> usize {
        match self.find(name) {
            Some(machine) => machine,
            None => panic!("no machine is named `{name}`; there are {:?}", self.names(self.in_service())),
        }
    }

    pub(super) fn names(&self, machines: impl IntoIterator<Item = usize>) -> Vec<String> {
        machines.into_iter().map(|machine| self.machines[machine].name.clone()).collect()
    }

    /// The machines that have a program and are not retired.
    pub(super) fn in_service(&self) -> Vec<usize> {
        (TEST + 1..self.machines.len())
            .filter(|machine| self.machines[*machine].phase != Phase::Retired)
            .collect()
    }

    pub(super) fn is_member(&self, machine: usize) -> bool {
        self.machines[machine].group.is_some_and(|group| self.groups[group].is_member)
    }

    pub(super) fn members(&self) -> Vec<usize> {
        self.in_service().into_iter().filter(|machine| self.is_member(*machine)).collect()
    }

    pub(super) fn process(&self, machine: usize) -> ProcessId {
        ProcessId { machine, life: self.machines[machine].life }
    }

    pub(super) fn is_alive(&self, process: ProcessId) -> bool {
        self.machines[process.machine].life == process.life
    }

    /// The process whose turn it is, unless it has ended. An ended one may run until its turn is over, unheard.
    pub(super) fn live_process(&self) -> Option<ProcessId> {
        self.running.filter(|process| self.is_alive(*process))
    }

    pub(super) fn is_running_dead_process(&self) -> bool {
        self.running.is_some() && self.live_process().is_none()
    }

    pub(super) fn trace(&mut self, machine: usize, action: &'static str, content: impl Hash) {
        self.trace.push(self.now_ms, machine, action, content);
    }

    /// Adds to the timeline and to the trace.
    pub(super) fn record(&mut self, machine: usize, kind: Kind, text: impl Into<String>) -> EntryId {
        let text = text.into();
        self.trace(machine, "adds to the timeline", &text);
        self.timeline.push(self.now_ms, machine, kind, text)
    }

    /// Fails the run, unless it has failed before.
    pub(super) fn fail(&mut self, machine: usize, rule: impl Into<String>, message: String) {
        let at_ms = self.now_ms;
        self.failure.get_or_insert(Failure { rule: rule.into(), message, at_ms, machine, operation: None });
    }
}

/// The life of machines and processes.
impl State {
    pub(super) fn add(&mut self, name: String, group: Option<usize>) -> usize {
        let disk = Disk::new(digest(self.seed, (&name, "disk")));
        self.machines.push(MachineState {
            group,
            life: 0,
            phase: Phase::Booting,
            next_turn_ms: self.now_ms,
            was_paused: false,
            is_departing: false,
            has_left: false,
            hung_handlers: 0,
            reached: BTreeSet::new(),
            damaged_files: 0,
            clock: Clock::default(),
            mount: disk.mount(),
            disk,
            random: Random::new(digest(self.seed, (&name, "program"))),
            resident: Resident::default(),
            start_error: None,
            conditions: BTreeMap::new(),
            name,
        });
        self.network.add_machine();
        self.update_blocked();
        self.settled = None;
        self.machines.len() - 1
    }

    /// Gives a process a turn soon. One millisecond passes first, so that two processes cannot stop the clock.
    pub(super) fn wake(&mut self, machine: usize) {
        let machine = &mut self.machines[machine];
        machine.next_turn_ms = machine.next_turn_ms.min(self.now_ms + 1);
    }

    pub(super) fn spawn(&mut self, machine: usize, task: BoxFuture<'static, ()>) {
        self.machines[machine].resident.inbox.push(task);
        self.wake(machine);
    }

    /// Ends the process, if there is one. The operating system closes its sockets, and keeps what it wrote.
    pub(super) fn stop(&mut self, machine: usize, why: &str) -> bool {
        if !self.machines[machine].is_up() {
            return false;
        }
        self.begin(machine, Condition::Stopped, why);
        self.network.close_all(self.now_ms, machine);
        self.end_process(machine);
        true
    }

    /// Ends the process of a machine whose disk has just lost power.
    pub(super) fn lose_power(&mut self, machine: usize, loss: PowerLoss) {
        let PowerLoss { kept, torn, dropped, .. } = loss;
        let text = match kept + torn + dropped {
            0 => "loses power".to_owned(),
            _ => format!("loses power; unsynced writes: {kept} kept, {torn} torn, {dropped} dropped"),
        };
        self.begin(machine, Condition::Unpowered, text);
        self.network.lose_power(machine);
        self.update_blocked();
        if self.machines[machine].is_up() {
            self.end_process(machine);
        }
    }

    /// Starts a machine that is down, after a delay.
    pub(super) fn boot(&mut self, machine: usize, delay_ms: u64) {
        self.machines[machine].disk.lose_power_after(None);
        if self.machines[machine].phase == Phase::Down && !self.machines[machine].has_left {
            self.end(machine, Condition::Stopped);
            self.end(machine, Condition::Unpowered);
            self.update_blocked();
            self.machines[machine].phase = Phase::Booting;
            self.machines[machine].next_turn_ms = self.now_ms + delay_ms;
        }
    }

    fn end_process(&mut self, machine: usize) {
        self.end(machine, Condition::Paused);
        self.ledger.abandon(self.process(machine));
        self.cut_off(machine);
    }

    /// From now on, nothing that the machine's present process does has an effect.
    pub(super) fn cut_off(&mut self, index: usize) {
        let process = self.process(index);
        let machine = &mut self.machines[index];
        machine.mount.cut_off();
        machine.resident.ended.cancel();
        machine.life += 1;
        machine.phase = Phase::Down;
        self.remains.push((process, std::mem::take(&mut machine.resident)));
    }
}

/// Faults that last.
impl State {
    pub(super) fn begin(&mut self, machine: usize, condition: Condition, text: impl Into<String>) {
        self.end(machine, condition);
        let entry = self.record(machine, Kind::Fault, text);
        self.machines[machine].conditions.insert(condition, entry);
        self.settled = None;
    }

    /// Returns whether the machine was in this condition.
    pub(super) fn end(&mut self, machine: usize, condition: Condition) -> bool {
        let entry = self.machines[machine].conditions.remove(&condition);
        entry.map(|entry| self.timeline.close(entry, self.now_ms)).is_some()
    }

    pub(super) fn cut(&mut self, cut: Cut) -> EntryId {
        let names = cut.names.join(", ");
        let text = match cut.shape {
            Shape::Whole => format!("partition: {names} cut off"),
            Shape::OneWay => format!("one-way partition: nothing from {names} reaches the others"),
            Shape::Partial => format!("partial partition: {names} cannot reach each other"),
            Shape::Refusing => format!("closed link: {names} refuse each other's connections"),
        };
        let entry = self.record(TEST, Kind::Fault, text);
        self.cuts.insert(entry, cut);
        self.update_blocked();
        self.settled = None;
        entry
    }

    pub(super) fn heal(&mut self, entry: EntryId) {
        if let Some(cut) = self.cuts.remove(&entry) {
            self.timeline.close(entry, self.now_ms);
            self.record(TEST, Kind::Event, format!("the partition of {} heals", cut.names.join(", ")));
            self.update_blocked();
        }
    }

    pub(super) fn heal_all(&mut self) {
        while let Some(entry) = self.cuts.keys().next().copied() {
            self.heal(entry);
        }
    }

    fn update_blocked(&mut self) {
        let (mut blocked, mut refused) = (BTreeSet::new(), BTreeSet::new());
        for (from, sender) in self.machines.iter().enumerate() {
            for (to, receiver) in self.machines.iter().enumerate().filter(|(to, _)| *to != from) {
                for cut in self.cuts.values().filter(|cut| cut.blocks(&sender.name, &receiver.name)) {
                    if cut.shape == Shape::Refusing { &mut refused } else { &mut blocked }.insert((from, to));
                }
                if receiver.is(Condition::Unpowered) {
                    blocked.insert((from, to));
                }
            }
        }
        self.network.refuse(refused);
        self.network.block(self.now_ms, blocked);
    }
}

impl MachineState {
    pub(super) fn is(&self, condition: Condition) -> bool {
        self.conditions.contains_key(&condition)
    }

    /// Whether it has a process, or is about to start one.
    pub(super) fn is_up(&self) -> bool {
        !matches!(self.phase, Phase::Down | Phase::Retired)
    }

    pub(super) fn can_run(&self) -> bool {
        self.is_up() && !self.is(Condition::Paused)
    }
}

impl Cut {
    fn blocks(&self, from: &String, to: &String) -> bool {
        let (from, to) = (self.names.contains(from), self.names.contains(to));
        match self.shape {
            Shape::Whole => from != to,
            Shape::OneWay => from && !to,
            Shape::Partial | Shape::Refusing => from && to,
        }
    }
}
