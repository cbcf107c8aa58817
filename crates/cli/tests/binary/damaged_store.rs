//! What an operator sees and does when the durable store is damaged on a majority.

use std::fs;

use rustix::process::Signal;

use crate::support::{Place, eventually};

#[tier::slow]
#[tokio::test]
async fn doctor_says_to_keep_the_files_of_a_damaged_majority_and_recover_rebuilds_it() {
    let place = Place::new();
    let ports = [(); 3].map(|()| place.reserve_port());
    let start = async |id: &str, port: &str| {
        let (folder, meet) = (place.path().join(id).display().to_string(), format!("127.0.0.1:{}", ports[0]));
        place
            .node_at(id, port, &["--durable", "ash", "--data-dir", &folder, "--meet", &meet, "--expect", "1"])
            .await
    };
    let state = |id: &str| place.path().join(id).join("durable/state.redb");
    let ash = start("ash", &ports[0]).await;
    let others = [start("birch", &ports[1]).await, start("cedar", &ports[2]).await];
    let is_whole = async || {
        let store = ash.run(&["durable"]).await.document();
        let shards = store["data"]["shards"].as_array().into_iter().flatten();
        let replicas = shards.flat_map(|shard| shard["replicas"].as_array().unwrap());
        replicas.filter(|replica| replica["voter"] == true && replica["behind"] == 0).count() == 3 * 16
    };
    eventually("every shard has three voters", &is_whole).await;

    for node in others {
        let file = state(&node.id);
        node.signal(Signal::KILL);
        node.ended().await;
        fs::write(file, GARBAGE).unwrap();
    }
    let _others = [start("birch", &ports[1]).await, start("cedar", &ports[2]).await];
    eventually("doctor says what is safe, and what to do", async || {
        let report = ash.run(&["doctor"]).await.document();
        report["data"]["findings"].as_array().into_iter().flatten().any(|finding| {
            let text = finding.to_string();
            finding["code"] == "damaged" && text.contains("do not delete") && text.contains("durable recover")
        })
    })
    .await;
    assert!(["birch", "cedar"].iter().all(|id| fs::read(state(id)).unwrap() == GARBAGE));

    let recovers = async || ash.run(&["durable", "recover", "--accept-loss"]).await.document()["ok"] == true;
    eventually("all members answer the recovery", recovers).await;
    eventually("the damaged nodes are rebuilt", &is_whole).await;
    assert!(["birch", "cedar"].iter().all(|id| state(id).with_extension("redb.damaged").exists()));
}

const GARBAGE: [u8; 8_192] = [0x5a; 8_192];
