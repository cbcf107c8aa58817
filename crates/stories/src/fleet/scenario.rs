//! What a seed draws: the machines, the tasks with their limits, and the events.

use std::time::Duration;

use clusterluck::sim::{Random, SECOND};
use clusterluck::workflow::Limits;

use super::check::{Job, Observed, Order};

pub(super) struct Scenario {
    pub(super) machines: Vec<Machine>,
    pub(super) limits: Limits,
    /// By time.
    pub(super) events: Vec<(Duration, Event)>,
    orders: Vec<Order>,
    has_deadly_task: bool,
    restarts_node: bool,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Machine {
    pub(super) behaviour: Behaviour,
    /// It is healthy before.
    pub(super) since: Duration,
    /// And after.
    pub(super) until: Duration,
    pub(super) slots: u32,
    pub(super) uses_http: bool,
    /// How long its code takes to stop.
    pub(super) stops_within: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Behaviour {
    Healthy,
    /// It fails each task at once.
    Sick,
    /// It fails the tasks that need a new build.
    Outdated,
    /// The attempts that begin during the storm ignore everything until [`HUNG_UNTIL`].
    Hung,
    /// During the storm its process dies soon after it has begun any task.
    Crashing,
    /// It is replaced by another machine at any time.
    Preempted,
    /// It is cut off for a while, and its tasks go on.
    Silent,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Event {
    Start(usize),
    Cancel(usize),
    Preempt(usize),
    RestartNode,
    CutOff,
    Heal,
}

impl Behaviour {
    fn loses_attempts(self) -> bool {
        !matches!(self, Self::Healthy | Self::Sick | Self::Outdated)
    }
}

impl Scenario {
    pub(super) fn draw(random: &mut Random) -> Self {
        use Behaviour::{Crashing, Healthy, Hung, Outdated, Preempted, Sick, Silent};
        let is_calm = random.one_in(4);
        let mut machines = Vec::new();
        let count = one_of(random, &[1, 1, 2, 2, 3, 3, 4, 5, 6]);
        for index in 0..count {
            let behaviours: &[_] = match index {
                0 if count == 1 && !is_calm => &[Silent],
                0 => &[Healthy],
                _ if is_calm => &[Healthy, Sick, Outdated],
                _ => &[Healthy, Sick, Outdated, Hung, Crashing, Preempted, Silent, Silent],
            };
            machines.push(Machine {
                behaviour: one_of(random, behaviours),
                since: one_of(random, &[0, 0, 5]) * SECOND,
                until: one_of(random, &[15 * SECOND, Duration::MAX, Duration::MAX]),
                slots: one_of(random, &[1, 2, 4]),
                uses_http: random.one_in(2),
                stops_within: one_of(random, &[0, 1, 20]) * SECOND,
            });
        }
        let mut scenario = Self {
            machines,
            limits: one_of(
                random,
                &[Limits::new(), Limits::new(), Limits::new().concurrency(3), Limits::new().per_tenant(2)],
            ),
            events: Vec::new(),
            orders: Vec::new(),
            has_deadly_task: !is_calm && random.one_in(6),
            restarts_node: !is_calm && random.one_in(6),
        };
        for job in 0..4 + random.index(8) {
            scenario.add_job(job, random);
        }
        scenario.add_faults(random);
        scenario.events.sort_by_key(|(time, _)| *time);
        scenario
    }

    /// The limits are those that the guide advises for such a fleet.
    fn add_job(&mut self, job: usize, random: &mut Random) {
        let is_deadly = self.has_deadly_task && job == 0;
        let tenant = one_of(random, &[0, 0, 1, 1, 2]);
        let lossy = Vec::from_iter(
            self.machines.iter().map(|machine| machine.behaviour).filter(|one| one.loses_attempts()),
        );
        // Otherwise the queue does not always know a healthy worker.
        let is_steady = !self.has_deadly_task && !self.restarts_node;
        let has_one_bad_machine = is_steady && lossy.len() <= 1 && !lossy.contains(&Behaviour::Preempted);
        self.orders.push(Order {
            job,
            tenant,
            priority: random.one_in(6).into(),
            duration: Duration::from_millis(one_of(
                random,
                if tenant == 0 { &[3_000, 8_000, 35_000] } else { &[10, 1_500, 2_500] },
            )),
            values: one_of(random, &[0, 1, 4]),
            needs_new_build: random.one_in(2),
            is_deadly,
            has_undo_task: random.one_in(2),
            attempts: is_steady.then_some(self.machines.len().max(2) as u32),
            hold_after: (is_deadly || has_one_bad_machine).then(|| one_of(random, &[2, 3, 3])),
            lost_after: random.one_in(3).then(|| one_of(random, &[5, 25]) * SECOND),
            abandon_after: random.one_in(2).then_some(2 * SECOND),
            is_at_most_once: !is_deadly && random.one_in(6),
        });
        let spread = one_of(random, &[2, 2, 20]) * SECOND;
        let start = up_to(random, spread);
        self.events.push((start, Event::Start(job)));
        if !is_deadly && random.one_in(4) {
            self.events.push((start + up_to(random, STORM), Event::Cancel(job)));
        }
    }

    fn add_faults(&mut self, random: &mut Random) {
        for (index, machine) in self.machines.iter().enumerate() {
            if machine.behaviour == Behaviour::Preempted {
                self.events.extend((0..4).map(|_| (up_to(random, STORM), Event::Preempt(index))));
            }
        }
        if self.restarts_node {
            self.events.push((up_to(random, STORM / 2), Event::RestartNode));
        }
        let silences = if self.silent_machines().next().is_some() { 1 + random.below(2) } else { 0 };
        let mut time = Duration::ZERO;
        for _ in 0..silences {
            time += up_to(random, 8 * SECOND);
            self.events.push((time, Event::CutOff));
            time += 8 * SECOND + up_to(random, 10 * SECOND);
            self.events.push((time, Event::Heal));
        }
    }

    pub(super) fn silent_machines(&self) -> impl Iterator<Item = usize> {
        (0..self.machines.len()).filter(|index| self.machines[*index].behaviour == Behaviour::Silent)
    }

    pub(super) fn expectations(&self) -> Observed {
        let is_cancelled = |job| self.events.iter().any(|(_, event)| *event == Event::Cancel(job));
        let jobs = self.orders.iter().map(|&order| Job {
            order,
            is_cancelled: is_cancelled(order.job),
            ..Job::default()
        });
        let loses_workers = self.machines.iter().any(|machine| machine.behaviour.loses_attempts());
        Observed {
            jobs: jobs.collect(),
            has_hidden_tickets: loses_workers || self.has_deadly_task || self.restarts_node,
            ..Observed::default()
        }
    }
}

fn one_of<T: Copy>(random: &mut Random, choices: &[T]) -> T {
    choices[random.index(choices.len())]
}

fn up_to(random: &mut Random, limit: Duration) -> Duration {
    limit * random.below(1_000) as u32 / 1_000
}

/// Time for three deaths of one task.
pub(super) const STORM: Duration = Duration::from_secs(45);
pub(super) const HUNG_UNTIL: Duration = Duration::from_secs(60);
