//! The durable store on real processes and real disks.

use std::time::Duration;

use clusterluck::Wire;
use clusterluck::durable::{DurableAddr, DurableCx, Error, Kind, Registers, Retry};
use clusterluck::genserver::{Cx, GenServer, HandleCall, HandleCast, Outcome, ReplyTo, Routes};
use clusterluck::{Client, Cluster};
use rustix::process::Signal;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::guide::from_runbooks;
use crate::kinds::serve;
use crate::schemas::assert_valid;
use crate::support::{Node, Place, eventually, in_time};

const PATIENCE: Duration = Duration::from_secs(100);

async fn start<'a>(place: &'a Place, id: &str, port: &str, meet: &str) -> Node<'a> {
    let (folder, meet) = (place.path().join(id).display().to_string(), format!("127.0.0.1:{meet}"));
    place
        .node_at(id, port, &["--durable", "ash", "--data-dir", &folder, "--meet", &meet, "--expect", "1"])
        .await
}

async fn numbers(place: &Place, ports: &[String]) -> (Client, Registers<u64>) {
    let builder = Client::builder().cookie_file(place.cookie());
    let client = ports
        .iter()
        .fold(builder, |builder, port| builder.seed(format!("127.0.0.1:{port}")))
        .connect()
        .await
        .unwrap();
    client.durable_store().ready(PATIENCE).await.unwrap();
    let numbers = client.durable_store().registers("numbers");
    (client, numbers)
}

/// Reads that a loaded machine lets time out are retried.
pub(crate) async fn read(numbers: &Registers<u64>, key: &str) -> Option<u64> {
    loop {
        match numbers.get(key).await {
            Err(Error::Unavailable { .. } | Error::Unknown { .. }) => {}
            read => return read.unwrap().into_value(),
        }
    }
}

async fn durable(node: &Node<'_>, arguments: &[&str]) -> Value {
    let mut document = node.run(&[&["durable"], arguments].concat()).await.document();
    assert_valid("durable", &document);
    document["data"].take()
}

async fn until_replicated(node: &Node<'_>, voters: usize) {
    eventually("every shard has its voters and its leader", async || {
        let is_voter = |replica: &&Value| replica["voter"] == true && replica["behind"] == 0;
        let is_whole = |shard: &Value| {
            shard["serving"] == true
                && shard["replicas"].as_array().unwrap().iter().filter(is_voter).count() == voters
        };
        let shown = node.run(&["durable"]).await.document();
        shown["data"]["shards"].as_array().is_some_and(|shards| shards.iter().all(is_whole))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_survive_a_kill_and_a_freeze_and_an_operator_recovers_from_two_dead_nodes() {
    let place = Place::new();
    let ports = [(); 3].map(|()| place.reserve_port());
    let ash = start(&place, "ash", &ports[0], &ports[0]).await;
    let birch = start(&place, "birch", &ports[1], &ports[0]).await;
    let cedar = start(&place, "cedar", &ports[2], &ports[0]).await;
    until_replicated(&cedar, 3).await;
    let (_client, numbers) = numbers(&place, &ports).await;
    let write = async |keys: std::ops::Range<u64>| {
        for key in keys {
            numbers.set(&key.to_string(), key).if_absent().timeout(PATIENCE).await.unwrap();
        }
    };

    write(0..10).await;
    ash.signal(Signal::KILL);
    write(10..20).await;
    ash.ended().await;
    let ash = start(&place, "ash", &ports[0], &ports[1]).await;
    birch.signal(Signal::STOP);
    write(20..30).await;
    birch.signal(Signal::CONT);
    until_replicated(&cedar, 3).await;
    assert_eq!(durable(&cedar, &[]).await["shards"].as_array().unwrap().len(), 16);
    assert_eq!(durable(&cedar, &["get", "$numbers", "7"]).await["type"], "$register@1");

    for node in [ash, birch] {
        node.signal(Signal::KILL);
        node.ended().await;
    }
    let refused = cedar.run(&["durable", "recover", "--accept-loss"]).await.failure();
    assert!(refused.contains("`ash`"), "{refused}");
    cedar.change(&from_runbooks("mremove <id> … --force", &["ash", "birch"])).await;
    let lost = cedar.data(&from_runbooks("durable recover", &[])).await;
    assert_eq!(
        (&lost["recovered"], &lost["lost"][15]),
        (&json!(false), &json!({"shard": 15, "survivor": "cedar"}))
    );
    assert_eq!(cedar.data(&from_runbooks("durable recover --accept-loss", &[])).await["recovered"], true);
    for key in 0..30 {
        assert_eq!(in_time(read(&numbers, &key.to_string())).await, Some(key));
    }
}

/// Kills cedar, and has `remove` take it off the ring at a member without the store. The store must then survive the loss of ash.
async fn replace_cedar(remove: impl AsyncFnOnce(&Place, &Node<'_>)) {
    let place = Place::new();
    let ports = [(); 4].map(|()| place.reserve_port());
    let ash = start(&place, "ash", &ports[0], &ports[0]).await;
    let birch = start(&place, "birch", &ports[1], &ports[0]).await;
    let cedar = start(&place, "cedar", &ports[2], &ports[0]).await;
    until_replicated(&ash, 3).await;
    let _dogwood = start(&place, "dogwood", &ports[3], &ports[0]).await;
    let elm = place.node("elm", &["--weight", "0", "--meet", &format!("127.0.0.1:{}", ports[0])]).await;
    eventually("elm knows all", async || elm.data(&["members"]).await.as_array().unwrap().len() == 5).await;
    eventually("dogwood has replicas", async || {
        durable(&ash, &[]).await["shards"].to_string().contains("dogwood")
    })
    .await;
    ash.data(&["ok-to-stop", "cedar", "--wait"]).await;
    cedar.signal(Signal::KILL);
    cedar.ended().await;
    remove(&place, &elm).await;
    // The status would prove nothing: for a moment, a new leader may show the membership before the last.
    ash.signal(Signal::KILL);
    ash.ended().await;
    eventually("every shard serves without ash and cedar", async || {
        let serves = |shard: &Value| {
            shard["serving"] == true && shard["leader"] != "ash" && !shard.to_string().contains("cedar")
        };
        durable(&birch, &[]).await["shards"].as_array().unwrap().iter().all(serves)
    })
    .await;
}

#[tier::slow]
#[tokio::test(flavor = "multi_thread")]
async fn the_removal_of_a_dead_node_waits_for_its_replacement_even_at_a_member_without_the_store() {
    replace_cedar(async |_, elm| {
        elm.change(&["remove", "cedar", "--force", "--wait"]).await;
    })
    .await;
}

#[tier::slow]
#[tokio::test(flavor = "multi_thread")]
async fn a_plan_that_removes_a_dead_node_waits_for_its_replacement() {
    replace_cedar(async |place, elm| {
        let plan = place.path().join("ring.plan").display().to_string();
        elm.data(&["ring", "plan", "--remove", "cedar", "-o", &plan]).await;
        assert_eq!(elm.run(&["ring", "commit", &plan]).await.document(), json!({"ok": true}));
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_restores_into_a_new_node_and_a_damaged_one_does_not() {
    let (place, elsewhere) = (Place::new(), Place::new());
    let ports = [place.reserve_port()];
    let ash = start(&place, "ash", &ports[0], &ports[0]).await;
    let (_client, old) = numbers(&place, &ports).await;
    old.set("answer", 42).timeout(PATIENCE).await.unwrap();
    let [file, cut] = ["backup", "cut"].map(|name| place.path().join(name).display().to_string());
    let contents = json!({"keys": 1, "reminders": 0, "messages": 0});
    assert_eq!(ash.data(&from_runbooks("durable backup <file>", &[&file])).await, contents);
    assert!(ash.run(&["durable", "backup", &file]).await.failure().starts_with("cannot create"));
    assert!(
        ash.run(&["durable", "recover", "--accept-loss"])
            .await
            .failure()
            .contains("every shard has a quorum")
    );

    let folder = elsewhere.path().join("ash").display().to_string();
    let restore = async |file: &str| {
        let restore =
            from_runbooks("durable restore <file> --node <id> --data-dir <folder>", &[file, "ash", &folder]);
        elsewhere.run(&[&restore[..], &["--shards", "2"]].concat()).await
    };
    let whole = std::fs::read(&file).unwrap();
    std::fs::write(&cut, &whole[..whole.len() - 1]).unwrap();
    assert!(restore(&cut).await.failure().contains("it is truncated"));
    let restored = json!({"keys": 1, "reminders": 0, "messages": 0, "read_only": true});
    assert_eq!(restore(&file).await.document()["data"], restored);
    assert!(restore(&file).await.failure().contains("already has a durable store"));

    let ports = [elsewhere.reserve_port()];
    let _ash = start(&elsewhere, "ash", &ports[0], &ports[0]).await;
    let (_client, new) = numbers(&elsewhere, &ports).await;
    assert_eq!(in_time(read(&new, "answer")).await, Some(42));
}

#[tokio::test]
async fn a_founder_without_seeds_that_other_machines_can_reach_waits_for_init() {
    let place = Place::new();
    let folder = place.path().join("ash").display().to_string();
    // No node dials this address.
    let ash = place
        .node("ash", &["--durable", "ash", "--data-dir", &folder, "--advertise", "ash.invalid:7022"])
        .await;
    let (_, port) = ash.ready["data"]["listens_at"].as_str().unwrap().split_once(':').unwrap();
    let cookie = place.cookie().display().to_string();
    let run = async |command: &[&str]| {
        place.run(&[&["--cookie-file", &cookie, "-p", port], command].concat()).await
    };
    assert!(run(&["ping", "--ready"]).await.failure().contains("clusterluck durable init"));
    let init = from_runbooks("durable init", &[]);
    assert_eq!(run(&init).await.document()["data"], json!({"founded": true}));
    eventually("it is ready", async || run(&["ping", "--ready"]).await.success).await;
    assert!(run(&init).await.failure().contains("nothing was founded"));
}

#[derive(Serialize, Deserialize, Wire)]
struct Alarm {
    rings: u64,
}

#[derive(Serialize, Deserialize, Wire)]
#[wire(reply = u64)]
struct Ring;

impl GenServer for Alarm {
    fn routes(routes: &mut Routes<Self>) {
        routes.call::<Ring>().cast::<Ring>();
    }
}

impl HandleCast<Ring> for Alarm {
    async fn cast(&mut self, _: Ring, cx: &mut Cx<Self>) -> Outcome {
        self.rings += 1;
        cx.remind("again", Duration::from_secs(3_600), Ring);
        Outcome::Continue
    }
}

impl HandleCall<Ring> for Alarm {
    async fn call(&mut self, ring: Ring, reply: ReplyTo<u64>, cx: &mut Cx<Self>) -> Outcome {
        self.cast(ring, cx).await;
        reply.send(self.rings)
    }
}

#[derive(Serialize, Deserialize, clusterluck::Wire)]
struct Sender(DurableAddr<Alarm>);

#[clusterluck::server]
impl Sender {
    async fn ring(&mut self, cx: &mut Cx<Self>) {
        cx.send(&self.0, Ring);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_calls_a_durable_key_and_sees_its_state_and_reminders() {
    let place = Place::new();
    let builder = Cluster::builder("bank").cookie_file(place.cookie()).data_dir(place.path().join("bank"));
    let cluster = builder.start().await.unwrap();
    let store = cluster.open_store(None, |store| store.shards(1)).await.unwrap();
    serve(&cluster, "alarms", |_: &str| Alarm { rings: 0 }).unwrap();
    store.ready(PATIENCE).await.unwrap();
    let (cookie, port) = (place.cookie().display().to_string(), cluster.address().port().to_string());
    let run = async |arguments: &[&str]| {
        let options = ["--cookie-file", &cookie, "--port", &port, "--timeout", "100s"];
        place.run(&[&options, arguments].concat()).await.document()
    };
    for message in ["null", " null\n"] {
        assert_eq!(
            run(&["call", "alarms", "ring", message, "--key", "ada", "--idempotency-key", "7"]).await["data"],
            1
        );
    }
    assert!(run(&["servers", "alarms"]).await["data"].to_string().contains(r#""tag":"ring""#));
    assert_eq!(run(&["durable", "discard", "alarms", "ada"]).await["ok"], false);
    let misspelt = store.kind::<Alarm>("alarm");
    serve(&cluster, "senders", move |_: &str| Sender(misspelt.key("ada")))
        .unwrap()
        .key("a")
        .ring()
        .timeout(PATIENCE)
        .await
        .unwrap();
    let is_discarded = async || {
        let discarded = run(&["durable", "discard", "alarm", "ada"]).await;
        if discarded["ok"] == true {
            assert_valid("durable", &discarded);
        }
        discarded["data"]["discarded"] == 1
    };
    eventually("a message to a misspelt kind has failed", is_discarded).await;
    let shown = run(&["durable", "get", "alarms", "ada"]).await;
    assert_valid("durable", &shown);
    assert_eq!(
        (&shown["data"]["state"]["rings"], &shown["data"]["pending"][0]["reminder"]),
        (&json!(1), &json!("again"))
    );
}

#[derive(Default, Serialize, Deserialize, clusterluck::Wire)]
struct Export;

#[clusterluck::server]
impl Export {
    #[cast]
    async fn hang(&mut self) {
        std::future::pending::<()>().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_ends_a_turn_that_hangs_and_retries_or_discards_its_message() {
    let place = Place::new();
    let builder = Cluster::builder("bank").cookie_file(place.cookie()).data_dir(place.path().join("bank"));
    let cluster = builder.start().await.unwrap();
    let store = cluster.open_store(None, |store| store.shards(1)).await.unwrap();
    let kind = Kind::new(|_| Export).retry(Retry::default().set_aside_after(1));
    let exports = serve(&cluster, "exports", kind).unwrap();
    let (cookie, port) = (place.cookie().display().to_string(), cluster.address().port().to_string());
    let durable = async |arguments: &[&str]| {
        let options = ["--cookie-file", &cookie, "--port", &port, "--timeout", "100s"];
        let mut document = place.run(&[&options, arguments].concat()).await.document();
        if document["ok"] == true {
            assert_valid("durable", &document);
        }
        document["data"].take()
    };
    let get = from_runbooks("durable get <kind> <key>", &["exports", "ada"]);
    let end_turn = from_runbooks("durable end-turn <kind> <key>", &["exports", "ada"]);
    let retry = from_runbooks("durable retry <kind> <key>", &["exports", "ada"]);
    let discard = from_runbooks("durable discard <kind> <key>", &["exports", "ada"]);
    let retry_kind = vec!["durable", "retry", "exports"];
    store.ready(PATIENCE).await.unwrap();
    assert_eq!([durable(&end_turn).await, durable(&retry_kind).await], [Value::Null, Value::Null]);
    exports.key("ada").hang().timeout(PATIENCE).await.unwrap();
    for (failures, retry) in [(1, retry_kind), (2, retry)] {
        eventually("the turn runs", async || durable(&end_turn).await["ended"] == true).await;
        let is_set_aside = async || {
            let item = &durable(&get).await["pending"][0];
            item["set_aside"] == true && item["failures"] == failures && item["reminder"].is_null()
        };
        eventually("the message is set aside", is_set_aside).await;
        assert_eq!(durable(&retry).await["retried"], 1);
    }
    let is_discarded = async || durable(&discard).await["discarded"] == 1;
    eventually("the message is discarded, although its retry hangs", is_discarded).await;
}
