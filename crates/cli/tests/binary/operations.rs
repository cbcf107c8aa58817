//! What operators see of stock nodes that keep data: probes, `ok-to-stop`, `doctor`, `ring plan` and `leave`.

use clusterluck::Cluster;
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::disk::{fill, node_on_a_disk};
use crate::doctor::codes;
use crate::metrics::{answer, exporter_of};
use crate::mounts;
use crate::schemas::assert_valid;
use crate::support::{Node, Place, eventually};

/// Starts a node that meets `seed`, and waits until the two know each other.
async fn joined<'a>(place: &'a Place, id: &str, seed: &Node<'_>, more: &[&str]) -> Node<'a> {
    let address = format!("127.0.0.1:{}", seed.port);
    let node = place.node(id, &[&["--meet", &address], more].concat()).await;
    for (asked, other) in [(seed, id), (&node, &seed.id)] {
        eventually("each sees the other as a connected member", async || {
            let members = asked.data(&["members"]).await;
            let is_other = |member: &Value| member["id"] == other && member["status"] == "member";
            members.as_array().unwrap().iter().any(|member| is_other(member) && member["connected"] == true)
        })
        .await;
    }
    node
}

async fn set(node: &Node<'_>, key: &str) {
    eventually("a write succeeds", async || node.run(&["table", "t", "set", key, "value"]).await.success)
        .await;
}

/// What `doctor` says, once it finds this code.
async fn found(node: &Node<'_>, code: &str) -> String {
    let mut document = Value::Null;
    eventually("doctor finds it", async || {
        document = node.run(&["doctor"]).await.document();
        codes(&document).contains(&code)
    })
    .await;
    assert_valid("doctor", &document);
    let at = codes(&document).iter().position(|found| *found == code).unwrap();
    document["data"]["findings"][at]["says"].as_str().unwrap().to_owned()
}

#[tier::slow]
#[tokio::test]
async fn a_node_that_lacks_a_table_is_live_and_not_ready_and_no_other_is_ok_to_stop() {
    let place = Place::new();
    let one = place.node("n1", &["--table", "t", "--metrics-listen", "127.0.0.1:0"]).await;
    let _two = joined(&place, "n2", &one, &["--table", "t"]).await;
    set(&one, "key").await;
    eventually("n1 is ready", async || {
        answer(exporter_of(&one), "GET /ready").await.starts_with("HTTP/1.1 200")
    })
    .await;
    let three = joined(&place, "n3", &one, &["--metrics-listen", "127.0.0.1:0"]).await;
    eventually("n3 is not ready, and names the table", async || {
        let page = answer(exporter_of(&three), "GET /ready").await;
        page.starts_with("HTTP/1.1 503") && page.contains("table `t`")
    })
    .await;
    assert!(answer(exporter_of(&three), "GET /live").await.starts_with("HTTP/1.1 200"));
    assert!(three.run(&["ping", "--ready"]).await.failure().contains("is not open here"));
    assert!(found(&one, "not-open").await.ends_with("is open on n1 and n2, and not on n3"));

    let refused = one.run(&["ok-to-stop", "n2", "--wait=300ms"]).await;
    let document = refused.document();
    assert_valid("ok-to-stop", &document);
    assert_eq!((refused.success, &document["data"]["risks"][0]["kind"]), (false, &json!("unavailable")));
    assert_eq!(one.data(&["ok-to-stop", "n3", "--wait"]).await["ok_to_stop"], true);
    for (ids, says) in [(&["n4"][..], "not defined"), (&["n1", "n2", "n3"], "name fewer")] {
        let run = one.run(&[&["--text", "ok-to-stop"], ids].concat()).await;
        assert!(run.error_line().contains(says), "{run:?}");
    }
}

#[tier::slow]
#[tokio::test]
async fn a_hand_off_that_nobody_takes_is_found() {
    let place = Place::new();
    let one = place.node("n1", &["--table", "t:1"]).await;
    for key in 0..20 {
        set(&one, &key.to_string()).await;
    }
    let _two = joined(&place, "n2", &one, &[]).await;
    assert_eq!(found(&one, "catching-up").await, "table `t` is still syncing or handing off replicas on n1");
}

#[tier::slow]
#[tokio::test]
async fn a_node_that_its_seed_refuses_is_found() {
    let (place, other) = (Place::new(), Place::new());
    let stranger = other.node("n1", &[]).await;
    let node = place.node("n2", &["--meet", &format!("127.0.0.1:{}", stranger.port)]).await;
    let says = found(&node, "not-joined").await;
    assert!(says.starts_with("the node on n2") && says.contains("the cookies differ"), "{says}");
}

#[tier::slow]
#[tokio::test]
async fn tables_whose_thread_is_blocked_are_found() {
    let place = Place::new();
    let one = place.node("n1", &[]).await;
    let program = Cluster::builder("program").cookie_file(place.cookie()).in_memory();
    let program = program.meet(format!("127.0.0.1:{}", one.port)).start().await.unwrap();
    // A table runs on the runtime that opened it. This one has one thread, which blocks until `unblock` is dropped.
    let (unblock, blocked) = std::sync::mpsc::sync_channel::<()>(0);
    let (first, second) = (program.table::<u64>("first"), program.table::<u64>("second"));
    let thread = std::thread::spawn(move || {
        tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
            let _open = first.open().await.unwrap();
            let _ended = tokio::join!(biased; second.open(), async { blocked.recv() });
        });
    });
    assert_eq!(found(&one, "opening").await, "table `second` on program is being opened");
    assert!(found(&one, "unresponsive").await.starts_with("table `first` on program has not reported"));
    drop(unblock);
    thread.join().unwrap();
}

#[tokio::test]
async fn a_plan_says_how_much_data_moves_and_a_forced_leave_how_much_may_be_lost() {
    let place = Place::new();
    let one = place.node("n1", &["--table", "t:1"]).await;
    for key in 0..10 {
        set(&one, &key.to_string()).await;
    }
    let two = joined(&place, "n2", &one, &["--table", "t:1", "--weight", "0"]).await;
    let plan = two.data(&["ring", "plan", "--update", "n2=160", "--remove", "n1"]).await;
    let moved = &plan["outcome"]["data"]["moved"][0];
    assert_eq!((&moved["subject"], &moved["keys"]), (&json!("table `t`"), &json!(10)), "{plan}");
    assert!(moved["bytes"].as_u64().unwrap() > 50);
    assert!(two.run(&["remove", "n1"]).await.failure().contains("up to 10 keys"));
    assert!(one.run(&["leave"]).await.failure().contains("too few members can take over table `t`"));
    let risk = &one.data(&["leave", "--force"]).await["risks"][0];
    assert_eq!((&risk["kind"], &risk["keys"]), (&json!("loss"), &json!(10)));
}

#[tier::slow]
#[tokio::test]
async fn no_command_removes_two_stopped_members_that_may_have_data() {
    for layer in [["--table", "t"], ["--durable", "n1"]] {
        let place = Place::new();
        let folders = ["n1", "n2", "n3"].map(|id| place.path().join(id).display().to_string());
        let options = |node: usize| [layer[0], layer[1], "--data-dir", &folders[node]];
        let one = place.node("n1", &options(0)).await;
        if layer[0] == "--durable" {
            let is_founded = async || one.run(&["durable"]).await.document()["data"]["shards"][0].is_object();
            eventually("the store is founded", is_founded).await;
        }
        for (index, id) in [(1, "n2"), (2, "n3")] {
            let node = joined(&place, id, &one, &options(index)).await;
            node.signal(Signal::TERM);
            node.ended().await;
        }
        let plan = place.path().join("plan").display().to_string();
        let planned = one.data(&["ring", "plan", "--remove=n2", "--remove=n3", "-o", &plan]).await;
        assert!(
            planned["outcome"]["data"]["risks"].to_string().contains("its data is not known"),
            "{planned}"
        );
        assert!(one.run(&["ring", "commit", &plan]).await.failure().contains("its data is not known"));
        for removal in [&["remove", "n2"][..], &["mremove", "n2", "n3"]] {
            assert!(one.run(removal).await.failure().contains("nothing was removed"), "{layer:?}");
        }
        assert_eq!(one.data(&["has", "n2"]).await, true);
    }
}

#[tokio::test]
async fn a_member_without_data_does_not_remove_the_stopped_member_that_has_the_only_replicas() {
    let place = Place::new();
    let one = place.node("n1", &["--table", "t:1"]).await;
    let two = joined(&place, "n2", &one, &["--table", "t:1"]).await;
    let gateway = joined(&place, "n3", &one, &["--weight", "0"]).await;
    two.signal(Signal::TERM);
    two.ended().await;
    let plan = place.path().join("plan").display().to_string();
    gateway.data(&["ring", "plan", "--remove=n2", "-o", &plan]).await;
    assert!(gateway.run(&["ring", "commit", &plan]).await.failure().contains("its data is not known"));
    assert!(gateway.run(&["remove", "n2"]).await.failure().contains("replicas were all on n2"));
}

#[tier::slow]
#[tokio::test]
async fn a_voter_that_restarts_without_its_locks_cannot_leave() {
    let place = Place::new();
    let folder = place.path().join("n1").display().to_string();
    let one = place.node("n1", &["--locks", "n1", "--data-dir", &folder]).await;
    eventually("the locks are open", async || one.run(&["locks"]).await.success).await;
    one.signal(Signal::TERM);
    one.ended().await;
    let one = place.node("n1", &["--data-dir", &folder]).await;
    let _two = joined(&place, "n2", &one, &[]).await;
    assert!(one.run(&["leave"]).await.failure().contains("the lock service is not open on n1"));
    assert!(one.run(&["doctor"]).await.out.contains("has a voter's file here"));
}

#[tokio::test]
async fn a_node_that_runs_out_of_time_to_leave_names_what_is_left_and_the_flag() {
    let place = Place::new();
    let one = place.node("n1", &["--table", "t"]).await;
    let two = joined(&place, "n2", &one, &["--table", "t", "--leave-on-exit", "--grace", "1s"]).await;
    set(&two, "key").await;
    one.signal(Signal::STOP);
    two.signal(Signal::TERM);
    let (_, log) = two.ended().await;
    assert!(log.contains("partitions of table `t` left; increase --grace"), "{log}");
}

#[tier::slow]
#[tokio::test]
async fn a_full_disk_is_found_and_keeps_others_from_leaving_their_data_to_it() {
    if !mounts::are_allowed("a full disk").await {
        return;
    }
    let place = Place::new();
    let one = node_on_a_disk(&place, "n1", "size=8m", &["--table", "t"]).await;
    let two = joined(&place, "n2", &one, &["--table", "t"]).await;
    set(&one, "key").await;
    fill(&place, &one);
    let (value, mut key) = ("x".repeat(100_000), 0);
    eventually("a write is refused", async || {
        key += 1;
        !two.run(&["table", "t", "set", &key.to_string(), &value]).await.success
    })
    .await;
    assert!(found(&two, "disk-full").await.starts_with("the data directory on n1 has"));
    assert!(found(&two, "disk").await.starts_with("table `t` on n1 could not store its last write"));
    assert!(two.run(&["leave"]).await.failure().contains("n1 cannot store writes"));
    assert_eq!(two.data(&["weight", "n2"]).await, 160);
}
