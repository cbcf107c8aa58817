//! A few runs whose keys have one prefix, and the bulk commands that they get.

use std::time::UNIX_EPOCH;

use durable::Store;
use futures_util::future::join_all;
use sim::Random;
use workflow::{Action, Filter, Selection, Tally};

use super::answers::Answers;
use super::{Operator, State};
use crate::generated::case::{Case, Life};
use crate::generated::grammar::COMMON_STEPS;
use crate::generated::ledger::Event;
use crate::generated::{Class, Operating, oracle};

pub(crate) struct Tenant {
    prefix: String,
    operators: Vec<Operator>,
    random: Random,
    /// Whether its bulk resume or rewind is still to come.
    plans_repair: bool,
    repair: Option<Repair>,
}

/// A bulk resume or rewind. It takes a few pages each second, so runs end and the node is killed while it goes on.
struct Repair {
    filter: Filter,
    action: Action,
    id: Option<String>,
    cursor: Option<String>,
    /// It loses its cursor once, after so many seconds, and is given again.
    interrupted_in: Option<u64>,
    tally: Tally,
    /// How many runs have passed their dry run.
    expected: u64,
}

impl Tenant {
    pub(crate) fn new(prefix: String, cases: Vec<Case>, class: Class, mut random: Random) -> Self {
        let mut operators =
            Vec::from_iter(cases.into_iter().map(|case| Operator::new(case, class, random.fork())));
        let plans_repair = class.operating != Operating::Never && random.one_in(4);
        for operator in operators.iter_mut().filter(|_| plans_repair) {
            operator.commands = u32::from(random.one_in(2));
        }
        Self { prefix, operators, random, plans_repair, repair: None }
    }

    /// Watches runs that have already started.
    pub(crate) fn take_over(&mut self, lives: &[Life]) {
        for (operator, life) in self.operators.iter_mut().zip(lives) {
            operator.case.life = life.clone();
            operator.state = State::Watching;
        }
    }

    pub(crate) fn is_done(&self) -> bool {
        !self.plans_repair && self.repair.is_none() && self.is_at_rest()
    }

    pub(crate) fn reports(&self) -> impl Iterator<Item = &str> {
        self.operators.iter().filter_map(|operator| match &operator.state {
            State::Faulty(report) => Some(report.as_str()),
            _ => None,
        })
    }

    pub(crate) fn note(&self, text: &str) {
        for operator in &self.operators {
            operator.case.note(text);
        }
    }

    /// One second's work. A bulk repair waits for an upgrade, which would change the answers of its dry runs.
    pub(crate) async fn tick(&mut self, store: &Store, is_last: bool) -> sim::Result {
        for operator in &mut self.operators {
            operator.case.store = store.clone();
        }
        if let Some(repair) = self.repair.take() {
            return self.continue_repair(repair).await;
        }
        join_all(self.operators.iter_mut().map(|operator| operator.tick(is_last))).await;
        let Operator { class, case, .. } = &self.operators[0];
        let is_young =
            case.customer.life == 0 && case.life.age < 5 && self.operators[0].state == State::Watching;
        if self.plans_repair && self.is_at_rest() {
            self.plans_repair = false;
            self.begin_repair().await?;
        } else if class.operating != Operating::Never && is_young && self.random.one_in(25) {
            self.disturb().await?;
        }
        Ok(())
    }

    fn is_at_rest(&self) -> bool {
        self.operators.iter().all(|operator| matches!(operator.state, State::Resting(_) | State::Faulty(_)))
    }

    /// A condition of time leaves out schedules.
    fn all_runs(&self) -> Filter {
        Filter::new().prefix(&self.prefix).since(UNIX_EPOCH)
    }

    fn matching(&self, filter: Filter) -> Selection {
        self.operators[0].case.kind().matching(filter)
    }

    async fn disturb(&mut self) -> sim::Result {
        let actions = [Action::Cancel, Action::Cancel, Action::Terminate, Action::Retry, Action::Delete];
        let action = self.random.pick(&actions).unwrap();
        self.note(&format!("in bulk: {action:?}"));
        self.operators[0].case.count("bulk command");
        // Only a prefix misses no run whose status changes.
        let filter =
            if *action == Action::Delete { Filter::new().prefix(&self.prefix) } else { self.all_runs() };
        let tally = self.matching(filter).apply(action).await?;
        assert_eq!(tally.refusals, []);
        for operator in
            self.operators.iter_mut().filter(|operator| !matches!(operator.state, State::Faulty(_)))
        {
            match (action, operator.case.ledger(oracle::history)) {
                (_, Err(fault)) => operator.conclude(Err(fault.into())).await,
                (Action::Cancel, _) => operator.case.record(Event::Cancelled),
                (Action::Delete, _) => operator.begin_next_life(),
                _ => {}
            }
        }
        Ok(())
    }

    async fn begin_repair(&mut self) -> sim::Result {
        let answers = match COMMON_STEPS.get(self.random.index(COMMON_STEPS.len() + 1)) {
            Some(step) => Answers::rewind(step, format!("/{step}")),
            None => Answers::default(),
        };
        let only = self.random.one_in(3).then_some(workflow::Status::Failed);
        let filter = only.map_or_else(|| self.all_runs(), |status| self.all_runs().status(status));
        self.note(&format!("in bulk: {filter:?}"));
        self.operators[0].case.count("bulk command");
        let mut expected = 0;
        for operator in &mut self.operators {
            let run = operator.case.run();
            let State::Resting(status) = operator.state else {
                run.delete().await?;
                continue;
            };
            if only.is_none_or(|only| only == status)
                && let Ok(listed) = operator.dry_run(&run, &answers.choices).await?
            {
                operator.expect(status, &answers, &listed);
                expected += 1;
            }
            operator.commands = 2;
            operator.state = State::Watching;
        }
        let action = Action::Resume(answers.choices);
        let id = self.random.one_in(2).then(|| format!("repair {}", self.prefix));
        let interrupted_in = self.random.one_in(2).then(|| self.random.below(4));
        self.repair = Some(Repair {
            filter,
            action,
            id,
            cursor: None,
            interrupted_in,
            tally: Tally::default(),
            expected,
        });
        Ok(())
    }

    async fn continue_repair(&mut self, mut repair: Repair) -> sim::Result {
        let mut selection = self.matching(repair.filter.clone());
        if let Some(id) = &repair.id {
            selection = selection.command_id(id);
        }
        if let Some(cursor) = &repair.cursor {
            selection = selection.after(cursor)?;
        }
        for _ in 0..2 {
            selection.apply_to_page(&repair.action, 100, &mut repair.tally).await?;
        }
        repair.cursor = selection.cursor();
        // Only a command with an id may be given again after it has finished.
        let is_repeated =
            repair.interrupted_in == Some(0) && (repair.cursor.is_some() || repair.id.is_some());
        repair.interrupted_in = repair.interrupted_in.and_then(|seconds| seconds.checked_sub(1));
        if is_repeated {
            self.note("give the bulk command again");
            self.repair = Some(Repair { cursor: None, ..repair });
        } else if repair.cursor.is_some() {
            self.repair = Some(repair);
        } else if repair.tally.changed != repair.expected {
            self.note(&format!(
                "{} runs have passed their dry run, and {} are changed",
                repair.expected, repair.tally.changed
            ));
            for operator in &self.operators {
                operator.case.record(Event::Complaint("a bulk command has not changed each run once"));
            }
        }
        Ok(())
    }
}
