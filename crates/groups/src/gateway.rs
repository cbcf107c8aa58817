//! A node acts for a client: it publishes, lists members and subscribes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use genserver::Broadcast;
use netcore::{ByteStream, Executed, NodeId, Refusal, Responder, ServerName, host};

use crate::shared::Shared;
use crate::subscription::{Subscriber, is_subscriber};
use crate::wire::{ClientRequest, NodeMembers, Reply, encode, frame};

/// The kernel limits a client's calls in flight and its streams, and so the tasks that start here.
pub(crate) fn serve(shared: &Arc<Shared>, group: ServerName, request: ClientRequest, responder: Responder) {
    if shared.stop.is_cancelled() {
        return responder.refuse(Refusal::Draining);
    }
    match request {
        ClientRequest::Publish { message } => {
            let publisher = Arc::clone(shared);
            shared.run(async move {
                let reply = publish(&publisher, group, Broadcast::from_bytes(message)).await;
                responder.reply(encode(&reply));
            });
        }
        ClientRequest::Members => responder.reply(encode(&members(shared, &group))),
        ClientRequest::Subscribe { tag, version } => match Subscriber::new(shared, &group, tag, version) {
            Ok(subscriber) => {
                if let Some(stream) = responder.open(encode(&Reply::Subscribed)) {
                    shared.run(forward(subscriber, stream));
                }
            }
            Err(_full) => responder.refuse(Refusal::Overloaded),
        },
    }
}

async fn publish(shared: &Shared, group: ServerName, message: Broadcast) -> Reply {
    let delivery = shared.publish(group, message).await;
    let failed = delivery.failed.into_iter().map(|(node, error)| (node, error.executed() != Executed::No));
    Reply::Published {
        members: delivery.members as u64,
        missed: delivery.missed as u64,
        failed: failed.collect(),
    }
}

fn members(shared: &Shared, group: &ServerName) -> Reply {
    let members = shared.state().machine.members(group);
    let mut nodes: BTreeMap<(NodeId, u64), Vec<u64>> = BTreeMap::new();
    for member in members.into_iter().filter(|member| !is_subscriber(member.server)) {
        let node = member.node.unwrap_or_else(|| shared.system.node().clone());
        nodes.entry((node, member.run)).or_default().push(member.server);
    }
    Reply::Members(
        nodes.into_iter().map(|((node, run), servers)| NodeMembers { node, run, servers }).collect(),
    )
}

/// Writes the subscriber's messages to the client. The subscription ends with the stream.
async fn forward(subscriber: Subscriber, mut stream: ByteStream) {
    // A group may be silent for any time. The session's heartbeats detect a dead client.
    stream.set_idle_timeout(Duration::MAX);
    loop {
        let message = host::select! {
            // A client writes nothing, so this is the end of the stream.
            _ = stream.read_chunk() => return,
            message = subscriber.recv() => message,
        };
        let Some(message) = message.transpose() else { return };
        if stream.write_chunk(frame(message.as_deref().unwrap_or_default())).await.is_err() {
            return;
        }
    }
}
