//! Mistakes that the type checker finds in generated code. serde adds an error of its own, at the attribute.
use clusterluck::prelude::*;

pub struct Item;
pub struct Plain;
pub struct Shop;

#[clusterluck::server] //~ Deserialize
impl Shop {
    pub async fn put(&mut self, item: Item) {} //~ `Item` cannot be sent to another node
    pub async fn get(&mut self) -> Item { Item } //~ `Item` cannot be sent to another node
    pub async fn count(&mut self, n: u64) {}
    #[cast(local)]
    pub async fn keep(&mut self, item: Item) {}
}

pub async fn mistakes(cluster: Cluster, shop: Addr<Shop>) {
    shop.keep(Item); //~ `ShopKeep` cannot be sent through
    shop.count("two"); //~ [E0308]
    cluster.spawn_keyed("shops", |_: &str| Shop); //~ it has no wire identity
    cluster.spawn("plain", Plain); //~ `Plain` is not a server
}
