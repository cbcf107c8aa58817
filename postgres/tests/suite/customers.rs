//! The kind that the tests mirror.

use chrono::{DateTime, Utc};
use clusterluck::app::prelude::*;
use clusterluck_postgres::{Database, Table};
use rust_decimal::Decimal;

pub(crate) const CUSTOMERS: Server<Customer> = Server::named("customers");
pub(crate) const TAGS: Field<Map<String, u64>> = field!(CUSTOMERS, tags);
pub(crate) const PAYMENTS: Field<Log<Decimal>> = field!(CUSTOMERS, payments);

#[derive(Default, Serialize, Deserialize, Wire)]
pub(crate) struct Customer {
    pub(crate) profile: Profile,
    pub(crate) tags: Map<String, u64>,
    pub(crate) payments: Log<Decimal>,
}

#[derive(Default, Clone, Serialize, Deserialize)]
pub(crate) struct Profile {
    pub(crate) name: String,
    pub(crate) balance: Decimal,
    pub(crate) visits: u64,
    pub(crate) expires: Option<DateTime<Utc>>,
    pub(crate) address: Address,
    pub(crate) password_hash: String,
}

#[derive(Default, Clone, Serialize, Deserialize)]
pub(crate) struct Address {
    pub(crate) city: String,
}

#[clusterluck::server]
impl Customer {
    pub(crate) async fn rename(&mut self, name: String) {
        self.profile.name = name;
    }

    /// Changes the state, and adds and removes rows of both collections.
    pub(crate) async fn visit(&mut self, profile: Profile, round: u64) {
        self.payments.push(profile.balance);
        self.payments.keep_last(3);
        self.tags.insert(format!("tag\0{}", round % 5), profile.visits).await;
        self.tags.remove(&format!("tag\0{}", (round + 2) % 5)).await;
        self.profile = profile;
    }

    pub(crate) async fn tag(&mut self, tags: Vec<String>) {
        for tag in tags {
            self.tags.insert(tag, 0).await;
        }
    }

    pub(crate) async fn untag(&mut self, tags: Vec<String>) {
        for tag in tags {
            self.tags.remove(&tag).await;
        }
    }
}

/// A table with the columns `id` and `name`.
pub(crate) fn names(database: &Database, table: &str) -> Table<Server<Customer>> {
    database
        .table(table, CUSTOMERS)
        .key::<String>("id")
        .column("name", |customer| customer.profile.name.clone())
}
