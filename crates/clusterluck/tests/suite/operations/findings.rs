//! Each finding of a layer, made real. The clock is paused (`start_paused = true`).

use clusterluck::Client;
use clusterluck::keyed::Kind;
use clusterluck::metrics::open_metrics;

use super::*;
use crate::common::cookie;

#[tokio::test(start_paused = true)]
async fn a_healthy_cluster_has_no_findings() {
    let machines = Machines::new();
    let node =
        |id| machines.on_disk(id).table::<u64>("numbers").keyed("counters", counter).names().locks(ABC);
    let nodes = start(ABC.map(node)).await;
    let lock = nodes[0].locks(ABC).await.unwrap().write("ada").await.unwrap();
    numbers(&nodes[0]).await.claim("ada", lock.token()).await.unwrap().set(1).await.unwrap();
    for node in &nodes {
        assert_eq!(node.health().await.findings, []);
    }
}

#[tokio::test(start_paused = true)]
async fn a_table_that_cannot_be_opened_is_named_with_cause_and_cure_until_it_is_open() {
    let machines = Machines::new();
    let alone = || builder(&machines.network, "a").data_dir(machines.folder.path());
    alone().table::<u64>("numbers").start().await.unwrap().shutdown(10 * SECOND).await;
    let node = alone().start().await.unwrap();
    assert!(finding(&node, "unused-file").await.contains("delete tables/numbers.table"));
    ready(&node).await;

    node.table::<u64>("numbers").copies(2).open().await.unwrap_err();
    let found = finding(&node, "cannot-open").await;
    assert!(found.contains("on 3 replicas, not") && found.contains("replication factor"), "{found}");
    assert_eq!(node.health().await.obstacles, [found]);

    numbers(&node).await;
    node.table::<u64>("numbers").copies(2).open().await.unwrap_err();
    assert_eq!(node.health().await.findings, [], "a wrong handle of an open table harms nothing");
}

#[tokio::test(start_paused = true)]
async fn a_voter_whose_file_is_damaged_is_not_ready() {
    let machines = Machines::new();
    std::fs::write(machines.folder.path().join("locks.redb"), [7; 8_192]).unwrap();
    let node =
        builder(&machines.network, "a").data_dir(machines.folder.path()).locks(["a"]).start().await.unwrap();
    let found = finding(&node, "cannot-open").await;
    assert!(found.contains("locks.redb") && found.ends_with("retries automatically"), "{found}");
    assert!(!node.health().await.is_ready());
    let metrics = open_metrics(&node.checked_metrics().await);
    assert!(
        metrics.contains("clusterluck_ready 0.0") && metrics.contains(r#"{code="cannot-open","#),
        "{metrics}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_program_whose_open_has_failed_is_not_promised_a_retry() {
    let machines = Machines::new();
    std::fs::write(machines.folder.path().join("locks.redb"), [7; 8_192]).unwrap();
    for folder in ["durable", "tables"] {
        std::fs::write(machines.folder.path().join(folder), "in the way").unwrap();
    }
    let node = builder(&machines.network, "a").data_dir(machines.folder.path()).start().await.unwrap();
    node.locks(["a"]).await.unwrap_err();
    node.table::<u64>("numbers").open().await.unwrap_err();
    #[cfg(feature = "durable")]
    node.open_store(None, |same| same).await.unwrap_err();
    let mut findings = node.health().await.findings;
    findings.retain(|finding| finding.code == "cannot-open");
    assert_eq!(findings.len(), 2 + usize::from(cfg!(feature = "durable")), "{findings:?}");
    assert!(findings.iter().all(|finding| finding.advice.contains("restart the node")), "{findings:?}");
}

#[tokio::test(start_paused = true)]
async fn metrics_that_do_not_wait_follow_readiness_without_any_finding() {
    let node = builder(&Machines::new().network, "a").start().await.unwrap();
    let says = async |line| open_metrics(&node.metrics()).contains(line);
    eventually("it is ready", || says("clusterluck_ready 1.0")).await;
    node.leave(false).await.unwrap();
    eventually("it is in no ring", || says("clusterluck_ready 0.0")).await;
    assert_eq!(node.health().await.findings, []);
}

#[tokio::test(start_paused = true)]
async fn a_voter_that_does_not_vote_and_a_lost_quorum_are_found() {
    let machines = Machines::new();
    let mut nodes = start(ABC.map(|id| machines.diskless(id).locks(ABC))).await;
    let leader = run(&nodes[0], &control::Locks { name: None }).await.unwrap().leader;
    let at = ABC.iter().position(|id| *id == leader).unwrap();
    let (next, last) = ((at + 1) % 3, (at + 2) % 3);
    nodes[next].shutdown(10 * SECOND).await;
    nodes[next] = machines.diskless(ABC[next]).start().await.unwrap();
    assert!(finding(&nodes[at], "voter-absent").await.contains("is up and does not vote"));
    nodes[last].shutdown(10 * SECOND).await;
    assert!(finding(&nodes[at], "no-leader").await.contains("start a majority of the voters"));
}

#[tokio::test(start_paused = true)]
async fn a_voter_votes_after_a_restart_with_a_list_that_names_only_removed_members() {
    let machines = Machines::new();
    let mut nodes = start(["a", "b"].map(|id| machines.on_disk(id).locks(["a"]))).await;
    let before = nodes[1].locks(["a"]).await.unwrap().write("ada").await.unwrap().token();
    run(&nodes[0], &control::SetVoters { voters: vec!["b".to_owned()] }).await.unwrap();
    nodes[0].leave(false).await.unwrap();
    eventually("a has left", || async { nodes[1].view().members().len() == 1 }).await;
    for node in nodes.drain(..) {
        node.shutdown(10 * SECOND).await;
    }
    let node = machines.on_disk("b").locks(["a"]).start().await.unwrap();
    assert!(node.locks(["a"]).await.unwrap().write("bob").await.unwrap().token() > before);
}

#[tokio::test(start_paused = true)]
async fn tokens_that_restarted_below_a_fence_are_found_and_raised() {
    let machines = Machines::new();
    let alone = || {
        builder(&machines.network, "a").data_dir(machines.folder.path()).table::<u64>("numbers").locks(["a"])
    };
    let node = alone().start().await.unwrap();
    let lock = node.locks(["a"]).await.unwrap().write("ada").await.unwrap();
    numbers(&node).await.claim("ada", lock.token()).await.unwrap().set(1).await.unwrap();
    node.shutdown(10 * SECOND).await;
    std::fs::remove_file(machines.folder.path().join("locks.redb")).unwrap();
    let node = alone().start().await.unwrap();
    let found = finding(&node, "tokens-restarted").await;
    assert!(
        found.starts_with(
            "table `numbers` has keys guarded by token 1, and the locks have only reached token 0"
        )
    );
    run(&node, &control::RecoverLocks { voters: vec!["a".to_owned()], above: 1 }).await.unwrap();
    let lock = node.locks(["a"]).await.unwrap().write("ada").await.unwrap();
    numbers(&node).await.claim("ada", lock.token()).await.unwrap().set(2).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_keyed_handler_that_hangs_is_named_with_kind_and_key() {
    let machines = Machines::new();
    let node = builder(&machines.network, "a")
        .keyed("counters", Kind::new(counter).mailbox(10))
        .start()
        .await
        .unwrap();
    for _ in 0..10 {
        node.keyed::<Counter>("counters").key("ada").cast(Hang).await.unwrap();
    }
    let found = finding(&node, "full-mailbox").await;
    assert!(
        found.starts_with("key `ada` of kind `counters` has") && found.contains("of 10 messages"),
        "{found}"
    );
    let found = finding(&node, "stuck-handler").await;
    assert!(
        found.starts_with("key `ada` of kind `counters` has been handling") && found.contains("Hang"),
        "{found}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_client_that_connects_causes_no_work_for_each_name() {
    let machines = Machines::new();
    let node = builder(&machines.network, "a").names().start().await.unwrap();
    let server = node.servers().spawn_unnamed(Counter::default()).await.unwrap();
    for name in 0..20 {
        node.names().unwrap().register(&name.to_string(), &server).await.unwrap();
    }
    tokio::time::sleep(10 * SECOND).await;
    let handled = || node.keyed_servers().kinds()[0].handled;
    let before = handled();
    let client = Client::builder().cookie(cookie(false)).transport(machines.network.host("client"));
    let _client = client.seed(node.address().to_string()).connect().await.unwrap();
    tokio::time::sleep(10 * SECOND).await;
    assert_eq!(handled(), before);
}
