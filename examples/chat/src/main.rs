//! One node of the chat. Its argument is the HTTP address, and the variables of `clusterluck start` configure the rest.

use tokio::net::TcpListener;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let address = std::env::args().nth(1).ok_or("give the HTTP address, such as 127.0.0.1:8001")?;
    let listener = TcpListener::bind(address).await?;
    if !listener.local_addr()?.ip().is_loopback() {
        return Err("the example has no authentication, so it serves only a loopback address".into());
    }
    let node = chat::app().open("data").await?;
    println!("{} at {} serves http://{}", node.id(), node.address(), listener.local_addr()?);
    tokio::select! {
        served = axum::serve(listener, chat::routes(node.clone())) => Ok(served?),
        stopped = node.run_until_signal() => Ok(stopped?),
    }
}
