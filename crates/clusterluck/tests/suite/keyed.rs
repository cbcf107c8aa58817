//! Keyed servers on a ring: where they run, and how they move with it.

use std::collections::BTreeSet;
use std::time::Duration;

use clusterluck::Wire;
use clusterluck::genserver::{CallError, Cx, GenServer, HandleCall, HandleCast, Outcome, ReplyTo, Routes};
use clusterluck::gossip::{LeaveError, Member, View};
use clusterluck::keyed::{KeyAddr, Keyed, SpawnError};
use clusterluck::netkernel::MemoryNetwork;
use clusterluck::{Client, Cluster, control};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::common::{SECOND, agree, builder, cookie, ring_of};

#[derive(Default, Serialize, Deserialize, Wire)]
struct Cart {
    items: Vec<u32>,
}

#[derive(Serialize, Deserialize, Wire)]
struct Put(u32);

/// What is in the cart, and which node it is on.
#[derive(Serialize, Deserialize, Wire)]
#[wire(reply = (Vec<u32>, String))]
struct Look;

/// Keeps the cart busy for 20 s.
#[derive(Serialize, Deserialize, Wire)]
struct Count;

impl HandleCast<Count> for Cart {
    async fn cast(&mut self, _: Count, _cx: &mut Cx<Self>) -> Outcome {
        tokio::time::sleep(20 * SECOND).await;
        Outcome::Continue
    }
}

impl GenServer for Cart {
    fn routes(routes: &mut Routes<Self>) {
        routes.cast::<Put>().cast::<Count>().call::<Look>();
    }
}

impl HandleCast<Put> for Cart {
    async fn cast(&mut self, Put(item): Put, _cx: &mut Cx<Self>) -> Outcome {
        self.items.push(item);
        Outcome::Continue
    }
}

impl HandleCall<Look> for Cart {
    async fn call(&mut self, _: Look, reply: ReplyTo<(Vec<u32>, String)>, cx: &mut Cx<Self>) -> Outcome {
        reply.send((self.items.clone(), cx.system().node().to_string()))
    }
}

/// Lets each node keep carts, and gives the first one's.
fn keep_carts(nodes: &[Cluster]) -> Keyed<Cart> {
    let carts = nodes.iter().map(|node| node.spawn_keyed("carts", |_: &str| Cart::default()).unwrap());
    carts.collect::<Vec<_>>().remove(0)
}

async fn fill(carts: &Keyed<Cart>) {
    for user in 0..USERS {
        carts.key(user.to_string()).cast(Put(user)).await.unwrap();
    }
}

/// Looks into every cart: all are as they were filled, each on its owner. Gives the nodes they are on.
async fn check(carts: &Keyed<Cart>) -> BTreeSet<String> {
    let mut nodes = BTreeSet::new();
    for user in 0..USERS {
        let (items, node) = carts.key(user.to_string()).call(Look).await.unwrap();
        assert_eq!(items, [user], "the cart of {user} on {node}");
        nodes.insert(node);
    }
    nodes
}

#[tokio::test(start_paused = true)]
async fn each_key_has_one_server_on_its_owner() {
    let network = MemoryNetwork::new();
    let nodes = ring_of(&network, 3).await;
    let carts = keep_carts(&nodes);
    fill(&carts).await;
    assert_eq!(check(&carts).await.len(), 3);
    for user in 0..USERS {
        let cart = carts.key(user.to_string());
        let owner = nodes[1].view().ring().owner(user.to_string().as_bytes()).unwrap().id.clone();
        assert_eq!(
            (cart.owner(), cart.call(Look).await.unwrap().1),
            (Some(owner.clone()), owner.to_string())
        );
    }
    let here = nodes[0].keyed_servers().active_keys("carts");
    assert_eq!(here.len(), nodes[0].keyed_servers().counts().active);
    let client = Client::builder().cookie(cookie(false)).transport(network.host("client"));
    let client = client.seed(nodes[0].address().to_string()).connect().await.unwrap();
    assert_eq!(check(&client.keyed("carts")).await.len(), 3);
}

/// Puts something into the cart whose address it is sent.
struct Porter;

/// The address comes back, and whether the cart has it.
#[derive(Serialize, Deserialize, Wire)]
#[wire(reply = (KeyAddr<Cart>, bool))]
struct Carry(KeyAddr<Cart>, u32);

impl GenServer for Porter {
    fn routes(routes: &mut Routes<Self>) {
        routes.call::<Carry>();
    }
}

impl HandleCall<Carry> for Porter {
    async fn call(
        &mut self,
        Carry(cart, item): Carry,
        reply: ReplyTo<(KeyAddr<Cart>, bool)>,
        _cx: &mut Cx<Self>,
    ) -> Outcome {
        let is_there = cart.cast(Put(item)).await.is_ok();
        reply.send((cart, is_there))
    }
}

#[tokio::test(start_paused = true)]
async fn an_address_that_was_sent_calls_the_same_key() {
    let network = MemoryNetwork::new();
    let nodes = ring_of(&network, 3).await;
    // The porter's node has used no keyed servers before.
    let (carts, porters) = (keep_carts(&nodes[..2]), nodes[2].id());
    nodes[2].spawn("porter", Porter).await.unwrap();
    let client = Client::builder().cookie(cookie(false)).transport(network.host("client"));
    let client = client.seed(nodes[0].address().to_string()).connect().await.unwrap();
    let user =
        (0..).map(|user| user.to_string()).find(|user| carts.key(user).owner() != Some(porters.clone()));
    let user = user.unwrap();
    let cart = client.keyed::<Cart>("carts").key(&user);
    let porter = client.addr::<Porter>(&porters, "porter");
    let (same, is_there) = porter.call(Carry(cart.clone(), 7)).await.unwrap();
    assert!(is_there && same == cart);
    assert_eq!(same.call(Look).await.unwrap().0, [7]);
    // Programs without its Rust types see the kind and the key.
    #[cfg(feature = "json")]
    {
        use clusterluck::genserver::{Foreign, JsonRequest};

        let text = format!(r#"[["carts","{user}"],8]"#);
        let request = JsonRequest { tag: "carry".to_owned(), version: None, text };
        let said = client.addr::<Foreign>(&porters, "porter").call(request).await.unwrap();
        assert_eq!(said, Ok(format!(r#"[["carts","{user}"],true]"#)));
    }
    for cart in [carts.key(""), nodes[0].keyed::<Cart>("carts/1").key("2")] {
        let (same, is_there) = porter.call(Carry(cart.clone(), 7)).await.unwrap();
        assert!(!is_there && same == cart, "what is no key stays none");
    }
}

#[tokio::test(start_paused = true)]
async fn keys_move_with_their_state_when_nodes_come_stop_and_leave() {
    let network = MemoryNetwork::new();
    let mut nodes = ring_of(&network, 2).await;
    let carts = keep_carts(&nodes);
    fill(&carts).await;
    let joining = builder(&network, "n2").meet(nodes[0].address().to_string());
    nodes.push(joining.start_joined(5 * SECOND).await.unwrap());
    nodes[2].spawn_keyed("carts", |_: &str| Cart::default()).unwrap();
    agree(&nodes, 3).await;
    settle(&nodes).await;
    assert_eq!(check(&carts).await.len(), 3, "the third has its share");
    nodes[1].leave(false).await.unwrap();
    assert_eq!(check(&carts).await, ["n0", "n2"].map(str::to_owned).into());
    nodes[2].shutdown(10 * SECOND).await;
    assert_eq!(check(&carts).await, ["n0"].map(str::to_owned).into());
}

/// As when an operator gives up waiting.
#[tokio::test(start_paused = true)]
async fn a_node_whose_leave_is_given_up_owns_keys_again() {
    let network = MemoryNetwork::new();
    let nodes = ring_of(&network, 2).await;
    let carts = keep_carts(&nodes);
    fill(&carts).await;
    let users = nodes[1].keyed_servers().active_keys("carts");
    carts.key(&users[0]).cast(Count).await.unwrap();
    let left = tokio::time::timeout(5 * SECOND, nodes[1].leave(false)).await;
    assert!(left.is_err(), "one cart is busy: {left:?}");
    for node in &nodes {
        let takes_part = |view: &View| view.member(&nodes[1].id()).is_some_and(Member::is_up);
        let mut views = node.gossip().watch();
        tokio::time::timeout(60 * SECOND, views.until(takes_part)).await.expect("it takes part again");
    }
    settle(&nodes).await;
    assert_eq!(check(&carts).await.len(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_node_leaves_with_keys_that_nobody_takes_only_if_it_is_forced_to() {
    let network = MemoryNetwork::new();
    let nodes = ring_of(&network, 2).await;
    // The first node has no carts.
    let carts = keep_carts(&nodes[1..]);
    let user = (0..).map(|user| user.to_string()).find(|user| carts.key(user).owner() == Some(nodes[1].id()));
    let cart = carts.key(user.unwrap());
    cart.cast(Put(7)).await.unwrap();
    assert_eq!(nodes[1].leave(false).await, Err(LeaveError::NotHandedOver { keys: 1 }));
    assert_eq!(cart.call(Look).await.unwrap().0, [7]);
    nodes[1].leave(true).await.unwrap();
    agree(&nodes[..1], 1).await;
}

#[tokio::test(start_paused = true)]
async fn a_node_that_stops_hands_over_its_keys_though_two_others_have_no_link() {
    let network = MemoryNetwork::new();
    let nodes = ring_of(&network, 3).await;
    let carts = keep_carts(&nodes);
    fill(&carts).await;
    network.cut("n0", "n2");
    tokio::time::sleep(30 * SECOND).await;
    nodes[1].shutdown(20 * SECOND).await;
    let kept = |node: &Cluster| node.keyed_servers().active_keys("carts").len();
    assert_eq!(kept(&nodes[0]) + kept(&nodes[2]), USERS as usize);
}

#[tokio::test(start_paused = true)]
async fn an_operator_sees_the_kinds_of_a_node_and_where_a_key_is() {
    let network = MemoryNetwork::new();
    let nodes = ring_of(&network, 2).await;
    let carts = keep_carts(&nodes);
    fill(&carts).await;
    let (host, address) = (network.host("operator"), nodes[0].address());
    let operator =
        control::Client::connect_over(host, &address, None, &cookie(false), 5 * SECOND).await.unwrap();
    let kinds = operator.run(&control::Kinds {}).await.unwrap();
    let here = nodes[0].keyed_servers().active_keys("carts").len() as u64;
    assert_eq!((kinds.len(), kinds[0].name.as_str()), (1, "carts"));
    assert_eq!((kinds[0].keys, kinds[0].handled, kinds[0].moving), (here, here, 0));
    let active = nodes[0].metrics().into_iter().find(|metric| metric.name == "clusterluck_keyed_active");
    assert_eq!(active.unwrap().samples[0].value, here as f64);
    for user in 0..USERS {
        let user = user.to_string();
        let active = operator.run(&control::Active { key: user.clone().into_bytes() }).await.unwrap();
        let owner = carts.key(&user).owner().unwrap().to_string();
        let places = active.iter().map(|active| (active.kind.as_str(), active.node.id.as_str()));
        assert_eq!(places.collect::<Vec<_>>(), [("carts", owner.as_str())]);
    }
    for key in [&b"nobody"[..], b"", b"\xff"] {
        assert_eq!(operator.run(&control::Active { key: key.to_vec() }).await.unwrap(), []);
    }
}

/// Waits until no key is on its way, for at most a (virtual) minute.
async fn settle(nodes: &[Cluster]) {
    let is_settled = |node: &Cluster| {
        let counts = node.keyed_servers().counts();
        (counts.waiting, counts.moving, counts.copies) == (0, 0, 0)
    };
    for _ in 0..600 {
        tokio::time::sleep(Duration::from_millis(100)).await;
        if nodes.iter().all(is_settled) {
            return;
        }
    }
    panic!("keys are still on their way");
}

#[tokio::test(start_paused = true)]
async fn a_killed_node_takes_only_its_own_keys_along() {
    let network = MemoryNetwork::new();
    let nodes = ring_of(&network, 3).await;
    let carts = keep_carts(&nodes);
    fill(&carts).await;
    let lost: BTreeSet<String> = nodes[2].keyed_servers().active_keys("carts").into_iter().collect();
    assert!(!lost.is_empty() && (0..USERS).any(|user| !lost.contains(&user.to_string())));
    nodes[2].kernel().shutdown(Duration::ZERO).await;
    for user in 0..USERS {
        let cart = carts.key(user.to_string());
        let (items, _) = cart.call(Look).timeout(60 * SECOND).await.unwrap();
        assert_eq!(items.is_empty(), lost.contains(&user.to_string()), "the cart of {user}");
    }
}

/// Nothing refuses a connection: whoever dials the host waits.
#[tokio::test(start_paused = true)]
async fn a_client_finds_the_keys_of_a_host_that_has_vanished_at_their_next_owners() {
    let network = MemoryNetwork::new();
    let nodes = ring_of(&network, 3).await;
    keep_carts(&nodes);
    let client = Client::builder().cookie(cookie(false)).transport(network.host("client"));
    let client = client.seed(nodes[0].address().to_string()).connect().await.unwrap();
    let carts = client.keyed::<Cart>("carts");
    fill(&carts).await;
    let lost = nodes[2].keyed_servers().active_keys("carts");
    for other in ["n0", "n1", "client"] {
        network.mute("n2", other);
    }
    tokio::time::sleep(60 * SECOND).await;
    let mut slow = Vec::new();
    for user in lost.iter().cycle().take(60) {
        let begun = Instant::now();
        let called = carts.key(user).call(Look).await;
        if called.is_err() || begun.elapsed() > SECOND / 2 {
            slow.push((begun.elapsed(), called));
        }
        tokio::time::sleep(SECOND).await;
    }
    assert_eq!(slow, []);
}

/// It owns keys by the ring on its disk, before it has heard from anyone.
#[tokio::test(start_paused = true)]
async fn a_node_that_starts_again_takes_its_keys_back_before_it_serves_them() {
    let (network, folder) = (MemoryNetwork::new(), tempfile::tempdir().unwrap());
    let mut nodes = ring_of(&network, 2).await;
    let stored = || builder(&network, "stored").data_dir(folder.path()).listen("stored:9");
    nodes.push(stored().meet(nodes[0].address().to_string()).start_joined(5 * SECOND).await.unwrap());
    agree(&nodes, 3).await;
    fill(&keep_carts(&nodes)).await;
    nodes.pop().unwrap().shutdown(10 * SECOND).await;
    tokio::time::sleep(60 * SECOND).await;
    let again = stored().start().await.unwrap();
    check(&keep_carts(std::slice::from_ref(&again))).await;
}

#[tokio::test(start_paused = true)]
async fn events_end_when_their_node_has_stopped() {
    let nodes = ring_of(&MemoryNetwork::new(), 2).await;
    keep_carts(&nodes[..1]);
    for node in &nodes {
        let mut events = node.keyed_servers().events();
        node.shutdown(10 * SECOND).await;
        for events in [&mut events, &mut node.keyed_servers().events()] {
            assert_eq!(tokio::time::timeout(SECOND, events.recv()).await, Ok(Ok(None)));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn what_nobody_keeps_is_an_error() {
    let network = MemoryNetwork::new();
    let nodes = ring_of(&network, 2).await;
    let carts = keep_carts(&nodes[..1]);
    let again = nodes[0].spawn_keyed("carts", |_: &str| Cart::default());
    assert!(matches!(again, Err(SpawnError::AlreadyKept { kind }) if kind == "carts"));
    assert!(matches!(nodes[0].spawn_keyed("a/b", |_: &str| Cart::default()), Err(SpawnError::Name(_))));
    for name in ["", &"x".repeat(256)] {
        let error = carts.key(name).call(Look).await.unwrap_err();
        assert!(matches!(error, CallError::NoProc { .. }), "{error}");
    }
    let error = nodes[0].keyed::<Cart>("trolleys").key("user:42").call(Look).await.unwrap_err();
    assert!(matches!(error, CallError::NoProc { name, .. } if name == "trolleys/user:42"));
    // The second node owns keys, and keeps no carts.
    let (mut kept, mut refused) = (0, 0);
    for user in 0..20 {
        match carts.key(user.to_string()).call(Look).timeout(SECOND).await {
            Ok(_) => kept += 1,
            Err(CallError::NoProc { node, .. }) if node == nodes[1].id() => refused += 1,
            Err(error) => panic!("{error}"),
        }
    }
    assert!(kept > 0 && refused > 0, "{kept} kept, {refused} refused");
}

const USERS: u32 = 60;
