//! The life of a node: how it stops, dies and comes back.

use std::os::unix::fs::PermissionsExt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use clusterluck::Cluster;
use clusterluck::genserver::CallError;
use clusterluck::netkernel::{
    Address, Config, ConnectError, Cookie, Dispatch, Executed, HandshakeError, Kernel, Net, NodeId, Noise,
    Peer, Refusal, Responder, Role, ServerName,
};
use rustix::process::Signal;
use serde_json::json;
use tokio::process::Command;

use crate::echo::{self, Echo, Say};
use crate::support::{Place, eventually, in_time, running};

#[tokio::test]
async fn a_stopped_node_says_goodbye_and_stays_a_member() {
    for signal in [Signal::TERM, Signal::INT] {
        let place = Place::new();
        let (one, two) = (place.node("n1", &[]).await, place.node("n2", &[]).await);
        one.change(&["meet", "n2", "127.0.0.1", &two.port, "--wait"]).await;
        // Twice, as `timeout` and others do who signal a process and its group.
        two.signal(signal);
        two.signal(signal);
        let (in_good_order, log) = two.ended().await;
        assert!(in_good_order, "{log}");
        eventually("n1 sees that n2 is gone", async || one.data(&["members"]).await[1]["connected"] == false)
            .await;
        assert_eq!(one.data(&["has", "n2"]).await, true);
    }
}

/// Whoever calls it waits for no deadline, and the other holders of its keys answer.
#[tokio::test]
async fn no_call_waits_for_a_node_that_was_killed() {
    let place = Place::new();
    let (one, two) = (place.node("n1", &[]).await, place.node("n2", &[]).await);
    let builder = Cluster::builder("caller").cookie_file(place.cookie());
    let caller = builder.meet(format!("127.0.0.1:{}", one.port)).start().await.unwrap();
    caller.meet(format!("127.0.0.1:{}", two.port)).await.unwrap();
    in_time(caller.gossip().watch().until(|view| view.ring().len() == 3)).await.unwrap();
    let echo = caller.addr::<Echo>(&"n2".parse().unwrap(), echo::NAME);
    let say = || Say { text: "there?".to_owned() };
    assert_eq!(in_time(echo.call(say())).await.unwrap().node, "n2");
    two.signal(Signal::KILL);
    // Those that were sent before the connection broke may have been carried out.
    let refused = loop {
        let called = in_time(echo.call(say()).without_timeout()).await;
        if let Some(error) = called.err().filter(|error| error.executed() == Executed::No) {
            break error;
        }
    };
    assert_eq!(refused, CallError::NotConnected { node: echo.node().clone() });
    for key in 0..20 {
        // The caller itself holds keys, too, and has no such server.
        let called = caller.call_holder::<Echo, _>([key], 3, echo::NAME, say()).await;
        assert_eq!(called.map(|heard| heard.node), Ok("n1".to_owned()));
    }
}

/// A node's arguments, but for its id.
pub(crate) fn started_by(place: &Place, runner: &[&str], id: &str) -> Command {
    let mut command = place.binary_by(runner);
    command.args(["--json", "start", id, "--listen", "127.0.0.1:0", "--stop-on-eof", "--cookie-file"]);
    command.arg(place.cookie());
    command
}

/// Starts a program that is told when its terminal closes, also where `nohup` runs the tests.
#[cfg(target_os = "linux")]
pub(crate) const HEARS_HANG_UP: &[&str] = &["env", "--default-signal=HUP"];

#[cfg(target_os = "linux")]
#[tokio::test]
async fn a_node_whose_terminal_closes_says_goodbye_unless_nohup_started_it() {
    let place = Place::new();
    let one = place.started("n1", started_by(&place, HEARS_HANG_UP, "n1")).await;
    let staying = place.started("n2", started_by(&place, &["nohup"], "n2")).await;
    staying.signal(Signal::HUP);
    staying.assert_unharmed().await;
    one.signal(Signal::HUP);
    let (in_good_order, log) = one.ended().await;
    assert!(in_good_order && log.contains("stopping `n1`"), "{log}");
    staying.assert_unharmed().await;
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn a_node_may_open_more_files_than_its_shell() {
    let place = Place::new();
    let few = ["sh", "-c", "ulimit -Sn 256; exec \"$0\" \"$@\""];
    let node = place.started("n1", started_by(&place, &few, "n1")).await;
    let limits = std::fs::read_to_string(format!("/proc/{}/limits", node.process.id())).unwrap();
    let files = limits.lines().find_map(|line| line.strip_prefix("Max open files")).unwrap();
    let [soft, hard] = [0, 1].map(|at| files.split_whitespace().nth(at).unwrap().parse().unwrap_or(u64::MAX));
    assert_eq!(soft, hard.min(32_768), "{files}");
}

/// Takes no message.
struct Deaf;

impl Dispatch for Deaf {
    fn cast(&self, _from: &Arc<Peer>, _to: &ServerName, _body: Bytes) -> Result<(), Refusal> {
        Err(Refusal::NoProc)
    }

    fn call(&self, _from: &Arc<Peer>, _to: &ServerName, _body: Bytes, responder: Responder) {
        responder.refuse(Refusal::NoProc);
    }
}

#[tokio::test]
async fn operators_get_into_a_node_whose_sessions_have_used_up_its_files() {
    let place = Place::new();
    let few = ["sh", "-c", "ulimit -n 64; exec \"$0\" \"$@\""];
    let mut node = place.started("n1", started_by(&place, &few, "n1")).await;
    let address: Address = format!("127.0.0.1:{}", node.port).parse().unwrap();
    let cookie = Cookie::read_file(place.cookie()).unwrap();
    let mut peers = Vec::new();
    loop {
        let id = NodeId::new(format!("peer-{}", peers.len())).unwrap();
        let config = Config::builder(id, Noise::new(&cookie)).role(Role::Client).build().unwrap();
        let peer = Kernel::bind(config).await.unwrap();
        peer.serve(Arc::new(Deaf));
        if let Err(refused) = peer.dial(&address, None, Duration::from_secs(60)).await {
            let polite =
                matches!(refused, ConnectError::Handshake { source: HandshakeError::Unavailable, .. });
            assert!(polite, "{refused:?}");
            break;
        }
        peers.push(peer);
    }
    assert!((30..56).contains(&peers.len()), "{} sessions", peers.len());
    node.assert_unharmed().await;
    node.change(&["update", "n1", "-w", "80"]).await;
    node.says("too few file descriptors are left").await;
}

#[tokio::test]
async fn a_node_says_truly_what_it_leaves_behind() {
    let place = Place::new();
    for (in_ring, left) in [(true, "stopped n1; it stays a member"), (false, "stopped n1; it was in no ring")]
    {
        let mut command = place.binary();
        command
            .args(["--text", "start", "n1", "--listen", "127.0.0.1:0", "--cookie-file"])
            .arg(place.cookie());
        let mut node = running(&mut command);
        let ready = node.next_line().await.expect("it becomes ready");
        // As it was called itself, which need not be on the path.
        let look = format!("inspect it: {} -p ", env!("CARGO_BIN_EXE_clusterluck"));
        assert!(ready.contains(&look), "{ready}");
        if !in_ring {
            let port = ready.split([',', ':']).nth(1).expect("its port is told");
            let run = place.run_at(port, &["leave"]).await;
            assert!(run.success, "{run:?}");
        }
        node.signal(Signal::TERM).unwrap();
        assert_eq!(node.next_line().await.as_deref(), Some(left));
        assert!(node.exited().await.success());
    }
}

#[tokio::test]
async fn a_node_that_leaves_on_exit_is_no_member_any_more() {
    let place = Place::new();
    let one = place.node("n1", &[]).await;
    let two = place.node("n2", &["--leave-on-exit", "--meet", &format!("127.0.0.1:{}", one.port)]).await;
    eventually("n1 knows n2", async || one.data(&["has", "n2"]).await == true).await;
    two.signal(Signal::TERM);
    let (in_good_order, log) = two.ended().await;
    assert!(in_good_order, "{log}");
    assert_eq!(one.data(&["has", "n2"]).await, false);
}

/// Not before all who went away at the same time would be known to have: some 14 s of three nodes.
#[tier::slow]
#[tokio::test]
async fn a_member_that_died_is_removed_in_time_where_that_was_asked_for() {
    let place = Place::new();
    let asked = ["--pace", "lan", "--remove-after", "1s", "--remove-max", "2"];
    let one = place.node("n1", &asked).await;
    let seed = format!("127.0.0.1:{}", one.port);
    let two = place.node("n2", &[&asked[..], &["--meet", &seed]].concat()).await;
    let three = place.node("n3", &["--meet", &seed]).await;
    for node in [&one, &two] {
        eventually("they know each other", async || node.data(&["members"]).await[2]["liveness"] == "alive")
            .await;
    }
    three.signal(Signal::KILL);
    for node in [&one, &two] {
        eventually("n3 is removed", async || node.data(&["has", "n3"]).await == false).await;
    }
    let refused = place.run(&["start", "n4", "--remove-max", "2"]).await;
    assert!(!refused.success && refused.out.contains("--remove-after"), "{refused:?}");
}

#[tokio::test]
async fn a_second_signal_ends_a_node_that_cannot_finish() {
    let place = Place::new();
    let one = place.node("n1", &[]).await;
    let mut two = place.node("n2", &["--leave-on-exit", "--grace", "30m"]).await;
    two.change(&["meet", "n1", "127.0.0.1", &one.port, "--wait"]).await;
    // A leave waits for others to acknowledge it; this one never will.
    one.signal(Signal::STOP);
    two.signal(Signal::TERM);
    two.says("a second signal stops it at once").await;
    // One that comes too soon counts as the first.
    eventually("it has ended", async || {
        two.signal(Signal::TERM);
        two.process.status().is_some()
    })
    .await;
    let (in_good_order, _) = two.ended().await;
    assert!(!in_good_order);
    one.signal(Signal::CONT);
    one.assert_unharmed().await;
}

#[tokio::test]
async fn a_node_stops_when_the_program_that_started_it_is_gone() {
    let place = Place::new();
    let mut node = place.node("n1", &[]).await;
    node.end_input();
    let (in_good_order, log) = node.ended().await;
    assert!(in_good_order, "{log}");
}

#[tokio::test]
async fn a_node_comes_back_at_another_port_without_being_told_of_anyone() {
    let place = Place::new();
    let folder = place.path().join("data").display().to_string();
    let one = place.node("n1", &[]).await;
    let two = place.node("n2", &["--data-dir", &folder]).await;
    two.change(&["meet", "n1", "127.0.0.1", &one.port, "--wait"]).await;
    let before = two.port.clone();
    two.signal(Signal::TERM);
    assert!(two.ended().await.0);
    let two = place.node("n2", &["--data-dir", &folder]).await;
    assert_ne!(two.port, before);
    let port: u16 = two.port.parse().unwrap();
    eventually("n1 knows the new port", async || one.data(&["get", "n2"]).await["port"] == port).await;
    eventually("both are connected", async || one.data(&["members"]).await[1]["connected"] == true).await;
    assert_eq!(one.data(&["inspect"]).await, two.data(&["inspect"]).await);
}

#[tokio::test]
async fn a_first_node_makes_the_cookie_that_commands_and_later_nodes_use() {
    let place = Place::new();
    let own = place.path().join("config").join("clusterluck").join("cookie");
    let path = own.display().to_string();
    // Two at once, and still there is one cookie.
    let start = |id: &str| {
        let mut command = place.binary();
        command.args(["--json", "start", id, "--listen", "127.0.0.1:0", "--stop-on-eof"]);
        command
    };
    let (one, two) = tokio::join!(place.started("n1", start("n1")), place.started("n2", start("n2")));
    assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
    let met = place.run(&["-p", &one.port, "meet", "n2", "127.0.0.1", &two.port]).await;
    assert_eq!(met.document(), json!({"ok": true}));
}

#[tokio::test]
async fn a_node_meets_whoever_a_name_stands_for() {
    let place = Place::new();
    let one = place.node("n1", &[]).await;
    let name = format!("dns:localhost:{}", one.port);
    let two = place.node("n2", &["--meet", &name, "--expect", "2"]).await;
    eventually("they know each other", async || two.data(&["has", "n1"]).await == true).await;
    assert_eq!(one.data(&["has", "n2"]).await, true);
    let three = place.node("n3", &[]).await;
    three.change(&["meet", &name]).await;
    assert_eq!(three.data(&["has", "n2"]).await, true);
}

#[tokio::test]
async fn a_restarted_node_is_in_its_new_zone_and_says_that_the_old_weight_holds() {
    let place = Place::new();
    let data = place.path().join("data").display().to_string();
    let node = place.node("n1", &["--data-dir", &data, "--zone", "north"]).await;
    node.signal(Signal::TERM);
    assert!(node.ended().await.0);
    let mut node = place.node("n1", &["--data-dir", &data, "--zone", "south", "-w", "300"]).await;
    node.says("the ring's stored weight applies").await;
    eventually("it is in its new zone", async || node.data(&["members"]).await[0]["zone"] == "south").await;
    assert_eq!(node.data(&["weight", "n1"]).await, 160);
}

/// The first of a ring has nobody to meet, and is started again by the same command.
#[tokio::test]
async fn a_node_that_left_on_exit_is_a_member_again() {
    let place = Place::new();
    let data = place.path().join("data").display().to_string();
    for _ in 0..2 {
        let node = place.node("n1", &["--data-dir", &data, "--leave-on-exit"]).await;
        assert_eq!(node.ready["data"]["ring"], "clusterluck");
        node.signal(Signal::TERM);
        assert!(node.ended().await.0);
    }
    let mut node = place.node("n1", &["--data-dir", &data]).await;
    assert!(node.ready["data"]["ring"].is_null());
    node.says("in no ring: this node left it").await;
}
