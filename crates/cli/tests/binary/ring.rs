//! `ring plan` and `ring commit`.

use clusterluck::Cluster;
use clusterluck::gossip::liveness::Detector;
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::doctor::three;
use crate::support::{Node, Place, eventually};

/// A plan for this ring, written to a file: `n4` comes, `n3` gets half of its weight, `n2` goes.
async fn planned(one: &Node<'_>, place: &Place, port: &str) -> (String, Value) {
    let file = place.path().join("a plan").display().to_string();
    let insert = format!("n4@127.0.0.1:{port}=80");
    let plan = one
        .data(&[
            "ring", "plan", "--insert", &insert, "--update", "n3=80", "--remove", "n2", "--moves", "-o",
            &file,
        ])
        .await;
    (file, plan)
}

/// Three nodes in a ring, and a fourth that is in none.
async fn nodes(place: &Place) -> [Node<'_>; 4] {
    let one = place.node("n1", &[]).await;
    let seed = format!("127.0.0.1:{}", one.port);
    let (two, three) =
        (place.node("n2", &["--meet", &seed]).await, place.node("n3", &["--meet", &seed]).await);
    eventually("n1 has three members", async || {
        let members = one.data(&["members"]).await;
        members.as_array().unwrap().iter().filter(|member| member["status"] == "member").count() == 3
    })
    .await;
    let four = place.node("n4", &[]).await;
    [one, two, three, four]
}

#[tokio::test]
async fn a_plan_changes_nothing_and_comes_true_when_it_is_committed() {
    let place = Place::new();
    let [one, _two, _three, four] = nodes(&place).await;
    let before = one.data(&["inspect"]).await;
    let (file, plan) = planned(&one, &place, &four.port).await;
    assert_eq!(one.data(&["inspect"]).await["fingerprint"], before["fingerprint"]);
    let moved: f64 = plan["outcome"]["owners_change"].as_f64().unwrap();
    assert!(moved > 0.3 && plan["outcome"]["replicas_change"].as_f64().unwrap() >= moved, "{plan}");
    assert!(!plan["outcome"]["moves"].as_array().unwrap().is_empty());

    assert_eq!(one.run(&["ring", "commit", &file]).await.document(), json!({"ok": true}));
    let after = one.data(&["inspect"]).await;
    let shares = |of: &Value, id: &str, share: &str| {
        let nodes = of.as_array().unwrap().iter();
        nodes.filter(|node| node["id"] == id).find_map(|node| node[share].as_f64())
    };
    for id in ["n1", "n2", "n3", "n4"] {
        let (then, now) =
            (shares(&plan["outcome"]["nodes"], id, "then"), shares(&after["members"], id, "ownership"));
        assert_eq!(then, now, "{id}");
    }
    // It is done, and says so as often as it is asked to.
    assert_eq!(one.run(&["ring", "commit", &file]).await.document(), json!({"ok": true}));
    one.change(&["update", "n1", "-w", "10"]).await;
    let refused = one.run(&["ring", "commit", &file]).await.failure();
    assert!(refused.starts_with("the ring has changed since the plan was made ("), "{refused}");
}

#[tokio::test]
async fn a_commit_that_was_interrupted_goes_on_where_the_ring_is() {
    let place = Place::new();
    let [one, _two, _three, four] = nodes(&place).await;
    let (file, _) = planned(&one, &place, &four.port).await;
    // As far as a first run came.
    let steps: [&[&str]; 3] = [
        &["insert", "n4", "127.0.0.1", &four.port, "-w", "80"],
        &["update", "n3", "-w", "80"],
        &["remove", "n2"],
    ];
    for step in &steps[..2] {
        one.change(&[step, &["--wait"][..]].concat()).await;
    }
    let run = one.run(&["--text", "ring", "commit", &file]).await;
    let members = one.data(&["members"]).await;
    assert!(
        run.success && run.err.contains("give n3 weight 80, already applied\nremove n2\n"),
        "{run:?}, {members}"
    );
    assert_eq!(one.data(&["weights"]).await, json!({"n1": 160, "n3": 80, "n4": 80}));
}

#[tokio::test]
async fn a_commit_stops_where_others_change_the_ring_meanwhile() {
    let place = Place::new();
    let [one, _two, three, four] = nodes(&place).await;
    let (file, _) = planned(&one, &place, &four.port).await;
    // The first step waits for this one.
    four.signal(Signal::STOP);
    let commit = ["--timeout", "60s", "ring", "commit", &file];
    let others = async {
        eventually("n4 is inserted", async || three.data(&["weights"]).await["n4"] == 80).await;
        three.change(&["update", "n1", "-w", "100"]).await;
        eventually("n1 knows", async || one.data(&["weights"]).await["n1"] == 100).await;
        four.signal(Signal::CONT);
    };
    let (committed, ()) = tokio::join!(one.run(&commit), others);
    let refused = committed.failure();
    assert!(refused.contains("the ring was changed concurrently: give n3 weight 80"), "{refused}");
    assert_eq!(one.data(&["weights"]).await, json!({"n1": 100, "n2": 160, "n3": 160, "n4": 80}));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_commit_that_is_repeated_waits_for_what_the_first_did_not_see() {
    let place = Place::new();
    // A commit does not wait for a member that is down, so this node takes none for down.
    let builder = Cluster::builder("n1").cookie_file(place.cookie()).detector(Detector::none());
    let one = builder.start().await.unwrap();
    let two = place.node("n2", &["--meet", &one.address().to_string()]).await;
    let run = async |arguments: &[&str]| place.run_at(one.address().port(), arguments).await;
    eventually("n1 knows n2", async || run(&["weights"]).await.document()["data"]["n2"] == 160).await;
    let file = place.path().join("plan").display().to_string();
    run(&["ring", "plan", "--update", "n1=80", "-o", &file]).await.document();
    two.signal(Signal::STOP);
    for said in ["had acknowledged it", "`n2` has not acknowledged the changes"] {
        // The timeout also limits the handshake. A command that ends there has not begun.
        let mut failure = String::new();
        eventually("the command reaches its wait", async || {
            failure = run(&["--timeout", "1s", "ring", "commit", &file]).await.failure();
            failure.contains("acknowledged")
        })
        .await;
        assert!(failure.contains(said), "{failure}");
    }
    two.signal(Signal::CONT);
    assert_eq!(run(&["ring", "commit", &file]).await.document(), json!({"ok": true}));
}

#[tokio::test]
async fn a_plan_that_removes_the_asked_node_is_for_another_to_carry_out() {
    let place = Place::new();
    let [one, two, _three] = three(&place).await;
    let file = place.path().join("plan").display().to_string();
    one.data(&["ring", "plan", "--update", "n2=80", "--remove", "n1", "-o", &file]).await;
    let refused = one.run(&["ring", "commit", &file]).await.failure();
    let instead = format!("ask `n2` in its place: -H 127.0.0.1 -p {}", two.port);
    assert!(refused.ends_with(&instead), "{refused}");
    assert_eq!(one.data(&["weights"]).await["n2"], 160);
    assert_eq!(two.run(&["ring", "commit", &file]).await.document(), json!({"ok": true}));
}

#[tokio::test]
async fn a_plan_without_effect_moves_nothing() {
    let place = Place::new();
    let one = place.node("n1", &[]).await;
    let shown = one.run(&["--text", "ring", "plan", "--update", "n1=160"]).await.out;
    assert!(shown.contains("\n0.0 % of all keys get another owner; the replicas of 0.0 % change"), "{shown}");
}

#[tokio::test]
async fn what_cannot_be_planned_or_committed_is_said_in_one_line() {
    let place = Place::new();
    let one = place.node("n1", &[]).await;
    let nobody = place.path().join("nobody").display().to_string();
    let insert = ["ring", "plan", "--insert", "n9@192.0.2.1:9", "-o", &nobody];
    one.data(&insert).await;
    let cookie = place.cookie().display().to_string();
    for (arguments, said) in [
        (&["ring", "plan"][..], "the plan is empty"),
        (&["ring", "plan", "--update", "n2=5"], "'n2' is not defined in this ring"),
        (&["ring", "plan", "--insert", "n1@192.0.2.1:9"], "`n1` is a member already"),
        (&["ring", "plan", "--update", "n1=5", "--remove", "n1"], "`n1` is named twice"),
        (&["ring", "plan", "--insert", "n2"], "give an id and an address"),
        (&["ring", "plan", "--update", "n1=-5"], "a weight is a whole number"),
        (&["ring", "commit", &cookie], "is not a plan"),
        (&["ring", "commit", "missing"], "cannot read the plan missing"),
        (
            &["--timeout", "300ms", "ring", "commit", &nobody],
            "has never been reachable: start it at 192.0.2.1:9",
        ),
    ] {
        let run = one.run(&[&["--text"], arguments].concat()).await;
        assert!(!run.success && run.err.contains(said), "{arguments:?}: {run:?}");
    }
}

#[tokio::test]
async fn the_link_between_two_members_is_measured() {
    let place = Place::new();
    let [one, _two, _three] = three(&place).await;
    let measured = one.data(&["bench", "n2", "--from", "n3", "--seconds", "1", "--at-once", "4"]).await;
    for what in ["calls", "calls_at_once", "casts"] {
        assert!(measured[what]["messages"].as_u64().unwrap() > 0, "{measured}");
    }
    assert!(
        measured["calls"]["median_us"].as_u64() <= measured["calls"]["longest_us"].as_u64(),
        "{measured}"
    );
    let alone = one.run(&["bench", "n1"]).await.failure();
    assert!(alone.contains("name another member"), "{alone}");
    let much = one.run(&["bench", "n2", "--bytes", "1048576", "--at-once", "1024"]).await.failure();
    assert!(much.contains("use 4 calls, or 4096 bytes"), "{much}");
}
