//! What a server has only in memory: skipped fields, and its first state.

use std::cell::Cell;
use std::sync::Arc;
use std::time::SystemTime;

use durable::macros::{Wire, server};
use durable::names::Server;
use durable::{Kind, Log, Store};
use genserver::{Cx, ReplyTo};
use netkernel::host;
use serde::{Deserialize, Serialize};
use sim::SECOND;
use tokio::time::sleep;

use super::builds::shards;
use super::node;
use super::one_seed::in_a_world;

const BUDGETS: Server<Budget> = Server::named("budgets");
const TEAMS: Server<Team> = Server::named("teams");
const AUCTIONS: Server<Auction> = Server::named("auctions");
const DOORS: Server<Door> = Server::named("doors");
const KILNS: Server<Kiln> = Server::named("kilns");
const CARTS: Server<Cart> = Server::named("carts");

#[derive(Default, Serialize, Deserialize, Wire)]
struct Budget {
    orders: Vec<u64>,
    #[serde(skip)]
    total: Option<u64>,
}

#[server]
impl Budget {
    fn order(&mut self, cents: u64) -> Result<u64, ()> {
        let total = self.total.get_or_insert_with(|| self.orders.iter().sum());
        *total += cents;
        if *total > 1_000 {
            return Err(());
        }
        self.orders.push(cents);
        Ok(*total)
    }
}

#[derive(Default, Serialize, Deserialize, Wire)]
struct Team {
    budget: Box<Budget>,
}

#[server]
impl Team {
    fn spend(&mut self, cents: u64) -> Result<u64, ()> {
        Budget::order(&mut self.budget, cents)
    }

    fn start_timer(&self, cx: &mut Cx<Self>) {
        cx.cast_after(30 * SECOND, TeamTick {});
    }

    #[cast]
    fn tick(&self) {}
}

#[derive(Default, Serialize, Deserialize, Wire)]
struct Door {
    keypad: Keypad,
}

/// Its skipped field fits into its padding.
#[derive(Default, PartialEq, Serialize, Deserialize)]
struct Keypad {
    code: u64,
    is_lit: bool,
    #[serde(skip)]
    presses: u8,
}

#[server]
impl Door {
    fn press(&mut self) -> Result<(), u8> {
        self.keypad.presses += 1;
        Err(self.keypad.presses)
    }

    fn close_later(&self, cx: &mut Cx<Self>) {
        cx.cast_after(30 * SECOND, DoorClose {});
    }

    #[cast]
    fn close(&self) {}
}

#[derive(Default, Serialize, Deserialize, Wire)]
struct Auction {
    bids: Vec<Bid>,
    history: Log<u8>,
    #[serde(skip)]
    watchers: Vec<ReplyTo<u64>>,
}

#[derive(PartialEq, Serialize, Deserialize)]
struct Bid {
    cents: u64,
    is_final: bool,
    at: SystemTime,
}

#[server]
impl Auction {
    fn watch(&mut self, reply: ReplyTo<u64>) {
        self.watchers.push(reply);
    }

    fn bid(&mut self, cents: u64) -> Result<(), ()> {
        if self.bids.last().is_some_and(|bid| bid.cents >= cents) {
            return Err(());
        }
        self.bids.push(Bid { cents, is_final: false, at: host::time_of_day() });
        for watcher in self.watchers.drain(..) {
            watcher.send(cents);
        }
        Ok(())
    }
}

/// Neither a size nor a comparison shows the skipped fields of its parts.
#[derive(Default, Serialize, Deserialize, Wire)]
struct Kiln {
    dial: Dial,
    phase: Phase,
    firings: Log<u8>,
    #[serde(skip)]
    watchers: Vec<ReplyTo<u64>>,
}

#[derive(Default, Serialize, Deserialize)]
struct Dial {
    degrees: u64,
    is_lit: bool,
    #[serde(skip)]
    clicks: u8,
}

#[derive(Default, Serialize, Deserialize)]
enum Phase {
    #[default]
    Cold,
    Hot {
        #[serde(skip)]
        glances: u64,
    },
}

thread_local!(static RESTARTED_FIRINGS: Cell<u32> = const { Cell::new(0) });

#[server]
impl Kiln {
    fn init(&mut self, cx: &mut Cx<Self>) {
        self.dial.clicks = 10;
        if let Phase::Hot { .. } = self.phase {
            cx.cast_when(async {
                RESTARTED_FIRINGS.set(RESTARTED_FIRINGS.get() + 1);
                KilnCool {}
            });
        }
        // With a lit dial, each load changes the stored state.
        self.dial.degrees += u64::from(self.dial.is_lit);
    }

    fn fire(&mut self, is_lit: bool, cx: &mut Cx<Self>) {
        self.phase = Phase::Hot { glances: 0 };
        self.dial.is_lit = is_lit;
        self.firings.push(1);
        cx.cast_when(async {
            sleep(20 * SECOND).await;
            KilnCool {}
        });
    }

    fn glance(&mut self) -> Result<(), (u8, u64)> {
        self.dial.clicks += 1;
        let Phase::Hot { glances } = &mut self.phase else { return Ok(()) };
        *glances += 1;
        Err((self.dial.clicks, *glances))
    }

    fn degrees(&self) -> u64 {
        self.dial.degrees
    }

    fn watch(&mut self, reply: ReplyTo<u64>) {
        self.watchers.push(reply);
    }

    #[cast]
    async fn cool(&mut self) {
        self.phase = Phase::Cold;
        self.firings.push(2);
        let sum = self.firings.get(0).await.unwrap() + self.firings.get(1).await.unwrap();
        for watcher in self.watchers.drain(..) {
            watcher.send(sum.into());
        }
    }
}

#[derive(Serialize, Deserialize, Wire)]
struct Cart {
    owner: String,
    number: u64,
    deck: Vec<u8>,
    numbers: Log<u64>,
}

fn first_cart(key: &str) -> Cart {
    let mut cart = Cart { owner: key.to_owned(), number: 100, deck: Vec::new(), numbers: Log::default() };
    cart.numbers.push(if key.starts_with("row") { host::random() } else { 1 });
    if key.starts_with("random") {
        cart.number = host::random();
    } else if key.starts_with("shuffled") {
        let mut deck = [1, 2, 3, 4, 5, 6, 7, 8];
        deck.sort_by_cached_key(|_| host::random());
        cart.deck = deck.into();
    } else if key.starts_with("coin") {
        cart.number = host::random() % 2;
    } else if key.starts_with("time") {
        cart.number = host::time_of_day().duration_since(SystemTime::UNIX_EPOCH).unwrap().as_secs();
    }
    cart
}

#[server]
impl Cart {
    async fn show(&self) -> u64 {
        let deck = self.deck.iter().fold(0, |cards, card| cards << 8 | u64::from(*card));
        self.number ^ deck ^ self.numbers.get(0).await.unwrap()
    }

    async fn decline(&mut self) -> Result<(), u64> {
        self.owner.clear();
        Err(Self::show(self).await)
    }
}

fn with_store<F: Future<Output = sim::Result> + Send + 'static>(test: fn(Arc<Store>) -> F) {
    let service = |builder| async {
        let member = node::start(builder).await?;
        BUDGETS.declare(&member, Kind::default())?;
        TEAMS.declare(&member, Kind::default().timers_in_memory())?;
        AUCTIONS.declare(&member, Kind::default())?;
        DOORS.declare(&member, Kind::default().timers_in_memory())?;
        KILNS.declare(&member, Kind::default())?;
        CARTS.declare(&member, Kind::new(first_cart).idle(SECOND))?;
        let store = member.open(shards(2)).await?;
        store.ready(30 * SECOND).await?;
        Ok(store)
    };
    in_a_world(move |world| async move { world.start(1, service).await?.on("n1", test).await? });
}

#[test]
fn an_err_or_an_abort_undoes_the_change_of_a_skipped_field() {
    with_store(|store| async move {
        let [ada, bob] = ["ada", "bob"].map(|key| store.get(BUDGETS).key(key));
        assert_eq!(
            [ada.order(100).await?, ada.order(5_000).await?, ada.order(100).await?],
            [Ok(100), Err(()), Ok(200)]
        );
        assert!(store.atomically((ada.order(1), bob.order(5_000))).await?.is_err());
        assert_eq!([ada.order(100).await?, bob.order(100).await?], [Ok(300), Ok(100)]);
        Ok(())
    });
}

#[test]
fn an_err_undoes_the_change_of_a_nested_skipped_field_also_while_a_timer_runs() {
    with_store(|store| async move {
        let team = store.get(TEAMS).key("red");
        assert_eq!([team.spend(5_000).await?, team.spend(100).await?], [Err(()), Ok(100)]);
        team.start_timer().await?;
        assert_eq!([team.spend(5_000).await?, team.spend(100).await?], [Err(()), Ok(200)]);
        Ok(())
    });
}

#[test]
fn an_err_undoes_the_change_of_a_skipped_field_that_only_a_comparison_shows() {
    with_store(|store| async move {
        let door = store.get(DOORS).key("front");
        door.close_later().await?;
        assert_eq!([door.press().await?, door.press().await?], [Err(1), Err(1)]);
        Ok(())
    });
}

#[test]
fn an_err_undoes_a_skipped_field_in_padding_or_in_a_variant_and_earlier_tasks_and_replies_go_on() {
    with_store(|store| async move {
        let kiln = store.get(KILNS).key("east");
        kiln.fire(false).await?;
        let glances = async {
            sleep(SECOND).await;
            [kiln.glance().await, kiln.glance().await]
        };
        let (watched, glances) = tokio::join!(kiln.watch().timeout(60 * SECOND), glances);
        assert_eq!(glances, [Ok(Err((11, 1))), Ok(Err((11, 1)))]);
        assert_eq!((watched, RESTARTED_FIRINGS.get()), (Ok(3), 0));
        Ok(())
    });
}

#[test]
fn an_err_reloads_a_server_whose_init_changes_its_stored_state() {
    with_store(|store| async move {
        let kiln = store.get(KILNS).key("west");
        kiln.fire(true).await?;
        assert_eq!(kiln.glance().await?, Err((11, 1)));
        assert_eq!(kiln.degrees().await?, 1);
        Ok(())
    });
}

#[test]
fn kept_replies_outlast_an_err_that_has_changed_nothing() {
    with_store(|store| async move {
        let vase = store.get(AUCTIONS).key("vase");
        assert_eq!(vase.bid(5).await?, Ok(()));
        let bids = async {
            sleep(SECOND).await;
            [vase.bid(4).await, vase.bid(6).await]
        };
        assert_eq!(tokio::join!(vase.watch(), bids), (Ok(6), [Ok(Err(())), Ok(Ok(()))]));
        Ok(())
    });
}

#[test]
fn a_first_state_that_a_caller_has_seen_stays_and_a_constant_one_is_not_stored() {
    with_store(|store| async move {
        for sort in ["random", "shuffled", "time", "row", "constant"] {
            let carts = [0, 1, 2].map(|number| store.get(CARTS).key(format!("{sort}{number}")));
            let seen = [
                carts[0].show().await?,
                carts[1].decline().await?.unwrap_err(),
                store.atomically((carts[2].show(),)).await?.unwrap().0,
            ];
            sleep(3 * SECOND).await;
            for (cart, seen) in carts.iter().zip(seen) {
                assert_eq!(cart.show().await?, seen, "{sort}");
                assert_eq!(cart.inspect().await?.state.is_none(), sort == "constant");
            }
        }
        Ok(())
    });
}

#[test]
fn a_first_state_with_one_of_two_values_stays() {
    with_store(|store| async move {
        for number in 0..20 {
            let cart = store.get(CARTS).key(format!("coin{number}"));
            let seen = cart.show().await?;
            sleep(3 * SECOND).await;
            assert_eq!(cart.show().await?, seen);
        }
        Ok(())
    });
}
