//! Values that postcard cannot carry, and types that change. The command line's tests have every type in every place.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use durable::macros::Wire;
use durable::{DurableAddr, DurableCx, Error, Kind, Map, Store};
use genserver::{Cx, GenServer, Wire};
use rust_decimal::Decimal;
use serde::{Deserialize, Serialize};
use sim::SECOND;

use super::builds::{Build, Site, on_build};
use super::one_seed::in_a_world;

#[derive(Default, Serialize, Deserialize, Wire)]
struct Account {
    money: Decimal,
}

#[durable::macros::server]
impl Account {
    async fn pay(&mut self, to: DurableAddr<Account>, amount: Decimal, cx: &mut Cx<Self>) {
        self.money -= amount;
        cx.send(&to, AccountCredit { amount });
    }

    #[cast]
    async fn credit(&mut self, amount: Decimal) {
        self.money += amount;
    }

    async fn withdraw(&mut self, amount: Decimal) -> Result<(), Decimal> {
        self.money -= amount;
        if self.money.is_sign_negative() { Err(self.money) } else { Ok(()) }
    }

    async fn tag(&mut self, tags: HashMap<u8, HashSet<u8>>) {
        self.money += Decimal::from(tags.len());
    }

    async fn money(&self) -> Decimal {
        self.money
    }
}

fn program<S: GenServer + Wire + Default>() -> Build {
    Arc::new(|app| Ok(app.serve("things", Kind::<S>::default()).map(drop)?))
}

fn key<S>(store: &Store, name: &str) -> DurableAddr<S> {
    store.kind("things").key(name)
}

async fn balances(site: &Site) -> [Decimal; 2] {
    site.world.run_for(SECOND).await;
    let money =
        async |name| site.with(async move |store| key::<Account>(&store, name).money().await).await.unwrap();
    [money("ada").await, money("bob").await]
}

#[test]
fn a_message_with_a_decimal_arrives() {
    on_build(1, program::<Account>(), |site| async move {
        site.with(async |store| key::<Account>(&store, "ada").pay(key(&store, "bob"), Decimal::TEN).await)
            .await?;
        assert_eq!(balances(&site).await, [-Decimal::TEN, Decimal::TEN]);
        Ok(())
    });
}

#[test]
fn a_transaction_commits_nothing_after_an_err_with_field_names() {
    on_build(1, program::<Account>(), async |site| {
        let transfer = async |store: Store| {
            let (ada, bob) = (key::<Account>(&store, "ada"), key::<Account>(&store, "bob"));
            store.atomically((ada.withdraw(Decimal::TEN), bob.credit(Decimal::TEN))).await
        };
        assert_eq!(site.with(transfer).await?.unwrap_err().reply, (Some(Err(-Decimal::TEN)), None));
        assert_eq!(balances(&site).await, [Decimal::ZERO; 2]);
        Ok(())
    });
}

#[test]
fn equal_hash_maps_are_the_same_message_to_an_idempotency_key() {
    on_build(1, program::<Account>(), async |site| {
        for _ in 0..2 {
            let tags = || (0..20).map(|tag| (tag, (0..tag).collect())).collect();
            site.with(async move |store| {
                key::<Account>(&store, "ada").tag(tags()).idempotency_key("a").await
            })
            .await?;
            let together = async move |store: Store| {
                store.atomically(key::<Account>(&store, "bob").tag(tags())).idempotency_key("b").await
            };
            site.with(together).await??;
        }
        assert_eq!(balances(&site).await, [Decimal::from(20); 2]);
        Ok(())
    });
}

mod old {
    use super::*;

    #[derive(Default, Serialize, Deserialize, Wire)]
    pub(super) struct Counter(u64);

    #[durable::macros::server]
    impl Counter {
        pub(super) async fn add(&mut self) {
            self.0 += 7;
        }
    }

    #[derive(Default, Serialize, Deserialize, Wire)]
    pub(super) struct User {
        devices: Map<u8, Device>,
        method: serde_json::Value,
    }

    #[derive(Debug, PartialEq, Serialize, Deserialize, Wire)]
    pub(super) struct Device {
        pub(super) owner: Option<String>,
    }

    #[durable::macros::server]
    impl User {
        pub(super) async fn create(&mut self) {
            self.method = serde_json::json!({"type": "Card", "last4": 4242});
            for number in 0..2 {
                self.devices.insert(number, Device { owner: None }).await;
            }
        }
    }
}

#[derive(Default, Serialize, Deserialize, Wire)]
struct Counter {
    total: u64,
    note: Option<String>,
}

#[durable::macros::server]
impl Counter {
    async fn add(&mut self) -> u64 {
        self.total += 1;
        self.total
    }
}

#[derive(Default, Serialize, Deserialize, Wire)]
struct User {
    devices: Map<u8, Device>,
    method: Option<Method>,
    #[serde(default = "netkernel::host::random")]
    token: u64,
}

#[derive(Debug, PartialEq, Serialize, Deserialize, Wire)]
struct Device {
    model: Option<String>,
    owner: Option<String>,
    #[serde(default = "netkernel::host::random")]
    token: u64,
}

#[derive(Serialize, Deserialize)]
#[serde(tag = "type")]
enum Method {
    Card {
        #[serde(alias = "last4")]
        digits: u32,
    },
}

#[durable::macros::server]
impl User {
    async fn token(&self) -> u64 {
        self.token
    }

    async fn tokens_of_devices(&self) -> [u64; 2] {
        [self.devices.get(&0).await.unwrap().token, self.devices.range(1..).take(1).await[0].1.token]
    }

    async fn change_card(&mut self) -> u32 {
        let Method::Card { digits } = self.method.as_mut().unwrap();
        *digits += 1;
        *digits
    }
}

#[test]
fn a_newtype_becomes_the_first_field_of_a_struct() {
    on_build(1, program::<old::Counter>(), async |site| {
        site.with(async |store| old::CounterMethods::add(&key::<old::Counter>(&store, "a")).await).await?;
        for total in [8, 9] {
            site.switch_to(program::<Counter>()).await;
            assert_eq!(site.with(async |store| key::<Counter>(&store, "a").add().await).await?, total);
        }
        Ok(())
    });
}

#[test]
fn a_random_default_that_a_caller_has_seen_stays_and_an_alias_works_in_a_tagged_enum() {
    on_build(1, program::<old::User>(), async |site| {
        site.with(async |store| old::UserMethods::create(&key::<old::User>(&store, "a")).await).await?;
        let mut seen = Vec::new();
        for _ in 0..2 {
            site.switch_to(program::<User>()).await;
            seen.push(site.with(async |store| key::<User>(&store, "a").token().await).await?);
        }
        for digits in [4_243, 4_244] {
            seen.extend(site.with(async |store| key::<User>(&store, "a").tokens_of_devices().await).await?);
            site.restart().await;
            assert_eq!(site.with(async |store| key::<User>(&store, "a").change_card().await).await?, digits);
        }
        assert_eq!((seen[0], &seen[2..4]), (seen[1], &seen[4..]));
        Ok(())
    });
}

#[test]
fn a_register_takes_a_new_field_unless_it_was_stored_without_names() {
    in_a_world(|world| async move {
        let site =
            super::frozen::Frozen::<String>::read("1-register").restore(&world, program::<Account>()).await?;
        let device = || old::Device { owner: Some("ada".to_owned()) };
        let set = |key: &'static str| {
            site.with(async move |store| {
                store.registers("devices").set(key, device()).idempotency_key("once").await
            })
        };
        let read = |key: &'static str| {
            site.with(async move |store| store.registers::<Device>("devices").get(key).await)
        };
        assert!(matches!(read("early").await, Err(Error::UnreadableState { .. })), "it has no names");

        set("late").await?;
        let newer = read("late").await?.into_value().unwrap();
        assert_eq!((&newer.model, &newer.owner), (&None, &device().owner));
        site.with(async |store| store.atomically(store.registers("devices").set("late", newer)).await)
            .await??;
        let older =
            site.with(async |store| store.registers::<old::Device>("devices").get("late").await).await?;
        assert_eq!(older.into_value(), Some(device()));
        Ok(())
    });
}

#[test]
fn a_register_of_version_1_keeps_its_value_and_its_idempotency_key() {
    in_a_world(|world| async move {
        let frozen = super::frozen::Frozen::<String>::read("1-register");
        let site = frozen.restore(&world, program::<Account>()).await?;
        site.with(async move |store| {
            let (devices, device) =
                (store.registers("devices"), || old::Device { owner: Some("ada".to_owned()) });
            assert_eq!(
                format!("{:?}", devices.set("early", device()).idempotency_key("once").await?),
                frozen.outside
            );
            assert_eq!(devices.get("early").await?.into_value(), Some(device()));
            Ok(())
        })
        .await
    });
}
