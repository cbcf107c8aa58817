//! A video service. Nodes keep the quotas (`tenant`) and run the workflow (`upload`). Workers do the heavy steps (`encoder`).

mod encoder;
mod http;
mod tenant;
mod upload;

use std::io::IsTerminal;

use clusterluck::app::prelude::*;
use clusterluck::client;
use clusterluck::worker::Worker;
use tokio::net::TcpListener;

use crate::tenant::TENANTS;
use crate::upload::{APPROVAL, ENCODE, TRANSCRIBE, UPLOADS};

type Error = Box<dyn std::error::Error>;

#[tokio::main]
async fn main() -> Result<(), Error> {
    tracing_subscriber::fmt().with_writer(std::io::stderr).with_ansi(std::io::stderr().is_terminal()).init();
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match arguments.as_slice() {
        [mode, address] if mode == "node" => run_node(address).await,
        [mode] if mode == "worker" => run_worker().await,
        _ => Err("expected `node <HTTP address>` or `worker`".into()),
    }
}

async fn run_node(address: &str) -> Result<(), Error> {
    let app = App::new()
        .server(TENANTS)
        .workflow(UPLOADS, upload::upload)
        .signal(UPLOADS, APPROVAL)
        .task(ENCODE, Limits::new().per_tenant(8))
        .task(TRANSCRIBE, Limits::new().per_tenant(8));

    let listener = TcpListener::bind(address).await?;
    let node = app.open("data").await?;
    tokio::select! {
        served = axum::serve(listener, http::routes(node.clone())) => Ok(served?),
        stopped = node.run_until_signal() => Ok(stopped?),
    }
}

async fn run_worker() -> Result<(), Error> {
    let worker = Worker::new().slots(2).blocking(ENCODE, encoder::encode);
    let worker = client::Builder::from_env()?.connect_worker(worker).await?;
    Ok(worker.run_until_signal().await?)
}
