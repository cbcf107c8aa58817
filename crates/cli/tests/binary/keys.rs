//! A cluster of real processes gets another cookie while it is called.

use std::time::Duration;

use clusterluck::Cluster;
use clusterluck::control::{Client, Ping};
use clusterluck::netkernel::{Cookie, Net};
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::echo::{self, Echo, Say};
use crate::schemas::assert_valid;
use crate::support::{Node, Place, Run, finished, in_time, pace};

const SECOND: Duration = Duration::from_secs(1);

/// Runs `keys …` against a node, with the cookie in this file.
async fn keys(place: &Place, port: &str, cookie: &str, arguments: &[&str]) -> Run {
    let cookie = place.path().join(cookie);
    let mut command = place.binary();
    command.args(["-p", port, "--cookie-file"]).arg(cookie).arg("keys").args(arguments);
    finished(command.current_dir(place.path())).await
}

/// The data of a step that has missed nobody.
fn data(run: &Run) -> Value {
    let document = run.document();
    assert_valid("keys", &document);
    assert!(run.success, "{run:?}");
    assert_eq!(document["data"]["missed"], json!([]));
    document["data"].clone()
}

fn new_cookie(place: &Place) -> Cookie {
    let cookie = Cookie::generate().unwrap();
    cookie.write_new_file(place.path().join("new")).unwrap();
    cookie
}

#[tokio::test]
async fn three_steps_change_the_cookie_of_all_members_and_it_outlives_their_restart() {
    let place = Place::new();
    let folder = |id: &str| place.path().join(id).display().to_string();
    let ash = place.node("ash", &["--data-dir", &folder("ash")]).await;
    let meet = format!("127.0.0.1:{}", ash.port);
    let birch = place.node("birch", &["--data-dir", &folder("birch"), "--meet", &meet]).await;
    let cedar = place.node("cedar", &["--meet", &meet]).await;
    let (old, new) = (Cookie::read_file(place.cookie()).unwrap(), new_cookie(&place));
    let (old, new) = (old.name().to_string(), new.name().to_string());

    let early = keys(&place, &ash.port, "cookie", &["retire", "cookie"]).await.failure();
    assert_eq!(
        early,
        format!("ash, birch and cedar dial with the key {old}: `clusterluck keys use` another first")
    );
    let added = data(&keys(&place, &birch.port, "cookie", &["add", "new"]).await);
    assert_eq!(
        added,
        json!({"name": new, "members": ["ash", "birch", "cedar"], "not_kept_by": ["cedar"], "missed": []})
    );
    let listed = data(&keys(&place, &ash.port, "cookie", &["list"]).await);
    assert_eq!((&listed["keys"][0]["name"], &listed["keys"][1]["name"]), (&json!(old), &json!(new)));
    assert_eq!(listed["keys"][0]["primary_on"], json!(["ash", "birch", "cedar"]));
    data(&keys(&place, &ash.port, "cookie", &["use", &new]).await);
    data(&keys(&place, &ash.port, "new", &["retire", "cookie"]).await);

    let refused = keys(&place, &ash.port, "cookie", &["list"]).await.failure();
    assert!(refused.contains("refused the cookie in"), "{refused}");
    let port = birch.port.clone();
    assert!(stopped(birch).await.contains("a key was retired"));
    // It is given the old cookie again, and finds its way by what it has kept.
    let birch = place.node_at("birch", &port, &["--data-dir", &folder("birch")]).await;
    let listed = data(&keys(&place, &port, "new", &["list"]).await);
    assert_eq!(listed["keys"][0]["accepted_by"], json!(["ash", "birch", "cedar"]));
    let log = [stopped(birch).await, stopped(ash).await, stopped(cedar).await].concat();
    assert!(log.contains("was given a cookie that is retired"), "{log}");
    for cookie in ["cookie", "new"] {
        let digits = std::fs::read_to_string(place.path().join(cookie)).unwrap();
        assert!(!log.contains(&digits[..16]), "{cookie}");
    }

    // A new cookie in its file does not end the one that the node has kept.
    std::fs::remove_file(place.cookie()).unwrap();
    Cookie::generate().unwrap().write_new_file(place.cookie()).unwrap();
    let log = stopped(place.node("ash", &["--data-dir", &folder("ash")]).await).await;
    assert!(log.contains("still accepts those in its data directory"), "{log}");
}

/// It may know no other key, and would be refused when it comes back.
#[tokio::test]
async fn a_key_is_not_retired_while_a_member_is_away() {
    let place = Place::new();
    let old = Cookie::read_file(place.cookie()).unwrap().name().to_string();
    new_cookie(&place);
    let ash = place.node("ash", &[]).await;
    stopped(place.node("birch", &["--meet", &format!("127.0.0.1:{}", ash.port)]).await).await;
    for step in ["add", "use"] {
        let missed = keys(&place, &ash.port, "cookie", &[step, "new"]).await.document();
        assert_eq!(missed["data"]["missed"][0]["id"], "birch");
    }
    let refused = keys(&place, &ash.port, "cookie", &["retire", &old]).await.failure();
    assert!(refused.starts_with("no answer from birch"), "{refused}");
    let listed = keys(&place, &ash.port, "cookie", &["list"]).await.document();
    assert_eq!(listed["data"]["keys"][1]["name"], old);
    let forced = keys(&place, &ash.port, "cookie", &["retire", &old, "--force"]).await.document();
    assert_eq!(forced["data"]["members"], json!(["ash"]));
}

async fn stopped(mut node: Node<'_>) -> String {
    node.end_input();
    let (in_order, log) = node.ended().await;
    assert!(in_order, "{log}");
    log
}

#[tokio::test]
async fn a_cookie_comes_from_standard_input_and_a_bad_one_from_nowhere() {
    let place = Place::new();
    let ash = place.node("ash", &[]).await;
    new_cookie(&place);
    let mut command = place.binary_by(&["sh", "-c", r#""$0" "$@" <new"#]);
    command.args(["-p", &ash.port, "--cookie-file"]).arg(place.cookie()).args(["keys", "add", "-"]);
    data(&finished(command.current_dir(place.path())).await);
    place.private_file("bad", "5a5a5a5a5a5a5a5a\n");
    for (arguments, says) in [
        (&["add", "bad"][..], "64 hexadecimal digits"),
        (&["add", "missing"], "there is no cookie file missing"),
        (&["use", "0123456"], "there is no cookie file 0123456"),
        (&["retire", "01234567"], "no member accepts the key 01234567"),
    ] {
        let failure = keys(&place, &ash.port, "cookie", arguments).await.failure();
        assert!(failure.contains(says) && !failure.contains("5a5a"), "{arguments:?}: {failure}");
    }
    // A member that does not know the key says so by itself.
    let used = keys(&place, &ash.port, "cookie", &["use", "01234567"]).await;
    assert!(!used.success);
    assert_eq!(used.document()["data"]["missed"][0]["id"], "ash");
}

/// Twenty nodes call each other all the time while their cookie is changed.
#[tier::slow]
#[tokio::test(flavor = "multi_thread")]
async fn twenty_nodes_get_another_cookie_and_no_call_is_lost() {
    let place = Place::new();
    new_cookie(&place);
    let mut nodes: Vec<Cluster> = Vec::new();
    for index in 0..20 {
        let id = format!("n{index:02}");
        let mut builder = Cluster::builder(&id).cookie_file(place.cookie()).data_dir(place.path().join(&id));
        if let Some(first) = nodes.first() {
            builder = builder.meet(first.address().to_string());
        }
        let node = builder.start_joined(60 * SECOND).await.unwrap();
        node.spawn(echo::NAME, Echo::new(id)).await.unwrap();
        nodes.push(node);
    }
    for node in &nodes {
        let whole = async {
            let mut views = node.gossip().watch();
            views.until(|view| view.members().len() == 20).await;
            for other in nodes.iter().filter(|other| other.id() != node.id()) {
                node.kernel().dial(&other.address(), Some(&other.id()), 60 * SECOND).await.unwrap();
            }
        };
        tokio::time::timeout(60 * SECOND, whole).await.unwrap();
    }
    let made_anew = || {
        let peers = nodes.iter().flat_map(|node| node.kernel().peers());
        peers.map(|peer| peer.traffic.reconnects).sum::<u64>()
    };
    let before = made_anew();
    let (called, mut callers) = (watch::Sender::new(0_u64), JoinSet::new());
    for (at, node) in nodes.iter().enumerate() {
        let (echo, called) = (node.addr::<Echo>(&nodes[(at + 7) % 20].id(), echo::NAME), called.clone());
        callers.spawn(async move {
            let mut pace = pace(100);
            loop {
                pace.tick().await;
                echo.call(Say { text: "hello".into() }).await.unwrap();
                called.send_modify(|called| *called += 1);
            }
        });
    }
    let port = nodes[0].address().port().to_string();
    for (cookie, step) in
        [("cookie", ["add", "new"]), ("cookie", ["use", "new"]), ("new", ["retire", "cookie"])]
    {
        let done = data(&keys(&place, &port, cookie, &step).await);
        assert_eq!(done["members"].as_array().unwrap().len(), 20, "{step:?}");
        let (mut calls, wanted) = (called.subscribe(), *called.borrow() + 100);
        tokio::select! {
            lost = callers.join_next() => panic!("{step:?}: a call was lost: {lost:?}"),
            _ = in_time(calls.wait_for(|called| *called >= wanted)) => {}
        }
    }
    assert_eq!(made_anew(), before, "a session ended");
    callers.shutdown().await;
    let address = nodes[7].address();
    let old = Cookie::read_file(place.cookie()).unwrap();
    assert!(Client::connect(&address, None, &old, 5 * SECOND).await.is_err());
    let new = Cookie::read_file(place.path().join("new")).unwrap();
    let client = Client::connect(&address, None, &new, 5 * SECOND).await.unwrap();
    assert_eq!(client.run(&Ping {}).await.unwrap(), "pong");
    client.close().await;
}
