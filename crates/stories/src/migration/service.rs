//! The three builds of the story's kind.

use std::collections::BTreeMap;

use clusterluck::app::App;
use clusterluck::durable::Caller;
use clusterluck::sim;
use serde::{Deserialize, Serialize};

use self::cleaned::{ACCOUNTS, AccountMethods, HISTORY, POTS};
use super::check::Account;
use super::load::Load;
use crate::changes::check::Contents;

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(super) enum Build {
    /// Version 1.
    #[default]
    Cents,
    /// Version 2, with an upgrade for the state, and an alias for the renamed field of the rows.
    Mills,
    /// Version 2 without either.
    Cleaned,
}

impl Build {
    pub(super) fn app(self, load: &Load) -> App {
        match self {
            Self::Cents => cents::declare(load, Default::default()),
            Self::Mills => mills::declare(load, mills::upgrading()),
            Self::Cleaned => cleaned::declare(load, Default::default()),
        }
    }
}

/// What the builds have in common. A cent is `$units` of the balance, and `$field` is that of a row.
macro_rules! handlers_and_feeds {
    ($units:literal, $field:ident) => {
        use clusterluck::app::prelude::*;
        use clusterluck::durable::{Changes, Feed, Kind, RowChange};
        use clusterluck::sim::SECOND;

        use crate::changes::check::Change;
        use crate::changes::to_batch;
        use crate::harness::{TURN_TIMEOUT, app};
        use crate::migration::load::Load;

        pub(crate) const ACCOUNTS: Server<Account> = Server::named("accounts");
        pub(super) const POTS: Field<Map<u64, Row>> = field!(ACCOUNTS, pots);
        pub(super) const HISTORY: Field<Log<Row>> = field!(ACCOUNTS, history);

        #[clusterluck::server]
        impl Account {
            pub(crate) async fn write(&mut self, id: u64, pot: u64, cents: u64) {
                self.balance += cents * $units;
                self.history.push(Row { $field: Some(id) });
                if cents == 0 {
                    self.pots.remove(&pot).await;
                } else {
                    let earlier = self.pots.get(&pot).await.and_then(|row| row.$field).unwrap_or(0);
                    self.pots.insert(pot, Row { $field: Some(earlier + cents) }).await;
                }
            }

            /// Replaces the rating, without reading it.
            pub(crate) async fn rate(&mut self, stars: u64) {
                self.ratings.clear();
                self.ratings.insert(0, Stars(stars)).await;
            }

            pub(super) async fn balance_and_note(&self) -> (u64, u64) {
                (self.balance, self.note)
            }
        }

        pub(super) fn declare(load: &Load, kind: Kind<Account>) -> App {
            let of_state =
                |account: Account| Change::Row(0, Some(super::mirrored(account.balance, account.note)));
            let of_row = |change: RowChange<u64, Row>| match change {
                RowChange::Set(number, row) => Change::Row(number, Some(row.$field.unwrap_or(0))),
                RowChange::Removed(number) => Change::Row(number, None),
                RowChange::DroppedBefore(first) => Change::DroppedBefore(first),
            };
            app(2)
                .server_with(ACCOUNTS, kind.turn_timeout(TURN_TIMEOUT).idle(load.idle))
                .changes_with(ACCOUNTS.changes(), feed(load, ACCOUNTS.changes(), of_state))
                .changes_with(POTS.changes(), feed(load, POTS.changes(), of_row))
                .changes_with(HISTORY.changes(), feed(load, HISTORY.changes(), of_row))
        }

        fn feed<T: 'static>(load: &Load, changes: Changes<T>, convert: fn(T) -> Change) -> Feed<T> {
            let load = load.clone();
            let consume = move |batch| load.clone().consume(changes.name(), to_batch(batch, convert));
            Feed::new().timeout(SECOND).mirror("mirror", consume)
        }
    };
}

mod cents {
    #[derive(Default, Serialize, Deserialize, Wire)]
    pub(crate) struct Account {
        balance: u64,
        note: u64,
        pots: Map<u64, Row>,
        history: Log<Row>,
        ratings: Map<u64, Stars>,
    }

    #[derive(Clone, Serialize, Deserialize)]
    pub(super) struct Row {
        number: Option<u64>,
    }

    #[derive(Clone, Serialize, Deserialize)]
    #[serde(transparent)]
    struct Stars(u64);

    handlers_and_feeds!(1, number);
}

mod mills {
    use super::Stars;

    #[derive(Serialize, Deserialize, Wire)]
    #[wire(tag = "account")]
    struct OldAccount {
        balance: u64,
        note: u64,
        pots: Map<u64, Row>,
        history: Log<Row>,
        ratings: Map<u64, Stars>,
    }

    #[derive(Default, Serialize, Deserialize, Wire)]
    #[wire(version = 2)]
    pub(crate) struct Account {
        balance: u64,
        note: u64,
        pots: Map<u64, Row>,
        history: Log<Row>,
        ratings: Map<u64, Stars>,
    }

    impl From<OldAccount> for Account {
        fn from(OldAccount { balance, note, pots, history, ratings }: OldAccount) -> Self {
            Self { balance: 10 * balance, note, pots, history, ratings }
        }
    }

    #[derive(Clone, Serialize, Deserialize)]
    pub(super) struct Row {
        #[serde(alias = "number")]
        value: Option<u64>,
    }

    pub(super) fn upgrading() -> Kind<Account> {
        Kind::default().upgrade::<OldAccount>()
    }

    handlers_and_feeds!(10, value);
}

/// All callers use its methods, which are those of every build.
pub(super) mod cleaned {
    use super::Stars;

    #[derive(Default, Serialize, Deserialize, Wire)]
    #[wire(version = 2)]
    pub(crate) struct Account {
        balance: u64,
        note: u64,
        pots: Map<u64, Row>,
        history: Log<Row>,
        ratings: Map<u64, Stars>,
    }

    #[derive(Clone, Serialize, Deserialize)]
    pub(super) struct Row {
        pub(super) value: Option<u64>,
    }

    handlers_and_feeds!(10, value);
}

/// Version 1 takes any number. No description of a type shows this limit, so only the migration finds a row that exceeds it.
#[derive(Clone, Serialize, Deserialize)]
#[serde(try_from = "u64", into = "u64")]
struct Stars(u64);

impl TryFrom<u64> for Stars {
    type Error = &'static str;

    fn try_from(stars: u64) -> Result<Self, Self::Error> {
        if stars <= STARS_MAX { Ok(Self(stars)) } else { Err("too many stars") }
    }
}

impl From<Stars> for u64 {
    fn from(stars: Stars) -> Self {
        stars.0
    }
}

/// Reads all accounts with the types of the last build.
pub(super) async fn read(store: &Caller) -> sim::Result<BTreeMap<String, Account>> {
    let mut accounts = BTreeMap::new();
    for key in store.get(ACCOUNTS).keys("").take(usize::MAX).await? {
        let (mills, note) = store.get(ACCOUNTS).key(&key).balance_and_note().await?;
        let pots = store.get(POTS).rows(&key).take(usize::MAX).await?;
        let pots = pots.into_iter().map(|(pot, row)| (pot, row.value.unwrap_or(0))).collect();
        let history = store.get(HISTORY).rows(&key).take(usize::MAX).await?;
        let history = history.into_iter().map(|(_, row)| row.value.unwrap_or(0)).collect();
        accounts.insert(key, Account { mills, note, pots, history });
    }
    Ok(accounts)
}

/// What the mirror of each feed must have.
pub(super) fn by_feed(accounts: &BTreeMap<String, Account>) -> [(String, Contents); 3] {
    let [mut states, mut pots, mut history] = [const { Contents::new() }; 3];
    for (key, account) in accounts {
        states.insert((key.clone(), 0), mirrored(account.mills, account.note));
        pots.extend(account.pots.iter().map(|(pot, cents)| ((key.clone(), *pot), *cents)));
        history.extend((0..).zip(&account.history).map(|(number, id)| ((key.clone(), number), *id)));
    }
    [(ACCOUNTS.changes().name(), states), (POTS.changes().name(), pots), (HISTORY.changes().name(), history)]
}

/// A mirror has one number for each state. Version 1 gives it cents, so the feed must deliver each key again.
fn mirrored(balance: u64, note: u64) -> u64 {
    balance * 1_000_000 + note
}

pub(super) const STARS_MAX: u64 = 5;
