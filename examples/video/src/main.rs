//! A video service. Nodes keep the quotas (`tenant`) and run the workflow (`upload`). Workers do the heavy steps (`encoder`).

mod encoder;
mod http;
mod project;
mod tenant;
#[cfg(test)]
mod tests;
mod upload;

use std::io::IsTerminal;

use clusterluck::app::prelude::*;
use clusterluck::client;
use clusterluck::worker::Worker;
use tokio::net::TcpListener;

use crate::project::PROJECTS;
use crate::tenant::TENANTS;
use crate::upload::{APPROVAL, BY_START, ENCODE, OVERVIEW, TRANSCRIBE, UPLOADS};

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

fn app() -> App {
    App::new()
        .server(TENANTS)
        .server(PROJECTS)
        .workflow_with(UPLOADS, workflow::Kind::new(upload::upload).initial_view(OVERVIEW, upload::received))
        .signal(UPLOADS, APPROVAL)
        .view_index(BY_START)
        .task(ENCODE, Limits::new().per_tenant(8))
        .task(TRANSCRIBE, Limits::new().per_tenant(8))
}

async fn run_node(address: &str) -> Result<(), Error> {
    let tokens = std::fs::read("tokens.json").map_err(|error| format!("cannot read tokens.json: {error}"))?;
    let tokens = serde_json::from_slice(&tokens)?;
    let node = app().open("data").await?;
    Ok(node.serve(TcpListener::bind(address).await?, http::routes(&node, tokens)?).await?)
}

async fn run_worker() -> Result<(), Error> {
    let worker = Worker::new().slots(2).blocking(ENCODE, encoder::encode);
    let worker = client::Builder::from_env()?.connect_worker(worker).await?;
    Ok(worker.run_until_signal().await?)
}
