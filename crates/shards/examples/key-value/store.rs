//! A linearizable key-value store: the smallest application of the shards.

use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use netkernel::{Address, BoxFuture, Kernel, NodeId, Refusal, Responder, Role};
use serde::{Deserialize, Serialize};
use shards::rows::BATCH_BYTES_MAX;
use shards::{
    Addressee, Application, Broken, Error, FixedMembers, Gate, Host, KeyHash, Leadership, OpenError, Owner,
    Owners, Release, Reply, Router, Serving, Settings, Splitting,
};
use tokio::time::Instant;

/// One member of the store.
pub(crate) struct Node {
    pub(crate) host: Host,
    pub(crate) router: Arc<Router>,
}

/// The version of a value counts its writes. A key without a value has version 0.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Versioned {
    pub(crate) version: u64,
    pub(crate) value: String,
}

/// Reads a key, after writing it if `write` has the next version. The router retries, and the version makes that harmless.
#[derive(Serialize, Deserialize)]
pub(crate) struct Operation {
    pub(crate) key: String,
    pub(crate) write: Option<Versioned>,
}

impl Node {
    pub(crate) async fn open(
        kernel: &Kernel,
        members: &[(NodeId, Address)],
        folder: &Path,
        settings: Settings,
    ) -> Result<Self, OpenError> {
        let members = FixedMembers::connect(kernel, members)?;
        let settings = settings.founder(members.is_first());
        let net = Arc::new(kernel.clone());
        let router = Arc::new(Router::new(net.clone(), members.clone()));
        let host = Host::new(net, Arc::clone(&router), Arc::new(members), Some(folder));
        kernel.serve(host.dispatch());
        host.open(settings, Arc::new(KeyValue)).await?;
        Ok(Self { host, router })
    }

    pub(crate) async fn get(&self, key: &str) -> Result<Versioned, Error> {
        self.send(Operation { key: key.to_owned(), write: None }).await
    }

    /// Writes if `version` follows the stored one. Returns what is stored afterwards.
    pub(crate) async fn put(&self, key: &str, version: u64, value: &str) -> Result<Versioned, Error> {
        let write = Some(Versioned { version, value: value.to_owned() });
        self.send(Operation { key: key.to_owned(), write }).await
    }

    async fn send(&self, operation: Operation) -> Result<Versioned, Error> {
        let deadline = (Instant::now() + TIMEOUT).into_std();
        let store = self.router.store(deadline).await?;
        let key = KeyHash::of(&operation.key);
        match self.router.send_about::<_, Error>(store.id, key, &|_| &operation, deadline).await {
            Ok(reply) => {
                postcard::from_bytes(&reply).map_err(|error| Error::Unknown { reason: error.to_string() })
            }
            Err(failed) if failed.is_unknown => Err(Error::Unknown { reason: failed.error.to_string() }),
            Err(failed) => Err(failed.error),
        }
    }
}

struct KeyValue;

impl Application for KeyValue {
    fn kinds(&self) -> Vec<String> {
        Vec::new()
    }

    fn lead(&self, leadership: Leadership) -> Result<Arc<dyn Serving>, Broken> {
        Ok(Arc::new(Leader { gate: Mutex::new(leadership.gate()?), leadership }))
    }

    fn splitting(&self) -> Option<&dyn Splitting> {
        Some(self)
    }
}

impl Splitting for KeyValue {
    fn owners(&self, _rows: &dyn Fn(&[u8]) -> Result<Vec<(Bytes, Bytes)>, Broken>) -> Result<Owners, Broken> {
        Ok(Arc::new(|row| Owner::Key(KeyHash::of(&String::from_utf8_lossy(&row[1..])))))
    }

    fn addressee(&self, operation: &[u8]) -> Addressee {
        let operation = postcard::from_bytes::<Operation>(operation);
        operation.map_or(Addressee::AllKeys, |operation| Addressee::Key(KeyHash::of(&operation.key)))
    }
}

/// Serves one shard, for as long as this node leads it.
struct Leader {
    leadership: Leadership,
    gate: Mutex<Gate<Answer>>,
}

/// A reply that waits until all writes that it has seen are committed.
struct Answer(Responder, Bytes);

impl Release for Answer {
    fn bytes(&self) -> usize {
        self.1.len()
    }
}

impl Serving for Leader {
    fn commit(self: Arc<Self>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let send = |answers: Vec<Answer>| {
                for Answer(responder, reply) in answers {
                    self.leadership.reply(&Reply::<Error>::Done(reply), responder);
                }
            };
            self.leadership.commit(&self.gate, send).await;
        })
    }

    fn handle(self: Arc<Self>, _from: Role, operation: &[u8], responder: Responder) {
        if operation.len() > BATCH_BYTES_MAX {
            return Reply::Failed(Error::Unavailable { reason: "the value is too large".to_owned() })
                .send(responder);
        }
        let Ok(Operation { key, write }) = postcard::from_bytes(operation) else {
            return responder.refuse(Refusal::NoProc);
        };
        let mut gate = self.gate();
        if gate.is_full() {
            return Reply::<Error>::retry("the leader has a backlog").send(responder);
        }
        // The shard's own rows begin with other letters.
        let row = Bytes::from(format!("K{key}"));
        let Ok(stored) = gate.get::<Versioned>(&row) else {
            return Reply::<Error>::retry("the leader's disk has failed").send(responder);
        };
        let stored = stored.unwrap_or_default();
        match write.filter(|write| write.version == stored.version + 1) {
            Some(write) => {
                let encoded = shards::encode(&write);
                gate.submit(vec![(row, Some(encoded.clone()))], [Answer(responder, encoded)]);
            }
            None => gate.submit(Vec::new(), [Answer(responder, shards::encode(&stored))]),
        }
    }

    /// The callers of the dropped replies retry at the next leader.
    fn end(&self) {
        self.gate().abandon();
    }
}

impl Leader {
    fn gate(&self) -> MutexGuard<'_, Gate<Answer>> {
        self.gate.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

const TIMEOUT: Duration = Duration::from_secs(20);
