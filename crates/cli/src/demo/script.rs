//! The demo's steps, in order. Each step is a claim that is verified.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clusterluck::control::{Insert, Meet, NodeInfo, Owner, Remove};
use tokio::time::Instant;

use super::caller::{Caller, REPLICAS};
use super::load::{Load, Tally};
use super::nodes::{IDS, Nodes, until};
use super::process::Process;
use super::report::Measurements;
use super::stage::Stage;
use super::{bank, order};
use crate::args::Options;
use crate::commands::doctor::lines;
use crate::doctor::Rounds;
use crate::output::Format;
use crate::proxy::Directive;
use crate::render::ring;
use crate::render::table::{Cell, Table};
use crate::render::text::{STRONG, count};
use crate::survey::Survey;

/// Runs all steps. An error means that a claim failed.
pub(super) async fn play(nodes: &mut Nodes, stage: &mut Stage, keep: bool) -> Result<Measurements> {
    stage.text(&format!(
        "{STRONG}Clusterluck{STRONG:#}: five nodes on this machine, each in its own process\n"
    ));
    start(nodes, stage).await?;
    let agree = meet(nodes, stage).await?;
    let caller = connect_client(nodes, stage).await?;
    place_keys(nodes, &caller, stage).await?;
    let calm = call_owners(&caller, stage).await?;

    let began = Instant::now();
    let load = Load::start(&caller, CALLERS, KEYS);
    let victim = caller.holders(SHOWN[0]).first().context("the ring is empty")?.to_string();
    let Crash { takeover, noticed, mut seen } = crash(nodes, &load, &victim, stage).await?;
    let back = restart_node(nodes, &load, &victim, stage).await?;
    stage.begin(&format!("{CALLERS} callers continue with {victim} back"));
    tokio::time::sleep(WATCHED).await;
    let parted = part(nodes, stage).await?;
    let merged = heal(nodes, stage).await?;
    seen.join(load.stop().await);
    ensure!(
        seen.lost.is_empty(),
        "{} calls were lost; the first error was: {}",
        seen.lost.len(),
        seen.lost[0]
    );
    let others = seen.by_replica.keys().filter(|owner| owner.as_str() != victim).count();
    ensure!(others == 0, "replicas answered for owners that were up: {:?}", seen.by_replica);
    let calls = count(seen.times.len() as u64);
    stage.done(&format!("{calls} calls were made throughout, and none was lost"), began.elapsed());

    caller.client.shutdown(CLIENT_STOPS_WITHIN).await;

    let client = bank::open(nodes, stage).await?;
    let banked = bank::play(nodes, &client, stage).await?;
    let ordered = order::play(nodes, &client, stage).await?;
    client.shutdown(CLIENT_STOPS_WITHIN).await;
    if keep {
        stage.begin("restarting all nodes, detached from this process");
        let began = Instant::now();
        nodes.restart_detached().await?;
        stage.done("all nodes have restarted and agree; they outlive this process", began.elapsed());
    }
    Ok(Measurements {
        agree,
        calm,
        load: seen,
        takeover,
        noticed,
        back,
        parted,
        merged,
        banked,
        ordered,
        whole: Duration::ZERO,
    })
}

async fn start(nodes: &mut Nodes, stage: &mut Stage) -> Result<()> {
    stage.begin("starting five nodes");
    let began = Instant::now();
    nodes.start().await?;
    stage.done("five nodes run, each with its own port and data directory", began.elapsed());
    Ok(())
}

/// Each node meets only the previous one.
async fn meet(nodes: &Nodes, stage: &mut Stage) -> Result<Duration> {
    stage.begin("connecting each node to the previous one");
    let began = Instant::now();
    for pair in nodes.running.windows(2) {
        let [known, newcomer] = pair else { continue };
        newcomer.ask(&meeting(known)).await?;
    }
    let agreed = nodes.agreed(IDS.len()).await?;
    let took = began.elapsed();
    stage.done("each node has met the previous one, and all agree on one ring", took);
    stage.text(&format!("\n{}\n", ring::drawn(&agreed, None, ring::terminal_columns().min(80))));
    Ok(took)
}

/// A client sees the ring without joining it, so the five nodes' ring is unchanged.
async fn connect_client(nodes: &Nodes, stage: &mut Stage) -> Result<Caller> {
    stage.begin("this process connects as a client");
    let began = Instant::now();
    let client = nodes.client().await?;
    ensure!(client.ring().len() == IDS.len(), "the client sees {} nodes on the ring", client.ring().len());
    let caller = Caller { client };
    until("the client is connected to all nodes", async || {
        Ok(nodes.running.iter().all(|node| caller.reaches(&node.id)).then_some(()))
    })
    .await?;
    stage.done("this process is a client: it knows the ring, but is not a member", began.elapsed());
    Ok(caller)
}

async fn place_keys(nodes: &Nodes, caller: &Caller, stage: &mut Stage) -> Result<()> {
    stage.begin("comparing the placement of keys on all nodes");
    let began = Instant::now();
    for at in 0..KEYS_COMPARED {
        let key = format!("user:{at}");
        let holders = caller.holders(&key);
        for node in &nodes.running {
            let command = Owner { key: key.clone().into_bytes(), replicas: u32::try_from(REPLICAS)? };
            let said: Vec<String> = node.ask(&command).await?.into_iter().map(|holder| holder.id).collect();
            ensure!(
                holders.iter().map(ToString::to_string).eq(said.iter().cloned()),
                "`{}` places {key} on {said:?}, the client on {holders:?}",
                node.id
            );
        }
    }
    stage.done(
        &format!("all nodes place {KEYS_COMPARED} keys identically, without coordination"),
        began.elapsed(),
    );
    let mut table = Table::new(["  key", "owner", "then"]);
    for key in SHOWN {
        let holders: Vec<String> = caller.holders(key).iter().map(ToString::to_string).collect();
        let (owner, then) = holders.split_first().context("the ring is empty")?;
        let place = IDS.iter().position(|id| id == owner).unwrap_or_default();
        table.row([
            format!("  {key}").into(),
            Cell::styled(owner, ring::colour(place)),
            then.join(", ").into(),
        ]);
    }
    stage.text(&format!("\n{table}\n"));
    Ok(())
}

async fn call_owners(caller: &Caller, stage: &mut Stage) -> Result<Tally> {
    stage.begin("calling the echo server of each key's owner");
    let began = Instant::now();
    let mut tally = Tally::default();
    for at in 0..CALM_CALLS {
        tally.add(caller.call(&format!("user:{}", at % KEYS)).await);
    }
    ensure!(tally.lost.is_empty(), "a call was lost with all nodes up: {}", tally.lost[0]);
    ensure!(tally.by_replica.is_empty(), "with all nodes up, replicas answered for {:?}", tally.by_replica);
    let calls = count(tally.times.len() as u64);
    stage.done(&format!("{calls} calls, each answered by its key's owner"), began.elapsed());
    Ok(tally)
}

struct Crash {
    takeover: Duration,
    noticed: Duration,
    /// The callers' results since before the kill.
    seen: Tally,
}

/// Kills the node under load.
async fn crash(nodes: &mut Nodes, load: &Load, victim: &str, stage: &mut Stage) -> Result<Crash> {
    stage.begin(&format!("killing {victim} while {CALLERS} callers continue"));
    tokio::time::sleep(WATCHED / 2).await;
    let before = load.take();
    ensure!(before.by_replica.is_empty(), "with all nodes up, replicas answered for {:?}", before.by_replica);
    let process = nodes.take(victim)?;
    let killed = Instant::now();
    process.kill().await?;
    let first =
        until("a replica answers for the dead node", async || Ok(load.look(|tally| tally.first_by_replica)));
    let takeover = first.await?.saturating_duration_since(killed);
    stage.done(&format!("{victim} was killed; the next replicas serve its keys"), takeover);
    stage.begin("waiting for the other nodes to detect the failure");
    nodes.missed(victim).await?;
    let noticed = killed.elapsed();
    stage.done("the other four nodes have detected the failure", noticed);
    stage.begin(&format!("{CALLERS} callers continue without {victim}"));
    tokio::time::sleep(WATCHED).await;
    let mut seen = before;
    seen.join(load.take());
    Ok(Crash { takeover, noticed, seen })
}

/// Restarts the node: a new process on a new port, with the same data directory.
async fn restart_node(nodes: &mut Nodes, load: &Load, victim: &str, stage: &mut Stage) -> Result<Duration> {
    stage.begin(&format!("restarting {victim}"));
    let began = Instant::now();
    nodes.start_one(victim).await?;
    let node = nodes.node(victim)?;
    let (id, address) = (node.id.clone(), node.address.clone());
    let first = until("it serves its keys again", async || {
        Ok(load.look(|tally| tally.first_answer.get(&id).copied()))
    });
    let back = first.await?.saturating_duration_since(began);
    stage.done(&format!("{victim} restarted, rejoined and serves its keys"), back);

    stage.begin("waiting for the nodes to converge");
    nodes.agreed(IDS.len()).await?;
    nodes.found(victim, &address).await?;
    stage.done("all nodes agree again, and know its new port", began.elapsed());
    Ok(back)
}

/// Partitions the network. Each side keeps running, and changes the ring independently.
async fn part(nodes: &Nodes, stage: &mut Stage) -> Result<Duration> {
    let (first, second) = (SIDES[0].join(", "), SIDES[1].join(", "));
    stage.begin(&format!("partitioning the network: {first} | {second}"));
    let cut = Instant::now();
    let [one, other] = SIDES.map(|side| side.iter().map(ToString::to_string).collect());
    nodes.network.apply_command(&Directive::Cut(one, other));
    nodes.parted(SIDES[0]).await?;
    let parted = cut.elapsed();
    stage.done(&format!("the network is partitioned: {first} | {second}"), parted);
    stage.begin("each side inserts a different member");
    let began = Instant::now();
    for (side, newcomer) in SIDES.iter().zip(INSERTED) {
        nodes.node(side[0])?.ask(&insertion(newcomer)).await?;
        nodes.have(|id| side.contains(&id), newcomer, true).await?;
    }
    let took = began.elapsed();
    tokio::time::sleep(WATCHED).await;
    for (side, newcomer) in SIDES.iter().zip(INSERTED) {
        nodes.have(|id| !side.contains(&id), newcomer, false).await?;
    }
    let [one, other] = INSERTED;
    stage.done(&format!("one side inserted {one}, the other {other}; neither knows both"), took);
    diagnose(nodes, stage).await?;
    Ok(parted)
}

/// Shows `doctor`'s diagnosis of the partition.
async fn diagnose(nodes: &Nodes, stage: &mut Stage) -> Result<()> {
    stage.begin("running `clusterluck doctor`");
    let began = Instant::now();
    let options = Options::local(&nodes.node(IDS[0])?.listens_at, nodes.common.cookie_file.clone());
    // A survey leaves out the members that are too busy to answer it.
    let parted = until("`doctor` detects the partition", async || {
        let rounds = Rounds::begin(Survey::take(&options, Format::Text).await?);
        Ok(rounds.suspected().into_iter().find(|finding| finding.code == "no-way"))
    });
    let parted = parted.await?;
    stage.done("`clusterluck doctor` diagnoses the partition, and suggests a fix", began.elapsed());
    stage.text(&format!("\n{}\n", lines(&parted)));
    Ok(())
}

/// Heals the partition. The changes of both sides are kept.
async fn heal(nodes: &Nodes, stage: &mut Stage) -> Result<Duration> {
    stage.begin("healing the network");
    let healed = Instant::now();
    nodes.network.apply_command(&Directive::Heal);
    for newcomer in INSERTED {
        nodes.have(|_| true, newcomer, true).await?;
    }
    let merged = healed.elapsed();
    let [one, other] = INSERTED;
    stage.done(&format!("the partition has healed: all five nodes have both {one} and {other}"), merged);
    stage.begin("removing both members");
    let ids = INSERTED.map(str::to_owned).to_vec();
    nodes.node(IDS[0])?.ask(&Remove { ids, force: false, wait_ms: None }).await?;
    for newcomer in INSERTED {
        nodes.have(|_| true, newcomer, false).await?;
    }
    nodes.agreed(IDS.len()).await?;
    stage.done("both are removed, and all nodes agree again", healed.elapsed().saturating_sub(merged));
    Ok(merged)
}

/// No node listens there, so the member stays joining.
fn insertion(id: &str) -> Insert {
    let node = NodeInfo { id: id.to_owned(), host: "127.0.0.1".to_owned(), port: DISCARD };
    Insert { nodes: vec![node], weight: None, force: false, wait_ms: None }
}

fn meeting(known: &Process) -> Meet {
    Meet {
        id: known.id.to_string(),
        host: known.address.host().to_owned(),
        port: known.address.port(),
        wait_ms: None,
    }
}

/// The two sides of the partition.
const SIDES: [&[&str]; 2] = [&["ash", "birch"], &["cedar", "dogwood", "elm"]];
/// The members they insert, one each.
const INSERTED: [&str; 2] = ["fir", "gorse"];
/// A privileged port, at which no node listens.
const DISCARD: u16 = 9;
/// The keys whose placement is shown.
const SHOWN: [&str; 5] = ["user:1", "user:2", "user:3", "user:4", "user:5"];
/// Keys that are called.
const KEYS: usize = 500;
/// The keys whose placement is compared on all nodes.
const KEYS_COMPARED: usize = 100;
/// The number of sequential calls.
const CALM_CALLS: usize = 2_000;
/// The number of concurrent callers during the kill.
const CALLERS: usize = 8;
/// How long callers continue after each event.
const WATCHED: Duration = Duration::from_millis(1_500);
const CLIENT_STOPS_WITHIN: Duration = Duration::from_secs(2);
