//! The story's durable server, and the model that it must equal.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use clusterluck::durable::names::{GetByName, Server};
use clusterluck::durable::{Log, Map};
use clusterluck::genserver::HandleCreate;
use clusterluck::prelude::*;
use clusterluck::sim::{Random, World};

/// It is absent until it is [opened](Open).
#[derive(Default, Serialize, Deserialize, Wire)]
pub struct Shelf {
    /// The id of the last turn.
    pub last: u64,
    /// The model has none, because they come in any order.
    nudges: u64,
    labels: BTreeSet<u64>,
    log: Log<u64>,
    map: Map<u64, u64>,
}

/// What a shelf must hold.
#[derive(Default, Clone)]
pub struct Model {
    /// 0 while the key is absent.
    pub last: u64,
    labels: BTreeSet<u64>,
    pub numbers: Range<u64>,
    pub log: BTreeMap<u64, u64>,
    pub map: BTreeMap<u64, u64>,
}

/// Its id is unique. It is the value that the turn writes, and its event in each stream. The reply lists all that it has read.
#[derive(Debug, Clone, Serialize, Deserialize, Wire)]
#[wire(reply = Vec<u64>)]
pub struct Turn {
    pub id: u64,
    pub steps: Vec<Step>,
    pub end: End,
}

/// The constructor: the first turn of a key, which does not delete it.
#[derive(Serialize, Deserialize, Wire)]
#[wire(reply = Vec<u64>)]
pub struct Open(pub Turn);

/// A stored message from another shelf. It may find its key absent.
#[derive(Serialize, Deserialize, Wire)]
struct Nudge;

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub enum Step {
    Push,
    KeepLast(u64),
    ClearLog,
    ReadLog,
    Insert(u64),
    Remove(u64),
    Get(u64),
    ClearMap,
    /// Backwards, from this key.
    ReadMap(u64),
    ToggleLabel(u64),
    Nudge {
        key: u64,
        is_droppable: bool,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum End {
    Commit,
    Fail,
    Delete,
}

impl Step {
    pub fn random(random: &mut Random) -> Self {
        let slot = random.below(SLOTS);
        match random.below(32) {
            0 => Self::ClearLog,
            1 => Self::ClearMap,
            2 => Self::KeepLast(slot),
            3..5 => Self::ReadLog,
            5..7 => Self::ReadMap(slot),
            7..9 => Self::Get(slot),
            9..12 => Self::Remove(slot),
            12..16 => Self::ToggleLabel(slot / 2),
            16..23 => Self::Insert(slot),
            23 => Self::Nudge { key: random.below(KEYS), is_droppable: random.one_in(2) },
            _ => Self::Push,
        }
    }
}

impl GenServer for Shelf {
    fn routes(routes: &mut Routes<Self>) {
        routes.call::<Turn>().create::<Open>().cast::<Nudge>();
    }
}

impl HandleCall<Turn> for Shelf {
    async fn call(&mut self, turn: Turn, reply: ReplyTo<Vec<u64>>, cx: &mut Cx<Self>) -> Outcome {
        let replied = reply.send(self.apply(&turn, cx).await);
        match turn.end {
            End::Commit => replied,
            End::Fail => Outcome::fail("the turn was to fail"),
            End::Delete => Outcome::Stop,
        }
    }
}

impl HandleCreate<Open> for Shelf {
    async fn create(Open(turn): Open, reply: ReplyTo<Vec<u64>>, cx: &mut Cx<Self>) -> Option<Self> {
        let mut shelf = Self::default();
        let _continues = reply.send(shelf.apply(&turn, cx).await);
        (turn.end == End::Commit).then_some(shelf)
    }
}

impl HandleCall<Open> for Shelf {
    async fn call(&mut self, _: Open, reply: ReplyTo<Vec<u64>>, _: &mut Cx<Self>) -> Outcome {
        World::current().expect("it runs in a simulation").always(false, "a key that exists is not created");
        reply.send(Vec::new())
    }
}

impl HandleCast<Nudge> for Shelf {
    async fn cast(&mut self, _: Nudge, _: &mut Cx<Self>) -> Outcome {
        self.nudges += 1;
        Outcome::Continue
    }
}

impl Shelf {
    pub fn indexed(&self) -> BTreeSet<u64> {
        indexed(&self.labels, self.map.len())
    }

    /// Returns the reply.
    async fn apply(&mut self, turn: &Turn, cx: &mut Cx<Self>) -> Vec<u64> {
        let mut read = vec![std::mem::replace(&mut self.last, turn.id)];
        for step in &turn.steps {
            self.step(*step, &mut read, cx).await;
        }
        read.extend([self.log.len(), self.map.len()]);
        cx.emit(WHOLE_STREAM, &turn.id);
        cx.emit(SHORT_STREAM, &turn.id);
        World::current().expect("it runs in a simulation").may_hang().await;
        read
    }

    async fn step(&mut self, step: Step, read: &mut Vec<u64>, cx: &mut Cx<Self>) {
        match step {
            Step::Nudge { key, is_droppable } => {
                let other = cx.get(SHELVES).key(key.to_string());
                if is_droppable { cx.send_if_exists(&other, Nudge) } else { cx.send(&other, Nudge) }
            }
            Step::Push => read.push(self.log.push(self.last)),
            Step::KeepLast(count) => self.log.keep_last(count),
            Step::ClearLog => self.log.clear(),
            Step::ReadLog => read.extend(flat(self.log.range(..).take(usize::MAX).await)),
            Step::Insert(slot) => read.push(self.map.insert(slot, self.last).await.into()),
            Step::Remove(slot) => read.push(self.map.remove(&slot).await.into()),
            Step::Get(slot) => read.extend(self.map.get(&slot).await),
            Step::ClearMap => self.map.clear(),
            Step::ReadMap(slot) => read.extend(flat(self.map.range(..=slot).rev().take(usize::MAX).await)),
            Step::ToggleLabel(label) => toggle(&mut self.labels, label),
        }
    }
}

impl Model {
    /// Returns the reply.
    pub fn apply(&mut self, turn: &Turn) -> Vec<u64> {
        let mut read = vec![std::mem::replace(&mut self.last, turn.id)];
        for step in &turn.steps {
            self.step(*step, &mut read);
        }
        read.extend([self.log.len() as u64, self.map.len() as u64]);
        if turn.end == End::Delete {
            *self = Self::default();
        }
        read
    }

    pub fn exists(&self) -> bool {
        self.last != 0
    }

    /// An absent key is in no index.
    pub fn indexed(&self) -> BTreeSet<u64> {
        if self.exists() { indexed(&self.labels, self.map.len() as u64) } else { BTreeSet::new() }
    }

    fn step(&mut self, step: Step, read: &mut Vec<u64>) {
        match step {
            Step::Push => {
                read.push(self.numbers.end);
                self.log.insert(self.numbers.end, self.last);
                self.numbers.end += 1;
            }
            Step::KeepLast(count) => {
                self.numbers.start = self.numbers.start.max(self.numbers.end.saturating_sub(count));
                self.log = self.log.split_off(&self.numbers.start);
            }
            Step::ClearLog => self.step(Step::KeepLast(0), read),
            Step::ReadLog => read.extend(flat(self.log.clone())),
            Step::Insert(slot) => read.push(self.map.insert(slot, self.last).is_none().into()),
            Step::Remove(slot) => read.push(self.map.remove(&slot).is_some().into()),
            Step::Get(slot) => read.extend(self.map.get(&slot)),
            Step::ClearMap => self.map.clear(),
            Step::ReadMap(slot) => {
                read.extend(flat(self.map.range(..=slot).rev().map(|(slot, id)| (*slot, *id))));
            }
            Step::ToggleLabel(label) => toggle(&mut self.labels, label),
            Step::Nudge { .. } => {}
        }
    }
}

fn indexed(labels: &BTreeSet<u64>, map_len: u64) -> BTreeSet<u64> {
    labels.iter().copied().chain([SLOTS + map_len]).collect()
}

fn toggle(labels: &mut BTreeSet<u64>, label: u64) {
    if !labels.remove(&label) {
        labels.insert(label);
    }
}

fn flat(rows: impl IntoIterator<Item = (u64, u64)>) -> impl Iterator<Item = u64> {
    rows.into_iter().flat_map(<[u64; 2]>::from)
}

pub const SHELVES: Server<Shelf> = Server::named("shelves");
pub const KEYS: u64 = 5;
/// It keeps every event, so it gives the order of each key's turns.
pub const WHOLE_STREAM: &str = "whole";
/// It is so small that events are deleted right behind its consumers.
pub const SHORT_STREAM: &str = "short";
/// The keys of a map.
const SLOTS: u64 = 10;
