//! A node of the service, or the mock of its provider.

use agents::mock::Mock;
use agents::provider::Provider;
use agents::{app, http};
use tokio::net::TcpListener;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    tracing_subscriber::fmt().with_writer(std::io::stderr).init();
    match &Vec::from_iter(std::env::args().skip(1))[..] {
        [mode, address] if mode == "mock" => {
            Ok(axum::serve(TcpListener::bind(address).await?, Mock::default().routes()).await?)
        }
        [mode, address, provider] if mode == "node" => {
            let listener = TcpListener::bind(address).await?;
            if !listener.local_addr()?.ip().is_loopback() {
                return Err("the example has no authentication, so it serves only a loopback address".into());
            }
            let node = app::app(Provider::http(provider)).open("data").await?;
            tokio::select! {
                served = axum::serve(listener, http::routes(node.clone())) => Ok(served?),
                stopped = node.run_until_signal() => Ok(stopped?),
            }
        }
        _ => Err("expected `mock <address>` or `node <HTTP address> <the provider's address>`".into()),
    }
}
