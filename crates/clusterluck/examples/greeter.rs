//! Two nodes meet, and a gen_server on one is called from the other.

use clusterluck::prelude::*;

struct Greeter(u64);

#[clusterluck::server]
impl Greeter {
    async fn hello(&mut self, name: String) -> String {
        self.0 += 1;
        format!("hello {name}, you are number {}", self.0)
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let (one, two) = (Cluster::builder("one").start().await?, Cluster::builder("two").start().await?);
    two.meet(one.address().to_string()).await?;
    one.spawn("greeter", Greeter(0)).await?;
    println!("{}", two.addr::<Greeter>(&one.id(), "greeter").hello("Ada".into()).await?);
    Ok(())
}
