//! A node of the video rental, and its two tasks for an operator.

use anyhow::{Result, bail};
use clusterluck::client;
use clusterluck_postgres::Database;
use rentals::{customer, mirror, sample, web};
use tokio::net::TcpListener;

#[tokio::main]
async fn main() -> Result<()> {
    tracing_subscriber::fmt().with_writer(std::io::stderr).init();
    let arguments = Vec::from_iter(std::env::args().skip(1));
    let connect = async || anyhow::Ok(client::Builder::from_env()?.connect().await?);
    match Vec::from_iter(arguments.iter().map(String::as_str))[..] {
        ["node", address, database] => {
            let listener = TcpListener::bind(address).await?;
            let node = mirror::mirrored(rentals::app()?, &Database::new(database)?)?.open("data").await?;
            node.serve(listener, web::routes(&node)?).await?;
        }
        ["sample"] => sample::load(connect().await?.durable_store()).await?,
        ["erase", id] => customer::erase(connect().await?.durable_store(), id).await?,
        _ => bail!("expected `node <HTTP address> <PostgreSQL's URL>`, `sample` or `erase <customer>`"),
    }
    Ok(())
}
