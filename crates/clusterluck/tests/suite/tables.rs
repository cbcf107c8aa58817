//! Tables on a ring: who holds them, and what becomes of them when members come, die and leave.

use clusterluck::Cluster;
use clusterluck::control::{self, TableAnswer, TableKey, TableRequest};
use clusterluck::netkernel::MemoryNetwork;
use clusterluck::table::{Copies, Table, TableError};

use crate::common::{SECOND, agree, builder, cookie, ring_of};

async fn people(node: &Cluster) -> Table<String> {
    node.table("people").open().await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn what_a_killed_node_held_is_at_the_others() {
    let network = MemoryNetwork::new();
    let mut nodes = ring_of(&network, 4).await;
    let mut tables = Vec::new();
    for node in &nodes {
        tables.push(people(node).await);
    }
    for user in 0..50 {
        tables[0].set(format!("user:{user}"), user.to_string()).await.unwrap();
    }
    // It is gone without a word.
    ["n0", "n1", "n2"].iter().for_each(|other| network.cut("n3", other));
    drop((nodes.pop(), tables.pop()));
    for user in 0..50 {
        let found = tables[1].get(format!("user:{user}")).timeout(60 * SECOND).await.unwrap();
        assert_eq!(found, Some(user.to_string()));
    }
}

#[tier::slow]
#[tokio::test(start_paused = true)]
async fn nothing_is_missed_and_nothing_returns_where_all_holders_of_a_key_are_new() {
    for (copies, old, new) in [(1, 1, 1), (1, 1, 3), (3, 3, 3)] {
        let network = MemoryNetwork::new();
        let open = async |node: &Cluster| node.table::<u64>("numbers").copies(copies).open().await.unwrap();
        let (mut nodes, mut tables) = (ring_of(&network, old).await, Vec::new());
        for node in &nodes {
            tables.push(open(node).await);
        }
        for number in 0..200 {
            tables[0].set(number.to_string(), number).await.unwrap();
        }
        for node in old..old + new {
            let joining = builder(&network, &format!("n{node}")).meet(nodes[0].address().to_string());
            nodes.push(joining.start_joined(60 * SECOND).await.unwrap());
        }
        agree(&nodes, old + new).await;
        // The new nodes have seen no ring but this one.
        for node in &nodes[old..] {
            tables.push(open(node).await);
        }
        let mut removals = tokio::task::JoinSet::new();
        for number in 0..200 {
            let table = tables[old].clone();
            removals.spawn(async move {
                assert_eq!(table.get(number.to_string()).await, Ok(Some(number)), "{copies} copies");
                table.remove(number.to_string()).await.unwrap();
            });
        }
        removals.join_all().await;
        tokio::time::sleep(10 * SECOND).await;
        assert!(tables[0].scan().next().await.unwrap().is_none(), "{copies} copies");
    }
}

#[tier::slow]
#[tokio::test(start_paused = true)]
async fn a_member_that_leaves_hands_over_and_one_that_comes_takes_part() {
    let network = MemoryNetwork::new();
    let mut nodes = ring_of(&network, 3).await;
    let mut tables = Vec::new();
    for node in &nodes {
        tables.push(people(node).await);
    }
    for (node, table) in nodes.iter().zip(&tables) {
        table.set(node.id().as_str(), "here".into()).copies(Copies::One).await.unwrap();
    }
    let fourth = builder(&network, "n3").meet(nodes[0].address().to_string()).start_joined(60 * SECOND).await;
    nodes.push(fourth.unwrap());
    let table = people(&nodes[3]).await;
    agree(&nodes, 4).await;
    let first = nodes.remove(0);
    first.leave(false).await.unwrap();
    first.shutdown(10 * SECOND).await;
    agree(&nodes, 3).await;
    for name in ["n0", "n1", "n2"] {
        assert_eq!(table.get(name).timeout(60 * SECOND).await.unwrap().as_deref(), Some("here"), "{name}");
    }
}

/// Ends a node without a word to the others.
fn kill(network: &MemoryNetwork, nodes: &mut Vec<Cluster>) {
    let dead = nodes.pop().unwrap();
    nodes.iter().for_each(|other| network.cut(dead.id().as_str(), other.id().as_str()));
}

async fn are_usable(table: &Table<String>, users: u32) {
    for user in 0..users {
        let key = format!("user:{user}");
        table.set(&key, user.to_string()).await.unwrap();
        assert_eq!(table.get(&key).await.unwrap(), Some(user.to_string()));
    }
}

#[tokio::test(start_paused = true)]
async fn a_table_is_opened_while_a_member_is_dead_or_has_not_opened_it() {
    let network = MemoryNetwork::new();
    let mut nodes = ring_of(&network, 3).await;
    let (first, _second) = (people(&nodes[0]).await, people(&nodes[1]).await);
    are_usable(&first, 40).await;
    kill(&network, &mut nodes);
    let pets = nodes[0].table::<String>("pets").open().await.unwrap();
    nodes[1].table::<String>("pets").open().await.unwrap();
    are_usable(&pets, 40).await;
}

#[tier::slow]
#[tokio::test(start_paused = true)]
async fn members_come_and_leave_while_another_is_dead() {
    let network = MemoryNetwork::new();
    let mut nodes = ring_of(&network, 4).await;
    let mut tables = Vec::new();
    for node in &nodes {
        tables.push(people(node).await);
    }
    are_usable(&tables[0], 40).await;
    kill(&network, &mut nodes);
    tokio::time::sleep(30 * SECOND).await;
    let new = builder(&network, "n4").meet(nodes[0].address().to_string()).start_joined(60 * SECOND).await;
    nodes.push(new.unwrap());
    let table = people(&nodes[3]).await;
    are_usable(&table, 40).await;
    let leaver = nodes.remove(1);
    tokio::time::timeout(5 * SECOND, leaver.leave(false)).await.unwrap().unwrap();
    leaver.shutdown(10 * SECOND).await;
    are_usable(&table, 40).await;
}

#[tokio::test(start_paused = true)]
async fn a_leave_that_is_given_up_changes_nothing() {
    let network = MemoryNetwork::new();
    let nodes = ring_of(&network, 3).await;
    for node in &nodes {
        people(node).await;
    }
    let weight = |node: &Cluster| node.view().member(&nodes[0].id()).unwrap().weight;
    let before = weight(&nodes[0]);
    let mut views = nodes[0].gossip().watch();
    tokio::select! {
        left = nodes[0].leave(false) => panic!("{left:?}"),
        _ = views.until(|view| view.members()[0].weight == 0) => {}
    }
    tokio::time::sleep(5 * SECOND).await;
    assert_eq!(nodes.iter().map(weight).collect::<Vec<_>>(), [before; 3]);
}

#[tokio::test(start_paused = true)]
async fn a_node_without_its_disk_answers_nothing_before_it_has_met_another() {
    let network = MemoryNetwork::new();
    let mut nodes = ring_of(&network, 3).await;
    let mut tables = Vec::new();
    for node in &nodes {
        tables.push(people(node).await);
    }
    tables[0].set("ada", "countess".into()).copies(Copies::All).await.unwrap();
    kill(&network, &mut nodes);
    let again = builder(&network, "n2").meet(nodes[0].address().to_string()).start().await.unwrap();
    let table = people(&again).await;
    tokio::time::sleep(60 * SECOND).await;
    assert_eq!(table.get("ada").await.unwrap_err(), TableError::NoHolder);
    nodes.iter().for_each(|other| network.heal("n2", other.id().as_str()));
    assert_eq!(table.get("ada").timeout(60 * SECOND).await.unwrap().as_deref(), Some("countess"));
}

#[tokio::test(start_paused = true)]
async fn a_node_that_starts_again_has_its_table_on_disk() {
    let (network, folder) = (MemoryNetwork::new(), tempfile::tempdir().unwrap());
    let start = || builder(&network, "ash").data_dir(folder.path()).start();
    let ash = start().await.unwrap();
    people(&ash).await.set("ada", "countess".into()).await.unwrap();
    ash.shutdown(10 * SECOND).await;
    drop(ash);
    let ash = start().await.unwrap();
    assert_eq!(people(&ash).await.get("ada").await.unwrap().as_deref(), Some("countess"));
    ash.shutdown(10 * SECOND).await;
}

#[tokio::test(start_paused = true)]
async fn operators_see_values_in_json() {
    let network = MemoryNetwork::new();
    let node = builder(&network, "ash").start().await.unwrap();
    let table = people(&node).await;
    let host = network.host("operator");
    let (address, cookie) = (node.address(), cookie(false));
    let client = control::Client::connect_over(host, &address, None, &cookie, 5 * SECOND).await.unwrap();
    let ask = async |request| {
        client.run(&control::Table { name: "people".into(), request, wait_ms: 1_000 }).await.unwrap()
    };
    let key = |row: &str| TableKey { row: row.into(), field: None };
    // A number as an operator writes it is a text in a table of texts.
    let set = TableRequest::Set { key: key("ada"), value: "42".into(), expires_ms: None };
    assert_eq!(ask(set).await, TableAnswer::Done);
    assert_eq!(table.get("ada").await.unwrap().as_deref(), Some("42"));

    let watch = || TableRequest::Watch { id: 7, prefix: b"b".to_vec() };
    // The node has not heard of this watch, or not for long: changes before this moment are not told.
    assert_eq!(ask(watch()).await, TableAnswer::Entries { entries: vec![], more: true });
    table.set("bob", "butcher".into()).await.unwrap();
    let TableAnswer::Entries { entries, more: false } = ask(watch()).await else { unreachable!() };
    assert_eq!(
        (&entries[0].key, entries[0].values.as_slice()),
        (&key("bob"), &["\"butcher\"".to_owned()][..])
    );
    tokio::time::sleep(61 * SECOND).await;
    assert_eq!(ask(watch()).await, TableAnswer::Entries { entries: vec![], more: true });

    assert!(matches!(ask(TableRequest::Compare).await, TableAnswer::Copies { is_equal: true, .. }));
    let infos = client.run(&control::Tables {}).await.unwrap();
    assert_eq!((infos[0].name.as_str(), infos[0].tag.as_str(), infos[0].copies), ("people", "string", 3));
    let unknown = control::Table { name: "pets".into(), request: TableRequest::Compare, wait_ms: 1_000 };
    let error = client.run(&unknown).await.unwrap_err().to_string();
    assert_eq!(error, "this node has no table `pets` open; it has: people");
}

/// An operator of the table `people`.
struct Operator(control::Client);

impl Operator {
    async fn of(network: &MemoryNetwork, node: &Cluster) -> Self {
        let (host, address, cookie) = (network.host("operator"), node.address(), cookie(false));
        Self(control::Client::connect_over(host, &address, None, &cookie, 5 * SECOND).await.unwrap())
    }

    async fn ask(&self, request: TableRequest) -> Result<TableAnswer, control::ClientError> {
        let asked = control::Table { name: "people".into(), request, wait_ms: 1_000 };
        self.0.run_within(&asked, 60 * SECOND).await
    }
}

#[tokio::test(start_paused = true)]
async fn an_operator_is_told_why_a_number_was_not_set_as_a_text() {
    let network = MemoryNetwork::new();
    let mut nodes = ring_of(&network, 2).await;
    let (table, _second) = (people(&nodes[0]).await, people(&nodes[1]).await);
    are_usable(&table, 1).await;
    kill(&network, &mut nodes);
    let operator = Operator::of(&network, &nodes[0]).await;
    let set = async |value: &str| {
        let key = TableKey { row: "ada".into(), field: None };
        let set = TableRequest::Set { key, value: value.into(), expires_ms: None };
        operator.ask(set).await.unwrap_err().to_string()
    };
    assert_eq!(set("42").await, set("countess").await);
}

#[tokio::test(start_paused = true)]
async fn an_operator_sees_changes_at_once_while_more_keep_coming() {
    let network = MemoryNetwork::new();
    let node = builder(&network, "ash").start().await.unwrap();
    let (table, operator) = (people(&node).await, Operator::of(&network, &node).await);
    are_usable(&table, 1).await;
    let watch = || operator.ask(TableRequest::Watch { id: 7, prefix: Vec::new() });
    watch().await.unwrap();
    let load = async {
        let mut pace = tokio::time::interval(SECOND / 200);
        for number in 0..200 {
            pace.tick().await;
            table.set("ada", number.to_string()).await.unwrap();
        }
    };
    let (answer, ()) = tokio::join!(tokio::time::timeout(SECOND / 10, watch()), load);
    assert!(matches!(answer, Ok(Ok(TableAnswer::Entries { entries, more: false })) if !entries.is_empty()));
}

#[tokio::test(start_paused = true)]
async fn a_scan_that_is_cut_short_is_in_order() {
    let network = MemoryNetwork::new();
    let node = builder(&network, "ash").start().await.unwrap();
    are_usable(&people(&node).await, 20).await;
    let scan = TableRequest::Scan { prefix: Vec::new(), max: 10 };
    let answer = Operator::of(&network, &node).await.ask(scan).await.unwrap();
    let TableAnswer::Entries { entries, more: true } = answer else { unreachable!() };
    assert!(entries.len() == 10 && entries.is_sorted_by_key(|entry| &entry.key.row), "{entries:?}");
}

#[tokio::test(start_paused = true)]
async fn a_removed_claimed_key_is_counted_as_a_fence_and_not_as_a_key() {
    let nodes = ring_of(&MemoryNetwork::new(), 1).await;
    let table = people(&nodes[0]).await;
    let counts = async || {
        tokio::time::sleep(3 * SECOND).await;
        (table.counts().keys, table.counts().fences)
    };
    let mut claimed = table.claim("ada", 7).await.unwrap();
    claimed.set("countess".to_owned()).await.unwrap();
    assert_eq!(counts().await, (1, 0));
    claimed.remove().await.unwrap();
    assert_eq!(counts().await, (0, 1));
    assert!(table.claim("ada", 6).await.is_err());
}
