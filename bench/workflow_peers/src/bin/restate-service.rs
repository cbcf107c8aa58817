//! A workflow of three empty steps and a counter, which Restate's servers invoke on the port in `PORT`.

use std::net::Ipv4Addr;

use clusterluck_bench_workflow_peers::Failure;
use restate_sdk::prelude::*;
use tokio::net::TcpSocket;

struct Steps;

#[restate_sdk::workflow]
impl Steps {
    #[handler]
    async fn run(&self, context: WorkflowContext<'_>) -> Result<(), HandlerError> {
        for name in ["first", "second", "third"] {
            context.run(|| async { Ok(()) }).name(name).await?;
        }
        Ok(())
    }
}

struct Counter;

#[restate_sdk::object]
impl Counter {
    #[handler]
    async fn add(&self, context: ObjectContext<'_>) -> Result<u64, HandlerError> {
        let total = context.get::<u64>("total").await?.unwrap_or(0) + 1;
        context.set("total", total);
        Ok(total)
    }
}

#[tokio::main]
async fn main() -> Result<(), Failure> {
    let socket = TcpSocket::new_v4()?;
    // The SDK leaves Nagle's algorithm on, which delays steps. Accepted connections inherit this option.
    socket.set_nodelay(true)?;
    socket.bind((Ipv4Addr::LOCALHOST, std::env::var("PORT")?.parse::<u16>()?).into())?;
    HttpServer::new(Endpoint::builder().bind(Steps).bind(Counter).build()).serve(socket.listen(1_024)?).await;
    Ok(())
}
