//! A durable server with a small map.

use clusterluck::durable::Map;
use clusterluck::prelude::*;

pub const KIND: &str = "carts";

#[derive(Default, Serialize, Deserialize, Wire)]
pub struct Cart {
    items: Map<u32, u32>,
}

#[clusterluck::server]
impl Cart {
    /// Adds one of each of the first items.
    pub async fn add(&mut self, items: u32) {
        for item in 0..items {
            let count = self.items.get(&item).await.unwrap_or(0);
            self.items.insert(item, count + 1).await;
        }
    }
}
