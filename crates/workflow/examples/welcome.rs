//! A workflow on one node, which restarts while the run waits. The mail is sent once.

use std::error::Error;
use std::path::Path;
use std::time::Duration;

use durable::netkernel::{Config, Cookie, Kernel, Net, Noise};
use durable::{Member, Settings};
use workflow::names::{Flow, Signal};
use workflow::{Failure, Kind, Status, Workflow};

const WELCOME: Flow<String, String> = Flow::named("welcome");
const CONFIRMED: Signal<u32> = Signal::named("confirmed");

async fn welcome(wf: Workflow, address: String) -> Result<String, Failure> {
    let mail = async |_| {
        println!("mailing {address}");
        Ok(())
    };
    wf.step("mail", mail).await?;
    let code = wf.receive(CONFIRMED).await?;
    Ok(format!("{address} has confirmed with {code}"))
}

async fn start(folder: &Path) -> Result<Member, Box<dyn Error>> {
    let config =
        Config::builder("ash".parse()?, Noise::new(&Cookie::generate()?)).listen("127.0.0.1:0".parse()?);
    let kernel = Kernel::bind(config.build()?).await?;
    let me = kernel.local();
    let member = Member::new(kernel, &[(me.id, me.address)], folder)?;
    WELCOME.declare(&member, Kind::new(welcome).accepting(CONFIRMED))?;
    member.open(Settings::default().shards(1)).await?.ready(Duration::from_secs(30)).await?;
    Ok(member)
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let folder = tempfile::tempdir()?;

    let member = start(folder.path()).await?;
    let run = member.caller().get(WELCOME).key("ada");
    run.start(&"ada@example.com".to_owned()).await?;
    while run.describe().await?.status != Status::Waiting {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    member.shutdown(Duration::ZERO).await;

    let member = start(folder.path()).await?;
    let run = member.caller().get(WELCOME).key("ada");
    run.send(CONFIRMED, &4711).await?;
    println!("after a restart: {}", run.result().await?);
    member.shutdown(Duration::ZERO).await;
    Ok(())
}
