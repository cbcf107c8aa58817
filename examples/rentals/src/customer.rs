//! Customers with their payments, and the sequences of ids.

use chrono::{DateTime, Utc};
use clusterluck::app::prelude::*;
use durable::Caller;
use rust_decimal::Decimal;
use schemars::JsonSchema;
use workflow::{Action, Filter};

use crate::catalog::{WAITLISTS, WaitlistJoin};
use crate::rental::{CHECKOUTS, RENTALS, RentalMethods};

pub const CUSTOMERS: Server<Customer> = Server::named("customers");
/// By the id of the rental.
pub const PAYMENTS: Field<Map<u64, Payment>> = field!(CUSTOMERS, payments);
pub const NEWS: Field<Log<String>> = field!(CUSTOMERS, news);
/// The id of each address's owner.
pub const EMAILS: Register<String> = Register::named("emails");
pub const IDS: Server<Sequence> = Server::named("ids");

#[derive(Serialize, Deserialize, Wire)]
pub struct Customer {
    pub profile: Profile,
    password_hash: String,
    pub payments: Map<u64, Payment>,
    pub news: Log<String>,
}

#[derive(Clone, Serialize, Deserialize, JsonSchema)]
pub struct Profile {
    pub name: String,
    pub email: String,
    pub late_fees: Decimal,
}

#[derive(Clone, Serialize, Deserialize, JsonSchema)]
pub struct Payment {
    pub amount: Decimal,
    pub time: DateTime<Utc>,
}

#[clusterluck::server]
impl Customer {
    #[create]
    pub async fn create(name: String, email: String, password_hash: String) -> Self {
        let profile = Profile { name, email, late_fees: Decimal::ZERO };
        Self { profile, password_hash, payments: Map::default(), news: Log::default() }
    }

    pub async fn show(&self) -> Profile {
        self.profile.clone()
    }

    pub async fn password_hash(&self) -> String {
        self.password_hash.clone()
    }

    pub async fn pay(&mut self, rental: u64, payment: Payment) {
        self.payments.insert(rental, payment).await;
    }

    /// A route authorizes only its key, so this request goes through the customer.
    pub async fn wait_for(&mut self, film: u32, store: u32, cx: &mut Cx<Self>) {
        let waitlist = cx.get(WAITLISTS).key(format!("{film}/{store}"));
        cx.send(&waitlist, WaitlistJoin { customer: cx.key().to_owned() });
    }

    #[cast]
    pub async fn add_fee(&mut self, fee: Decimal) {
        self.profile.late_fees += fee;
    }

    #[cast]
    pub async fn notify(&mut self, text: String) {
        self.news.push(text);
    }
}

#[derive(Serialize, Deserialize, Wire)]
pub struct Sequence {
    last: u64,
}

#[clusterluck::server]
impl Sequence {
    /// Without a first state, a sequence that an import has forgotten cannot repeat its ids.
    #[create]
    pub async fn start_after(last: u64) -> Self {
        Self { last }
    }

    pub async fn next(&mut self) -> u64 {
        self.last += 1;
        self.last
    }
}

/// Deletes a customer with all that refers to them, and frees their copies. Repeat it after an error.
pub async fn erase(store: &Caller, id: &str) -> anyhow::Result<()> {
    let customer = store.get(CUSTOMERS).key(id);
    match customer.show().await {
        Ok(Profile { email, .. }) => {
            let claim = store.get(EMAILS).get(&email).await?;
            if claim.value().is_some_and(|owner| owner == id) {
                store.get(EMAILS).remove(&email).if_version(claim.version()).await?;
            }
        }
        Err(durable::Error::NotFound { .. }) => {} // an earlier attempt has deleted it
        Err(error) => return Err(error.into()),
    }
    // From here on, no checkout can open a rental.
    customer.delete().await?;

    let prefix = format!("{id}/");
    let runs = store.get(CHECKOUTS).matching(Filter::new().prefix(&prefix)).apply(&Action::Delete).await?;
    anyhow::ensure!(runs.refusals.is_empty(), "some checkouts remain: {:?}", runs.refusals);
    let mut rentals = store.get(RENTALS).keys(&prefix);
    while let Some(key) = rentals.next().await? {
        store.get(RENTALS).key(key).give_back().await?;
    }
    store.get(RENTALS).delete_prefix(&prefix).await?;
    Ok(())
}
