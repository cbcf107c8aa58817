//! Passes an operation to the application, if its caller expects the keys that the shard owns now.

use std::sync::Arc;

use netkernel::trace::Trace;
use netkernel::{Executed, Responder, Role};

use super::Node;
use crate::error::Error;
use crate::format::{Answer, Leader, Lineage, Note, Reply, Request, Route, Shape, ShardId, encode};
use crate::leader::Addressee;
use crate::settings::Rule;
use crate::sync::locked;

/// `depth` is `None` from a caller that knows of no split of this shard, or of none at all.
pub(super) fn lead(
    node: &Arc<Node>,
    (number, depth): (ShardId, Option<u8>),
    from: Role,
    operation: &[u8],
    responder: Responder,
) {
    let shard = node.shard(number);
    let Some((shard, (serving, route))) = shard.as_ref().and_then(|shard| Some((shard, shard.serving()?)))
    else {
        return refuse(node, number, shard.and_then(|shard| shard.awaited_voters()), responder);
    };
    if depth.unwrap_or(shard.store.depth()) == route.depth || !node.settings.rules.keep(Rule::CheckDepth) {
        return serving.handle(from, operation, responder);
    }
    let mut lineage = node.lineage();
    lineage.add(shard.store, (number, shard.generation), Shape::whole(route.depth));
    let splitting = node.context.application.splitting().filter(|_| depth.is_none());
    match splitting.map_or(Addressee::AllKeys, |splitting| splitting.addressee(operation)) {
        Addressee::Key(key) if !route.owns(key) => {
            forward(node, lineage.map(shard.store).owner(key), lineage, operation, responder);
        }
        Addressee::Key(_) | Addressee::Number => serving.handle(from, operation, responder),
        Addressee::AllKeys => {
            let reason = format!("shard {number} has split");
            responder.reply(encode(&(Answer::retry(reason), Note::Lineage(lineage))));
        }
    }
}

fn refuse(node: &Node, number: ShardId, awaited_voters: Option<usize>, responder: Responder) {
    let me = &node.context.me;
    let cause = match awaited_voters {
        Some(voters) => Error::unavailable(format_args!(
            "shard {number} accepts calls once it has {voters} replicas: open the durable store on every member"
        )),
        None => Error::unavailable(format_args!(
            "`{me}` does not lead shard {number}, and no leader has answered"
        )),
    };
    Answer::Retry { leader: locked(&node.peers).leader(number), cause }.send(responder);
}

/// It makes one attempt, because only the caller can mark a retry as one.
fn forward(node: &Arc<Node>, owner: Route, lineage: Lineage, operation: &[u8], responder: Responder) {
    let note = encode(&Note::Lineage(lineage));
    let retry = encode(&Answer::retry(format_args!("the leader of shard {} has not answered", owner.shard)));
    let Some(leader) = locked(&node.peers).leader(owner.shard) else {
        return responder.reply([retry, note].concat().into());
    };
    let (depth, stamp) = (Some(owner.depth), node.stamps().latest());
    let request = Request::LeadAt { store: owner.store, shard: owner.shard, depth, stamp };
    let (forwarder, request) = (Arc::clone(node), [&encode(&request), operation].concat());
    netkernel::host::reached("a split shard forwards a call");
    node.tasks.spawn_request(Trace::current().run(async move {
        let call =
            forwarder.context.net.call(&leader.node, &forwarder.layer, request.into(), responder.remaining());
        let reply = netkernel::host::select! {
            biased;
            reply = call => reply,
            () = responder.cancelled() => return,
        };
        match reply {
            // The caller would take that shard's leader for this one's.
            Ok(reply) => responder.reply([&without_leader(&reply)[..], &note].concat().into()),
            Err(error) if error.executed() == Executed::No => {
                responder.reply([retry, note].concat().into());
            }
            // Its outcome is unknown.
            Err(_) => drop(responder),
        }
    }));
}

/// The same reply, without a hint at a leader. Its cause is of the application's type, and is copied.
fn without_leader(reply: &[u8]) -> Vec<u8> {
    match postcard::take_from_bytes::<Reply<()>>(reply) {
        Ok((Reply::Retry { leader: Some(Leader { .. }), .. }, cause)) => {
            [&encode(&Reply::Retry { leader: None, cause: () }), cause].concat()
        }
        _ => reply.to_vec(),
    }
}
