//! Passes arbitrary messages, rows, values and backups to a store of one shard, for the tests here and for the fuzz targets.
//!
//! `|` separates the parts of an input. Each function returns whether its input was accepted.

pub(crate) mod node;
pub(crate) mod typed;

use std::convert::Infallible;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use durable::{ByNumber, ByTime, Caller, Descending, Error, Parts, Service, Value};
use genserver::System;
use netkernel::{Call, Kernel, Net, Node, NodeId, Peer, Role};
use shards::{Reply, StoreInfo, encode};

use self::node::{Alone, DATA_DIR, here, settings};
use values::cbor;

/// Sends messages of the crate `shards` from another node, as casts and as calls. `@STORE` stands for the store's id, and `@TO`
/// for the replica's.
pub(crate) fn shards_inbox(messages: &[u8]) -> bool {
    node::run(async |kernel| {
        let running = Running::open(kernel).await;
        let store = running.store_id().await;
        let described = running.call(encode(&(REPLICA, store, 0_u16, DESCRIBE))).await;
        let replica = described.and_then(|reply| postcard::from_bytes::<Option<u64>>(&reply).unwrap());
        let mut are_accepted = true;
        for message in parts(messages) {
            let message = substitute(&substitute(message, b"@STORE", store), b"@TO", replica.unwrap());
            let cast =
                running.service.dispatch().cast(&running.peer(), &shards::server_name(), message.clone());
            are_accepted &= running.call_as(&running.peer(), message).await.is_some() || cast.is_ok();
        }
        // A valid message may depose the leader.
        drop(running.exercise().await);
        are_accepted
    })
}

/// Sends operations to the shard's leader, which must keep serving.
///
/// They may prepare a key for a home that never decides. That rightly blocks backups, but no write to another key.
pub(crate) fn operations(operations: &[u8]) -> bool {
    node::run(async |kernel| {
        let running = Running::open(kernel).await;
        typed::declare_shelves(&running).await;
        let (lead, mut are_accepted) = (encode(&(LEAD, running.store_id().await, 0_u16)), true);
        for operation in parts(operations) {
            are_accepted &= running.call([&lead, operation].concat().into()).await.is_some();
        }
        if running.has_locked_keys().await {
            write(&running.service.caller()).await.unwrap();
            running.service.shutdown().await;
        } else {
            running.exercise().await.unwrap();
        }
        are_accepted
    })
}

/// Opens a store with these keys and values. An unreadable row may fail the store.
pub(crate) fn rows(keys_and_values: &[u8]) -> bool {
    node::run(async |kernel| {
        let parts: Vec<_> = parts(keys_and_values).map(Bytes::copy_from_slice).collect();
        found(parts.as_chunks().0);
        Running::open(kernel).await.exercise().await.is_ok()
    })
}

fn found(rows: &[[Bytes; 2]]) {
    let founded = shards::found::<Infallible>(Path::new(DATA_DIR), &here(), &settings(1), |files| {
        rows.iter().cloned().try_for_each(|[key, value]| files.insert(0, key, value)).map(Ok)
    });
    founded.unwrap();
}

/// Restores the input as it is, or else as frames with correct checksums. A restored store must serve.
pub(crate) fn backup(input: &[u8]) -> bool {
    let mut sealed = b"clusterluck durable backup\n\x01\0\0\0".to_vec();
    let is_raw = input.starts_with(b"clusterluck");
    for frame in parts(input) {
        sealed.extend(u32::try_from(frame.len()).unwrap().to_le_bytes().iter().chain(frame));
        sealed.extend(*blake3::hash(&sealed).as_bytes());
    }
    node::run(async |kernel| {
        let backup = if is_raw { input } else { &sealed };
        let is_restored = durable::restore(backup, Path::new(DATA_DIR), &here(), &settings(1), drop).is_ok();
        if is_restored {
            Running::open(kernel).await.exercise().await.unwrap();
        }
        is_restored
    })
}

/// Reads a stored value with a type and without. What is shown and stored again must be the same value.
pub(crate) fn value(cbor: &[u8]) -> bool {
    type Tag = (Option<Option<String>>, Result<f64, Box<Typed>>);
    #[derive(serde::Deserialize)]
    #[expect(dead_code, reason = "it is only decoded")]
    struct Typed {
        cents: i128,
        tags: Vec<Tag>,
    }
    #[derive(serde::Serialize, serde::Deserialize)]
    #[serde(tag = "type")]
    enum Tagged {
        One {
            #[serde(alias = "old")]
            of: Option<Box<Tagged>>,
            ip: Option<std::net::IpAddr>,
        },
    }
    type FromJson = (std::collections::BTreeMap<i8, Bytes>, Box<serde_json::value::RawValue>);
    drop(cbor::decode_grown::<Typed>(cbor));
    drop(cbor::decode::<FromJson>(cbor));
    drop(cbor::decode::<(ByNumber<f64>, ByTime<String>, Descending<Value>)>(cbor));
    drop(durable::seams::testing::replace_value(
        cbor,
        &Tagged::One { of: None, ip: None },
        cbor::Form::Readable,
    ));
    let Ok((value, _)) = cbor::decode::<Value>(cbor) else { return false };
    assert_eq!(cbor::decode::<Value>(&cbor::encode(&value).unwrap()).unwrap().0, value);
    drop(Value::parse_key(&value.key_text(), Some(&value)));
    !value.to_string().is_empty()
}

/// Parses a cron expression.
pub(crate) fn schedule(text: &[u8]) -> bool {
    durable::Schedule::cron(&String::from_utf8_lossy(text), "UTC").is_ok()
}

struct Running {
    kernel: Kernel,
    service: Service,
}

impl Running {
    async fn open(kernel: Kernel) -> Self {
        let system = System::new(Arc::new(kernel.clone()), genserver::Config::default());
        let (groups, data_dir) = (groups::Groups::new(system.clone()), Some(DATA_DIR.into()));
        let (topology, members) = (Arc::new(Alone), Arc::new(Alone));
        let service = Service::new(Parts { system, groups, topology, members, data_dir });
        kernel.serve(service.dispatch());
        let is_restored = service.has_files();
        let store = service.open(settings(1)).await.unwrap();
        if store.ready(WITHIN).await.is_ok() && is_restored {
            drop(store.make_writable().await);
        }
        Self { kernel, service }
    }

    fn peer(&self) -> Arc<Peer> {
        let node = Node { id: NodeId::new("peer").unwrap(), ..self.kernel.local() };
        Arc::new(Peer { node, role: Role::Node })
    }

    async fn store_id(&self) -> u64 {
        postcard::from_bytes::<StoreInfo>(&self.call(encode(&MAP)).await.unwrap()).unwrap().id
    }

    async fn call(&self, message: Bytes) -> Option<Bytes> {
        self.call_as(&Arc::new(Peer { node: self.kernel.local(), role: Role::Node }), message).await
    }

    /// The result, if the request succeeds.
    async fn call_as(&self, from: &Arc<Peer>, message: Bytes) -> Option<Bytes> {
        let deliver =
            |responder| self.service.dispatch().call(from, &shards::server_name(), message, responder);
        match postcard::from_bytes::<Reply<Error>>(&Call::local(WITHIN, deliver).await.ok()?).unwrap() {
            Reply::Done(result) => Some(result),
            Reply::Failed(_) | Reply::Retry { .. } => None,
        }
    }

    /// Whether a key is still locked after it has asked its home.
    async fn has_locked_keys(&self) -> bool {
        let has_any = || self.service.status().is_some_and(|status| status.counts.locked_keys > 0);
        node::let_tasks_run().await;
        if has_any() {
            node::pass(2 * WITHIN).await;
        }
        has_any()
    }

    /// Lets due items run, and then writes, reports and reads all rows.
    async fn exercise(self) -> Result<(), Error> {
        node::let_tasks_run().await;
        let result = write_and_back_up(self.service.caller()).await;
        drop(self.service.status());
        self.service.shutdown().await;
        result
    }
}

async fn write(caller: &Caller) -> Result<(), Error> {
    let registers = caller.registers::<String>("no-input-names-these");
    registers.set("key", String::new()).timeout(WITHIN).await.map(drop)
}

async fn write_and_back_up(caller: Caller) -> Result<(), Error> {
    write(&caller).await?;
    drop(caller.registers::<String>("r").get("a").await);
    let mut backup = caller.backup().await?;
    while backup.chunk().await?.is_some() {}
    Ok(())
}

fn parts(input: &[u8]) -> impl Iterator<Item = &[u8]> {
    input.split(|byte| *byte == b'|')
}

fn substitute(message: &[u8], name: &[u8], id: u64) -> Bytes {
    match message.windows(name.len()).position(|window| window == name) {
        Some(at) => [&message[..at], &encode(&id), &message[at + name.len()..]].concat().into(),
        None => Bytes::copy_from_slice(message),
    }
}

/// The numbers of some requests.
const LEAD: u8 = 0;
const MAP: u8 = 1;
const REPLICA: u8 = 3;
const DESCRIBE: u8 = 4;
const WITHIN: Duration = Duration::from_secs(2);
