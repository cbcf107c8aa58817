//! The tutorial's programs, and its commands as the page shows them. The tests of the guide and of the shop run their simulations.

use clusterluck::workflow::{Failure, Workflow};
use shop::ledger::Cart;
use shop::outside::Outside;

use crate::guide::read;
use crate::transcripts::Step::{Block, Script, Shell, Typed};
use crate::transcripts::assert_transcripts;

mod deployed;

mod counters {
    include!("counters.rs");

    pub(super) fn run() {
        main().unwrap();
    }
}

#[test]
fn the_counters_survive_the_loss_of_a_node() {
    // The page's shell function and the tests of `deployed` start this test as each node.
    if std::env::var_os("CLUSTERLUCK_DATA_DIR").is_some() {
        return counters::run();
    }
    assert!(
        read("docs/pages/tutorial.md").contains(include_str!("counters.rs")),
        "the page has another program"
    );
    let build = build("counters", "the_counters_survive_the_loss_of_a_node", "");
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

#[tier::slow]
#[test]
fn an_order_of_the_shop_survives_a_kill_and_a_deploy() {
    if let Ok(arguments) = std::env::var("ARGUMENTS_OF_PROGRAM") {
        let arguments = Vec::from_iter(arguments.split(' ').map(str::to_owned));
        return match std::env::var_os("IS_SECOND_BUILD") {
            Some(_) => shop::run(&arguments, notifying_order).unwrap(),
            None => shop::run(&arguments, shop::order::order).unwrap(),
        };
    }
    let page = read("docs/pages/tutorial.md");
    let added = page.split_once("```text\n").and_then(|(_, rest)| rest.lines().next()).unwrap();
    assert!(include_str!("mod.rs").contains(added), "the page adds another step");
    let address = page.split_once("/products/").and_then(|(before, _)| before.rsplit(' ').next()).unwrap();
    let address = format!("shop={address}");
    let [first, second] = ["", "IS_SECOND_BUILD=1"]
        .map(|variable| build("shop", "an_order_of_the_shop_survives_a_kill_and_a_deploy", variable));
    let steps = [
        Shell("export no_proxy=127.0.0.1"),
        Shell(&first),
        Script("tutorial", "cargo build -p shop\n"),
        Block("tutorial", "$ curl -s -X PUT 127."),
        Shell("until grep -q 'calling the provider.*attempt.*2' target/shop/*.log; do sleep 0.05; done"),
        Shell(&second),
        Script("tutorial", "cargo build -p shop # again"),
        Block("tutorial", "$ curl -s -X POST"),
        Shell("clusterluck workflow result orders 17 >result.out 2>&1"),
        Block("tutorial", "$ curl -s http:"),
        Shell(&address),
        Typed(MISTAKES_IN_THE_SHOP),
        Shell("kill ${pid[@]}; wait"),
    ];
    tokio::runtime::Runtime::new().unwrap().block_on(assert_transcripts("the tutorial's shop", &steps));
}

/// A product without a price, unknown products and customers, another cart for a known order, the shipment of an unknown and of a terminated order, an empty cart,
/// a repeated payment, and the lists.
const MISTAKES_IN_THE_SHOP: &str = r#"$ status() { curl -s -o /dev/null -w '%{http_code}\n' "$@"; }
$ status $shop/products/jam --json '{"count": 1}'
422
$ status $shop/products/jam --json '{"count": 1, "cents": 1}'
404
$ status -X PUT $shop/products/tea --json '{"count": 1, "cents": 1}'
409
$ status -X PUT $shop/orders/20 --json '{"customer": "eve", "lines": {"tea": 1}}'
404
$ curl -s -X PUT $shop/orders/20 --json '{"customer": "ada", "lines": {"jam": 1}}'
{"status":"NoSuchProduct","cents":0,"cart":{"customer":"ada","lines":{"jam":1}}}
$ status -X PUT $shop/orders/17 --json '{"customer": "ada", "lines": {"tea": 1}}'
409
$ status -X POST $shop/orders/18/shipped
404
$ status -X PUT $shop/orders/18 --json '{"customer": "ada", "lines": {"tea": 1}}'
200
$ clusterluck workflow terminate orders 18 >/dev/null; status -X POST $shop/orders/18/shipped
409
$ status -X PUT $shop/orders/19 --json '{"customer": "ada", "lines": {}}'
400
$ for try in 1 2; do curl -s -X PUT $shop/customers/bob --json 500 -H 'Idempotency-Key: gift'; done; curl -s $shop/customers/bob
500
$ curl -s $shop/customers/ada/history | grep -o '"order":"[0-9]*"'
"order":"18"
"order":"17"
$ curl -s $shop/waiting
{"items":[],"next":null}
$ status "$shop/waiting?after=nonsense"
400
"#;

async fn notifying_order(wf: Workflow, cart: Cart) -> Result<(), Failure> {
    let _ = wf.resource::<Outside>().step(&wf, "notify", [wf.key()]).added().uncancellable().await;
    shop::order::order(wf, cart).await
}

/// The command that stands for `cargo build`. Its program runs a test of this module, with some variables.
fn build(name: &str, test: &str, variables: &str) -> String {
    let (mut file, mut copy) = (std::env::current_exe().unwrap().display().to_string(), String::new());
    if !variables.is_empty() {
        // A workflow tells builds apart by the hashes of their files.
        copy = format!("cp '{file}' target/debug/changed; echo >>target/debug/changed;");
        file = "target/debug/changed".to_owned();
    }
    let program = format!(
        "#!/bin/sh\nARGUMENTS_OF_PROGRAM=\"$*\" {variables} exec \"{file}\" --exact tutorial::{test} --nocapture >>nodes.out"
    );
    format!(
        "mkdir -p target/debug; {copy} echo '{program}' >target/debug/{name}; chmod +x target/debug/{name}"
    )
}
