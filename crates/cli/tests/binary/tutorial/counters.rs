use clusterluck::prelude::*;

type Error = Box<dyn std::error::Error + Send + Sync>;

#[derive(Default, Serialize, Deserialize, Wire)]
struct Counter {
    total: u64,
}

#[clusterluck::server]
impl Counter {
    async fn add(&mut self, n: u64) -> u64 {
        self.total += n;
        self.total
    }

    async fn total(&self) -> u64 {
        self.total
    }
}

/// Starts one node. Every node runs the same code.
async fn service(builder: Builder) -> Result<Cluster, Error> {
    let cluster = builder.start().await?;
    let store = cluster.durable().founder("n1").shards(4).open().await?;
    store.spawn("counters", |_key: &str| Counter::default())?;
    Ok(cluster)
}

#[tokio::main]
async fn main() -> Result<(), Error> {
    tracing_subscriber::fmt().with_writer(std::io::stderr).init();
    let cluster = service(Builder::from_env()?).await?;
    println!("{} listens at {}", cluster.id(), cluster.address());
    Ok(cluster.run_until_signal().await?)
}
