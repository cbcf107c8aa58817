//! Gossip and gen_servers together on a network of your own, without netkernel.

mod pipes;
mod stack;

use stack::{Greet, Greeter, Stack};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let network = pipes::Network::default();
    let ash = Stack::start(&network, "ash").await?;
    let birch = Stack::start(&network, "birch").await?;

    birch.gossip.meet(&"ash:1".parse()?).await?;
    ash.gossip.watch().until(|view| view.members().len() == 2).await.ok_or("gossip has stopped")?;

    for member in ash.gossip.view().members() {
        let greeter = ash.system.addr::<Greeter>(&member.id, "greeter");
        println!("{}", greeter.call(Greet).await?);
    }
    Ok(())
}
