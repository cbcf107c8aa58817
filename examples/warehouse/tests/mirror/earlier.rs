//! The shop's customers in an earlier build, which lets a test choose the times of their purchases.

use clusterluck::app::prelude::*;
use shop::ledger::Purchase;

pub(crate) const CUSTOMERS: Server<Customer> = Server::named("customers");

#[derive(Default, Serialize, Deserialize, Wire)]
pub(crate) struct Customer {
    cents: u64,
    history: Log<Purchase>,
}

#[clusterluck::server]
impl Customer {
    pub(crate) async fn record(&mut self, purchases: Vec<Purchase>) {
        for purchase in purchases {
            self.history.push(purchase);
        }
    }
}
