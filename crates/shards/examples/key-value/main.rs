//! Three members of a key-value store in one process. One of them stops, and the others still have its write.

mod store;

use std::error::Error;
use std::time::Duration;

use netkernel::{Config, Cookie, Kernel, Net, Noise};
use shards::Settings;

use crate::store::Node;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let folder = tempfile::tempdir()?;
    let cookie = Cookie::generate()?;
    let mut kernels = Vec::new();
    for id in ["ash", "birch", "cedar"] {
        let config = Config::builder(id.parse()?, Noise::new(&cookie)).listen("127.0.0.1:0".parse()?);
        kernels.push(Kernel::bind(config.build()?).await?);
    }
    let list: Vec<_> = kernels.iter().map(Net::local).map(|node| (node.id, node.address)).collect();

    let mut nodes = Vec::new();
    for kernel in &kernels {
        let data_dir = folder.path().join(kernel.local().id.as_str());
        nodes.push(Node::open(kernel, &list, &data_dir, Settings::default().shards(1)).await?);
    }

    nodes[0].put("tea", 1, "sencha").await?;
    nodes[0].host.abort();
    kernels[0].shutdown(Duration::ZERO).await;

    let tea = nodes[1].get("tea").await?;
    assert_eq!(tea.value, "sencha");
    println!("ash has stopped, and birch reads {tea:?}");

    for node in &nodes[1..] {
        node.host.shutdown().await;
    }
    Ok(())
}
