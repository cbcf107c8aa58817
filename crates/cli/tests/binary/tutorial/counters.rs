use clusterluck::app::prelude::*;

const COUNTERS: Server<Counter> = Server::named("counters");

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

/// What every node runs.
fn app() -> App {
    App::new().server(COUNTERS)
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    tracing_subscriber::fmt().with_writer(std::io::stderr).init();
    let node = app().open("data").await?;
    println!("{} listens at {}", node.id(), node.address());
    Ok(node.run_until_signal().await?)
}
