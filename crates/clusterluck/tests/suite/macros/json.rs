//! The forms in which the command line and Python give arguments.

use std::collections::BTreeMap;

use clusterluck::genserver::{Foreign, JsonCast, JsonError, JsonMessage, JsonRequest, System};
use clusterluck::netkernel::MemoryNetwork;
use clusterluck::prelude::*;

use super::Counter;
use crate::common::{SECOND, ring_of};

#[derive(Serialize, Deserialize)]
struct Filter {
    name: Option<String>,
}

#[derive(Serialize, Deserialize)]
struct Tree(BTreeMap<String, Tree>);

/// Replies with the arguments that it has read.
struct Mirror;

#[clusterluck::server]
impl Mirror {
    fn none(&self) {}

    fn one(&self, n: u64) -> u64 {
        n
    }

    fn unused(&self, _n: u64) {}

    fn optional(&self, n: Option<u64>) -> Option<u64> {
        n
    }

    fn list(&self, items: Vec<u64>) -> Vec<u64> {
        items
    }

    fn filter(&self, name: Filter) -> Filter {
        name
    }

    fn tree(&self, tree: Tree) -> Tree {
        tree
    }

    fn several(
        &self,
        to: String,
        note: Option<String>,
        #[serde(default)] n: u8,
    ) -> (String, Option<String>, u8) {
        (to, note, n)
    }
}

async fn call(tag: &str, text: &str) -> Result<String, JsonError> {
    let system = System::local();
    system.spawn("mirror", Mirror).await.unwrap();
    system.call_json("mirror", JsonMessage { tag, version: None, text }, SECOND).await
}

#[tokio::test(start_paused = true)]
async fn arguments_are_given_by_name_by_position_or_bare() {
    let cases: &[(&str, &[&str], &str)] = &[
        ("none", &["null", "{}", " [ ] "], "null"),
        ("one", &["2", r#"{"n": 2}"#, "[2]"], "2"),
        ("unused", &[r#"{"n": 2}"#], "null"),
        ("optional", &["null", "{}", r#"{"n": null}"#, "[null]"], "null"),
        ("list", &["[2]", "[[2]]", r#"{"items": [2]}"#], "[2]"),
        ("list", &["[]"], "[]"),
        ("filter", &[r#"{"name": "a"}"#, r#"{"name": {"name": "a"}}"#], r#"{"name":"a"}"#),
        // Both forms fit, and the argument's name wins.
        ("tree", &[r#"{"tree": {"a": {}}}"#, r#"{"a": {}}"#], r#"{"a":{}}"#),
        ("several", &[r#"{"to": "bob"}"#, r#"["bob", null, 0]"#, r#"["bob", null]"#], r#"["bob",null,0]"#),
    ];
    for (tag, texts, reply) in cases {
        for text in *texts {
            assert_eq!(call(tag, text).await.as_deref(), Ok(*reply), "{tag} {text}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn wrong_arguments_are_rejected_with_the_reason() {
    for (tag, text, reason) in [
        ("none", "1", "it takes no arguments"),
        ("none", r#"{"n": 1}"#, "it takes no arguments"),
        ("one", r#""2""#, "invalid type: string \"2\", expected u64 at line 1 column 3"),
        ("one", r#"{"n": -2}"#, "invalid value: integer `-2`, expected u64"),
        ("one", "[1, 2]", "expected u64"),
        ("one", "1 2", "trailing characters"),
        ("one", "", "EOF"),
        ("optional", r#"{"m": 2}"#, "argument `n`: invalid type: map, expected u64"),
        ("several", "null", "missing field `to`"),
        ("several", r#"{"to": "bob", "not": "x"}"#, "unknown field `not`, expected one of `to`, `note`, `n`"),
    ] {
        let error = call(tag, text).await.unwrap_err();
        assert!(error.to_string().contains(reason), "{tag} {text}: {error}");
        assert_eq!(error.executed(), Executed::No);
    }
}

#[tokio::test(start_paused = true)]
async fn an_operator_sees_the_names_of_the_arguments() {
    let system = System::local();
    system.spawn("counter", Counter::default()).await.unwrap();
    let shapes: Vec<_> =
        system.messages("counter").unwrap().into_iter().map(|message| message.shape.unwrap()).collect();
    assert_eq!(shapes, [r#"{"n": u64}"#, "null", "null", r#"{"n": u64}"#]);
}

#[tokio::test(start_paused = true)]
async fn a_keyed_server_takes_json_from_any_node() {
    let nodes = ring_of(&MemoryNetwork::new(), 2).await;
    for node in &nodes {
        node.spawn_keyed("counters", Counter::new).unwrap();
    }
    let request = |tag: &str, text: &str| JsonRequest { tag: tag.into(), version: None, text: text.into() };
    let ada = |node: usize| nodes[node].keyed::<Foreign>("counters").key("ada");
    assert_eq!(ada(0).call(request("add", r#"{"n": 2}"#)).await.unwrap().unwrap(), "2");
    ada(1).call(JsonCast(request("step", "{}"))).await.unwrap().unwrap();
    assert_eq!(ada(1).call(request("add", "3")).await.unwrap().unwrap(), "15");
}
