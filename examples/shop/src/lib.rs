//! A shop behind axum. Its logic is in `ledger` (the data), `order` (the workflow) and `shop` (their declaration).
#![expect(missing_docs, missing_debug_implementations, reason = "it is public only for its tests")]

pub mod http;
pub mod ledger;
pub mod order;
pub mod outside;
pub mod provider;
pub mod shop;

use clusterluck::workflow::{Failure, Workflow};
use tokio::net::TcpListener;

use crate::ledger::Cart;
use crate::outside::Outside;
use crate::provider::Provider;

pub type Error = Box<dyn std::error::Error + Send + Sync>;

/// The program. Its workflow is a parameter, so that tests can deploy another.
#[tokio::main]
pub async fn run<F>(arguments: &[String], order: fn(Workflow, Cart) -> F) -> Result<(), Error>
where
    F: Future<Output = Result<(), Failure>> + Send + 'static,
{
    tracing_subscriber::fmt().with_writer(std::io::stderr).init();
    match arguments {
        [mode, address] if mode == "provider" => {
            Ok(axum::serve(TcpListener::bind(address).await?, Provider::default().routes()).await?)
        }
        [mode, address, provider] if mode == "node" => {
            // ANCHOR: serve
            let listener = TcpListener::bind(address).await?;
            if !listener.local_addr()?.ip().is_loopback() {
                return Err("the example has no authentication, so it serves only a loopback address".into());
            }
            let outside = Outside::http(format!("http://{provider}"));
            let node = shop::app(outside, order).open("data").await?;
            tokio::select! {
                served = axum::serve(listener, http::routes(node.clone())) => Ok(served?),
                stopped = node.run_until_signal() => Ok(stopped?),
            }
            // ANCHOR_END: serve
        }
        _ => Err("expected `provider <address>` or `node <HTTP address> <the provider's address>`".into()),
    }
}
