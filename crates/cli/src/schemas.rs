//! Generates the files in `schemas/` from the types of the commands' output.

use std::collections::BTreeMap;
use std::path::Path;
use std::{env, fs};

use schemars::generate::SchemaSettings;
use schemars::transform::RecursiveTransform;
use schemars::{JsonSchema, Schema};
use serde_json::{Value, json};

use crate::commands::durable::documents as durable;
use crate::commands::table::documents as table;
use crate::commands::workflow::documents as workflow;
use crate::commands::{
    bench, cookie, doctor, groups, info, inspect, keys, locks, members, membership, metrics, new, ok_to_stop,
    owner, ring, send, servers, start, top, ui, watch, why,
};
use crate::render::json::{Failure, Node};
use crate::{demo, proxy};

/// Lists each file's name, its title, and the types that its data may have.
macro_rules! schemas {
    ($($name:literal, $title:literal: $($data:ty)|+;)+) => { [$(($name, $title, vec![$(of::<$data>()),+])),+] };
}

#[derive(JsonSchema)]
#[schemars(with = "String", extend("const" = "pong"))]
struct Pong;

#[derive(JsonSchema)]
#[schemars(with = "u32", extend("maximum" = 65_535))]
struct Weight;

fn generated() -> BTreeMap<String, String> {
    let schemas = schemas! {
        "bench", "bench: call and cast throughput between two members; latencies cover only calls": bench::Document;
        "call", "call: the reply as serde serialises it. An application error is {\"Err\": …}; numbers of up to 128 bits are exact": Value;
        "change", "join, meet, leave, insert, minsert, update, remove, mremove, locks --release, --replace, --voters: the change was applied":
            membership::Forced;
        "cookie-new", "cookie new: the path of the new cookie": cookie::Document;
        "demo", "demo: the measurements": demo::report::Document;
        "doctor", "doctor: the cluster's faults and warnings; the exit code is 1 on a fault":
            doctor::Document | doctor::Change | doctor::AskedAgain;
        "durable", "durable: the durable store": durable::Store | durable::Key | durable::Discarded | durable::Retried
            | durable::Ended | durable::Contents | durable::Recovery | durable::Replicated | durable::Kinds | durable::Keys
            | durable::Rows | durable::Indexed | durable::Entry | durable::Gap | durable::Streams | durable::Events | durable::Removed
            | durable::Committed | durable::Refused | durable::Resolved | durable::Deleted | durable::Skipped
            | durable::WasSplit | durable::Growing | durable::Archived | durable::Restored | durable::PastKey | durable::PutBack
            | durable::Founded | durable::Writable | durable::ArchiveSwitched | durable::Exported | durable::Imported | durable::Rescanning
            | durable::Migrated | durable::Patched | durable::Accepted;
        "failure", "The error of a failed command; the exit code is 1": Failure;
        "get", "get: a member's address": Node;
        "groups", "groups: the groups of gen_servers, as known to the node": Vec<groups::Group>;
        "has", "has: whether a node is a member": bool;
        "info", "info: the node itself": info::Document;
        "inspect", "inspect: the ring, point by point": inspect::Document;
        "keys", "keys list: the cookies that members accept, by name; keys add, use, retire: the result of the step":
            keys::Listed | keys::Applied;
        "locks", "locks: voters, holders and waiters": locks::Document;
        "members", "members: the details of each member, by id": Vec<members::Member>;
        "metrics", "metrics: the node's metrics": Vec<metrics::Document>;
        "new", "new: the project's folder and files, and where it gets Clusterluck from": new::Document;
        "nodes", "nodes: the members' addresses, by id": Vec<Node>;
        "ok-to-stop", "ok-to-stop: whether data or a quorum depends on these members": ok_to_stop::Document;
        "owner", "owner: the replicas of a key, the owner first; last, any node that has yet to hand off the key's keyed servers":
            Vec<owner::Replica>;
        "ping", "ping: the node answers `pong`": Pong;
        "proxy", "proxy: the addresses that the nodes must advertise, then each executed command; one document on each line":
            proxy::Fronts | proxy::Executed;
        "ring", "ring plan: the plan and its effects; `ring commit` reads the same document": ring::plan::Document;
        "send", "send: the bytes that the gen_server accepted, the duration, and its response": send::Document;
        "servers", "servers: the node's gen_servers, kinds of keyed servers and tables, or the messages that a gen_server accepts":
            Vec<servers::Server> | Vec<servers::Message>;
        "start", "start: the node is ready; one line": start::Document;
        "table", "table: the result of an action; set, del, clear and recreate have no data": Vec<table::Entry> | table::Entry
            | table::Missed | table::Comparison | table::Saved | table::Loaded | table::Dropped | table::Replicated | table::Repaired;
        "top", "top: the activity of all members since the previous update; one document on each line": top::Document;
        "ui", "ui: the dashboard's address; printed on one line once it is served": ui::Served;
        "watch", "watch: an event; one document on each line": watch::Document;
        "weight", "weight: a member's number of points": Weight;
        "weights", "weights: each member's number of points, by id": BTreeMap<String, Weight>;
        "why", "why: each member's view of one member, and that member's recent events": why::Document;
        "workflow", "workflow: the runs of workflows; follow prints one document on each line": workflow::Runs | workflow::Shown
            | workflow::Changed | workflow::Retried | workflow::Ended | workflow::Resumed | workflow::Tally | workflow::Counted
            | workflow::Queues | workflow::Queue | durable::Entry | durable::Gap | workflow::Tasks | workflow::Task;
    };
    let file = |(name, title, mut data): (&str, &str, Vec<Value>)| {
        let field = if name == "failure" { "error" } else { "data" };
        let data = if data.len() == 1 { data.remove(0) } else { json!({"anyOf": data}) };
        let schema = json!({
            "$schema": "https://json-schema.org/draft/2020-12/schema",
            "title": title,
            "type": "object",
            "properties": {"ok": {"const": field == "data"}, field: data},
            "required": if ["change", "table"].contains(&name) { vec!["ok"] } else { vec!["ok", field] },
            "additionalProperties": false,
        });
        (format!("{name}.json"), format!("{schema:#}\n"))
    };
    schemas.into_iter().map(file).collect()
}

fn of<T: JsonSchema>() -> Value {
    let settings = SchemaSettings::draft2020_12().for_serialize().with(|settings| {
        (settings.inline_subschemas, settings.meta_schema) = (true, None);
    });
    let generator = settings.with_transform(RecursiveTransform(tighten)).into_generator();
    generator.into_root_schema_for::<T>().to_value()
}

/// Drops Rust's names, and states that no other field is printed, and that an optional field is absent rather than null.
fn tighten(schema: &mut Schema) {
    let Some(schema) = schema.as_object_mut() else { return };
    schema.retain(|keyword, rule| keyword != "title" && (keyword != "format" || rule == "date-time"));
    if let Some(Value::String(description)) = schema.get_mut("description") {
        *description = description.replace('\n', " ");
    }
    let required = schema.get("required").and_then(Value::as_array).cloned().unwrap_or_default();
    let Some(Value::Object(properties)) = schema.get_mut("properties") else { return };
    for (_, optional) in properties.iter_mut().filter(|(name, _)| !required.contains(&json!(name))) {
        if optional["type"][1] == "null" {
            optional["type"] = optional["type"][0].take();
        }
    }
    schema.insert("additionalProperties".to_owned(), false.into());
}

#[test]
fn the_committed_schemas_are_those_of_the_types() {
    let (folder, generated) = (Path::new(env!("CARGO_MANIFEST_DIR")).join("schemas"), generated());
    for (name, schema) in &generated {
        if env::var_os("UPDATE_SCHEMAS").is_some() {
            fs::write(folder.join(name), schema).unwrap();
        }
        assert!(
            fs::read_to_string(folder.join(name)).is_ok_and(|committed| committed.lines().eq(schema.lines())),
            "schemas/{name} is stale. Released output may only gain fields. \
             To update it: UPDATE_SCHEMAS=1 cargo test -p clusterluck-cli --bin clusterluck schemas"
        );
    }
    assert_eq!(fs::read_dir(folder).unwrap().count(), generated.len(), "a file in schemas/ has no type");
}
