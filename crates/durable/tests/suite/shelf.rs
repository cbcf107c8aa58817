//! A durable server with collections that does what its messages say, and clusters that run any build of it.

use std::sync::Arc;

use durable::macros::Wire;
use durable::{DurableCx, Error, Kind, Log, Map};
use genserver::{Cx, GenServer, HandleCall, Outcome, ReplyTo, Routes, Wire};
use serde::{Deserialize, Serialize};

use super::builds::{Build, Site};

#[derive(Default, Serialize, Deserialize, Wire)]
pub(super) struct Shelf {
    pub(super) labels: Vec<(String, u8)>,
    map: Map<(u8, String), u32>,
    log: Log<u32>,
    large: Log<String>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) enum Step {
    Insert(u8, String, u32),
    Remove(u8, String),
    Get(u8, String),
    /// The bounds of the first element of a key, whether the order is reversed, and the limit on rows.
    Range(u8, u8, bool, usize),
    Prefix(u8),
    ClearMap,
    Push(u32),
    Entry(u64),
    Entries(u64, u64, bool, usize),
    DropBefore(u64),
    KeepLast(u64),
    ReplaceLog,
    PushLarge(usize),
    Label(Vec<(String, u8)>),
    Emit(String, u32),
    Fail,
    Stop,
}

#[derive(Serialize, Deserialize, Wire)]
#[wire(reply = Vec<String>)]
pub(super) struct Steps(pub(super) Vec<Step>);

/// Replies with the log itself.
#[derive(Serialize, Deserialize, Wire)]
#[wire(reply = Log<u32>)]
pub(super) struct TakeLog;

impl GenServer for Shelf {
    fn routes(routes: &mut Routes<Self>) {
        routes.call::<Steps>().call::<TakeLog>();
    }
}

impl HandleCall<TakeLog> for Shelf {
    async fn call(&mut self, _: TakeLog, reply: ReplyTo<Log<u32>>, _: &mut Cx<Self>) -> Outcome {
        reply.send(std::mem::take(&mut self.log))
    }
}

/// The reply has what each step has seen, and then the sizes.
impl HandleCall<Steps> for Shelf {
    async fn call(&mut self, Steps(steps): Steps, reply: ReplyTo<Vec<String>>, cx: &mut Cx<Self>) -> Outcome {
        let (mut seen, mut outcome) = (Vec::new(), Outcome::Continue);
        let mut see = |value: &dyn std::fmt::Debug| seen.push(format!("{value:?}"));
        for step in steps {
            match step {
                Step::Insert(group, name, value) => see(&self.map.insert((group, name), value).await),
                Step::Remove(group, name) => see(&self.map.remove(&(group, name)).await),
                Step::Get(group, name) => see(&self.map.get(&(group, name)).await),
                Step::Range(from, until, is_reverse, limit) => {
                    let rows = self.map.range((from, String::new())..(until, String::new()));
                    see(&if is_reverse { rows.rev() } else { rows }.take(limit).await);
                }
                Step::Prefix(group) => see(&self.map.prefix(&group).take(usize::MAX).await),
                Step::ClearMap => self.map.clear(),
                Step::Push(value) => see(&self.log.push(value)),
                Step::Entry(number) => see(&self.log.get(number).await),
                Step::Entries(from, until, is_reverse, limit) => {
                    let rows = self.log.range(from..until);
                    see(&if is_reverse { rows.rev() } else { rows }.take(limit).await);
                }
                Step::DropBefore(number) => self.log.drop_before(number),
                Step::KeepLast(count) => self.log.keep_last(count),
                Step::ReplaceLog => self.log = Log::default(),
                Step::PushLarge(bytes) => drop(self.large.push("x".repeat(bytes))),
                Step::Label(labels) => self.labels = labels,
                Step::Emit(stream, value) => cx.emit(&stream, &value),
                Step::Fail => outcome = Outcome::fail("on purpose"),
                Step::Stop => outcome = Outcome::Stop,
            }
        }
        see(&(self.map.len(), self.log.numbers()));
        reply.send(seen);
        outcome
    }
}

pub(super) const KIND: &str = "shelves";

pub(super) fn kind() -> Kind<Shelf> {
    Kind::new(|_| Shelf::default())
}

pub(super) fn build<S: GenServer + Wire>(kind: impl Fn() -> Kind<S> + Send + Sync + 'static) -> Build {
    Arc::new(move |store| {
        store.serve(KIND, kind())?;
        Ok(())
    })
}

impl Site {
    pub(super) async fn call(&self, key: &str, steps: impl Into<Vec<Step>>) -> Result<Vec<String>, Error> {
        let (key, steps) = (key.to_owned(), Steps(steps.into()));
        self.with(async move |store| store.kind::<Shelf>(KIND).key(key).call(steps).await).await
    }
}
