//! Tables on real kernels, over a network in memory.

use std::collections::BTreeMap;
use std::time::Duration;

use netkernel::{Executed, MemoryNetwork, Net};
use serde::{Deserialize, Serialize};
use table::{Copies, Json, KeyError, OpenError, Table, TableError, WatchError};
use tokio::time::timeout;

use crate::common::{Node, id, nodes, three_and_one};

const NAMES: [&str; 3] = ["ash", "birch", "cedar"];
const SECOND: Duration = Duration::from_secs(1);

async fn people(node: &Node) -> Table<String> {
    node.tables.table("people").open().await.unwrap()
}

async fn all(table: &Table<String>) -> BTreeMap<String, Vec<String>> {
    let (mut scan, mut all) = (table.scan(), BTreeMap::new());
    while let Some(read) = scan.next().await.unwrap() {
        all.insert(read.key().to_string(), read.into_values());
    }
    all
}

#[tokio::test(start_paused = true)]
async fn what_one_node_writes_all_read() {
    let network = MemoryNetwork::new();
    let nodes = nodes(&network, &NAMES, None).await;
    let (ash, birch, cedar) = (people(&nodes[0]).await, people(&nodes[1]).await, people(&nodes[2]).await);
    ash.set("ada", "countess".into()).await.unwrap();
    birch.set(("ada", "email"), "ada@example.org".into()).await.unwrap();
    assert_eq!(cedar.get("ada").await.unwrap().as_deref(), Some("countess"));
    let row = cedar.row("ada").await.unwrap();
    assert_eq!(row.iter().map(|read| read.key().to_string()).collect::<Vec<_>>(), ["ada", "ada/email"]);
    assert_eq!(all(&birch).await.len(), 2);

    cedar.remove("ada").copies(Copies::All).await.unwrap();
    assert_eq!(all(&ash).await, BTreeMap::new());
    assert!(ash.compare().await.is_equal());
}

#[tokio::test(start_paused = true)]
async fn writers_that_did_not_see_each_other_are_both_kept() {
    let network = MemoryNetwork::new();
    let nodes = nodes(&network, &NAMES, None).await;
    let (ash, birch) = (people(&nodes[0]).await, people(&nodes[1]).await);
    let _cedar = people(&nodes[2]).await;
    ash.set("ada", "countess".into()).await.unwrap();
    let (one, other) = (ash.read("ada").await.unwrap(), birch.read("ada").await.unwrap());
    one.replace("mathematician".into()).await.unwrap();
    other.replace("poet's daughter".into()).await.unwrap();
    let read = ash.read("ada").await.unwrap();
    assert_eq!(read.values().len(), 2, "{read:?}");
    let merged = read.values().join(" and ");
    read.replace(merged.clone()).await.unwrap();
    assert_eq!(birch.read("ada").await.unwrap().values(), [merged]);
}

#[tokio::test(start_paused = true)]
async fn a_value_is_gone_when_its_time_is_over() {
    let tables = table::Tables::new(genserver::System::local(), None);
    let sessions = tables.table::<String>("sessions").open().await.unwrap();
    sessions.set("ada", "1234".into()).expires_in(60 * SECOND).await.unwrap();
    tokio::time::sleep(59 * SECOND).await;
    assert!(sessions.get("ada").await.unwrap().is_some());
    tokio::time::sleep(2 * SECOND).await;
    assert!(sessions.get("ada").await.unwrap().is_none());
}

#[tokio::test(start_paused = true)]
async fn a_row_with_a_claimed_value_is_not_removed() {
    let tables = table::Tables::new(genserver::System::local(), None);
    let runs = tables.table::<u64>("runs").open().await.unwrap();
    runs.set(("billing", "note"), 1).await.unwrap();
    let mut claim = runs.claim("billing", 5).await.unwrap();
    claim.set(2).await.unwrap();
    let refused = runs.remove("billing").await.unwrap_err();
    let fenced = table::proto::Failure::Fenced { token: 5 };
    assert!(matches!(&refused, TableError::Failed { failure, .. } if *failure == fenced), "{refused}");
    assert_eq!(runs.row("billing").await.unwrap().len(), 2);

    claim.remove().await.unwrap();
    runs.remove("billing").await.unwrap();
    assert!(runs.row("billing").await.unwrap().is_empty());
}

#[tier::slow]
#[tokio::test(start_paused = true)]
async fn a_scan_costs_messages_in_proportion_to_nodes_and_keys() {
    let network = MemoryNetwork::new();
    let (mut nodes, [ash, .., dogwood]) = three_and_one(&network).await;
    let handled = |nodes: &[Node]| nodes.iter().map(|node| node.tables.infos()[0].handled).sum::<u64>();
    for keys in [0, 10] {
        for key in 0..keys {
            ash.set(key.to_string(), "here".into()).copies(Copies::All).await.unwrap();
        }
        let before = handled(&nodes);
        assert_eq!(all(&dogwood).await.len() as u64, keys);
        assert_eq!(handled(&nodes) - before, 3 + 3 * keys);
    }
    nodes.remove(0).stop().await;
    assert_eq!(all(&dogwood).await.len(), 10);
}

#[tokio::test(start_paused = true)]
async fn a_watch_reports_what_becomes_of_its_keys() {
    let network = MemoryNetwork::new();
    let nodes = nodes(&network, &NAMES, None).await;
    let (ash, birch) = (people(&nodes[0]).await, people(&nodes[1]).await);
    let _cedar = people(&nodes[2]).await;
    ash.set("ada", "countess".into()).await.unwrap();
    let mut changes = birch.watch("ad").await.unwrap();
    ash.set("bob", "butcher".into()).copies(Copies::All).await.unwrap();
    ash.set("ada", "mathematician".into()).copies(Copies::All).await.unwrap();
    ash.remove("ada").copies(Copies::All).await.unwrap();
    let mut told = Vec::new();
    while told.last() != Some(&Vec::new()) {
        let read = changes.next().await.unwrap().unwrap();
        assert_eq!(read.key().to_string(), "ada");
        told.push(read.into_values());
    }
    assert!(told.contains(&vec!["mathematician".to_owned()]), "{told:?}");

    nodes[1].join(&["ash", "cedar"]);
    assert_eq!(changes.next().await.unwrap_err(), WatchError::Missed);
    nodes[1].tables.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_watch_goes_on_where_its_source_has_closed_the_table() {
    let network = MemoryNetwork::new();
    let nodes = nodes(&network, &["ash", "birch", "cedar", "dogwood"], None).await;
    nodes.iter().for_each(|node| node.join(&NAMES));
    let mut tables = Vec::new();
    for node in &nodes {
        tables.push(people(node).await);
    }
    let dogwood = tables.pop().unwrap();
    dogwood.set("ada", "countess".into()).copies(Copies::All).await.unwrap();
    let mut running = dogwood.watch("").await.unwrap();
    nodes[0].tables.shutdown().await;
    let missed = timeout(60 * SECOND, running.next()).await.unwrap();
    assert_eq!(missed.unwrap_err(), WatchError::Missed);
    let mut new = dogwood.watch("").await.unwrap();
    dogwood.set("ada", "mathematician".into()).await.unwrap();
    for watch in [&mut running, &mut new] {
        let told = timeout(60 * SECOND, watch.next()).await.unwrap().unwrap().unwrap();
        assert_eq!(told.values(), ["mathematician"]);
    }
}

#[tokio::test]
async fn a_node_that_comes_back_has_what_it_had_and_what_it_missed() {
    let (network, folder) = (MemoryNetwork::new(), tempfile::tempdir().unwrap());
    let mut nodes = nodes(&network, &NAMES, Some(folder.path())).await;
    let mut tables = Vec::new();
    for node in &nodes {
        tables.push(people(node).await);
    }
    tables[0].set("ada", "countess".into()).copies(Copies::All).await.unwrap();
    tables[0].set("bob", "butcher".into()).copies(Copies::All).await.unwrap();
    nodes.pop().unwrap().stop().await;
    tables[0].set("ada", "mathematician".into()).await.unwrap();
    tables[1].remove("bob").await.unwrap();

    let cedar = Node::start(&network, "cedar", Some(folder.path().join("cedar"))).await;
    cedar.join(&NAMES);
    let people = people(&cedar).await;
    assert_eq!(people.get("ada").await.unwrap().as_deref(), Some("mathematician"));
    assert_eq!(people.get("bob").await.unwrap(), None);
    while !people.compare().await.is_equal() {
        tokio::task::yield_now().await;
    }
}

#[tokio::test(start_paused = true)]
async fn without_a_quorum_a_write_is_refused_and_changes_nothing() {
    let network = MemoryNetwork::new();
    let mut nodes = nodes(&network, &NAMES, None).await;
    let ash = people(&nodes[0]).await;
    people(&nodes[1]).await;
    people(&nodes[2]).await;
    ash.set("ada", "countess".into()).copies(Copies::All).await.unwrap();
    while nodes.len() > 1 {
        nodes.pop().unwrap().stop().await;
    }
    tokio::time::sleep(SECOND).await;
    let refused = ash.set("ada", "gone".into()).await.unwrap_err();
    assert_eq!(refused.executed(), Executed::No, "{refused}");
    // It says why, and not which of the others was asked last.
    let reason = ash.get("ada").await.unwrap_err().to_string();
    assert!(reason.starts_with("node `ash`: only "), "{reason}");
    assert_eq!(ash.get("ada").copies(Copies::One).await.unwrap().as_deref(), Some("countess"));
}

#[tokio::test(start_paused = true)]
async fn a_node_that_holds_nothing_hands_over_and_asks_the_others() {
    let network = MemoryNetwork::new();
    let nodes = nodes(&network, &NAMES, None).await;
    let (ash, birch, cedar) = (people(&nodes[0]).await, people(&nodes[1]).await, people(&nodes[2]).await);
    cedar.set("ada", "countess".into()).copies(Copies::One).await.unwrap();
    nodes.iter().for_each(|node| node.join(&["ash", "birch"]));
    assert!(nodes[2].tables.hand_over(60 * SECOND).await);
    assert_eq!(cedar.counts().copies, 0);
    for table in [ash, birch, cedar] {
        assert_eq!(table.get("ada").await.unwrap().as_deref(), Some("countess"));
    }
}

#[tokio::test(start_paused = true)]
async fn a_hand_over_is_complete_when_a_quorum_of_the_next_replicas_has_the_table() {
    let network = MemoryNetwork::new();
    let nodes = nodes(&network, &NAMES, None).await;
    let (ash, _birch) = (people(&nodes[0]).await, people(&nodes[1]).await);
    ash.set("ada", "countess".into()).await.unwrap();
    nodes.iter().for_each(|node| node.join(&["birch", "cedar"]));
    assert!(!nodes[0].tables.hand_over(10 * SECOND).await, "one of two replicas is no quorum");
    let _cedar = people(&nodes[2]).await;
    assert!(nodes[0].tables.hand_over(10 * SECOND).await);
}

#[tokio::test(start_paused = true)]
async fn no_write_fails_while_a_replica_closes_its_tables() {
    let network = MemoryNetwork::new();
    let nodes = nodes(&network, &["ash", "birch", "cedar", "dogwood"], None).await;
    nodes.iter().for_each(|node| node.join(&NAMES));
    let mut tables = Vec::new();
    for node in &nodes {
        tables.push(people(node).await);
    }
    let asking = tables.pop().unwrap();
    asking.set("ada", "countess".into()).await.unwrap();
    let mut writes = tokio::task::JoinSet::new();
    for number in 0..200 {
        let asking = asking.clone();
        writes.spawn(async move {
            tokio::time::sleep(Duration::from_micros(number * 50)).await;
            asking.set(format!("user:{number}"), "here".into()).await
        });
    }
    tokio::time::sleep(Duration::from_millis(5)).await;
    nodes[0].tables.shutdown().await;
    while let Some(written) = writes.join_next().await {
        written.unwrap().unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn large_values_are_set_at_the_same_time() {
    let network = MemoryNetwork::new();
    let nodes = nodes(&network, &NAMES, None).await;
    let ash = people(&nodes[0]).await;
    let (_birch, _cedar) = (people(&nodes[1]).await, people(&nodes[2]).await);
    ash.set("ada", "countess".into()).await.unwrap();
    let mut writes = tokio::task::JoinSet::new();
    for number in 0..64 {
        writes.spawn(ash.set(format!("document:{number}"), "x".repeat(100_000)).into_future());
    }
    while let Some(written) = writes.join_next().await {
        written.unwrap().unwrap();
    }
}

#[tier::slow]
#[tokio::test(start_paused = true)]
async fn values_of_the_largest_size_are_written_read_and_watched_by_a_node_that_holds_none() {
    let network = MemoryNetwork::new();
    let nodes = nodes(&network, &["ash", "birch", "cedar", "dogwood"], None).await;
    nodes.iter().for_each(|node| node.join(&NAMES));
    let mut tables = Vec::new();
    for node in &nodes {
        tables.push(people(node).await);
    }
    let dogwood = tables.pop().unwrap();
    dogwood.set("ada", "countess".into()).copies(Copies::All).await.unwrap();
    let mut changes = dogwood.watch("document:").await.unwrap();
    let documents: BTreeMap<_, _> =
        ('a'..='f').map(|letter| (format!("document:{letter}"), vec![largest(letter)])).collect();
    let mut writes = tokio::task::JoinSet::new();
    for (key, values) in &documents {
        writes.spawn(dogwood.set(key.clone(), values[0].clone()).copies(Copies::All).into_future());
    }
    writes.join_all().await.into_iter().for_each(Result::unwrap);

    let mut told = BTreeMap::new();
    while told.len() < documents.len() {
        let read = changes.next().await.unwrap().unwrap();
        told.insert(read.key().to_string(), read.into_values());
    }
    assert!(told == documents);
    dogwood.remove("ada").await.unwrap();
    assert!(all(&dogwood).await == documents);
}

#[tier::slow]
#[tokio::test(start_paused = true)]
async fn the_largest_values_of_all_sides_of_a_partition_are_kept_and_can_be_replaced() {
    let network = MemoryNetwork::new();
    let nodes = nodes(&network, &NAMES, None).await;
    let tables = [people(&nodes[0]).await, people(&nodes[1]).await, people(&nodes[2]).await];
    tables[0].set("ada", "countess".into()).copies(Copies::All).await.unwrap();
    let pairs = [("ash", "birch"), ("ash", "cedar"), ("birch", "cedar")];
    for (one, other) in pairs {
        network.cut(one, other);
    }
    for (table, letter) in tables.iter().zip('a'..) {
        table.set("ada", largest(letter)).copies(Copies::One).await.unwrap();
    }
    for (one, other) in pairs {
        network.heal(one, other);
    }
    tokio::time::sleep(60 * SECOND).await;

    assert!(tables[0].compare().await.is_equal());
    let read = tables[1].read("ada").await.unwrap();
    let mut values = read.values().to_vec();
    values.sort();
    assert!(values == ['a', 'b', 'c'].map(largest));
    read.replace("countess".into()).await.unwrap();
    assert_eq!(tables[2].read("ada").await.unwrap().values(), ["countess"]);
}

/// A text that takes as much as a value may, with its length and its type's version.
fn largest(letter: char) -> String {
    letter.to_string().repeat(table::proto::VALUE_BYTES_MAX - 5)
}

#[tokio::test(start_paused = true)]
async fn of_too_many_operations_at_once_some_are_not_begun() {
    let network = MemoryNetwork::new();
    let nodes = nodes(&network, &NAMES, None).await;
    let ash = people(&nodes[0]).await;
    // The others have not opened the table, so each attempt takes all of its time.
    let mut writes = tokio::task::JoinSet::new();
    for number in 0..5_000 {
        writes.spawn(ash.set(format!("user:{number}"), "here".into()).timeout(SECOND / 10).into_future());
    }
    let outcomes = writes.join_all().await;
    assert!(outcomes.contains(&Err(TableError::Busy)));
    assert_eq!(TableError::Busy.executed(), Executed::No);
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Cart {
    items: u32,
}

impl genserver::Wire for Cart {
    const TAG: &'static str = "cart";
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct NamedCart {
    items: u32,
    name: String,
}

impl genserver::Wire for NamedCart {
    const TAG: &'static str = "cart";
    const VERSION: u16 = 2;
}

impl From<Cart> for NamedCart {
    fn from(Cart { items }: Cart) -> Self {
        Self { items, name: "unnamed".into() }
    }
}

#[tokio::test]
async fn a_table_is_opened_as_what_it_is() {
    let folder = tempfile::tempdir().unwrap();
    let at = |path: &str| table::Tables::new(genserver::System::local(), Some(folder.path().join(path)));
    let tables = at("one");
    let carts = tables.table::<Cart>("carts").open().await.unwrap();
    carts.set("ada", Cart { items: 3 }).await.unwrap();
    let error = tables.table::<String>("carts").open().await.unwrap_err();
    assert_eq!(
        error.to_string(),
        "table `carts` on this node has values of type `cart` on 3 replicas, not values of type `string` on 3 replicas"
    );
    let in_use = at("one").table::<Cart>("carts").open().await.unwrap_err();
    assert!(matches!(in_use, OpenError::Store(table::StoreError::InUse { .. })), "{in_use}");
    tables.shutdown().await;
    drop(carts);

    let tables = at("one");
    assert!(matches!(tables.table::<String>("carts").open().await, Err(OpenError::Unlike { .. })));
    assert!(matches!(tables.table::<Cart>("carts").copies(5).open().await, Err(OpenError::Unlike { .. })));
    assert!(matches!(
        tables.table::<Cart>("carts").copies(0).open().await,
        Err(OpenError::Copies { copies: 0 })
    ));
    assert!(matches!(tables.table::<Cart>("../carts").open().await, Err(OpenError::Name { .. })));
    let carts = tables.table::<NamedCart>("carts").upgrade::<Cart>().open().await.unwrap();
    assert_eq!(carts.get("ada").await.unwrap(), Some(NamedCart { name: "unnamed".into(), items: 3 }));
    carts.set("bob", NamedCart { name: "weekly".into(), items: 1 }).await.unwrap();

    let json = tables.in_json("carts").unwrap();
    assert_eq!(json.get("bob").await.unwrap().unwrap().as_str(), r#"{"items":1,"name":"weekly"}"#);
    json.set("ada", r#"{"name": "daily", "items": 4}"#.parse::<Json>().unwrap()).await.unwrap();
    assert_eq!(carts.get("ada").await.unwrap().unwrap().items, 4);
    let refused = json.set("ada", Json::text("four")).await.unwrap_err();
    assert!(matches!(refused, TableError::Unwritable { .. }), "{refused}");

    let old = tables.table::<Cart>("carts").open().await.unwrap();
    let unreadable = old.get("bob").await.unwrap_err();
    assert_eq!(unreadable.to_string(), "the value of `bob` cannot be read: it has version 2 of `cart`");
    tables.shutdown().await;
}

#[tokio::test]
async fn a_nan_is_not_read_as_null_in_json() {
    let folder = tempfile::tempdir().unwrap();
    let tables = table::Tables::new(genserver::System::local(), Some(folder.path().to_owned()));
    tables.table::<f64>("means").open().await.unwrap().set("ada", f64::NAN).await.unwrap();
    let error = tables.in_json("means").unwrap().get("ada").await.unwrap_err();
    assert!(error.to_string().contains("NaN or infinite"), "{error}");
    tables.shutdown().await;
}

#[tokio::test]
async fn a_file_that_is_no_table_of_this_release_is_refused() {
    const HEAD: redb::TableDefinition<'_, &str, u64> = redb::TableDefinition::new("head");
    let folder = tempfile::tempdir().unwrap();
    let open = async || {
        let tables = table::Tables::new(genserver::System::local(), Some(folder.path().to_owned()));
        let opened = tables.table::<String>("people").open().await.map(drop);
        tables.shutdown().await;
        opened
    };
    open().await.unwrap();
    let path = folder.path().join("people.table");
    let database = redb::Database::create(&path).unwrap();
    let write = database.begin_write().unwrap();
    write.open_table(HEAD).unwrap().insert("format", 2).unwrap();
    write.commit().unwrap();
    drop(database);
    let later = open().await.unwrap_err();
    assert!(matches!(later, OpenError::Store(table::StoreError::LaterFormat { format: 2, .. })), "{later}");

    std::fs::write(&path, "people\n".repeat(1_000)).unwrap();
    let foreign = open().await.unwrap_err();
    assert!(matches!(foreign, OpenError::Store(table::StoreError::Foreign { .. })), "{foreign}");
}

#[tokio::test]
async fn a_table_can_be_opened_again_by_whoever_gave_up() {
    let folder = tempfile::tempdir().unwrap();
    let tables = table::Tables::new(genserver::System::local(), Some(folder.path().into()));
    for number in 0..5 {
        let name = format!("people-{number}");
        let given_up = timeout(Duration::ZERO, tables.table::<String>(&name).open()).await;
        assert!(given_up.is_err());
        tables.table::<String>(&name).open().await.unwrap();
    }
    tables.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn nodes_open_a_table_alike() {
    let network = MemoryNetwork::new();
    let nodes = nodes(&network, &["ash", "birch"], None).await;
    let _ash = people(&nodes[0]).await;
    while nodes[1].kernel.ping(&id("ash"), SECOND).await.is_err() {
        tokio::time::sleep(SECOND).await;
    }
    let error = nodes[1].tables.table::<u64>("people").open().await.unwrap_err();
    assert!(
        error.to_string().starts_with("table `people` on node `ash` has values of type `string`"),
        "{error}"
    );
}

#[tokio::test(start_paused = true)]
async fn keys_and_values_over_their_limits_are_refused() {
    let tables = table::Tables::new(genserver::System::local(), None);
    let table = tables.table::<Vec<u8>>("blobs").open().await.unwrap();
    let empty = table.set("", vec![1]).await.unwrap_err();
    assert_eq!(empty, TableError::Key(KeyError::Empty));
    let long = table.set("x".repeat(table::KEY_BYTES_MAX + 1), vec![1]).await.unwrap_err();
    assert!(matches!(long, TableError::Key(KeyError::TooLong { .. })), "{long}");
    let large = table.set("large", vec![0; 5 << 20]).await.unwrap_err();
    assert!(
        matches!(&large, TableError::Failed { failure: table::proto::Failure::TooLarge { .. }, .. }),
        "{large}"
    );
    assert_eq!(large.executed(), Executed::No);
    table.set("large", vec![0; 1 << 19]).await.unwrap();
    assert_eq!(table.get("large").await.unwrap().unwrap().len(), 1 << 19);
}
