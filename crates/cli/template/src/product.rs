//! A durable server: one for each product. Its methods run one at a time.

use clusterluck::app::prelude::*;

pub const PRODUCTS: Server<Product> = Server::named("products");

#[derive(Serialize, Deserialize, Wire)]
pub struct Product {
    stock: u64,
}

#[clusterluck::server]
impl Product {
    /// Until this has run, any other call to the key fails with `NotFound`.
    #[create]
    pub async fn create(stock: u32) -> Self {
        let stock = stock.into();
        Self { stock }
    }

    /// Returns the new stock, once a quorum of disks has it.
    pub async fn restock(&mut self, count: u32) -> u64 {
        self.stock += u64::from(count);
        self.stock
    }

    /// Returns whether there were enough.
    pub async fn take(&mut self, count: u32) -> bool {
        let Some(rest) = self.stock.checked_sub(count.into()) else {
            return false;
        };
        self.stock = rest;
        true
    }

    pub async fn stock(&self) -> u64 {
        self.stock
    }
}
