//! A table under load while its nodes are killed, one loses its disk, one is away all the time, and one is new in the end.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use clusterluck::control::{Client, ClientError, Table, TableKey, TableRequest};
use clusterluck::netkernel::Cookie;
use serde_json::Value;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::support::{Node, Place, eventually, in_time, pace};

/// What was done to a key, one after the other.
#[derive(Default)]
struct History {
    /// The last value that a majority has on disk. `None` if the key was removed after it.
    acknowledged: Option<String>,
    /// Values of writes that failed, and may have been done.
    unsure: BTreeSet<String>,
    /// A removal after the last acknowledged write has failed, and may have been done.
    is_maybe_removed: bool,
}

/// Writes keys of its own, one after the other, to whichever node answers. Every fourth write replaces or removes a key of long
/// before. The other keys are written once, so that no later write makes up for one that was lost.
async fn write(
    writer: usize,
    ports: Vec<String>,
    cookie: Cookie,
    stored: Arc<watch::Sender<usize>>,
) -> BTreeMap<String, History> {
    let mut histories: BTreeMap<String, History> = BTreeMap::new();
    let mut client: Option<Client> = None;
    let mut pace = pace(80);
    for number in 0_usize.. {
        if stored.is_closed() {
            break;
        }
        pace.tick().await;
        if client.is_none() {
            let address = format!("127.0.0.1:{}", ports[number % ports.len()]).parse().unwrap();
            client = Client::connect(&address, None, &cookie, Duration::from_secs(2)).await.ok();
        }
        let Some(connected) = &client else { continue };
        let key = if number % 4 == 3 { number / 4 * 2 } else { number };
        let (row, value) = (format!("key:{writer}:{key}"), format!("value {number}"));
        let key = TableKey { row: row.clone().into_bytes(), field: None };
        let is_removal = number % 8 == 3;
        let request = if is_removal {
            TableRequest::Remove { key }
        } else {
            TableRequest::Set { key, value: value.clone(), expires_ms: None }
        };
        let asked = Table { name: "people".to_owned(), request, wait_ms: 500 };
        let history = histories.entry(row).or_default();
        let outcome = connected.run(&asked).await;
        let is_gone = matches!(&outcome, Err(error) if !matches!(error, ClientError::Failure(_)));
        stored.send_modify(|stored| *stored += usize::from(outcome.is_ok()));
        match (outcome, is_removal) {
            (Ok(_), true) => (history.acknowledged, history.is_maybe_removed) = (None, false),
            (Ok(_), false) => (history.acknowledged, history.is_maybe_removed) = (Some(value), false),
            (Err(error), _) if error.to_string().ends_with("nothing was changed") => {}
            (Err(_), true) => history.is_maybe_removed = true,
            (Err(_), false) => drop(history.unsure.insert(value)),
        }
        if is_gone {
            client = None;
        }
    }
    histories
}

async fn start<'a>(place: &'a Place, id: &str, port: &str, seed: Option<&str>) -> Node<'a> {
    let data = place.path().join(id).display().to_string();
    let seed = seed.map(|port| format!("127.0.0.1:{port}"));
    let meet = seed.as_ref().map_or(vec![], |seed| vec!["--meet", seed]);
    place.node_at(id, port, &[&["--table", "people", "--data-dir", &data], &meet[..]].concat()).await
}

async fn come_to_agree(node: &Node<'_>, members: usize) {
    eventually("all copies are equal", async || {
        let info = node.data(&["info"]).await;
        info["members"] == members && node.run(&["table", "people", "compare"]).await.success
    })
    .await;
}

/// Waits until the load has gone on for a while.
async fn more_is_stored(stored: &mut watch::Receiver<usize>) {
    let enough = *stored.borrow() + WRITES;
    in_time(stored.wait_for(|stored| *stored >= enough)).await.unwrap();
}

#[tier::slow]
#[tokio::test]
async fn acknowledged_writes_outlive_every_node_in_turn_and_nothing_deleted_returns() {
    let place = Place::new();
    let away = start(&place, "away", "0", None).await;
    let mut nodes = Vec::new();
    for id in ["ash", "birch", "cedar"] {
        nodes.push(start(&place, id, "0", Some(&away.port)).await);
    }
    come_to_agree(&nodes[0], 4).await;
    nodes[0].change(&["table", "people", "set", "old", "deleted while a node is away"]).await;
    come_to_agree(&nodes[0], 4).await;
    let away_port = away.port.clone();
    let mut away = away;
    away.process.kill();
    nodes[0].change(&["table", "people", "del", "old"]).await;

    let ports: Vec<String> = nodes.iter().map(|node| node.port.clone()).collect();
    let (sender, mut stored) = watch::channel(0);
    let cookie = Cookie::read_file(place.cookie()).unwrap();
    let mut load = JoinSet::new();
    let sender = Arc::new(sender);
    for writer in 0..WRITERS {
        load.spawn(write(writer, ports.clone(), cookie.clone(), Arc::clone(&sender)));
    }
    drop(sender);
    for at in 0..nodes.len() {
        more_is_stored(&mut stored).await;
        let mut node = nodes.remove(at);
        node.process.kill();
        if node.id == "birch" {
            std::fs::remove_dir_all(place.path().join(&node.id)).unwrap();
        }
        let seed = nodes[0].port.clone();
        nodes.insert(at, start(&place, &node.id, &node.port, Some(&seed)).await);
    }
    more_is_stored(&mut stored).await;
    drop(stored);
    let histories: Vec<(String, History)> = in_time(load.join_all()).await.into_iter().flatten().collect();

    let _back = start(&place, "away", &away_port, Some(&nodes[0].port)).await;
    let new = start(&place, "elm", "0", Some(&nodes[0].port)).await;
    come_to_agree(&new, 5).await;
    let entries = new.data(&["table", "people", "scan", "--max", "1000000", "--timeout", "60s"]).await;
    let entries =
        entries.as_array().unwrap().iter().map(|entry| (entry["row"].as_str().unwrap(), &entry["values"]));
    let entries: BTreeMap<&str, &Value> = entries.collect();
    assert!(!entries.contains_key("old"), "{entries:?}");
    let acknowledged = histories.iter().filter(|(_, history)| history.acknowledged.is_some()).count();
    assert!(acknowledged > WRITES, "{acknowledged} keys have an acknowledged value");
    for (row, history) in histories {
        let values =
            entries.get(row.as_str()).and_then(|values| values.as_array()).cloned().unwrap_or_default();
        let values: BTreeSet<String> =
            values.iter().map(|value| value.as_str().unwrap().to_owned()).collect();
        let History { acknowledged, unsure, is_maybe_removed } = history;
        let is_there = acknowledged.as_ref().is_none_or(|value| values.contains(value));
        let is_replaced = !values.is_disjoint(&unsure);
        assert!(
            is_there || is_replaced || is_maybe_removed,
            "{row} has {values:?}, and lacks {acknowledged:?}"
        );
        let returned =
            values.iter().find(|value| Some(*value) != acknowledged.as_ref() && !unsure.contains(*value));
        assert!(returned.is_none(), "{row} has {values:?}: replaced or removed, and back again");
    }
}

/// That are acknowledged between two faults, at least.
const WRITES: usize = 64;
/// While two of the four nodes are in trouble, some keys have no majority, and their writers wait in vain.
const WRITERS: usize = 8;
