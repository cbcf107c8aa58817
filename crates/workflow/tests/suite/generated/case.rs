//! One program in the world: its run is started, gets its signals, and is judged.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Write};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use durable::{Schedule, Store};
use netkernel::host;
use serde::Deserialize;
use sim::{SECOND, World};
use workflow::{Entry, KIND_PREFIX, Overlap, Run, Status, Summary, Workflows};

use super::execution::{FLOWS, Order, QUEUED_FLOWS, confirmation};
use super::ledger::{Event, Ledger, Receipt, Results, standing};
use super::oracle::{self, End};
use super::program::{Leaf, Program, Shape};
use super::provider::{Customer, ERRANDS, MAILBOXES, Provider, ms};

/// How a run starts.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Launch {
    Direct,
    Queued,
    Scheduled,
}

pub(super) struct Case {
    pub(super) world: World,
    /// Of the node's current life.
    pub(super) store: Store,
    pub(super) provider: Arc<Provider>,
    pub(super) program: Arc<Program>,
    pub(super) customer: Customer,
    pub(super) launch: Launch,
    /// Of the run, or of its schedule.
    pub(super) key: String,
    pub(super) life: Life,
}

/// What ends when the run is deleted.
#[derive(Clone, Default, Deserialize)]
pub(super) struct Life {
    run_key: String,
    /// How often it was attended.
    pub(super) age: u64,
    /// When it was started, or resumed after it had ended by itself.
    pub(super) tried_ms: u64,
    signals: Vec<(u64, String)>,
    confirmed: BTreeSet<Receipt>,
    /// By name, how many signals were sent. That is their idempotency key, so the next life has the same ones.
    sent: BTreeMap<String, u64>,
}

/// A run or one of its children, as `show` displays it.
pub(super) struct Shown {
    pub(super) run: Run<Order, Results>,
    pub(super) summary: Summary,
    pub(super) journal: Vec<(u64, Entry)>,
}

impl Case {
    pub(super) fn kind(&self) -> Workflows<Order, Results> {
        self.store.get(if self.launch == Launch::Queued { QUEUED_FLOWS } else { FLOWS })
    }

    pub(super) fn run(&self) -> Run<Order, Results> {
        self.kind().key(&self.life.run_key)
    }

    pub(super) fn ledger<T>(&self, read: impl FnOnce(&Ledger) -> T) -> T {
        self.provider.with(self.customer, |account| read(&account.ledger))
    }

    pub(super) fn record(&self, event: Event) {
        self.provider.record(self.customer, event);
    }

    pub(super) fn note(&self, text: impl fmt::Display) {
        self.record(Event::Note(format!("{}: {text}", clock(now_ms()))));
    }

    /// Adds one to a figure of the summary.
    pub(super) fn count(&self, figure: &str) {
        self.world.sometimes(true, figure);
    }

    pub(super) async fn start(&mut self) -> sim::Result {
        let signals = self.program.signals.clone();
        self.life = Life { run_key: self.key.clone(), tried_ms: now_ms(), signals, ..Life::default() };
        self.note(format_args!("start {} as {:?}, life {}", self.key, self.launch, self.customer.life));
        for (id, label) in self.uses_of(Leaf::SendTo) {
            self.store.get(MAILBOXES).key(self.customer.key(&label)).start(&id.to_string()).await?;
        }
        let order = Order::new(self.customer);
        let key = self.kind().key(&self.key);
        if self.launch != Launch::Scheduled {
            return if key.start(&order).await? { Ok(()) } else { Err("a free key has not started".into()) };
        }
        key.start_on(&Schedule::every(86_400 * SECOND), &order).await?;
        key.set_overlap(Overlap::Skip).await?;
        key.run_now().await?;
        let latest = key.describe().await?.timetable.and_then(|mut timetable| timetable.past.pop_back()?.key);
        self.life.run_key = latest.ok_or("a schedule without a run has skipped one")?;
        while self.run().describe().await == Err(workflow::Error::NotFound) {
            tokio::time::sleep(ms(50)).await;
        }
        let run = Some(self.life.run_key.clone());
        self.provider.with(self.customer, |account| account.run = run);
        Ok(())
    }

    /// Sends the run what is due in this second. A signal that it does not take is sent again.
    pub(super) async fn attend(&mut self) {
        for (due, name) in std::mem::take(&mut self.life.signals) {
            if due > self.life.age || !self.signal(&name, None).await {
                self.life.signals.push((due, name));
            }
        }
        for (_, label) in self.uses_of(Leaf::Payment) {
            let unconfirmed = self.receipt(&label).filter(|receipt| !self.life.confirmed.contains(receipt));
            if let Some(receipt) = unconfirmed
                && self.signal(&confirmation(&label), Some(receipt)).await
            {
                self.life.confirmed.insert(receipt);
            }
        }
        if self.program.cancelled_at == Some(self.life.age) {
            self.record(Event::Cancelled);
            let _it_may_have_ended = self.run().cancel().await;
        }
        self.life.age += 1;
    }

    /// A dry run has listed a signal for which the run waits again.
    pub(super) fn send_again(&mut self, name: &str) {
        match self.uses_of(Leaf::Payment).iter().find(|(_, label)| confirmation(label) == name) {
            Some((_, label)) => {
                let receipt = self.receipt(label);
                self.life.confirmed.retain(|confirmed| Some(*confirmed) != receipt);
            }
            None => self.life.signals.push((0, name.to_owned())),
        }
    }

    async fn signal(&mut self, name: &str, receipt: Option<Receipt>) -> bool {
        let number = self.life.sent.get(name).map_or(1, |sent| sent + 1);
        self.life.sent.insert(name.to_owned(), number);
        let sent = self.run().signal(name, &receipt).idempotency_key(format!("{name} {number}")).await;
        self.note(format_args!("signal `{name}` with {receipt:?}: {sent:?}"));
        sent.is_ok()
    }

    /// Of the latest effect with this label that stands.
    fn receipt(&self, label: &str) -> Option<Receipt> {
        self.ledger(|ledger| {
            Some(standing(&ledger.events).iter().rfind(|effect| effect.label == label)?.receipt)
        })
    }

    /// The id and the label of each use of such a leaf.
    pub(super) fn uses_of(&self, wanted: Leaf) -> Vec<(u64, String)> {
        let mut uses = self.program.root.uses("");
        uses.retain(|(node, _)| matches!(node.shape, Shape::Leaf(leaf) if leaf == wanted));
        uses.iter().map(|(node, path)| (node.id, node.label(path, ""))).collect()
    }

    /// Brings the ledger up to date with the effects of calls and messages.
    pub(super) async fn settle(&self) -> sim::Result {
        use Leaf::*;
        for (leaf, kind) in [(Start, ERRANDS.name()), (SendTo, MAILBOXES.name())] {
            for (_, label) in self.uses_of(leaf) {
                let run = Workflows::<(), ()>::new(&self.store, kind).key(self.customer.key(&label));
                tokio::time::sleep(ms(100)).await;
                while run.describe().await.is_ok_and(|summary| summary.status == Status::Running) {
                    tokio::time::sleep(ms(100)).await;
                }
            }
        }
        if self.program.has(&[Call, Transaction, ChangedKey, MapOfCalls, MapOfArguments]) {
            self.provider.copy_books(&self.store, self.customer).await?;
        }
        Ok(())
    }

    pub(super) async fn judge(&self, summary: &Summary, may_pause: bool) -> sim::Result {
        self.settle().await?;
        let failure = summary.outcome.clone().and_then(Result::err);
        let end = End {
            status: summary.status,
            reason: summary.reason.clone().or(failure.map(|failure| failure.to_string())).unwrap_or_default(),
            time: Duration::from_millis(summary.ended_ms.unwrap_or(0).saturating_sub(self.life.tried_ms)),
            required: self.program.required(),
            may_pause,
        };
        self.note(format_args!("it is {} {}", end.status, end.reason));
        Ok(self.ledger(|ledger| oracle::judge(ledger, &end))?)
    }

    /// The run, and then its descendants.
    pub(super) async fn show(&self) -> sim::Result<Vec<Shown>> {
        let mut runs = vec![self.run()];
        let mut shown = Vec::new();
        while let Some(run) = runs.pop() {
            let summary = match run.describe().await {
                Err(workflow::Error::NotFound) => continue,
                summary => summary?,
            };
            let journal = run.journal().take(9_999).await?;
            let ended =
                journal.iter().filter_map(|(_, entry)| Some(((&entry.name, entry.nth), entry.child()?)));
            let open = summary
                .pending
                .iter()
                .filter_map(|(name, open)| Some(((name, open.nth), open.child.as_deref()?)));
            for child in BTreeMap::from_iter(ended.chain(open)).values() {
                let (kind, key) = child.trim_start_matches(KIND_PREFIX).split_once('/').unwrap();
                runs.push(Workflows::new(&self.store, kind).key(key));
            }
            shown.push(Shown { run, summary, journal });
        }
        Ok(shown)
    }

    /// All that is needed to understand a fault.
    pub(super) async fn report(&self, fault: String) -> String {
        let mut text =
            format!("FAULT in seed {}, program {}: {fault}\n", self.world.seed(), self.customer.program);
        write!(text, "program:\n{}operator and ledger:\n{}", self.program, self.ledger(Ledger::to_string))
            .unwrap();
        for shown in self.show().await.unwrap_or_default() {
            write!(text, "{shown}").unwrap();
        }
        text
    }
}

impl Shown {
    /// The entries that no resume has voided.
    pub(super) fn entries(&self) -> impl Iterator<Item = &Entry> {
        let voided = self.voided();
        self.journal.iter().filter(move |(number, _)| !voided.contains(number)).map(|(_, entry)| entry)
    }

    fn voided(&self) -> BTreeSet<u64> {
        self.journal.iter().flat_map(|(number, entry)| entry.voided(*number)).collect()
    }
}

impl fmt::Display for Shown {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Summary { status, pending, .. } = &self.summary;
        writeln!(formatter, "journal of {:?}, {status}, with {:?} pending:", self.run, pending.keys())?;
        let voided = self.voided();
        for (number, entry) in &self.journal {
            let Entry { name, nth, sort, ended_ms, result, .. } = entry;
            let mark = if voided.contains(number) { '↺' } else { ' ' };
            let build = entry.build().unwrap_or(" ");
            let result =
                result.as_ref().map_or_else(|failure| format!("FAILED: {failure}"), ToString::to_string);
            writeln!(
                formatter,
                "  {} {build} {mark} {sort:?} `{name}#{}` {result:.80}",
                clock(*ended_ms),
                nth + 1
            )?;
        }
        Ok(())
    }
}

pub(super) fn now_ms() -> u64 {
    host::time_of_day().duration_since(UNIX_EPOCH).unwrap().as_millis().try_into().unwrap()
}

pub(super) fn clock(ms: u64) -> String {
    format!("{:03}.{:03}", ms / 1_000 % 1_000, ms % 1_000)
}
