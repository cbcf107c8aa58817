//! A watch reports every value, or `Missed`.

use std::time::Duration;

use netkernel::MemoryNetwork;
use table::{Copies, Tables, Watch, WatchError};
use tokio::time::{sleep, timeout};

use crate::common::three_and_one;

/// What a watch reports until it has been quiet for ten seconds.
async fn reported(watch: &mut Watch<String>) -> Vec<String> {
    let mut events = Vec::new();
    while let Ok(event) = timeout(Duration::from_secs(10), watch.next()).await {
        events.push(match event {
            Ok(Some(read)) => format!("{}={}", read.key(), read.values().join(",")),
            Err(WatchError::Missed) => "missed".to_owned(),
            other => panic!("{other:?}"),
        });
    }
    events
}

#[tier::slow]
#[tokio::test(start_paused = true)]
async fn a_key_that_comes_and_goes_during_a_partition_is_reported_as_missed() {
    let network = MemoryNetwork::new();
    let (_nodes, [ash, birch, ..]) = three_and_one(&network).await;
    let mut watch = ash.watch("job").await.unwrap();
    let others = ["birch", "cedar"];
    others.iter().for_each(|node| network.cut("ash", node));
    sleep(Duration::from_secs(1)).await;
    birch.set("job", "queued".into()).await.unwrap();
    birch.remove("job").await.unwrap();
    others.iter().for_each(|node| network.heal("ash", node));
    assert_eq!(reported(&mut watch).await, ["missed"]);
}

#[tokio::test(start_paused = true)]
async fn without_faults_each_change_is_reported_once_and_nothing_is_missed() {
    let network = MemoryNetwork::new();
    let (_nodes, [ash, birch, ..]) = three_and_one(&network).await;
    let mut watch = ash.watch("").await.unwrap();
    birch.set("job", "queued".into()).copies(Copies::All).await.unwrap();
    birch.set("job", "done".into()).copies(Copies::All).await.unwrap();
    birch.remove("job").await.unwrap();
    assert_eq!(reported(&mut watch).await, ["job=queued", "job=done", "job="]);
}

/// Writes that arrive during a commit share the next batch, which stores only the last state of each key.
#[tokio::test]
async fn changes_of_one_key_within_a_batch_are_all_reported() {
    let folder = tempfile::tempdir().unwrap();
    let tables = Tables::new(genserver::System::local(), Some(folder.path().to_owned()));
    let jobs = tables.table::<String>("jobs").open().await.unwrap();
    let mut watch = jobs.watch("").await.unwrap();
    let writes = (0..20).map(|number| jobs.set("job", number.to_string()).timeout(Duration::from_secs(600)));
    let writes: tokio::task::JoinSet<_> = writes.map(IntoFuture::into_future).collect();
    writes.join_all().await.into_iter().for_each(Result::unwrap);
    // However the writes were batched, each of them changed the key once.
    jobs.remove("job").await.unwrap();
    let mut changes = 0;
    while !watch.next().await.unwrap().unwrap().values().is_empty() {
        changes += 1;
    }
    assert_eq!(changes, 20);
}
