//! A cluster gets another cookie while it works, whatever the order of the steps, and keeps it over restarts.

use std::collections::VecDeque;
use std::path::Path;

use clusterluck::control::{AddKey, Client, ClientError, KeysInfo, ListKeys, RetireKey, UseKey};
use clusterluck::genserver::CallError;
use clusterluck::netkernel::{ConnectError, Cookie, HandshakeError, KeyRing, MemoryNetwork};
use clusterluck::{Cluster, StartError, client};

use crate::common::{Echo, SECOND, Say, agree, builder, cookie, serve_echo};

fn key(number: u32) -> Cookie {
    format!("{number:064x}").parse().unwrap()
}

fn name(number: u32) -> String {
    key(number).name().to_string()
}

async fn started(network: &MemoryNetwork, id: &str, given: u32, folder: &Path) -> Cluster {
    let node = builder(network, id).cookie(key(given)).data_dir(folder.join(id)).start().await.unwrap();
    serve_echo(std::slice::from_ref(&node)).await;
    node
}

/// What an operator with this cookie has a node do.
async fn operate(
    network: &MemoryNetwork,
    node: &Cluster,
    by: u32,
    step: Step,
) -> Result<KeysInfo, ClientError> {
    let client =
        Client::connect_over(network.host("operator"), &node.address(), None, &key(by), 5 * SECOND).await?;
    let done = match step {
        Step::List => client.run(&ListKeys {}).await,
        Step::Add(number) => client.run(&AddKey { cookie: key(number).reveal().to_owned() }).await,
        Step::Use(number) => client.run(&UseKey { name: name(number) }).await,
        Step::Retire(number) => {
            client.run(&RetireKey { name: name(number), force: false, asks: false }).await
        }
        Step::Force(number) => client.run(&RetireKey { name: name(number), force: true, asks: false }).await,
    };
    client.close().await;
    done
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Step {
    List,
    Add(u32),
    Use(u32),
    Retire(u32),
    Force(u32),
}

fn names(info: &KeysInfo) -> Vec<String> {
    info.keys.iter().map(|key| key.name.clone()).collect()
}

/// Each node calls each.
async fn call_all(nodes: &[Cluster]) -> Result<(), CallError> {
    for (from, to) in nodes.iter().flat_map(|from| nodes.iter().map(move |to| (from, to))) {
        from.addr::<Echo>(&to.id(), "echo").call(Say("x".into())).await?;
    }
    Ok(())
}

/// Waits until a node that was started again is reached by all, and reaches them.
async fn back(nodes: &[Cluster]) {
    let back = async {
        while call_all(nodes).await.is_err() {
            tokio::time::sleep(SECOND / 10).await;
        }
    };
    tokio::time::timeout(60 * SECOND, back).await.expect("some nodes do not reach each other");
}

const STEPS: [Step; 3] = [Step::Add(1), Step::Use(1), Step::Retire(0)];

/// Five nodes take the steps in any order, each its own, and some are started again in between.
#[tier::slow]
#[tokio::test(start_paused = true)]
async fn any_order_of_steps_with_restarts_ends_with_the_new_key_alone_and_cuts_nobody_off() {
    for seed in 0..8 {
        let mut random = sim::Random::new(seed);
        let mut steps: Vec<_> = (0..5).flat_map(|node| STEPS.map(|step| (node, step))).collect();
        let order = (0..steps.len()).map(|_| steps.swap_remove(random.index(steps.len()))).collect();
        rotate(5, order, |_| random.one_in(4).then(|| random.index(5))).await;
    }
}

/// Whether two nodes reach each other depends on the keys of these two alone. So every order of five nodes is one of these for
/// each pair.
#[tier::slow]
#[tokio::test(start_paused = true)]
async fn all_orders_of_the_steps_of_two_nodes_cut_neither_off() {
    // Bit n says which node takes step n. The orders in which the other node begins are the same with the nodes exchanged.
    for turns in (0..64_usize).filter(|turns| turns.count_ones() == 3 && turns % 2 == 0) {
        let mut left = [STEPS.into_iter(), STEPS.into_iter()];
        let nodes = (0..6).map(|step| (turns >> step) & 1);
        let order: VecDeque<_> = nodes.map(|node| (node, left[node].next().unwrap())).collect();
        let restarts: [fn(usize) -> Option<usize>; 3] = [|_| None, Some, |node| Some(1 - node)];
        for restart in restarts {
            rotate(2, order.clone(), restart).await;
        }
    }
}

/// Has nodes take these steps. One that would cut somebody off is refused, and taken later. `restart` says which node is started
/// again after a node's step. All nodes reach each other after every step.
async fn rotate(
    count: usize,
    mut steps: VecDeque<(usize, Step)>,
    mut restart: impl FnMut(usize) -> Option<usize>,
) {
    println!("{steps:?}");
    let (network, folder) = (MemoryNetwork::new(), tempfile::tempdir().unwrap());
    let mut nodes = Vec::new();
    for index in 0..count {
        let node = started(&network, &format!("n{index}"), 0, folder.path()).await;
        if let Some(first) = nodes.first().map(Cluster::address) {
            node.meet(first.to_string()).await.unwrap();
        }
        nodes.push(node);
    }
    agree(&nodes, count).await;
    let mut refused = 0;
    while let Some((at, step)) = steps.pop_front() {
        match operate_by_any(&network, &nodes[at], step).await {
            Ok(_) => {}
            Err(ClientError::Failure(failure)) => {
                refused += 1;
                assert!(refused < 500, "{at} {step:?}: {failure}");
                steps.push_back((at, step));
            }
            Err(error) => panic!("{at} {step:?}: {error}"),
        }
        if let Some(at) = restart(at) {
            let address = nodes[at].address();
            nodes[at].shutdown(SECOND).await;
            // The file that the cookie is given in may be the old one for as long as anybody likes.
            let id = format!("n{at}");
            let again = builder(&network, &id).cookie(key(0)).data_dir(folder.path().join(&id));
            nodes[at] = again.listen(address.to_string()).start().await.unwrap();
            serve_echo(&nodes[at..=at]).await;
            back(&nodes).await;
        }
        call_all(&nodes).await.unwrap();
    }
    for node in &nodes {
        let error = operate(&network, node, 0, Step::List).await.unwrap_err();
        assert!(is_refused(&error), "{error}");
        assert_eq!(names(&operate(&network, node, 1, Step::List).await.unwrap()), [name(1)]);
        node.shutdown(SECOND).await;
    }
}

/// The operator has both cookies.
async fn operate_by_any(
    network: &MemoryNetwork,
    node: &Cluster,
    step: Step,
) -> Result<KeysInfo, ClientError> {
    match operate(network, node, 1, step).await {
        Err(error) if is_refused(&error) => operate(network, node, 0, step).await,
        done => done,
    }
}

fn is_refused(error: &ClientError) -> bool {
    matches!(
        error,
        ClientError::Connect(ConnectError::Handshake { source: HandshakeError::Authentication, .. })
    )
}

#[tokio::test(start_paused = true)]
async fn a_key_in_use_is_retired_only_by_force_and_its_users_are_named() {
    let (network, folder) = (MemoryNetwork::new(), tempfile::tempdir().unwrap());
    let a = started(&network, "a", 0, folder.path()).await;
    let b = builder(&network, "b").meet(a.address().to_string()).start_joined(60 * SECOND).await.unwrap();
    let client = clusterluck::Client::builder().cookie(cookie(false)).seed(a.address().to_string());
    let client = client.transport(network.host("client")).connect().await.unwrap();
    for step in [Step::Add(1), Step::Use(1)] {
        let info = operate(&network, &a, 0, step).await.unwrap();
        assert!(info.kept);
    }
    let refused = operate(&network, &a, 0, Step::Retire(0)).await.unwrap_err();
    assert_eq!(
        refused.to_string(),
        format!("the key {} is in use: `b`, 1 client would be disconnected from `a`", name(0))
    );
    assert!(!operate(&network, &b, 0, Step::Add(1)).await.unwrap().kept, "b has no data folder");
    let refused = operate(&network, &a, 0, Step::Retire(0)).await.unwrap_err().to_string();
    assert!(refused.contains("in use: 1 client would"), "{refused}");
    operate(&network, &a, 0, Step::Force(0)).await.unwrap();
    tokio::time::sleep(3 * SECOND).await;
    assert!(is_refused(&operate(&network, &a, 0, Step::List).await.unwrap_err()));
    let sessions = a.metrics().into_iter().find(|metric| metric.name == "clusterluck_key_sessions").unwrap();
    let labels = vec![("key".to_owned(), name(1))];
    assert_eq!(
        (sessions.samples.len(), &sessions.samples[0].labels, sessions.samples[0].value),
        (1, &labels, 1.0)
    );
    drop(client);
}

/// The cookie that it is given stays the old one.
#[tokio::test(start_paused = true)]
async fn a_client_goes_by_the_keys_of_a_node_before_during_and_after_the_change() {
    let (network, folder) = (MemoryNetwork::new(), tempfile::tempdir().unwrap());
    let a = started(&network, "a", 0, folder.path()).await;
    let file = folder.path().join("a").join("keys");
    let connect = || {
        let client = clusterluck::Client::builder().cookie(key(0)).keys_file(&file);
        client.seed(a.address().to_string()).transport(network.host("client")).connect()
    };
    let first = connect().await.unwrap();
    for step in [Step::Add(1), Step::Use(1), Step::Retire(0)] {
        operate(&network, &a, 0, step).await.unwrap();
        // One that goes on takes the keys over itself.
        assert!(first.kernel().set_keys(&KeyRing::read_file(&file).unwrap().unwrap()));
        for client in [&first, &connect().await.unwrap()] {
            client.addr::<Echo>(&a.id(), "echo").call(Say("x".into())).await.unwrap();
        }
    }
    std::fs::write(&file, "no keys").unwrap();
    assert!(matches!(connect().await.unwrap_err(), client::ConnectError::Keys(_)));
}

#[tokio::test(start_paused = true)]
async fn a_node_that_was_away_during_the_change_is_let_in_with_the_new_cookie() {
    let (network, folder) = (MemoryNetwork::new(), tempfile::tempdir().unwrap());
    let (a, b) =
        (started(&network, "a", 0, folder.path()).await, started(&network, "b", 0, folder.path()).await);
    a.meet(b.address().to_string()).await.unwrap();
    agree(&[a.clone(), b.clone()], 2).await;
    b.shutdown(SECOND).await;
    for step in [Step::Add(1), Step::Use(1), Step::Retire(0)] {
        operate(&network, &a, 0, step).await.unwrap();
    }
    let b = started(&network, "b", 1, folder.path()).await;
    back(&[a, b]).await;
}

#[tokio::test(start_paused = true)]
async fn keys_that_cannot_be_stored_or_read_change_nothing() {
    let (network, folder) = (MemoryNetwork::new(), tempfile::tempdir().unwrap());
    let a = started(&network, "a", 0, folder.path()).await;
    let keys = folder.path().join("a").join("keys");
    std::fs::create_dir(&keys).unwrap();
    let failed = operate(&network, &a, 0, Step::Add(1)).await.unwrap_err().to_string();
    assert!(failed.starts_with("cannot use the key file"), "{failed}");
    assert_eq!(names(&operate(&network, &a, 0, Step::List).await.unwrap()), [name(0)]);
    a.shutdown(SECOND).await;
    let refused = builder(&network, "a").data_dir(folder.path().join("a")).start().await.unwrap_err();
    assert!(matches!(refused, StartError::Keys(_)), "{refused}");
}
