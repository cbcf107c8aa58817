//! What operators see of keyed servers: those of a node in this very process.

use std::time::Duration;

use clusterluck::prelude::*;
use serde_json::{Value, json};

use crate::schemas::assert_valid;
use crate::support::{Place, eventually, in_time};
use crate::ui::Page;

#[derive(Serialize, Deserialize, Wire)]
pub(crate) struct Cart(pub(crate) u64);

impl GenServer for Cart {
    fn routes(routes: &mut Routes<Self>) {
        routes.cast::<Touch>().call::<Add>();
    }
}

#[derive(Serialize, Deserialize, Wire)]
pub(crate) struct Touch;

impl HandleCast<Touch> for Cart {
    async fn cast(&mut self, _: Touch, _cx: &mut Cx<Self>) -> Outcome {
        self.0 += 1;
        Outcome::Continue
    }
}

#[derive(Serialize, Deserialize, Wire)]
#[wire(reply = u64)]
pub(crate) struct Add(pub(crate) u64);

impl HandleCall<Add> for Cart {
    async fn call(&mut self, Add(items): Add, reply: ReplyTo<u64>, _cx: &mut Cx<Self>) -> Outcome {
        self.0 += items;
        reply.send(self.0)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_is_called_through_any_member_from_the_shell_and_over_http() {
    let place = Place::new();
    let builder = |id| Cluster::builder(id).cookie_file(place.cookie()).keyed("carts", |_: &str| Cart(0));
    let owner = builder("owner").start().await.unwrap();
    let entry = builder("entry").weight(0).meet(owner.address().to_string());
    let entry = entry.start_joined(Duration::from_secs(60)).await.unwrap();
    let carts = entry.keyed::<Cart>("carts");
    eventually("the entry node knows the owner", async || carts.key("ada").owner() == Some(owner.id())).await;
    let (port, cookie) = (entry.address().port().to_string(), place.cookie().display().to_string());
    let run = async |arguments: &[&str]| {
        place.run(&[&["-p", &port, "--cookie-file", &cookie, "--timeout", "60s"], arguments].concat()).await
    };
    assert_eq!(run(&["call", "carts", "add", "2", "--key", "ada"]).await.document()["data"], 2);
    assert!(run(&["cast", "carts", "touch", "--key", "ada"]).await.success);
    assert_eq!(run(&["call", "carts", "add", "7", "--key", "bob"]).await.document()["data"], 7);
    let page = Page::at(&port, &place, &[]).await;
    assert_eq!(page.program("POST /call/carts/add?key=ada", "10").await, (200, "13".to_owned()));
    assert_eq!(page.program("POST /cast/carts/touch?key=ada", "null").await, (200, "null".to_owned()));
    assert_eq!(in_time(carts.key("ada").call(Add(0)).into_future()).await, Ok(14));
    eventually("the page lists the kind", async || {
        let state: Value = serde_json::from_str(&page.program("GET /state", "").await.1).unwrap();
        (&state["data"][0]["kind"], &state["data"][0]["keys"]) == (&json!("carts"), &json!(2))
    })
    .await;

    for (arguments, says) in [
        (&["drop", "--key", "ada"][..], "rejects `drop`; it accepts add@1, touch@1; it was not executed"),
        (&["add", "[]", "--key", "ada"], "key `ada` of kind `carts`: `add` version 1 cannot be read"),
        (&["add", "1", "--key", ""], "1 to 255 bytes"),
        (&["add", "1"], "add --key"),
    ] {
        let failure = run(&[&["call", "carts"], arguments].concat()).await.failure();
        assert!(failure.contains(says), "{failure}");
    }

    // A gen_server of the same name is reached as it was before kinds could be called.
    for node in [&entry, &owner] {
        node.spawn("carts", Cart(100)).await.unwrap();
    }
    assert_eq!(run(&["call", "carts", "add", "1", "--key", "ada"]).await.document()["data"], 101);
}

#[tokio::test(flavor = "multi_thread")]
async fn keyed_servers_are_shown_with_their_keys() {
    let place = Place::new();
    let node = Cluster::builder("keeper").cookie_file(place.cookie()).start().await.unwrap();
    let (port, cookie) = (node.address().port().to_string(), place.cookie().display().to_string());
    let carts = node.spawn_keyed("carts", |_: &str| Cart(0)).unwrap();
    for user in ["user:41", "user:42"] {
        carts.key(user).cast(Touch).await.unwrap();
    }
    let run = async |arguments: &[&str]| {
        let run = place.run(&[&["-p", &port, "--cookie-file", &cookie], arguments].concat()).await;
        assert!(run.success, "{run:?}");
        run
    };
    let servers: Value = run(&["--json", "servers"]).await.document();
    assert_valid("servers", &servers);
    let kind = &servers["data"][0];
    assert_eq!((&kind["name"], &kind["keyed"]["keys"]), (&json!("carts"), &json!(2)), "{servers}");
    let owner: Value = run(&["--json", "owner", "user:42"]).await.document();
    assert_valid("owner", &owner);
    assert_eq!(owner["data"][0]["keyed"], json!(["carts"]));
    assert!(run(&["--text", "servers"]).await.out.contains("keyed servers"));
    assert!(run(&["--text", "owner", "user:42"]).await.out.contains("carts"));
    assert!(!run(&["--text", "owner", "user:43"]).await.out.contains("carts"));
}
