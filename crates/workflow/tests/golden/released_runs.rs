//! Wrote `held/5-released-runs.zlib`, as a program that depends on the crates of commit 6b04c2fe (release 0.1.6).
//!
//! It prints the file's contents, which `suite/frozen.rs` describes. They were then compressed with zlib.

#[path = "../suite/released_runs/program.rs"]
mod program;

use std::io::Write;
use std::sync::{Arc, Mutex};

use durable::{Member, Settings, Store};
use sim::{MeshNode, Nodes, SECOND, Simulation, World};

use self::program::*;

const EDITS: [&str; 6] = ["added", "removed", "renamed", "swapped", "moved", "scoped"];

fn main() {
    Simulation::new(write).self_check(0).watchdog(600 * SECOND).run(0..1);
}

async fn write(world: World) -> sim::Result {
    let requests = Arc::<Mutex<Requests>>::default();
    let code = |build_id, has_edits| Code { build_id, has_edits, misnamed: None, requests: requests.clone() };
    let (first, second) = (code("A", false), code("B", true));
    let deployed = Arc::new(Mutex::new((first.clone(), first.clone())));
    let next = Arc::clone(&deployed);
    let nodes = world.start(1, move |node| boot(node, next.lock().unwrap().clone())).await?;
    let deploy = async |edited: &Code, rolled_back: &Code| {
        *deployed.lock().unwrap() = (edited.clone(), rolled_back.clone());
        world.kill("n1");
        world.restart("n1");
        world.run_for(2 * SECOND).await;
    };

    let mut keys = Vec::from(["loop", "map", "refused", "numbers"].map(str::to_owned));
    for story in ["passed", "slept"] {
        keys.extend(EDITS.map(|edit| format!("{edit} {story}")));
    }
    for_each(&nodes, &keys, |_| true, start).await?;
    deploy(&second, &second).await;
    for_each(&nodes, &keys, |key| key.ends_with("passed"), pay).await?;

    for story in ["passed a rollback", "slept through a rollback"] {
        keys.extend(["added", "renamed"].map(|edit| format!("{edit} {story}")));
    }
    for_each(&nodes, &keys, |key| key.ends_with("rollback"), start).await?;
    deploy(&second, &first).await;
    for_each(&nodes, &keys, |key| key.ends_with("passed a rollback"), pay).await?;

    let (time, backup) = nodes.on("n1", |node| back_up(node.0.clone())).await??;
    let before = requests.lock().unwrap().clone();
    for_each(&nodes, &keys, |_| true, |store, key| async move { finish(&run(&store, &key)).await }).await?;
    world.run_for(60 * SECOND).await;
    for_each(
        &nodes,
        &keys,
        |_| true,
        |store, key| async move {
            let summary = run(&store, &key).describe().await?;
            assert!(summary.status.has_ended() && summary.is_strict(), "{key}: {summary:?}");
            Ok(())
        },
    )
    .await?;
    let after = requests.lock().unwrap().clone();
    println!("{}", serde_json::to_string(&(time, (before, after)))?);
    Ok(std::io::stdout().write_all(&backup)?)
}

async fn boot(node: MeshNode, (edited, rolled_back): (Code, Code)) -> sim::Result<(Member, Store)> {
    let kernel = node.bind().await?;
    let member = Member::new(kernel.clone(), &node.members(), "/data")?;
    node.register(kernel, || Box::pin(async {}));
    let store = member.open(Settings::default().shards(2)).await?;
    declare(&member, &edited, &rolled_back)?;
    Ok((member, store))
}

async fn start(store: Store, key: String) -> Result<(), workflow::Error> {
    run(&store, &key).start(&key.split(' ').next().unwrap().to_owned()).await.map(drop)
}

async fn pay(store: Store, key: String) -> Result<(), workflow::Error> {
    run(&store, &key).send(PAID, &()).idempotency_key("paid").await
}

/// Then it lets the runs come to rest.
async fn for_each<F: Future<Output = Result<(), workflow::Error>> + Send + 'static>(
    nodes: &Nodes<(Member, Store)>,
    keys: &[String],
    is_meant: fn(&str) -> bool,
    act: fn(Store, String) -> F,
) -> sim::Result {
    let keys = Vec::from_iter(keys.iter().filter(|key| is_meant(key)).cloned());
    let all = move |node: Arc<(Member, Store)>| async move {
        node.1.ready(30 * SECOND).await?;
        for key in keys {
            act(node.1.clone(), key).await?;
        }
        tokio::time::sleep(4 * SECOND).await;
        sim::Result::Ok(())
    };
    nodes.on("n1", all).await?
}

async fn back_up(member: Member) -> sim::Result<(std::time::SystemTime, Vec<u8>)> {
    let mut backup = member.caller().backup().await?;
    let mut file = Vec::new();
    while let Some(chunk) = backup.chunk().await? {
        file.extend(chunk);
    }
    Ok((clusterluck::host::time_of_day(), file))
}
