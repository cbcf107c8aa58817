//! Locks among real processes, as operators see them.

use std::time::Duration;

use clusterluck::Cluster;
use rustix::process::Signal;
use serde_json::json;

use crate::guide::from_runbooks;
use crate::runbooks::patiently;
use crate::schemas::assert_valid;
use crate::support::{Node, Place, in_time};

const VOTERS: [&str; 3] = ["ash", "birch", "cedar"];
const NAMED: &str = "ash,birch,cedar";

/// Starts `ash`, the other nodes, and a member in this process that takes locks.
async fn start<'a>(place: &'a Place, ids: &[&str]) -> (Node<'a>, Vec<Node<'a>>, Cluster) {
    let ash = place.node("ash", &["--locks", NAMED]).await;
    let meet = format!("127.0.0.1:{}", ash.port);
    let mut others = Vec::new();
    for id in ids {
        others.push(place.node(id, &["--locks", NAMED, "--meet", &meet]).await);
    }
    let holder = Cluster::builder("holder").cookie_file(place.cookie()).in_memory().meet(&meet);
    (ash, others, holder.start_joined(Duration::from_secs(60)).await.unwrap())
}

#[tier::slow]
#[tokio::test(flavor = "multi_thread")]
async fn an_operator_sees_who_holds_a_lock_frees_it_and_changes_the_voters() {
    let place = Place::new();
    let (ash, _others, holder) = start(&place, &["birch", "cedar", "dogwood"]).await;
    let locks = holder.locks(VOTERS).within(Duration::from_secs(60)).await.unwrap();
    let (lock, slot) =
        (locks.write("billing").await.unwrap(), locks.slot("reports", 4.try_into().unwrap()).await.unwrap());

    let shown = ash.data(&["locks"]).await;
    assert_eq!(shown["voters"].as_array().unwrap().len(), 3);
    assert_eq!((&shown["last_token"], &shown["names_total"]), (&json!(slot.token()), &json!(2)));
    let text = ash.run(&["--text", "locks"]).await.out;
    assert!(text.contains("leader") && text.contains("1 of 4"), "{text}");
    let token = lock.token().to_string();
    let one = ash.run(&["--text", "locks", "billing"]).await.out;
    assert!(one.contains("holder") && one.contains(&token), "{one}");
    assert_eq!(ash.run(&["--text", "locks", "nobody"]).await.out.trim(), "nobody is free");

    let foreign = ash.run(&["locks", "billing", "--release", "99"]).await.failure();
    assert_eq!(foreign, "token 99 does not hold `billing`: `clusterluck locks billing` shows the holders");
    let freed = ash.run(&["locks", "billing", "--release", &token]).await.document();
    assert_valid("change", &freed);
    in_time(lock.lost()).await;

    let stranger = ash.run(&["locks", "--replace", "cedar", "oak"]).await.failure();
    assert_eq!(stranger, "'oak' is not defined in this ring.");
    let replaced = ash.run(&["locks", "--replace", "cedar", "dogwood"]).await.document();
    assert_valid("change", &replaced);
    let voters = ash.data(&["locks"]).await["voters"].take();
    let names: Vec<_> = voters.as_array().unwrap().iter().map(|voter| voter["id"].clone()).collect();
    assert_eq!(names, ["ash", "birch", "dogwood"]);

    let refusals = [
        ("ash,birch", "2 voters were named: name three, or five to survive two failures"),
        (
            "ash,birch,oak",
            "`oak` is configured as a lock voter, but is not a member of the ring: start it, or name a member",
        ),
    ];
    for (voters, says) in refusals {
        assert_eq!(ash.run(&["locks", "--voters", voters]).await.failure(), says);
    }
    for (voters, count) in [("ash,birch,cedar,dogwood,holder", 5), ("cedar", 1), (NAMED, 3)] {
        assert_valid("change", &ash.run(&["locks", "--voters", voters]).await.document());
        assert_eq!(ash.data(&from_runbooks("locks", &[])).await["voters"].as_array().unwrap().len(), count);
    }
    let alive = ash.run(&["locks", "--recover", "--voters", "ash"]).await.failure();
    assert!(alive.starts_with("a quorum of the voters ash, birch, cedar is alive"), "{alive}");
    assert!(slot.is_held());
}

/// The runbook for a lost quorum. It takes the 10 s for which a recovery waits.
#[tier::slow]
#[tokio::test(flavor = "multi_thread")]
async fn an_operator_recovers_the_locks_from_two_dead_voters() {
    let place = Place::new();
    let (ash, others, holder) = start(&place, &["birch", "cedar"]).await;
    let open = |voters: &[&str]| holder.locks(voters.to_vec()).within(Duration::from_secs(60));
    let before = open(&VOTERS).await.unwrap().write("billing").await.unwrap();

    for node in others {
        node.signal(Signal::KILL);
        node.ended().await;
    }
    ash.change(&["mremove", "birch", "cedar", "--force"]).await;
    let recovered = ash.run(&patiently(&from_runbooks("locks --recover --voters <ids>", &["ash"]))).await;
    assert!(recovered.success, "{recovered:?}");
    let after = open(&["ash"]).await.unwrap().write("billing").await.unwrap();
    assert!(!before.is_held() && after.token() > before.token());
}

/// The runbook for a restore. It also waits for 10 s.
#[tier::slow]
#[tokio::test(flavor = "multi_thread")]
async fn an_operator_raises_the_tokens_of_a_new_cluster_above_those_of_restored_data() {
    let place = Place::new();
    let (ash, _others, holder) = start(&place, &["birch", "cedar"]).await;
    let open = || holder.locks(VOTERS).within(Duration::from_secs(60));
    let stored = open().await.unwrap().write("billing").await.unwrap().token() + 1_000_000;
    let token = stored.to_string();
    let raise = from_runbooks("locks --recover --voters <ids> --above <token>", &[NAMED, &token]);
    let raised = ash.run(&patiently(&raise)).await;
    assert!(raised.success, "{raised:?}");
    assert!(open().await.unwrap().write("invoices").await.unwrap().token() > stored);
}

#[tokio::test]
async fn two_voters_are_refused_before_the_node_starts() {
    let place = Place::new();
    let cookie = place.cookie().display().to_string();
    let run = place.run(&["--cookie-file", &cookie, "start", "ash", "--locks", "ash,birch"]).await;
    let says = "--locks: 2 voters were named: name three, or five to survive two failures";
    assert_eq!(run.failure(), says);
}
