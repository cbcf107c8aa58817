//! One run with its client, who repeats requests, and its operator, who accepts the pauses after careless edits.

use std::collections::BTreeSet;
use std::sync::Arc;

use durable::Store;
use sim::{Random, World};
use workflow::{Run, Status};

use super::edits::{ITEMS, Mistake, Program};
use super::function::{FLOWS, PAID};
use crate::generated::case::{clock, now_ms};
use crate::generated::ledger::{Event, Ledger};
use crate::generated::oracle;
use crate::generated::provider::{Customer, Provider};

pub(super) struct Case {
    world: World,
    provider: Arc<Provider>,
    programs: Arc<[Program]>,
    customer: Customer,
    random: Random,
    /// The tick at which it starts.
    start: u64,
    /// The node's.
    edition: usize,
    /// The edition at each acceptance.
    acceptances: Vec<usize>,
    /// After which the client has yet to repeat its requests.
    gap: Option<Gap>,
    /// The latest that the operator has seen.
    status: Option<Status>,
    fault: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Gap {
    Month,
    Restore,
}

impl Case {
    pub(super) fn new(
        world: &World,
        provider: &Arc<Provider>,
        programs: &Arc<[Program]>,
        program: usize,
        mut random: Random,
    ) -> Self {
        world.sometimes(true, "program");
        world
            .sometimes(true, if programs[program].mistake == Mistake::None { "careful" } else { "careless" });
        Self {
            world: world.clone(),
            provider: Arc::clone(provider),
            programs: Arc::clone(programs),
            customer: Customer { program, life: 0 },
            start: random.below(4),
            random,
            edition: 0,
            acceptances: Vec::new(),
            gap: None,
            status: None,
            fault: None,
        }
    }

    pub(super) fn note_restart(&mut self, edition: usize) {
        self.provider.record(self.customer, Event::Note(format!("restart with edition {edition}")));
        self.edition = edition;
    }

    pub(super) fn note_gap(&mut self, gap: Gap) {
        self.provider.record(self.customer, Event::Note(format!("{gap:?}")));
        self.gap = Some(gap);
    }

    pub(super) fn is_at_rest(&self) -> bool {
        self.fault.is_some() || self.status.is_some_and(|status| status.has_ended() || self.stays(status))
    }

    /// One tick's work.
    pub(super) async fn attend(&mut self, store: &Store, tick: u64) {
        if self.fault.is_none() && tick >= self.start {
            self.fault = self.try_attend(store, tick - self.start).await.err().map(|fault| fault.to_string());
        }
    }

    /// The report, if the run is wrong.
    pub(super) async fn judge(&self, store: &Store) -> Option<String> {
        let fault = self.verdict(store).await.err()?;
        let Program { mistake, .. } = self.program();
        let mut report = format!(
            "FAULT in seed {}, program {} ({mistake:?}): {fault}\nprogram:\n{}operator and ledger:\n{}journal:\n",
            self.world.seed(),
            self.customer.program,
            self.program(),
            self.ledger(Ledger::to_string)
        );
        for (_, entry) in self.run(store).journal().take(9_999).await.unwrap_or_default() {
            let build = entry.build().unwrap_or(" ");
            let line = format!(
                "  {} {build} {:?} `{}#{}`\n",
                clock(entry.ended_ms),
                entry.sort,
                entry.name,
                entry.nth + 1
            );
            report.push_str(&line);
        }
        Some(report)
    }

    async fn verdict(&self, store: &Store) -> sim::Result {
        self.provider.copy_books(store, self.customer).await?;
        self.ledger(oracle::history)?;
        match (&self.fault, self.status) {
            (Some(fault), _) => return Err(fault.as_str().into()),
            (None, Some(Status::Completed)) if !self.program().fails => self.ledger(oracle::all_is_known)?,
            (None, Some(Status::Failed)) if self.program().fails => self.ledger(oracle::all_is_undone)?,
            (None, Some(status)) if self.stays(status) => {}
            (None, status) => return Err(format!("it is {status:?}").into()),
        }
        self.world.sometimes(true, self.status.unwrap().name());
        Ok(())
    }

    async fn try_attend(&mut self, store: &Store, age: u64) -> sim::Result {
        let run = self.run(store);
        if age == 0 {
            run.start(&self.customer).await?;
        }
        // The run waits for the last event until the gap is over.
        if age < ITEMS - 1 {
            self.send(&run, age).await?;
        }
        if let Some(gap) = self.gap.take() {
            let started = run.start(&self.customer).await;
            self.note(&format!("repeated start: {started:?}"));
            self.world.sometimes(true, "repeated start");
            if started == Ok(true) || gap == Gap::Restore {
                self.status = None;
            }
            for event in 0..ITEMS {
                self.send(&run, event).await?;
            }
        }
        if self.status.is_some_and(Status::has_ended) {
            return Ok(());
        }
        let summary = run.describe().await?;
        self.status = Some(summary.status);
        if summary.status != Status::Paused || self.stays(summary.status) {
            return Ok(());
        }
        let reason = summary.reason.unwrap_or_default();
        if !self.program().mistake.is_edit() || self.acceptances.len() == ACCEPTANCES_MAX {
            return Err(format!("it has paused: {reason}").into());
        }
        if self.random.percent(70) {
            self.accept(store, &reason).await?;
        }
        Ok(())
    }

    async fn send(&self, run: &Run<Customer, ()>, event: u64) -> sim::Result {
        if self.program().mistake == Mistake::RepeatedSignal {
            self.note(&format!("send the event {event}"));
            run.send(PAID, &event).idempotency_key(format!("event {event}")).await?;
        }
        Ok(())
    }

    /// The operator accepts only the effects whose operations this build has lost since the last acceptance.
    ///
    /// Accepting that the run goes on without a postponed operation also gives that up, if the next deploy loses it.
    async fn accept(&mut self, store: &Store, reason: &str) -> sim::Result {
        self.provider.copy_books(store, self.customer).await?;
        let since = self.acceptances.last().copied();
        let earlier = since.unwrap_or(0)..self.edition;
        let mut left_out: BTreeSet<_> =
            earlier.flat_map(|old| self.program().left_out(old, self.edition)).collect();
        if self.edition == 1 {
            left_out.extend(&self.program().postponed & &self.program().left_out(1, 2));
        }
        self.note(&format!("accept: {reason}"));
        self.provider.record(self.customer, Event::WrittenOff(Vec::from_iter(left_out)));
        self.provider.record(self.customer, Event::Accepted);
        self.world.sometimes(true, "accept");
        if since.is_some_and(|since| since != self.edition) {
            self.world.sometimes(true, "accept after another deploy");
        }
        self.acceptances.push(self.edition);
        self.run(store).accept().await?;
        Ok(())
    }

    /// Whether it is a pause that only another program can end.
    fn stays(&self, status: Status) -> bool {
        status == Status::Paused
            && matches!(self.program().mistake, Mistake::Loop | Mistake::Map | Mistake::BareCall)
    }

    fn program(&self) -> &Program {
        &self.programs[self.customer.program]
    }

    fn run(&self, store: &Store) -> Run<Customer, ()> {
        store.get(FLOWS).key(self.customer.program.to_string())
    }

    fn ledger<T>(&self, read: impl FnOnce(&Ledger) -> T) -> T {
        self.provider.with(self.customer, |account| read(&account.ledger))
    }

    fn note(&self, text: &str) {
        self.provider.record(self.customer, Event::Note(format!("{}: {text}", clock(now_ms()))));
    }
}

/// For each of two deploys: its pause, the pause of the build before that the operator still sees, and a later failure.
const ACCEPTANCES_MAX: usize = 6;
