//! The demonstration keeps its promises, and leaves nothing behind.

use testkit::{PATIENCE, Process, Signal, signal};

use crate::schemas::assert_valid;
use crate::support::{Node, Place, Run, eventually};

/// Starts the demo. Its standard error is the log.
fn demo(place: &Place) -> Node<'_> {
    let mut command = place.binary();
    command.arg("demo");
    place.spawn("demo", "", command)
}

/// Runs the demo to its end. That takes many steps, so the patience for one command is too short on a busy machine.
async fn whole_demo(place: &Place, options: &[&str]) -> Run {
    let output = place.binary().args(["--json", "demo"]).args(options).output();
    tokio::time::timeout(5 * PATIENCE, output).await.expect("the demo ends").unwrap().into()
}

/// The rest of its output.
async fn rest(demo: &mut Process) -> String {
    let mut said = String::new();
    while let Some(line) = demo.next_line().await {
        said += &line;
    }
    said
}

#[tokio::test]
async fn all_its_claims_come_true() {
    let place = Place::new();
    let run = whole_demo(&place, &[]).await;
    let figures = &run.document()["data"];
    assert!(run.success, "{run:?}");
    assert_valid("demo", &run.document());
    assert_eq!(figures["lost"], 0);
    assert!(figures["answered_by_replica"].as_u64().unwrap() > 0, "{figures}");
    assert!(figures["calls"].as_u64().unwrap() > 2_000, "{figures}");
    assert!(figures["account"]["deposits"].as_u64().unwrap() > 600, "{figures}");
    assert!(figures["order"]["resumed_us"].as_u64().unwrap() > 0, "{figures}");
    assert_nothing_is_left(&place);
}

#[tier::slow]
#[tokio::test]
async fn kept_nodes_answer_until_they_are_stopped() {
    let place = Place::new();
    let _ended = Ended(&place);
    let run = whole_demo(&place, &["--keep"]).await;
    assert!(run.success, "{run:?}");
    assert_valid("demo", &run.document());
    let kept = &run.document()["data"]["kept"];
    let nodes = kept["nodes"].as_array().unwrap();
    assert_eq!(nodes.len(), 5, "{kept}");
    let port = nodes[0]["port"].to_string();
    let options = ["-p", &port, "--cookie-file", kept["cookie_file"].as_str().unwrap(), "--timeout", "100s"];
    let balance = place.run(&[&options[..], &["call", "accounts", "balance", "--key", "ada"]].concat()).await;
    let account = &run.document()["data"]["account"];
    let cents =
        account["cents"].as_u64().unwrap() - run.document()["data"]["order"]["cents"].as_u64().unwrap();
    let expected = serde_json::json!({"deposits": account["deposits"], "cents": cents});
    assert_eq!(balance.document()["data"], expected, "{balance:?}");
    let order = place.run(&[&options[..], &["workflow", "show", "orders", "17"]].concat()).await;
    assert_eq!(order.document()["data"]["run"]["status"], "completed", "{order:?}");
    for node in nodes {
        let port = node["port"].to_string();
        let ids = place
            .run(&["-p", &port, "--cookie-file", kept["cookie_file"].as_str().unwrap(), "weights"])
            .await;
        assert_eq!(ids.document()["data"].as_object().unwrap().len(), 5, "{ids:?}");
        signal(u32::try_from(node["pid"].as_u64().unwrap()).unwrap(), Signal::TERM).unwrap();
    }
    eventually("they have stopped", async || processes_of(&place).is_empty()).await;
}

/// Only Linux tells which process is which node.
#[cfg(target_os = "linux")]
#[tokio::test]
async fn a_claim_that_does_not_come_true_is_a_failure() {
    let place = Place::new();
    let mut demo = demo(&place);
    demo.process.line_with("five nodes run").await;
    let processes = processes_of(&place);
    let (elm, _) = processes.iter().find(|(_, line)| line.contains("start elm")).expect("elm runs");
    signal(*elm, Signal::KILL).unwrap();
    let said = rest(&mut demo.process).await;
    assert_eq!(demo.process.exited().await.code(), Some(1), "{said}");
    assert!(said.contains('✗') && demo.process.log().starts_with("error: "), "{said}");
    assert_nothing_is_left(&place);
}

#[tier::slow]
#[tokio::test]
async fn an_interrupt_ends_all_of_it() {
    let place = Place::new();
    let mut demo = demo(&place);
    // By now nodes run and have logged that one is gone, and there is more to come.
    demo.process.line_with("have detected the failure").await;
    demo.signal(Signal::INT);
    let said = rest(&mut demo.process).await;
    assert!(!said.contains("INFO"), "the nodes' logs are shown although nothing went wrong: {said}");
    assert_eq!(demo.process.exited().await.code(), Some(1));
    assert!(demo.process.log().starts_with("error: interrupted"));
    assert_nothing_is_left(&place);
}

/// Only Linux tells which process is which node.
#[cfg(target_os = "linux")]
#[tokio::test]
async fn an_interrupt_ends_nodes_that_are_not_ready() {
    let place = Place::new();
    let mut demo = demo(&place);
    let starts = |(_, line): &(u32, String)| line.contains("start ash");
    eventually("a node starts", async || processes_of(&place).iter().any(starts)).await;
    demo.signal(Signal::INT);
    assert_eq!(demo.process.exited().await.code(), Some(1));
    eventually("its nodes have ended", async || processes_of(&place).is_empty()).await;
}

#[tokio::test]
async fn its_nodes_end_even_if_it_is_killed() {
    let place = Place::new();
    let mut demo = demo(&place);
    demo.process.line_with("five nodes run").await;
    demo.process.kill();
    eventually("its nodes have ended", async || processes_of(&place).is_empty()).await;
}

/// No folder of the demo, and no process that was told of one.
fn assert_nothing_is_left(place: &Place) {
    let left: Vec<_> = std::fs::read_dir(place.path())
        .unwrap()
        .map(|entry| entry.unwrap().file_name())
        .filter(|name| name.to_string_lossy().starts_with("clusterluck-demo"))
        .collect();
    assert!(left.is_empty(), "{left:?}");
    assert!(processes_of(place).is_empty());
}

/// The command lines of processes that were told of this place, as far as the system tells, with their ids.
fn processes_of(place: &Place) -> Vec<(u32, String)> {
    let Ok(all) = std::fs::read_dir("/proc") else { return Vec::new() };
    let process = |entry: std::io::Result<std::fs::DirEntry>| {
        let entry = entry.ok()?;
        let pid = entry.file_name().to_str()?.parse().ok()?;
        let line = std::fs::read(entry.path().join("cmdline")).ok()?;
        Some((pid, String::from_utf8_lossy(&line).replace('\0', " ")))
    };
    all.filter_map(process).filter(|(_, line)| line.contains(&place.path().display().to_string())).collect()
}

/// Processes that nothing else would end, should the test fail.
struct Ended<'a>(&'a Place);

impl Drop for Ended<'_> {
    fn drop(&mut self) {
        for (pid, _) in processes_of(self.0) {
            // It may have ended since.
            let _ended_already = signal(pid, Signal::KILL);
        }
    }
}
