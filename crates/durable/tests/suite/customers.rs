//! One kind in five builds, for the tests of deploys, migrations and the check of the data.

use std::cell::Cell;
use std::sync::Arc;

use durable::macros::Wire;
use durable::names::{Register, Server};
use durable::{Durable, DurableCx, Error, Kind, Log, Map, Store, Value};
use genserver::{Cx, GenServer, InitError, JsonRequest, Wire};
use serde::{Deserialize, Serialize};
use serde_json::json;
use sim::SECOND;

use super::one_seed::in_a_world;
use super::rollout::{Declare, Fleet};

pub(super) const KIND: &str = "customers";

/// A build of version 1. It differs from the others in the attributes of three fields, in further fields, and in its type of numbers.
macro_rules! build {
    ($name:ident, $number:ty, [$($blocked:meta)?], [$($notes:meta)?], [$($text:meta)?], [$($more:ident)?]) => {
        pub(super) mod $name {
            use super::*;

            #[derive(Default, Serialize, Deserialize, Wire)]
            pub(crate) struct Customer {
                pub(crate) cents: $number,
                $(#[$blocked])?
                pub(crate) blocked: Option<u32>,
                pub(crate) visits: Vec<u32>,
                $(#[$notes])?
                pub(crate) notes: Log<Note>,
                pub(crate) coupons: Map<$number, bool>,
                $(pub(crate) $more: Option<u32>,)?
            }

            #[derive(Serialize, Deserialize)]
            pub(crate) struct Note {
                $(#[$text])?
                text: Option<String>,
                stars: $number,
                $($more: Option<u32>,)?
            }

            /// The value of a register.
            #[derive(Debug, Serialize, Deserialize, Wire)]
            pub(crate) struct Limit {
                pub(crate) cents: $number,
                $(#[$blocked])?
                pub(crate) blocked: Option<u32>,
            }

            fn fit(number: u32) -> $number {
                u64::from(number).try_into().unwrap()
            }

            #[durable::macros::server]
            impl Customer {
                async fn init(&mut self, _: &mut Cx<Self>) -> Result<(), InitError> {
                    INITS.set(INITS.get() + 1);
                    Ok(())
                }

                async fn add(&mut self, cents: u32) -> u64 {
                    self.cents += fit(cents);
                    self.cents.into()
                }

                async fn block(&mut self, day: u32) {
                    self.blocked = Some(day);
                    self.visits.push(day);
                    $(self.$more = Some(day);)?
                }

                async fn blocked(&self) -> Option<u32> {
                    self.blocked
                }

                async fn note(&mut self, stars: u32) {
                    self.notes.push(Note { text: Some("kind".to_owned()), stars: fit(stars), $($more: Some(1),)? });
                }

                async fn texts(&self) -> Vec<Option<String>> {
                    self.notes.range(..).take(9).await.into_iter().map(|(_, note)| note.text).collect()
                }

                async fn give(&mut self, coupon: u32) {
                    self.coupons.insert(fit(coupon), true).await;
                }

                async fn plan(&mut self, cents: u32, cx: &mut Cx<Self>) {
                    cx.remind("later", 3_600 * SECOND, CustomerBook { cents: fit(cents) });
                }

                async fn post(&mut self, cents: u32, cx: &mut Cx<Self>) {
                    let later = durable::names::GetByName::get(cx, Server::<Self>::named("later"));
                    cx.send(&later.key("ada"), CustomerBook { cents: fit(cents) });
                }

                #[cast]
                async fn book(&mut self, cents: $number) {
                    self.cents += cents;
                }
            }
        }
    };
}

build!(first, u32, [], [], [], [fax]);
build!(narrow, u8, [], [], [], [fax]);
build!(
    renamed,
    u32,
    [serde(rename = "blocked_at")],
    [serde(rename = "journal")],
    [serde(rename = "body")],
    []
);
build!(
    aliased,
    u32,
    [serde(rename = "blocked_at", alias = "blocked")],
    [serde(rename = "journal", alias = "notes")],
    [serde(rename = "body", alias = "text")],
    []
);

/// Version 2 counts tenths of a cent, and has the visits in a `Log`.
#[derive(Default, Serialize, Deserialize, Wire)]
#[wire(tag = "customer", version = 2)]
pub(super) struct Second {
    pub(super) mills: u64,
    blocked: Option<u32>,
    visits: Log<u32>,
    notes: Log<first::Note>,
}

#[durable::macros::server]
impl Second {
    async fn add(&mut self, cents: u32) -> u64 {
        self.mills += u64::from(cents) * 10;
        self.mills / 10
    }
}

impl From<first::Customer> for Second {
    fn from(old: first::Customer) -> Self {
        let mut visits = Log::default();
        for day in old.visits {
            visits.push(day);
        }
        Self { mills: u64::from(old.cents) * 10, blocked: old.blocked, visits, notes: old.notes }
    }
}

thread_local! {
    /// How many servers of version 1 were started in this simulation.
    pub(super) static INITS: Cell<u32> = const { Cell::new(0) };
}

pub(super) fn serving<S: GenServer + Wire>(name: &'static str, kind: fn() -> Kind<S>) -> Declare {
    Arc::new(move |node| Ok(Server::named(name).declare(node, kind())?))
}

pub(super) fn build<S: GenServer + Wire + Default>() -> Declare {
    serving(KIND, Kind::<S>::default)
}

pub(super) fn upgrading() -> Declare {
    serving(KIND, || Kind::<Second>::default().upgrade::<first::Customer>())
}

/// The program, with registers too.
pub(super) fn with_registers<T: Wire>(program: Declare, name: &'static str) -> Declare {
    Arc::new(move |node| {
        Register::<T>::named(name).declare(node);
        program(node)
    })
}

/// Runs a test on nodes of the first build, with the registers `limits`. `ada` has 5 cents, a note, and is blocked since day 7.
pub(super) fn with_ada<F>(count: usize, test: impl Fn(Fleet) -> F + Clone + Send + Sync + 'static)
where
    F: Future<Output = sim::Result> + Send + 'static,
{
    in_a_world(move |world| {
        let test = test.clone();
        async move { test(Fleet::of_ada(&world, count).await?).await }
    });
}

pub(super) fn customers(store: &Store) -> Durable<()> {
    store.kind(KIND)
}

/// Calls a method of any build.
pub(super) async fn call(
    store: &Store,
    key: &str,
    method: &str,
    number: Option<u32>,
) -> Result<String, Error> {
    let request = JsonRequest { tag: method.to_owned(), version: None, text: json!(number).to_string() };
    Ok(customers(store).key(key).call_json(request).await?.unwrap())
}

impl Fleet {
    async fn of_ada(world: &sim::World, count: usize) -> sim::Result<Self> {
        let program = with_registers::<first::Limit>(build::<first::Customer>(), "limits");
        let fleet = Self::found(world, count, program).await?;
        for (method, number) in [("add", 5), ("block", 7), ("note", 3)] {
            fleet.tell("ada", method, number).await?;
        }
        Ok(fleet)
    }

    pub(super) async fn tell(&self, key: &str, method: &'static str, number: u32) -> Result<String, Error> {
        let key = key.to_owned();
        self.run(async move |store| call(&store, &key, method, Some(number)).await).await
    }

    pub(super) async fn ask(&self, key: &'static str, method: &'static str) -> Result<String, Error> {
        self.run(async move |store| call(&store, key, method, None).await).await
    }

    /// The rows of a collection of `ada`, as they are stored, without quotes.
    pub(super) async fn rows(&self, field: &'static str) -> String {
        let rows =
            self.run(async move |store| customers(&store).rows::<Value, Value>("ada", field).take(9).await);
        format!("{:?}", rows.await.unwrap()).replace('"', "")
    }

    pub(super) async fn migrate(&self) -> Result<durable::Migration, Error> {
        self.run(async |store| customers(&store).migrate().await).await
    }

    /// Deploys a refused program on one node, as an operator who accepts its changes.
    pub(super) async fn force(&self, running: &Declare, program: &Declare) -> sim::Result {
        let reason = self.roll_out(program).await.expect_err("it is refused");
        self.roll_out(running).await?;
        self.run(async move |store| super::rollout::accept(&store, &reason).await).await?;
        Ok(self.roll_out(program).await?)
    }
}

#[track_caller]
pub(super) fn assert_names(text: &str, words: &[&str]) {
    for word in words {
        assert!(text.contains(word), "`{word}` is missing in: {text}");
    }
}
