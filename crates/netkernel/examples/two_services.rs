//! Two services on one encrypted session, routed by name.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use netkernel::dispatch::Routes;
use netkernel::{Config, Cookie, Dispatch, Kernel, Net, Noise, Peer, Refusal, Responder, ServerName};

/// Answers each call with a function of its body.
struct Service(fn(&[u8]) -> Vec<u8>);

impl Dispatch for Service {
    fn cast(&self, _from: &Arc<Peer>, _to: &ServerName, _body: Bytes) -> Result<(), Refusal> {
        Err(Refusal::NotAllowed)
    }

    fn call(&self, _from: &Arc<Peer>, _to: &ServerName, body: Bytes, responder: Responder) {
        responder.reply(self.0(&body).into());
    }
}

async fn start(id: &str, cookie: &Cookie, routes: Routes) -> Result<Kernel, Box<dyn Error>> {
    let config = Config::builder(id.parse()?, Noise::new(cookie)).listen("127.0.0.1:0".parse()?);
    let kernel = Kernel::bind(config.build()?).await?;
    kernel.serve(Arc::new(routes));
    Ok(kernel)
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let cookie = Cookie::generate()?;
    let routes = Routes::new()
        .route(ServerName::new("upper")?, Arc::new(Service(<[u8]>::to_ascii_uppercase)))
        .route(ServerName::new("lower")?, Arc::new(Service(<[u8]>::to_ascii_lowercase)));
    let ash = start("ash", &cookie, Routes::new()).await?;
    let birch = start("birch", &cookie, routes).await?;

    let peer = birch.local();
    ash.connect(&peer.id, &peer.address);
    for name in ["upper", "lower", "title"] {
        match ash.call(&peer.id, &ServerName::new(name)?, "Hello".into(), Duration::from_secs(5)).await {
            Ok(reply) => println!("{name}: {}", String::from_utf8_lossy(&reply)),
            Err(error) => println!("{name}: {error} (executed: {:?})", error.executed()),
        }
    }
    Ok(())
}
