//! Voters that die, are cut off, lose their disks and are replaced, while locks are held.

use std::sync::Arc;

use bytes::Bytes;

use crate::common::{LEASE, Node, SECOND, VOTERS, leader, mesh, open_all, voters};
use lock::{LockError, ReplaceError, Voters};
use netkernel::{Dispatch, MemoryNetwork, NodeId, Peer, Refusal, Responder, ServerName};
use tokio::time::Instant;

fn id(name: &str) -> NodeId {
    NodeId::new(name).unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_dies_takes_no_lock_with_it() {
    let network = MemoryNetwork::new();
    let (nodes, locks) = voters(&network).await;
    let dead = leader(&nodes, &locks[0]).await;
    let (holder, other) = ((dead + 1) % 3, (dead + 2) % 3);
    let lock = locks[holder].write("billing").await.unwrap();
    let mut nodes: Vec<Option<Node>> = nodes.into_iter().map(Some).collect();
    // Nobody hears a farewell, and no connection closes.
    [holder, other].iter().for_each(|alive| network.mute(VOTERS[dead], VOTERS[*alive]));
    nodes[dead].take().unwrap().stop().await;
    let began = Instant::now();
    let next = locks[other].write("reports").await.unwrap();
    assert!(began.elapsed() < 4 * SECOND, "{:?}", began.elapsed());
    assert!(next.token() > lock.token());
    assert!(matches!(locks[other].write("billing").at_once().await, Err(LockError::Held { .. })));
    // Longer than its lease: it was renewed by the new leader.
    tokio::time::sleep(2 * LEASE).await;
    assert!(lock.is_held());
    lock.release().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn without_a_majority_all_voters_that_are_away_are_named() {
    let (nodes, [locks, ..]) = voters(&MemoryNetwork::new()).await;
    let [_ash, birch, cedar] = nodes;
    birch.stop().await;
    cedar.stop().await;
    let status = locks.status(None).await.unwrap_err().to_string();
    assert!(
        status.starts_with("no leader of the voters has answered within 4s: `ash` is not the leader, "),
        "{status}"
    );
    let lock = locks.write("billing").within(10 * SECOND).await.unwrap_err().to_string();
    for error in [status, lock] {
        assert!(error.contains("`birch`") && error.contains("`cedar`"), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_voter_that_still_names_a_dead_leader_does_not_hide_the_new_one() {
    const NODES: [&str; 6] = ["ash", "birch", "cedar", "dogwood", "elm", "guest"];
    let network = MemoryNetwork::new();
    let mut nodes = Vec::from(mesh(&network, NODES).await);
    let guest = open_all(&nodes, &NODES[..5]).await.remove(5);
    let dead = leader(&nodes, &guest).await;
    let stale = NODES[(dead + 1) % 5];
    NODES[..5].iter().filter(|other| **other != stale).for_each(|other| network.mute(stale, other));
    nodes.remove(dead).stop().await;
    drop(guest.write("billing").within(3 * SECOND).await.unwrap());
}

/// The side without a majority learns that it holds nothing before others get its locks.
#[tokio::test(start_paused = true)]
async fn a_holder_that_is_cut_off_loses_its_lock_before_the_next_one_has_it() {
    let network = MemoryNetwork::new();
    let (_nodes, [a, b, _]) = voters(&network).await;
    let lock = a.write("billing").await.unwrap();
    network.mute("ash", "birch");
    network.mute("ash", "cedar");
    let began = Instant::now();
    let lost = async {
        lock.lost().await;
        began.elapsed()
    };
    let next = async {
        let next = b.write("billing").within(60 * SECOND).await.unwrap();
        (began.elapsed(), next)
    };
    let (lost, (granted, next)) = tokio::join!(lost, next);
    assert!(lost < granted && granted < 20 * SECOND, "lost after {lost:?}, granted after {granted:?}");
    assert!(next.token() > lock.token());
    let none = a.write("other").within(SECOND).await.unwrap_err();
    assert!(matches!(none, LockError::Unavailable(_)), "{none}");
    network.heal("ash", "birch");
    network.heal("ash", "cedar");
    // The old lock is not given back in place of the new one.
    drop(lock);
    drop(a.write("other").within(60 * SECOND).await.unwrap());
    assert!(next.is_held());
}

#[tokio::test(start_paused = true)]
async fn a_voter_without_its_disk_comes_back_as_another_one() {
    let network = MemoryNetwork::new();
    let (nodes, locks) = voters(&network).await;
    let lock = locks[0].write("billing").await.unwrap();
    let [a, b, c] = nodes;
    // What it had was in memory.
    c.stop().await;
    let c = Node::start(&network, "cedar", None).await;
    c.connect(&a);
    c.connect(&b);
    let again = c.open(&VOTERS).await.unwrap();
    let all_are_up = async {
        while again.status(None).await.unwrap().voters.iter().any(|voter| voter.behind != Some(0)) {
            tokio::time::sleep(SECOND).await;
        }
    };
    tokio::time::timeout(60 * SECOND, all_are_up).await.expect("the new voter is sent all");
    assert!(lock.is_held());
    // The two that are left are a majority only if it votes.
    b.stop().await;
    let next = again.write("reports").within(30 * SECOND).await.unwrap();
    assert!(next.token() > lock.token());
}

#[tier::slow]
#[tokio::test(start_paused = true)]
async fn a_holder_finds_the_voters_although_all_were_replaced_and_stopped_between_two_renewals() {
    let network = MemoryNetwork::new();
    let nodes = mesh(&network, ["ash", "birch", "cedar", "dogwood", "elm", "fir", "gorse"]).await;
    let (a, b, c) = tokio::join!(nodes[0].open(&VOTERS), nodes[1].open(&VOTERS), nodes[2].open(&VOTERS));
    let mut locks = vec![a.unwrap(), b.unwrap(), c.unwrap()];
    for node in &nodes[3..6] {
        locks.push(node.open(&VOTERS).await.unwrap());
    }
    let holder =
        nodes[6].service.open(&Voters::new(VOTERS).unwrap(), 90 * SECOND, 30 * SECOND).await.unwrap();
    let lock = holder.write("billing").await.unwrap();
    for (old, new) in [("ash", "dogwood"), ("birch", "elm"), ("cedar", "fir")] {
        locks[4].replace(&id(old), &id(new)).await.unwrap();
    }
    let mut nodes = Vec::from(nodes);
    for old in nodes.drain(..3) {
        old.stop().await;
    }
    tokio::time::sleep(200 * SECOND).await;
    assert!(lock.is_held());
}

#[tokio::test(start_paused = true)]
async fn all_voters_are_replaced_one_after_the_other_while_a_lock_is_held() {
    let network = MemoryNetwork::new();
    let nodes = mesh(&network, ["ash", "birch", "cedar", "dogwood", "elm", "fir"]).await;
    let (a, b, c) = tokio::join!(nodes[0].open(&VOTERS), nodes[1].open(&VOTERS), nodes[2].open(&VOTERS));
    let mut locks = vec![a.unwrap(), b.unwrap(), c.unwrap()];
    for node in &nodes[3..] {
        locks.push(node.open(&VOTERS).await.unwrap());
    }
    let lock = locks[3].write("billing").await.unwrap();
    let stranger = locks[0].replace(&id("oak"), &id("elm")).await.unwrap_err();
    assert!(matches!(stranger, ReplaceError::NoVoter { .. }));
    assert_eq!(stranger.to_string(), "`oak` does not vote: the voters are ash, birch, cedar");
    let absent = locks[0].replace(&id("ash"), &id("oak")).await.unwrap_err();
    assert!(absent.to_string().contains("`oak` cannot vote"), "{absent}");
    for (old, new) in [("ash", "dogwood"), ("birch", "elm"), ("cedar", "fir")] {
        locks[4].replace(&id(old), &id(new)).await.unwrap();
        assert!(lock.is_held());
    }
    let status = locks[0].status(None).await.unwrap();
    let names: Vec<&str> = status.voters.iter().map(|voter| voter.node.as_str()).collect();
    assert_eq!(names, ["dogwood", "elm", "fir"]);
    // Sessions hear of the new voters with their next renewal.
    tokio::time::sleep(LEASE / 2).await;
    let [a, b, c, ..] = nodes;
    for node in [a, b, c] {
        node.stop().await;
    }
    let next = locks[5].write("reports").within(30 * SECOND).await.unwrap();
    assert!(next.token() > lock.token());
    assert!(matches!(locks[5].write("billing").at_once().await, Err(LockError::Held { .. })));
}

/// Says that it is ready to vote, and takes nothing of the log.
struct Stuck;

impl Dispatch for Stuck {
    fn cast(&self, _from: &Arc<Peer>, _server: &ServerName, _body: Bytes) -> Result<(), Refusal> {
        Err(Refusal::NoProc)
    }

    fn call(&self, _from: &Arc<Peer>, _server: &ServerName, _body: Bytes, responder: Responder) {
        // The standing of a voter with the number 5, in no group and started with no voters.
        responder.reply(Bytes::from_static(b"\x01\x05\x00\x00"));
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_voter_that_hangs_does_not_keep_others_from_voting() {
    let network = MemoryNetwork::new();
    let (nodes, [locks, ..]) = voters(&network).await;
    let (stuck, dogwood) =
        (Node::bind(&network, "stuck", None).await, Node::start(&network, "dogwood", None).await);
    stuck.kernel.serve(Arc::new(Stuck));
    nodes.iter().for_each(|node| node.connect(&stuck));
    nodes.iter().for_each(|node| node.connect(&dogwood));
    let _dogwood = dogwood.open(&VOTERS).await.unwrap();
    let refused = locks.replace(&id("cedar"), &id("stuck")).await.unwrap_err();
    let says = "the voters are unchanged: `stuck` cannot vote: it has not received the log within 20s";
    assert_eq!(refused.to_string(), says);
    locks.replace(&id("cedar"), &id("dogwood")).await.unwrap();
}

/// With their files, voters that were all stopped go on where they were. One that is there alone founds nothing new.
#[tokio::test(start_paused = true)]
async fn tokens_rise_over_a_restart_of_all() {
    let network = MemoryNetwork::new();
    let folder = tempfile::tempdir().unwrap();
    let mut last = 0;
    for _ in 0..2 {
        let mut nodes: Vec<Node> = Vec::new();
        for name in VOTERS {
            let node = Node::start(&network, name, Some(folder.path().join(name))).await;
            nodes.iter().for_each(|other| node.connect(other));
            nodes.push(node);
        }
        let (a, b, c) = tokio::join!(nodes[0].open(&VOTERS), nodes[1].open(&VOTERS), nodes[2].open(&VOTERS));
        let (a, _b, _c) = (a.unwrap(), b.unwrap(), c.unwrap());
        let token = a.write("billing").within(60 * SECOND).await.unwrap().token();
        assert!(token > last, "{token} after {last}");
        last = token;
        for node in nodes {
            node.stop().await;
        }
    }
}

/// Whoever puts a backup of a voter's file back makes it forget how it voted. The leader sees that, and it votes no more.
#[tokio::test(start_paused = true)]
async fn a_voter_with_an_earlier_file_is_found_and_begins_anew() {
    let network = MemoryNetwork::new();
    let folder = tempfile::tempdir().unwrap();
    let start = async |name: &str, others: &[&Node]| {
        let node = Node::start(&network, name, Some(folder.path().join(name))).await;
        others.iter().for_each(|other| node.connect(other));
        node
    };
    let (a, b) = (start("ash", &[]).await, start("birch", &[]).await);
    a.connect(&b);
    let c = start("cedar", &[&a, &b]).await;
    let (locks, ..) = tokio::try_join!(a.open(&VOTERS), b.open(&VOTERS), c.open(&VOTERS)).unwrap();
    let mut nodes = vec![a, b, c];
    let leader = leader(&nodes, &locks).await;
    // A session of the leader's node, which stays.
    let locks = nodes[leader].open(&VOTERS).await.unwrap();
    let name = VOTERS[(leader + 1) % 3];
    let voter = async |holds: &dyn Fn(Option<u64>) -> bool| {
        let seen = async {
            loop {
                let status = locks.status(None).await.unwrap();
                if status.voters.iter().any(|voter| voter.node.as_str() == name && holds(voter.behind)) {
                    break;
                }
                tokio::time::sleep(SECOND / 10).await;
            }
        };
        tokio::time::timeout(60 * SECOND, seen).await.expect("the leader sees it");
    };
    let file = folder.path().join(name).join("locks.redb");
    let mut backup = Vec::new();
    for round in 0..3 {
        let at = nodes.iter().position(|node| node.id().as_str() == name).unwrap();
        nodes.remove(at).stop().await;
        match round {
            0 => backup = std::fs::read(&file).unwrap(),
            1 => std::fs::write(&file, &backup).unwrap(),
            _ => {}
        }
        nodes.push(start(name, &[&nodes[0], &nodes[1]]).await);
        let opened = nodes[2].open(&VOTERS).await;
        if round == 1 {
            voter(&|behind| behind.is_none()).await;
            continue;
        }
        let opened = opened.unwrap();
        for _ in 0..5 {
            drop(opened.write("billing").await.unwrap());
        }
        voter(&|behind| behind == Some(0)).await;
    }
    // It votes again: without it, one of the other two is no majority.
    let other = nodes.iter().position(|node| node.id().as_str() == VOTERS[(leader + 2) % 3]).unwrap();
    nodes.remove(other).stop().await;
    drop(locks.write("reports").within(30 * SECOND).await.unwrap());
}
