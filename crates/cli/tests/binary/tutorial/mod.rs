//! The tutorial's program, and its commands as the page shows them. The guide's own tests run its simulation.

use crate::guide::read;
use crate::transcripts::Step::{Block, Script, Shell};
use crate::transcripts::assert_transcripts;

mod counters {
    include!("counters.rs");

    pub(super) fn run() {
        main().unwrap();
    }
}

#[test]
fn the_counters_survive_the_loss_of_a_node() {
    // The page's shell function starts this test as each node.
    if std::env::var_os("CLUSTERLUCK_DATA_DIR").is_some() {
        return counters::run();
    }
    assert!(
        read("docs/pages/tutorial.md").contains(include_str!("counters.rs")),
        "the page has another program"
    );
    let program = format!(
        "#!/bin/sh\nexec \"{}\" --exact tutorial::the_counters_survive_the_loss_of_a_node --nocapture >>nodes.out",
        std::env::current_exe().unwrap().display()
    );
    let build = format!(
        "mkdir -p target/debug; echo '{program}' >target/debug/counters; chmod +x target/debug/counters"
    );
    let ready = "for port in 7022 7023 7024; do until clusterluck -p $port ping --ready >ping.out 2>&1; do sleep 0.3; done; done";
    let steps = [
        Shell(&build),
        Script("tutorial", "cargo build"),
        Shell(ready),
        Block("tutorial", "$ clusterluck call counters add"),
        // Otherwise the shell reports the kill amid the next command's output.
        Shell("disown $n1"),
        Block("tutorial", "$ kill -9"),
        Shell("start_node n1 7022; n1=$!"),
        Shell(ready),
        Shell("until grep -q 'a member is up' n2.log; do sleep 0.05; done"),
        Shell("kill $n1 $n2 $n3; wait"),
    ];
    tokio::runtime::Runtime::new().unwrap().block_on(assert_transcripts("the tutorial", &steps));
}
