//! `doctor` and `why`, of real nodes.

use std::collections::BTreeSet;

use clusterluck::Cluster;
use clusterluck::Wire;
use clusterluck::genserver::{Cx, GenServer, HandleCast, Outcome, Routes};
use clusterluck::netkernel::Cookie;
use rustix::process::Signal;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::guide::read;
use crate::lab::Lab;
use crate::proxy::Proxied;
use crate::schemas::assert_valid;
use crate::support::{Node, Place, eventually, running};

/// Three nodes that know each other.
pub(crate) async fn three(place: &Place) -> [Node<'_>; 3] {
    let one = place.node("n1", &[]).await;
    let seed = format!("127.0.0.1:{}", one.port);
    let (two, three) =
        (place.node("n2", &["--meet", &seed]).await, place.node("n3", &["--meet", &seed]).await);
    for node in [&one, &two, &three] {
        eventually("each has a link to each", async || {
            let members = node.data(&["members"]).await;
            let members = members.as_array().unwrap();
            members.len() == 3 && members.iter().all(|member| member["connected"] == true)
        })
        .await;
    }
    [one, two, three]
}

pub(crate) fn codes(document: &Value) -> Vec<&str> {
    let findings = document["data"]["findings"].as_array().unwrap();
    findings.iter().map(|finding| finding["code"].as_str().unwrap()).collect()
}

#[tokio::test]
async fn a_healthy_cluster_has_no_findings_and_the_guide_knows_every_check() {
    let place = Place::new();
    let nodes = three(&place).await;
    let examined = nodes[1].data(&["doctor", "--strict"]).await;
    assert_eq!(
        (&examined["asked"], &examined["silent"], &examined["findings"]),
        (&json!(3), &json!([]), &json!([]))
    );
    let guide = read("docs/pages/troubleshooting.md");
    let rows = guide.lines().take_while(|line| *line != "## Symptoms");
    let documented: BTreeSet<_> = rows.filter_map(|row| row.strip_prefix("| `")?.split('`').next()).collect();
    let checked = examined["passed"].as_array().unwrap().iter().map(|code| code.as_str().unwrap());
    assert_eq!(documented, checked.collect());
    let why = nodes[0].data(&["why", "n2"]).await;
    assert_eq!(
        (&why["says"], &why["seen"][0]["by"]),
        (&json!("n2 answers, and all members reach it"), &json!("n1"))
    );
}

#[tier::slow]
#[tokio::test]
async fn a_member_that_was_killed_is_named_with_the_reason() {
    let place = Place::new();
    let [one, _two, three] = three(&place).await;
    three.signal(Signal::KILL);
    let run = one.run(&["doctor"]).await;
    let document = run.document();
    assert_valid("doctor", &document);
    assert_eq!((run.success, codes(&document)), (false, vec!["down"]), "{document}");
    let finding = &document["data"]["findings"][0];
    assert_eq!(finding["about"], json!(["n3"]));
    assert!(finding["evidence"][0].as_str().unwrap().contains("refused"), "{finding}");

    assert_eq!(one.data(&["why", "n2"]).await["says"], "n2 answers; no answer from n3");

    one.change(&["remove", "n3", "--wait"]).await;
    let why = one.data(&["why", "n3"]).await;
    assert!(why["says"].as_str().unwrap().starts_with("n3 was removed by n1"), "{why}");
    let unknown = one.run(&["why", "nobody"]).await.failure();
    assert!(unknown.contains("no member knows `nobody`"), "{unknown}");
}

#[tier::slow]
#[tokio::test]
async fn a_member_that_came_back_with_another_cookie_is_found_at_once() {
    let place = Place::new();
    let [one, _two, three] = three(&place).await;
    let port = three.port.clone();
    // In good order, as in a rolling change, which is no fault.
    three.signal(Signal::TERM);
    assert!(three.ended().await.0);
    let other = place.private_file("other", &"1".repeat(64)).display().to_string();
    let _three = place.node_at("n3", &port, &["--cookie-file", &other]).await;
    let document = comes_to_find(&one, &["other-cookie"]).await;
    assert_eq!(document["data"]["findings"][0]["says"], "n3 has a different cookie from n1 and n2");
}

#[tier::slow]
#[tokio::test]
async fn two_nodes_that_are_cut_from_each_other_are_named_though_all_are_alive() {
    let Some(lab) = Lab::new("d", 4).await else { return };
    let place = Place::new();
    let _nodes = lab.start(&place).await;
    lab.pass_both(&[1], &[2], false).unwrap();
    eventually("n1 and n2 are found to be parted", async || {
        let document = lab.run(&place, 0, &["doctor"]).await.document();
        codes(&document) == ["no-way"] && document["data"]["findings"][0]["about"] == json!(["n1", "n2"])
    })
    .await;
    let why = lab.run(&place, 0, &["why", "n2"]).await.document();
    assert_eq!(why["data"]["says"], "n2 answers, but is unreachable from n1");

    // Now whoever asks is the one that does not reach a member.
    lab.pass_both(&[1], &[2], true).unwrap();
    lab.pass_both(&[0], &[3], false).unwrap();
    eventually("n3 is found to be silent", async || {
        let document = lab.run(&place, 0, &["doctor"]).await.document();
        codes(&document) == ["silent"] && document["data"]["findings"][0]["about"] == json!(["n3"])
    })
    .await;
}

/// What is found, again and again until it is this.
async fn comes_to_find(node: &Node<'_>, codes: &[&str]) -> Value {
    let mut document = Value::Null;
    eventually(&format!("{codes:?} is found"), async || {
        document = node.run(&["doctor"]).await.document();
        assert_valid("doctor", &document);
        self::codes(&document) == codes
    })
    .await;
    document
}

#[tier::slow]
#[tokio::test]
async fn both_sides_of_a_partition_and_what_it_leaves_behind_are_found() {
    let place = Place::new();
    let mut cluster = Proxied::start(&place, 4).await;
    cluster.order("cut n1 n2 | n3 n4").await;
    let [one, _, three, _] = &cluster.nodes[..] else { unreachable!("four were started") };
    let document = comes_to_find(one, &["no-way"]).await;
    let says = "n1 and n2 are partitioned from n3 and n4; all are alive";
    assert_eq!(document["data"]["findings"][0]["says"], says);
    one.change(&["update", "n4", "-w", "80"]).await;
    three.change(&["update", "n4", "-w", "240"]).await;
    comes_to_find(one, &["no-way", "keys-differ"]).await;
    three.change(&["insert", "n5", "127.0.0.1", "9"]).await;
    comes_to_find(one, &["no-way", "views-differ"]).await;
    cluster.order("heal").await;
    cluster.order("until converged").await;
    cluster.nodes[2].change(&["remove", "n5"]).await;
    let document = comes_to_find(&cluster.nodes[0], &["conflict"]).await;
    let says = "two changes of n4 were made at the same time, and one was chosen";
    assert_eq!(document["data"]["findings"][0]["says"], says);
}

#[tier::slow]
#[tokio::test]
async fn a_cluster_that_stands_on_little_is_warned_of() {
    let place = Place::new();
    let one = place.node("n1", &["--zone", "z"]).await;
    let seed = format!("127.0.0.1:{}", one.port);
    let two = place.node("n2", &["--zone", "z", "--meet", &seed]).await;
    comes_to_find(&two, &["one-zone", "few-members"]).await;
    let (plain, strict) = (one.run(&["doctor"]).await, one.run(&["doctor", "--strict"]).await);
    assert_eq!((plain.success, strict.success), (true, false));
    two.change(&["leave", "-f"]).await;
    // Whoever asks it is told that it is in no ring.
    assert!(two.run(&["doctor"]).await.failure().contains("ring"));
}

#[tier::slow]
#[tokio::test]
async fn a_member_that_came_back_in_another_ring_is_found() {
    let place = Place::new();
    let [one, _two, three] = three(&place).await;
    let port = three.port.clone();
    three.signal(Signal::KILL);
    three.ended().await;
    // Its data is gone, and whoever started it again had another ring in mind.
    let _three = place.node_at("n3", &port, &["--ring", "other"]).await;
    let document = comes_to_find(&one, &["other-ring"]).await;
    assert_eq!(document["data"]["findings"][0]["says"], "n3 is in ring `other`, not in `clusterluck`");
}

/// Handles its first message for ever.
struct Stuck;

#[derive(Clone, Serialize, Deserialize, Wire)]
struct Order;

impl GenServer for Stuck {
    fn routes(routes: &mut Routes<Self>) {
        routes.cast::<Order>();
    }
}

impl HandleCast<Order> for Stuck {
    async fn cast(&mut self, _: Order, _: &mut Cx<Self>) -> Outcome {
        std::future::pending().await
    }
}

#[tier::slow]
#[tokio::test]
async fn a_gen_server_that_does_not_get_on_is_named_with_its_handler() {
    let place = Place::new();
    let nodes = three(&place).await;
    let cookie = Cookie::read_file(place.cookie()).unwrap();
    let seed = format!("127.0.0.1:{}", nodes[0].port);
    let shop = Cluster::builder("shop").cookie(cookie).meet(&seed).start().await.unwrap();
    let orders = shop.spawn("orders", Stuck).await.unwrap();
    while orders.try_cast(Order).is_ok() {}
    let document = comes_to_find(&nodes[1], &["full-mailbox", "stuck-handler"]).await;
    let findings = &document["data"]["findings"];
    assert_eq!(findings[0]["about"], json!(["shop", "orders"]));
    assert!(findings[0]["evidence"][0].as_str().unwrap().contains("Order` has run for"), "{findings}");
}

/// A `doctor --watch` that asks by way of this node.
struct Watcher(testkit::Process);

impl Watcher {
    fn of(node: &Node<'_>, place: &Place) -> Self {
        Self(running(place.towards(&node.port).args(["--json", "doctor", "--watch", "1s"])))
    }

    /// The next document that it prints.
    async fn next(&mut self) -> Value {
        let document = self.0.next_document().await;
        eprintln!("the watcher printed {document}");
        document
    }

    /// The code of what it tells next, whom that is about, and whether it is over.
    async fn tells(&mut self) -> (String, Value, bool) {
        let data = self.next().await["data"].take();
        let code = data["code"].as_str().unwrap_or_else(|| panic!("{data}")).to_owned();
        (code, data["about"].clone(), data["over"].as_bool().unwrap())
    }
}

#[tier::slow]
#[tokio::test]
async fn a_watcher_is_told_what_goes_wrong_how_it_spreads_and_when_it_is_over() {
    let place = Place::new();
    let mut cluster = Proxied::start(&place, 4).await;
    let mut watcher = Watcher::of(&cluster.nodes[3], &place);
    for (order, about) in [("cut n1 | n2", json!(["n1", "n2"])), ("cut n1 | n3", json!(["n1", "n2", "n3"]))] {
        cluster.order(order).await;
        assert_eq!(watcher.tells().await, ("no-way".to_owned(), about, false), "{order}");
    }
    cluster.order("heal").await;
    // One link may be back before the other.
    while !watcher.tells().await.2 {}
}

#[tier::slow]
#[tokio::test]
async fn a_watcher_goes_on_while_anybody_answers_and_says_when_somebody_does_again() {
    let place = Place::new();
    let one = place.node("n1", &[]).await;
    let two = place.node("n2", &["--meet", &format!("127.0.0.1:{}", one.port)]).await;
    eventually("n1 knows n2", async || one.data(&["members"]).await[1]["connected"] == true).await;
    let mut watcher = Watcher::of(&one, &place);
    assert_eq!(watcher.tells().await.0, "few-members");
    one.signal(Signal::STOP);
    assert_eq!(watcher.tells().await.1, json!(["n1"]));
    let port = two.port.clone();
    two.signal(Signal::KILL);
    two.ended().await;
    // Until then it may tell more of n1.
    while watcher.next().await["ok"] == true {}
    let _two = place.node_at("n2", &port, &[]).await;
    assert_eq!(watcher.next().await["data"], json!({"asked_again": "n2"}));
}
