//! A workflow with its data in a folder: `cargo run -p clusterluck --features service,workflow --example laptop`

use std::time::Duration;

use clusterluck::app::prelude::*;

const WELCOME: Flow<String, String> = Flow::named("welcome");

async fn welcome(wf: Workflow, name: String) -> Result<String, Failure> {
    wf.step("greeting", async |_| mail(&name, "hello")).await?;
    wf.sleep("pause", Duration::from_secs(3)).await?; // kill the program now, and run it again
    wf.step("tips", async |_| mail(&name, "some tips")).await?;
    Ok(format!("{name} has two mails"))
}

fn mail(to: &str, text: &str) -> Result<(), Failure> {
    println!("to {to}: {text}");
    Ok(())
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let node = App::new().workflow(WELCOME, welcome).open("data").await?;
    println!("{}", node.get(WELCOME).key("ada").execute(&"Ada".into()).await?);
    Ok(())
}
