use std::collections::BTreeMap;
use std::time::SystemTime;

use clusterluck::app::prelude::*;
use clusterluck::host;

use crate::shop::{BOOKED, CHANGES};

#[derive(Debug, Clone, Serialize, Deserialize, Wire)]
pub struct Product {
    pub stock: u64,
    pub cents: u64,
}

#[clusterluck::server]
impl Product {
    #[create]
    pub async fn create(stock: u64, cents: u64) -> Self {
        Self { stock, cents }
    }

    pub async fn restock(&mut self, count: u64, cents: Option<u64>) {
        self.stock += count;
        self.cents = cents.unwrap_or(self.cents);
    }

    /// An `Err` undoes the turn, so the stock stays.
    pub async fn take(&mut self, count: u64, cents: u64) -> Result<(), Status> {
        self.stock = self.stock.checked_sub(count).ok_or(Status::SoldOut)?;
        if cents == self.cents { Ok(()) } else { Err(Status::Repriced) }
    }

    pub async fn show(&self) -> Product {
        self.clone()
    }
}

#[derive(Serialize, Deserialize, Wire)]
pub struct Customer {
    cents: u64,
    pub history: Log<Purchase>,
    pub refunds: Log<Purchase>,
}

/// An order's id, its price in cents, and its time.
pub type Purchase = (String, u64, SystemTime);

#[clusterluck::server]
impl Customer {
    #[create]
    pub async fn create(cents: u64) -> Self {
        Self { cents, history: Log::default(), refunds: Log::default() }
    }

    pub async fn top_up(&mut self, cents: u64) {
        self.cents += cents;
    }

    pub async fn balance(&self) -> u64 {
        self.cents
    }

    /// Books an order's new status: in the wallet, the history, the order's register and the export.
    pub async fn book(&mut self, id: String, order: Order, cx: &mut Cx<Self>) -> Result<(), Status> {
        if order.status == Status::Paying {
            self.cents = self.cents.checked_sub(order.cents).ok_or(Status::NoFunds)?;
            self.history.push((id.clone(), order.cents, host::time_of_day()));
        } else if order.status == Status::Refunding {
            self.cents += order.cents;
            self.refunds.push((id.clone(), order.cents, host::time_of_day()));
        }
        BOOKED.set(cx, &id, &order);
        CHANGES.emit(cx, &(id, order.status));
        Ok(())
    }
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct Cart {
    pub customer: String,
    pub lines: BTreeMap<String, u64>,
}

#[derive(Clone, Serialize, Deserialize, Wire)]
pub struct Order {
    pub status: Status,
    pub cents: u64,
    pub cart: Cart,
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub enum Status {
    NoSuchProduct,
    SoldOut,
    Repriced,
    NoFunds,
    Paying,
    Waiting,
    Shipped,
    Refunding,
    Refunded,
}
