//! A node of the service. Variables such as `CLUSTERLUCK_MEET` make it a member of a cluster.

mod order;
mod product;
#[cfg(test)]
mod tests;
mod token;

use anyhow::Context;
use clusterluck::app::prelude::*;
use clusterluck::http::Scheme;
use clusterluck::http::axum::Router;
use tokio::net::TcpListener;

use crate::order::{ORDERS, PAID};
use crate::product::PRODUCTS;
use crate::token::Token;

/// A node allocates for each message. This takes less time than the system's allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// What every node runs.
fn app() -> App {
    App::new()
        .server(PRODUCTS)
        .workflow(ORDERS, order::fulfil)
        .signal(ORDERS, PAID)
}

/// Only what is listed here can be reached over HTTP.
fn routes(node: &Node, token: Token) -> anyhow::Result<Router> {
    let api = node
        .http()
        .methods(PRODUCTS, ["create", "restock", "stock"])
        .workflow(ORDERS)
        .signal(ORDERS, PAID)
        .security(Scheme::Bearer)
        .access(move |request, _target| token.check(&request.headers));
    Ok(Router::new().nest("/api", api.router()?))
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    tracing_subscriber::fmt()
        .with_writer(std::io::stderr)
        .init();
    let address = std::env::var("HTTP_LISTEN").unwrap_or("127.0.0.1:8000".into());
    let listener = TcpListener::bind(&address)
        .await
        .with_context(|| format!("cannot listen at {address}: set HTTP_LISTEN"))?;
    let secret = std::env::var_os("API_TOKEN").map(|secret| secret.to_string_lossy().into());
    let token = Token::new(secret, listener.local_addr()?)?;
    let node = app().open("data").await?;
    println!("serving http://{}/api", listener.local_addr()?);
    Ok(node.serve(listener, routes(&node, token)?).await?)
}
