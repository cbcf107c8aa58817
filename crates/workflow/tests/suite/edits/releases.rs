//! The builds that a rolling deploy goes through, and how each writes and reads a value in its home.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::Result;
use durable::macros::Wire;
use durable::names::{Register, Server};
use durable::seams::checking::Program;
use durable::{AsStored, DurableCx, Kind, Log, Map, Service, Store};
use genserver::{Cx, GenServer, System, Wire};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use workflow::names::Flow;
use workflow::{Failure, Workflow, Workflows};

use self::first::HolderMethods as _;
use super::homes::{Home, Shelf, Slot, layout};
use crate::rollout::Declare;

#[derive(Debug, Clone, Copy)]
pub(super) struct Release {
    pub(super) code: Code,
    /// Of the kind, registers or workflow. `None` if it has none.
    pub(super) name: Option<&'static str>,
    pub(super) retired: &'static [&'static str],
}

/// The first three have version 1, and the three types of the case. The others have version 2, and the first type.
#[derive(Debug, Clone, Copy)]
pub(super) enum Code {
    First,
    Second,
    Third,
    Upgrading,
    UpgradingInPart,
    WithoutUpgrade,
}

#[derive(Debug, Clone)]
pub(super) enum Access {
    Put(Value),
    Look,
    /// Reads the value, and writes it again.
    Rewrite,
}

/// What the test knows of the nodes. A release is known by its position in the scenario.
#[derive(Default)]
pub(super) struct Ledger {
    /// The release of each node.
    running: BTreeMap<String, usize>,
    /// The latest release that has written each key.
    pub(super) writers: BTreeMap<String, usize>,
}

thread_local! {
    pub(super) static LEDGER: RefCell<Ledger> = RefCell::default();
}

/// The position of the release that this node runs.
pub(super) fn position_of(system: &System) -> usize {
    LEDGER.with_borrow(|ledger| ledger.running[system.node().as_str()])
}

fn note_write(system: &System, key: &str) {
    let position = position_of(system);
    LEDGER.with_borrow_mut(|ledger| {
        let writer = ledger.writers.entry(key.to_owned()).or_default();
        *writer = position.max(*writer);
    });
}

macro_rules! holder {
    ($name:ident, $build:literal, $version:literal, $state:literal) => {
        mod $name {
            use super::*;

            #[derive(Default, Serialize, Deserialize, Wire)]
            #[wire(version = $version)]
            pub(super) struct Holder {
                pub(super) changes: u32,
                #[serde(rename = $state)]
                pub(super) state: Slot<$build, { Home::State as u8 }>,
                rows: Map<u8, Slot<$build, { Home::MapRow as u8 }>>,
                log: Log<Slot<$build, { Home::LogRow as u8 }>>,
                keys: Map<AsStored<Slot<$build, { Home::Key as u8 }>>, u8>,
                shelf: Shelf<$build>,
                /// They stay empty. `derive(Wire)` cannot look into the shelf, and finds its types of rows here.
                spares: (Log<u32>, Map<u64, u32>),
            }

            #[durable::macros::server]
            impl Holder {
                pub(super) async fn put(&mut self, json: String, cx: &mut Cx<Self>) {
                    let json: Value = serde_json::from_str(&json).unwrap();
                    self.note_change(cx);
                    match layout().home {
                        Home::MapRow => drop(self.rows.insert(0, Slot::of(&json)).await),
                        Home::LogRow => drop(self.log.push(Slot::of(&json))),
                        Home::Key => drop(self.keys.insert(AsStored(Slot::of(&json)), 0).await),
                        Home::Collection => self.shelf.fill(&json).await,
                        _ => self.state = Slot::of(&json),
                    }
                }

                /// The position of this release, and the value that it sees.
                pub(super) async fn look(&mut self, rewrites: bool, cx: &mut Cx<Self>) -> (usize, String) {
                    if rewrites {
                        self.note_change(cx);
                        if let Some(row) = self.rows.get(&0).await {
                            self.rows.insert(0, row).await;
                        }
                    }
                    let lost = || json!("it is lost");
                    let seen = match layout().home {
                        Home::MapRow => self.rows.get(&0).await.map_or_else(lost, |row| json!(row)),
                        Home::LogRow => self.log.get(0).await.map_or_else(lost, |row| json!(row)),
                        Home::Key => {
                            let first = self.keys.range(..).in_stored_order().take(1).await.pop();
                            first.map_or_else(lost, |(AsStored(key), _)| json!(key))
                        }
                        Home::Collection => self.shelf.json().await,
                        _ => json!(self.state),
                    };
                    (position_of(cx.system()), seen.to_string())
                }
            }

            impl Holder {
                fn note_change(&mut self, cx: &mut Cx<Self>) {
                    self.changes += 1;
                    let key = cx.key().to_owned();
                    note_write(cx.system(), &key);
                }
            }
        }
    };
}

holder!(first, 0, 1, "state");
holder!(second, 1, 1, "state");
holder!(third, 2, 1, "state");
holder!(upgraded, 0, 2, "held");

/// The edits of versions have only states.
impl From<first::Holder> for upgraded::Holder {
    fn from(old: first::Holder) -> Self {
        let mut new = Self::default();
        new.changes = old.changes;
        new.state = old.state;
        new
    }
}

/// An `Old` that lacks the stored field `state`.
#[derive(Serialize, Deserialize, Wire)]
#[wire(tag = "holder")]
struct InPart {
    changes: u32,
    rows: Map<u8, u8>,
    log: Log<u8>,
    keys: Map<u8, u8>,
    shelf: Shelf<0>,
    spares: (Log<u32>, Map<u64, u32>),
}

impl From<InPart> for upgraded::Holder {
    fn from(_: InPart) -> Self {
        Self::default()
    }
}

type Registered<const BUILD: usize> = Slot<BUILD, { Home::Register as u8 }>;

/// A node, or the check of the data.
enum Declarations<'a> {
    Node(&'a Service),
    Check(&'a mut Program),
}

impl Declarations<'_> {
    fn kind<S: GenServer + Wire>(&mut self, name: &'static str, kind: Kind<S>) {
        match self {
            Self::Node(node) => Server::named(name).declare(node, kind).unwrap(),
            Self::Check(program) => program.kind(name, kind),
        }
    }

    fn register<T: Wire>(&mut self, name: &'static str) {
        match self {
            Self::Node(node) => Register::<T>::named(name).declare(node),
            Self::Check(program) => program.register::<T>(name),
        }
    }

    fn flow(&mut self, name: &'static str) {
        async fn echo(_: Workflow, json: String) -> Result<String, Failure> {
            std::future::ready(Ok(json)).await
        }
        match self {
            Self::Node(node) => Flow::named(name).declare(node, workflow::Kind::new(echo)).unwrap(),
            Self::Check(program) => program.workflow(name),
        }
    }

    fn retire(&mut self, name: &str) {
        match self {
            Self::Node(node) => node.retire(name),
            Self::Check(program) => program.retire(name),
        }
    }
}

impl Release {
    pub(super) fn program(self, position: usize) -> Declare {
        Arc::new(move |node| {
            let id = node.caller().system().node().to_string();
            LEDGER.with_borrow_mut(|ledger| ledger.running.insert(id, position));
            self.declare(&mut Declarations::Node(node));
            Ok(())
        })
    }

    pub(super) fn for_check(self) -> Program {
        let mut program = Program::default();
        self.declare(&mut Declarations::Check(&mut program));
        program
    }

    fn declare(self, to: &mut Declarations<'_>) {
        to.kind(BYSTANDERS, Kind::<first::Holder>::default());
        for name in self.retired {
            to.retire(name);
        }
        let Some(name) = self.name else { return };
        let upgraded = Kind::<upgraded::Holder>::default();
        match (layout().home, self.code) {
            (Home::Run, _) => to.flow(name),
            (Home::Register, Code::Second) => to.register::<Registered<1>>(name),
            (Home::Register, Code::Third) => to.register::<Registered<2>>(name),
            (Home::Register, _) => to.register::<Registered<0>>(name),
            (_, Code::First) => to.kind(name, Kind::<first::Holder>::default()),
            (_, Code::Second) => to.kind(name, Kind::<second::Holder>::default()),
            (_, Code::Third) => to.kind(name, Kind::<third::Holder>::default()),
            (_, Code::Upgrading) => to.kind(name, upgraded.upgrade::<first::Holder>()),
            (_, Code::UpgradingInPart) => to.kind(name, upgraded.upgrade::<InPart>()),
            (_, Code::WithoutUpgrade) => to.kind(name, upgraded),
        }
    }

    /// Which of the case's types it has.
    pub(super) fn build(self) -> usize {
        match self.code {
            Code::Second => 1,
            Code::Third => 2,
            _ => 0,
        }
    }

    /// Returns the position of the release that has read the value, and what that has seen.
    pub(super) async fn access(self, store: &Store, key: &str, access: Access) -> Result<(usize, Value)> {
        let name = self.name.unwrap();
        let seen = match (layout().home, self.build()) {
            (Home::Register, 0) => in_register::<0>(store, name, key, access).await?,
            (Home::Register, 1) => in_register::<1>(store, name, key, access).await?,
            (Home::Register, _) => in_register::<2>(store, name, key, access).await?,
            (Home::Run, _) => in_run(store, name, key, access).await?,
            _ => return in_server(store, name, key, access).await,
        };
        Ok((position_of(store.system()), seen))
    }
}

/// All builds have the same messages.
pub(super) async fn in_server(
    store: &Store,
    kind: &str,
    key: &str,
    access: Access,
) -> Result<(usize, Value)> {
    let holder = store.kind::<first::Holder>(kind).key(key);
    if let Access::Put(json) = &access {
        holder.put(json.to_string()).await?;
    }
    let (position, seen) = holder.look(matches!(access, Access::Rewrite)).await?;
    Ok((position, serde_json::from_str(&seen)?))
}

async fn in_register<const BUILD: usize>(
    store: &Store,
    name: &'static str,
    key: &str,
    access: Access,
) -> Result<Value> {
    let registers = store.get(Register::<Registered<BUILD>>::named(name));
    let value = match &access {
        Access::Put(json) => Slot::of(json),
        _ => registers.get(key).await?.into_value().ok_or_else(|| anyhow::anyhow!("it is lost"))?,
    };
    let seen = json!(value);
    if !matches!(access, Access::Look) {
        note_write(store.system(), key);
        registers.set(key, value).await?;
    }
    Ok(seen)
}

async fn in_run(store: &Store, name: &str, key: &str, access: Access) -> Result<Value> {
    let run = Workflows::<String, String>::new(store, name).key(key);
    if let Access::Put(json) = access {
        run.start(&json.to_string()).await?;
    }
    Ok(serde_json::from_str(&tokio::time::timeout(10 * sim::SECOND, run.result()).await??)?)
}

/// A kind that no release edits, so that each deploy has load.
pub(super) const BYSTANDERS: &str = "bystanders";
