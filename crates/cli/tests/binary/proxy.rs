//! `proxy`: nodes that know nothing of the network between them, which fails when it is told to.

use serde_json::{Value, json};
use testkit::Process;

use crate::support::{Node, Place, eventually, line_of, piped};

/// Nodes that reach each other by way of a proxy.
pub(crate) struct Proxied<'a> {
    pub(crate) nodes: Vec<Node<'a>>,
    fronts: Value,
    proxy: Process,
}

impl<'a> Proxied<'a> {
    /// Nodes `n1`, `n2` and so on.
    pub(crate) async fn start(place: &'a Place, count: usize) -> Self {
        let ids: Vec<String> = (1..=count).map(|at| format!("n{at}")).collect();
        let mut proxied = Self::between(place, &ids).await;
        for id in &ids {
            proxied.add(place, id, &[]).await;
        }
        proxied.order("until converged").await;
        proxied
    }

    /// A network for nodes of these ids, which are yet to be started.
    pub(crate) async fn between(place: &'a Place, ids: &[String]) -> Self {
        let mut command = place.binary();
        command.args(["--json", "--timeout", "60s", "--cookie-file"]).arg(place.cookie());
        let proxy = Process::spawn(command.arg("proxy").args(ids).as_std_mut()).unwrap();
        let mut proxied = Self { nodes: Vec::new(), fronts: Value::Null, proxy };
        proxied.fronts = line_of(&mut proxied.proxy, "proxy").await["nodes"].take();
        proxied
    }

    /// Where others reach the node of this place in the list.
    pub(crate) fn front(&self, at: usize) -> String {
        format!("127.0.0.1:{}", self.fronts[at]["port"])
    }

    /// Starts the next node.
    pub(crate) async fn add(&mut self, place: &'a Place, id: &str, more: &[&str]) {
        let at = self.nodes.len();
        let (own, first) = (self.front(at), self.front(0));
        let node = place.node(id, &[&["--advertise", &own, "--meet", &first], more].concat()).await;
        let listens_at = node.ready["data"]["listens_at"].as_str().unwrap().to_owned();
        assert_eq!(node.ready["data"]["port"], self.fronts[at]["port"]);
        self.nodes.push(node);
        self.order(&format!("{id}={listens_at}")).await;
    }

    /// Has an order carried out.
    pub(crate) async fn order(&mut self, line: &str) {
        self.proxy.send(line).unwrap();
        assert_eq!(line_of(&mut self.proxy, "proxy").await["order"], line);
    }
}

#[tier::slow]
#[tokio::test]
async fn a_script_parts_slows_and_heals_a_network() {
    let place = Place::new();
    let mut cluster = Proxied::start(&place, 3).await;
    cluster.order("cut n1 | n2 # and n3 reaches both").await;
    eventually("n1 and n2 have no link, and n3 has both", async || {
        let (one, three) =
            (cluster.nodes[0].data(&["members"]).await, cluster.nodes[2].data(&["members"]).await);
        (&one[1]["connected"], &three[0]["connected"], &three[1]["connected"])
            == (&json!(false), &json!(true), &json!(true))
    })
    .await;
    cluster.order("heal").await;
    cluster.order("until converged").await;
    cluster.order("slow n1 = n3 40ms 1MB/s").await;
    eventually("the line is as slow as it was said", async || {
        let members = cluster.nodes[0].data(&["members"]).await;
        members[2]["round_trip_us"].as_u64().is_some_and(|micros| micros >= 80_000)
    })
    .await;
    // What arrives neither way is noticed, though no connection ends.
    cluster.order("stall n1 > n2").await;
    eventually("both ends give the stalled link up", async || {
        let one = cluster.nodes[0].data(&["members"]).await;
        one[1]["connected"] == false && cluster.nodes[1].data(&["members"]).await[0]["connected"] == false
    })
    .await;
    cluster.proxy.end_input();
    assert!(cluster.proxy.exited().await.success(), "the end of the script is the end of the proxy");
}

#[tokio::test]
async fn a_script_with_a_line_that_means_nothing_is_not_begun() {
    let place = Place::new();
    let cookie = place.cookie().display().to_string();
    let mut command = place.binary();
    command.args(["--text", "--cookie-file", &cookie, "proxy", "ash", "birch=192.0.2.1:7022"]);
    let run = piped(&mut command, b"wait 1ms\ncut ash | elm\n").await;
    assert!(!run.success);
    assert_eq!(
        run.err,
        "error: none of these 2 lines was executed: line 2: no node `elm` is behind this proxy: ash, birch\n"
    );
    assert!(run.out.starts_with("ash: --advertise 127.0.0.1:"));
}

#[tokio::test]
async fn whoever_mistypes_an_order_keeps_the_network() {
    let place = Place::new();
    let mut cluster = Proxied::start(&place, 2).await;
    let links = async |cluster: &Proxied<'_>| cluster.nodes[0].data(&["info"]).await["links"].take();
    let before = links(&cluster).await;
    cluster.proxy.send("heel").unwrap();
    let said = cluster.proxy.next_document().await.to_string();
    assert!(said.contains("`heel` is not a command"), "{said}");
    cluster.order("slow n1 = n2 5ms +-1ms").await;
    let after = links(&cluster).await;
    assert_eq!((&after[0]["connected"], &after[0]["sessions"]), (&json!(true), &before[0]["sessions"]));
    cluster.proxy.end_input();
    assert!(!cluster.proxy.exited().await.success(), "one order was none");
}
