//! A gateway follows the live instances of a service.

use std::collections::BTreeMap;
use std::time::Duration;

use gossip::{Cookie, MemberEvent, Node};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let cookie = Cookie::generate()?;
    let gateway = Node::builder("gateway").cookie(cookie.clone()).short_lived().start().await?;
    let api = Node::builder("api-3").seeds([gateway.address()]).cookie(cookie).short_lived().start().await?;
    api.set_tag("grpc", "10.0.0.3:50051").await?;

    let mut instances = BTreeMap::new();
    let mut events = gateway.events();
    while let Some(event) = events.next().await {
        match event {
            MemberEvent::Joined { member } | MemberEvent::Changed { new: member, .. } => {
                match member.tags.get("grpc") {
                    Some(address) if member.is_up() => instances.insert(member.id.clone(), address.clone()),
                    _ => instances.remove(&member.id),
                };
            }
            MemberEvent::Left { member } => {
                instances.remove(&member.id);
            }
            _ => {}
        }
        // A real gateway keeps reading.
        if !instances.is_empty() {
            break;
        }
    }
    println!("live instances: {instances:?}");

    api.shutdown(Duration::from_secs(10)).await;
    gateway.shutdown(Duration::from_secs(10)).await;
    Ok(())
}
