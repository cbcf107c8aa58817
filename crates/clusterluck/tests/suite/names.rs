//! Names that one gen_server of the cluster has.

use clusterluck::genserver::{Addr, Cx, GenServer, HandleCast, LocalAddr, Outcome, Stop};
use clusterluck::gossip::{Member, View};
use clusterluck::netkernel::MemoryNetwork;
use clusterluck::{Cluster, NameLost, Names, RegisterError};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use crate::common::{Echo, SECOND, agree, builder, ring_of};

const NAME: &str = "billing";

async fn members(network: &MemoryNetwork, size: usize) -> (Vec<Cluster>, Vec<Names>) {
    let nodes = ring_of(network, size).await;
    let names = nodes.iter().map(|node| node.spawn_names().unwrap()).collect();
    (nodes, names)
}

async fn echo(node: &Cluster) -> LocalAddr<Echo> {
    node.servers().spawn_unnamed(Echo::of(node.id())).await.unwrap()
}

/// Waits until the node finds this server by the name, or nobody.
async fn finds(names: &Names, wanted: Option<Addr<Echo>>) {
    let begun = tokio::time::Instant::now();
    loop {
        let found = names.whereis::<Echo>(NAME).await;
        if found == Ok(wanted.clone()) {
            return;
        }
        assert!(begun.elapsed() < 60 * SECOND, "{found:?} in place of {wanted:?}");
        tokio::time::sleep(SECOND / 100).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_name_has_one_server_which_all_members_find_until_it_ends() {
    let (nodes, names) = members(&MemoryNetwork::new(), 3).await;
    let (first, second) = (echo(&nodes[0]).await, echo(&nodes[1]).await);
    assert_eq!(names[0].register(NAME, &first).await, Ok(()));
    assert_eq!(names[0].register(NAME, &first).await, Ok(()), "it has it");
    let taken = RegisterError::Taken { by: first.pid().clone() };
    assert_eq!(names[1].register(NAME, &second).await, Err(taken.clone()));
    let beside = echo(&nodes[0]).await;
    assert_eq!(names[0].register(NAME, &beside).await, Err(taken));
    for names in &names {
        assert_eq!(names.whereis(NAME).await, Ok(Some(first.addr())));
    }
    first.stop(Stop::Now).await;
    assert_eq!(names[1].register(NAME, &second).await, Ok(()), "the name is free");
    finds(&names[2], Some(second.addr())).await;
    assert_eq!(names[1].unregister(NAME, &second).await, Ok(true));
    assert_eq!(names[1].unregister(NAME, &second).await, Ok(false));
    finds(&names[0], None).await;
    assert!(matches!(names[0].register("", &beside).await, Err(RegisterError::Name(_))));
    assert!(nodes[0].spawn_names().is_err(), "once is enough");
}

#[tokio::test(start_paused = true)]
async fn a_name_outlives_the_member_that_looked_after_it_and_not_its_servers_node() {
    let network = MemoryNetwork::new();
    let (mut nodes, mut names) = members(&network, 3).await;
    let owner = nodes[0].keyed::<Echo>("$names").key(NAME).owner().unwrap();
    let owner = nodes.iter().position(|node| node.id() == owner).unwrap();
    let holder = (owner + 1) % 3;
    let server = echo(&nodes[holder]).await;
    names[holder].register(NAME, &server).await.unwrap();
    let other = 3 - owner - holder;
    // Without a farewell.
    names[owner] = names[other].clone();
    nodes[owner] = nodes[other].clone();
    finds(&names[other], Some(server.addr())).await;
    nodes[holder].shutdown(10 * SECOND).await;
    finds(&names[other], None).await;
}

#[tokio::test(start_paused = true)]
async fn in_a_partition_both_sides_may_have_the_name_and_after_it_one_server_keeps_it() {
    let network = MemoryNetwork::new();
    let (nodes, names) = members(&network, 2).await;
    let (one, two) = (echo(&nodes[0]).await, echo(&nodes[1]).await);
    names[0].register(NAME, &one).await.unwrap();
    network.cut("n0", "n1");
    for (node, other) in [(0, 1), (1, 0)] {
        let other = nodes[other].id();
        let is_down = |view: &View| view.member(&other).is_some_and(|member| !member.is_up());
        nodes[node].gossip().watch().until(is_down).await.unwrap();
    }
    while names[1].register(NAME, &two).await.is_err() {}
    finds(&names[0], Some(one.addr())).await;
    finds(&names[1], Some(two.addr())).await;
    network.heal("n0", "n1");
    agree(&nodes, 2).await;
    tokio::time::sleep(30 * SECOND).await;
    let found: Option<Addr<Echo>> = names[0].whereis(NAME).await.unwrap();
    assert_eq!(names[1].whereis(NAME).await, Ok(found.clone()));
    assert!(found == Some(one.addr()) || found == Some(two.addr()), "{found:?}");
}

/// Reports on which node it has lost a name.
struct Loser(usize, mpsc::Sender<(usize, NameLost)>);

impl GenServer for Loser {}

impl HandleCast<NameLost> for Loser {
    async fn cast(&mut self, lost: NameLost, _cx: &mut Cx<Self>) -> Outcome {
        self.1.try_send((self.0, lost)).unwrap();
        Outcome::Continue
    }
}

#[tokio::test(start_paused = true)]
async fn the_server_that_loses_a_name_after_a_partition_is_notified_once() {
    let network = MemoryNetwork::new();
    let (nodes, names) = members(&network, 2).await;
    let ((sender, mut losses), mut servers) = (mpsc::channel(4), Vec::new());
    network.cut("n0", "n1");
    for (index, node) in nodes.iter().enumerate() {
        let server = node.servers().spawn_unnamed(Loser(index, sender.clone())).await.unwrap();
        while names[index].register_and_notify(NAME, &server).await.is_err() {}
        servers.push(server);
    }
    tokio::time::sleep(30 * SECOND).await;
    assert!(losses.is_empty(), "each side has the name");
    network.heal("n0", "n1");
    let (loser, lost) = tokio::time::timeout(120 * SECOND, losses.recv()).await.unwrap().unwrap();
    let winner = &servers[1 - loser];
    assert_eq!((lost.name.as_str(), &lost.by), (NAME, winner.pid()));
    assert_eq!(names[loser].whereis(NAME).await, Ok(Some(winner.addr())));
    tokio::time::sleep(60 * SECOND).await;
    assert!(losses.is_empty());
}

#[tokio::test(start_paused = true)]
async fn names_that_have_moved_are_free_when_their_servers_end() {
    let network = MemoryNetwork::new();
    let (nodes, names) = members(&network, 2).await;
    let mut servers = Vec::new();
    for number in 0..20 {
        let server = echo(&nodes[0]).await;
        names[0].register(&number.to_string(), &server).await.unwrap();
        servers.push(server);
    }
    let joining = builder(&network, "n2").meet(nodes[0].address().to_string());
    let third = joining.start_joined(5 * SECOND).await.unwrap();
    let at_third = third.spawn_names().unwrap();
    tokio::time::sleep(30 * SECOND).await;
    assert!(!third.keyed_servers().active_keys("$names").is_empty(), "it looks after some");
    for (number, server) in servers.iter().enumerate() {
        server.stop(Stop::Now).await;
        tokio::time::sleep(SECOND).await;
        assert_eq!(at_third.whereis::<Echo>(&number.to_string()).await, Ok(None), "{number}");
    }
}

#[tokio::test(start_paused = true)]
async fn many_may_ask_for_a_free_name_at_once() {
    let (nodes, names) = members(&MemoryNetwork::new(), 2).await;
    for names in &names {
        let mut asking = JoinSet::new();
        for _ in 0..300 {
            let names = names.clone();
            asking.spawn(async move { names.whereis::<Echo>(NAME).await });
        }
        let failed = asking.join_all().await.into_iter().filter(|found| *found != Ok(None));
        assert_eq!(failed.count(), 0);
    }
    tokio::time::sleep(10 * SECOND).await;
    assert!(nodes.iter().all(|node| node.keyed_servers().counts().active == 0), "a free name takes no room");
}

#[tokio::test(start_paused = true)]
async fn a_node_forgets_the_names_of_servers_that_have_ended() {
    let (nodes, names) = members(&MemoryNetwork::new(), 1).await;
    for number in 0..20 {
        let server = echo(&nodes[0]).await;
        names[0].register(&number.to_string(), &server).await.unwrap();
        server.stop(Stop::Now).await;
    }
    tokio::time::sleep(SECOND).await;
    assert_eq!(format!("{:?}", names[0]), "Names { held: 1 }", "the last is forgotten later");
    assert_eq!(nodes[0].keyed_servers().counts().active, 0);
}

#[tokio::test(start_paused = true)]
async fn a_server_has_its_name_again_after_a_connection_has_broken() {
    let network = MemoryNetwork::new();
    let (nodes, names) = members(&network, 2).await;
    let owner = nodes[0].keyed::<Echo>("$names").key(NAME).owner().unwrap();
    let holder = nodes.iter().position(|node| node.id() != owner).unwrap();
    let server = echo(&nodes[holder]).await;
    names[holder].register(NAME, &server).await.unwrap();
    tokio::time::sleep(10 * SECOND).await;
    network.reset("n0", "n1");
    tokio::time::sleep(5 * SECOND).await;
    assert_eq!(names[1 - holder].whereis(NAME).await, Ok(Some(server.addr())));
}

/// The first member's servers have lost many names in a partition, and then the member dies that looks after another name.
#[tokio::test(start_paused = true)]
async fn names_that_were_lost_do_not_hold_up_those_that_are_claimed_again() {
    let network = MemoryNetwork::new();
    let (nodes, names) = members(&network, 2).await;
    let owned_by_n1 =
        |name: &String| nodes[0].keyed::<Echo>("$names").key(name).owner() == Some(nodes[1].id());
    let all: Vec<String> = (100..).map(|number| number.to_string()).filter(owned_by_n1).take(41).collect();
    let (last, lost) = all.split_last().unwrap();
    let (one, two) = (echo(&nodes[0]).await, echo(&nodes[1]).await);
    for name in &all {
        names[0].register(name, &one).await.unwrap();
    }
    network.cut("n0", "n1");
    tokio::time::sleep(60 * SECOND).await;
    for name in lost {
        names[1].register(name, &two).await.unwrap();
    }
    network.heal("n0", "n1");
    for node in &nodes {
        node.gossip().watch().until(|view| view.members().iter().all(Member::is_up)).await.unwrap();
    }
    tokio::time::sleep(5 * SECOND).await;
    assert_eq!(names[1].whereis(last).await, Ok(Some(one.addr())));
    assert_eq!(format!("{:?}", names[0]), "Names { held: 1 }");
}

/// Some of them are looked after by the node itself, and move as it stops.
#[tokio::test(start_paused = true)]
async fn the_names_of_a_node_that_has_stopped_are_free_before_anybody_asks() {
    let (nodes, names) = members(&MemoryNetwork::new(), 2).await;
    let server = echo(&nodes[0]).await;
    for number in 0..20 {
        names[0].register(&number.to_string(), &server).await.unwrap();
    }
    tokio::time::sleep(10 * SECOND).await;
    nodes[0].shutdown(10 * SECOND).await;
    tokio::time::sleep(30 * SECOND).await;
    for number in 0..20 {
        assert_eq!(names[1].whereis::<Echo>(&number.to_string()).await, Ok(None), "{number}");
    }
}
