//! A node of the shop that also keeps PostgreSQL in step.

use anyhow::{Result, bail};
use clusterluck_postgres::Database;
use shop::outside::Outside;
use tokio::net::TcpListener;

#[tokio::main]
async fn main() -> Result<()> {
    tracing_subscriber::fmt().with_writer(std::io::stderr).init();
    let arguments = Vec::from_iter(std::env::args().skip(1));
    let [address, provider, database] = &arguments[..] else {
        bail!("expected `<HTTP address> <the provider's address> <PostgreSQL's URL>`");
    };
    let listener = TcpListener::bind(address).await?;
    let shop = shop::shop::app(Outside::http(format!("http://{provider}")), shop::order::order);
    let node = warehouse::mirrored(shop, &Database::new(database)?)?.open("data").await?;
    tokio::select! {
        served = axum::serve(listener, shop::http::routes(node.clone())) => Ok(served?),
        stopped = node.run_until_signal() => Ok(stopped?),
    }
}
