//! Passes arbitrary commands and relayed messages to a node with all layers, for the tests here and for the fuzz targets.
//!
//! Commands name hosts to dial. They reach none: the network is in memory, names are not resolved, and the runtime has no sockets.
#![expect(clippy::unwrap_used, reason = "test support fails by panicking")]

use std::time::Duration;

use bytes::Bytes;
use clusterluck::Cluster;
use netkernel::{MemoryNetwork, Net, ServerName};

/// Sends commands, which `|` separates. Each is a name, a space and its arguments, or else a whole request. Returns whether all
/// succeeded.
pub(crate) fn commands(commands: &[u8]) -> bool {
    let request = |command: &[u8]| match command.iter().position(|byte| *byte == b' ') {
        Some(at) => postcard::to_vec(&(1_u16, &command[..at], &command[at + 1..])).unwrap().into(),
        None => Bytes::copy_from_slice(command),
    };
    let replies = send(&ServerName::control(), commands.split(|byte| *byte == b'|').map(request));
    replies.iter().all(|reply| reply.as_ref().is_some_and(|reply| reply.starts_with(&[0])))
}

/// Sends messages, which `|` separates, to the relay. Returns whether all were answered.
pub(crate) fn relay(messages: &[u8]) -> bool {
    let messages = messages.split(|byte| *byte == b'|').map(Bytes::copy_from_slice);
    send(&ServerName::system("relay1").unwrap(), messages).iter().all(Option::is_some)
}

/// Sends each message to a new node as a cast and as a call, and returns the replies.
fn send(server: &ServerName, messages: impl Iterator<Item = Bytes>) -> Vec<Option<Bytes>> {
    let mount = storage::sim::Disk::new(0).mount();
    let _entered = mount.enter();
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    runtime.on_thread_start(move || ENTERED.set(Some(mount.enter())));
    runtime.on_thread_stop(|| ENTERED.set(None));
    runtime.enable_time().start_paused(true).build().unwrap().block_on(async {
        let builder = Cluster::builder("here").cookie("0".repeat(64).parse().unwrap()).listen("here:1");
        let builder =
            builder.transport(MemoryNetwork::new().host("here")).lookup(async |name| Ok(vec![name]));
        let node = builder.ring("ring").data_dir("/data").expect(1).start().await.unwrap();
        let _table = node.table::<String>("t").open().await.unwrap();
        let _locks = node.locks(["here"]).await.unwrap();
        let _store = node.open_store(Some("here"), |store| store.shards(1).copies(1)).await.unwrap();
        let mut replies = Vec::new();
        for message in messages {
            drop(node.kernel().try_cast(&node.id(), server, message.clone()));
            replies.push(node.kernel().call(&node.id(), server, message, WITHIN).await.ok());
        }
        node.shutdown(WITHIN).await;
        replies
    })
}

thread_local! {
    /// The disk of a thread for blocking work.
    static ENTERED: std::cell::Cell<Option<storage::sim::Entered>> = const { std::cell::Cell::new(None) };
}

const WITHIN: Duration = Duration::from_secs(3);
