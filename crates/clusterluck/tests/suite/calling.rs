//! Messages in JSON, by way of the node that an operator reaches.

use std::time::Duration;

use clusterluck::Cluster;
use clusterluck::control::{Call, Client, Command, JsonMessage, Messages, Pass, Ping, Recipient};
use clusterluck::netkernel::MemoryNetwork;

use crate::common::{SECOND, cookie, ring_of, serve_echo};

async fn connect(network: &MemoryNetwork, to: &Cluster) -> Client {
    let operator = network.host("operator");
    Client::connect_over(operator, &to.address(), None, &cookie(false), 5 * SECOND).await.unwrap()
}

fn say(server: &str) -> Call {
    let (server, tag) = (server.to_owned(), "say".to_owned());
    let text = r#""hello""#.to_owned();
    Call { message: JsonMessage { server, tag, version: None, text }, wait_ms: 5_000 }
}

fn member(id: &str) -> Recipient {
    Recipient::Node(id.to_owned())
}

#[tokio::test(start_paused = true)]
async fn one_node_reaches_the_servers_of_all() {
    let network = MemoryNetwork::new();
    let nodes = ring_of(&network, 3).await;
    serve_echo(&nodes).await;
    let client = connect(&network, &nodes[0]).await;
    assert_eq!(client.run(&say("echo")).await.unwrap(), r#"["n0","hello"]"#);
    for id in ["n0", "n2"] {
        let reply = client.run_on(member(id), &say("echo"), SECOND).await.unwrap();
        assert_eq!(reply, format!(r#"["{id}","hello"]"#));
    }
    let messages = client.run_on(member("n1"), &Messages { server: "echo".into() }, SECOND).await.unwrap();
    assert_eq!((&*messages[0].tag, messages[0].shape.as_deref()), ("say", Some("string")));
}

#[tokio::test(start_paused = true)]
async fn a_key_is_answered_for_by_its_owner_or_else_a_replica() {
    let network = MemoryNetwork::new();
    let mut nodes = ring_of(&network, 4).await;
    serve_echo(&nodes).await;
    let asked = nodes.remove(0);
    let client = connect(&network, &asked).await;
    let key = (0_u32..).map(|key| key.to_string()).find(|key| {
        let view = asked.view();
        view.ring().replicas(key.as_bytes(), 3).all(|holder| holder.id != asked.id())
    });
    let key = key.unwrap();
    let view = asked.view();
    let holders: Vec<String> =
        view.ring().replicas(key.as_bytes(), 2).map(|holder| holder.id.to_string()).collect();
    let answered = async || {
        let to = Recipient::Holder(key.clone().into_bytes());
        client.run_on(to, &say("echo"), 5 * SECOND).await.unwrap()
    };
    assert_eq!(answered().await, format!(r#"["{}","hello"]"#, holders[0]));
    let owner = nodes.iter().find(|node| node.id().as_str() == holders[0]).unwrap();
    owner.shutdown(SECOND).await;
    let mut views = asked.gossip().watch();
    views.until(|view| !view.member(&owner.id()).unwrap().is_up()).await;
    assert_eq!(answered().await, format!(r#"["{}","hello"]"#, holders[1]));
}

#[tokio::test(start_paused = true)]
async fn what_does_not_get_there_is_said_in_words_that_name_the_place() {
    let network = MemoryNetwork::new();
    let nodes = ring_of(&network, 2).await;
    serve_echo(&nodes[..1]).await;
    let client = connect(&network, &nodes[0]).await;
    let failed =
        async |to: Recipient, call: &Call| client.run_on(to, call, 2 * SECOND).await.unwrap_err().to_string();
    let missing = failed(member("n1"), &say("echo")).await;
    assert_eq!(
        missing,
        "no server `echo` on node `n1`: `clusterluck servers --on n1` lists them; to call a keyed or durable server, add --key"
    );
    assert_eq!(failed(member("n9"), &say("echo")).await, "'n9' is not defined in this ring.");
    let arguments = Vec::new();
    let twice = Pass { to: member("n1"), command: Pass::NAME.into(), arguments, wait_ms: 1_000 };
    let refused = client.run_on(member("n1"), &twice, SECOND).await.unwrap_err();
    assert_eq!(refused.to_string(), "a command is forwarded only once");

    // Nobody has noticed yet that it is gone.
    network.mute("n0", "n1");
    let silent = failed(member("n1"), &say("echo")).await;
    assert!(silent.starts_with("no answer from `n1`: "), "{silent}");

    // A node in no ring has its own servers, and knows nobody else.
    nodes[0].leave(true).await.unwrap();
    assert_eq!(client.run(&say("echo")).await.unwrap(), r#"["n0","hello"]"#);
    let key = Recipient::Holder(b"key".to_vec());
    assert!(failed(key, &say("echo")).await.contains("in no ring"));
    assert_eq!(client.run_on(member("n0"), &Ping {}, Duration::MAX).await.unwrap(), "pong");
}
