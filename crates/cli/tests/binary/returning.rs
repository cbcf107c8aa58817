//! Nodes that go and come back, in every way an operator knows: whatever they are started with, they are one ring again,
//! and callers do not notice.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use clusterluck::Client;
use clusterluck::netkernel::Cookie;
use rustix::process::Signal;
use tokio::process::Command;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::lab::{Lab, address};
use crate::rolling::call;
use crate::support::{Node, Place, in_time, pace, poll_pause};

/// What becomes of the nodes.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Story {
    /// Each is stopped and started again, one after the other.
    RollingRestart,
    /// One is killed and started again.
    Kill,
    /// One leaves for good as it stops, and is started again later.
    ScaleDownAndUp,
}

/// How the nodes are started, each time by the same command.
#[derive(Debug, Clone, Copy)]
struct Way {
    story: Story,
    has_data: bool,
    /// They look for each other by one name, and not by a list of addresses.
    by_name: bool,
}

impl Way {
    fn command(self, lab: &Lab, place: &Place, at: usize) -> Command {
        let hosts = place.path().join("hosts");
        // `ip netns exec` has made mounts of its own.
        let bind = r#"mount --bind "$0" /etc/hosts && exec "$@""#;
        let mut command = lab.on(place, at, &["sh", "-c", bind, &hosts.display().to_string()]);
        command.args(["--json", "start", &format!("n{at}"), "--stop-on-eof", "--cookie-file"]);
        command.arg(place.cookie()).arg("--listen").arg(format!("{}:7022", address(at)));
        if self.by_name {
            command.args(["--meet", "dns:nodes.test:7022", "--expect", &NODES.to_string()]);
        } else {
            for other in 0..NODES {
                command.arg("--meet").arg(format!("{}:7022", address(other)));
            }
        }
        if self.has_data {
            command.arg("--data-dir").arg(place.path().join(format!("data{at}")));
        }
        if self.story == Story::ScaleDownAndUp {
            command.arg("--leave-on-exit");
        }
        command
    }

    async fn start<'a>(self, lab: &Lab, place: &'a Place, at: usize) -> Node<'a> {
        place.started(&format!("n{at}"), self.command(lab, place, at)).await
    }

    /// Goes through the story while callers call. Says what failed.
    async fn run(self, number: usize) -> Result<(), String> {
        let Some(lab) = Lab::new(&format!("b{number}"), NODES + 1).await else { return Ok(()) };
        let place = Place::new();
        let hosts: String = (0..NODES).map(|at| format!("{} nodes.test\n", address(at))).collect();
        std::fs::write(place.path().join("hosts"), hosts).unwrap();
        let mut nodes = Vec::new();
        for at in 0..NODES {
            nodes.push(self.start(&lab, &place, at).await);
        }
        one_ring(&lab, &place, "they were started").await?;

        let (cookie, stop) = (Cookie::read_file(place.cookie()).unwrap(), Arc::new(AtomicBool::new(false)));
        let stopped = Arc::clone(&stop);
        let calls = lab.inside(NODES, move || callers(cookie, stopped));
        let story = async {
            let went = self.go(&lab, &place, &mut nodes).await;
            stop.store(true, Ordering::Relaxed);
            went
        };
        let (calls, story) = tokio::join!(calls, story);
        story.and(calls)
    }

    async fn go<'a>(self, lab: &Lab, place: &'a Place, nodes: &mut Vec<Node<'a>>) -> Result<(), String> {
        let going = if self.story == Story::RollingRestart { 0..NODES } else { 1..2 };
        for at in going {
            let node = nodes.remove(at);
            node.signal(if self.story == Story::Kill { Signal::KILL } else { Signal::TERM });
            let (in_order, log) = node.ended().await;
            if !in_order && self.story != Story::Kill {
                return Err(format!("n{at} did not stop gracefully: {log}"));
            }
            nodes.insert(at, self.start(lab, place, at).await);
            one_ring(lab, place, &format!("n{at} came back")).await?;
        }
        Ok(())
    }
}

/// Waits until each node sees all of them up, in one ring.
async fn one_ring(lab: &Lab, place: &Place, since: &str) -> Result<(), String> {
    let began = Instant::now();
    for at in 0..NODES {
        loop {
            let members = lab.members(place, at).await;
            let is_up =
                |member: &&serde_json::Value| member["status"] == "member" && member["liveness"] == "alive";
            if members.len() == NODES && members.iter().filter(is_up).count() == NODES {
                break;
            }
            if began.elapsed() > ONE_RING_WITHIN {
                return Err(format!("{ONE_RING_WITHIN:?} after {since}, n{at} sees {members:?}"));
            }
            tokio::time::sleep(poll_pause(began.elapsed())).await;
        }
    }
    Ok(())
}

/// Calls whoever has a key until told to stop. No call may fail.
async fn callers(cookie: Cookie, stop: Arc<AtomicBool>) -> Result<(), String> {
    let seeds = (0..NODES).map(|at| format!("{}:7022", address(at)));
    let client = seeds.fold(Client::builder().cookie(cookie), clusterluck::client::Builder::seed);
    let client = in_time(client.connect()).await.map_err(|error| format!("the client: {error}"))?;
    in_time(client.until(|ring| ring.len() == NODES)).await.ok_or("the client ended")?;
    let mut calls = 0;
    let mut pace = pace(10);
    while !stop.load(Ordering::Relaxed) {
        pace.tick().await;
        call(&client, &calls.to_string()).await.map_err(|error| format!("call {calls}: {error}"))?;
        calls += 1;
    }
    client.shutdown(Duration::from_secs(5)).await;
    Ok(())
}

#[tier::slow]
#[tokio::test]
async fn whoever_is_started_again_is_in_the_ring_again_and_no_call_is_lost() {
    let mut ways = Vec::new();
    for story in [Story::RollingRestart, Story::Kill, Story::ScaleDownAndUp] {
        for (has_data, by_name) in [(false, false), (false, true), (true, false), (true, true)] {
            ways.push(Way { story, has_data, by_name });
        }
    }
    let mut failures = Vec::new();
    for (row, few) in ways.chunks(AT_ONCE).enumerate() {
        let mut running = JoinSet::new();
        for (column, way) in few.iter().copied().enumerate() {
            running.spawn(async move { (way, way.run(row * AT_ONCE + column).await) });
        }
        while let Some(ended) = running.join_next().await {
            let (way, outcome) = ended.unwrap();
            failures.extend(outcome.err().map(|failure| format!("{way:?}: {failure}")));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

const NODES: usize = 3;
const AT_ONCE: usize = 4;
/// The promise to operators; three nodes on an idle machine take a second.
const ONE_RING_WITHIN: Duration = Duration::from_secs(10);
