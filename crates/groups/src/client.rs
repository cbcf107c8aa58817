//! Groups for a process that is not a member of the cluster. A node acts for it.

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf as _, Bytes, BytesMut};
use genserver::{Addr, Broadcast, CastFailure, GenServer, Incarnation, System, Wire};
use netcore::{ByteStream, CallError, Executed, NameError, NodeId, Refusal, ServerName};
use thiserror::Error;

use crate::groups::Delivery;
use crate::shared::ANSWERED_WITHIN;
use crate::subscription::{BYTES_MAX, Missed};
use crate::wire::{ClientRequest, FRAME_HEADER_BYTES, Message, NodeMembers, Reply, encode, server_name};

/// The nodes that can act for a client.
pub trait Gateways: Send + Sync + 'static {
    /// The nodes to try for a group, in order.
    fn candidates(&self, group: &str) -> Vec<NodeId>;

    /// Keeps a session with a node that is about to be called.
    fn connect(&self, node: &NodeId);
}

/// The groups of a cluster, for a client. Each operation goes through one node, and fails over to others. Cloning is cheap.
#[derive(Clone)]
pub struct ClientGroups {
    system: System,
    gateways: Arc<dyn Gateways>,
}

/// The reason why a client's operation on a group failed.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ClientError {
    /// The group name is invalid. Nothing was sent.
    #[error("invalid group name")]
    Name(#[from] NameError),
    /// The message cannot be encoded. Nothing was sent.
    #[error(transparent)]
    Encode(#[from] CastFailure),
    /// The client knows no node. Nothing was sent.
    #[error("the client knows no node of the cluster")]
    NoNode,
    /// No node executed the request, or one may have.
    #[error("no node answered for the group; the last one tried was `{node}`: {source}")]
    Unanswered {
        /// The last node that was tried.
        node: NodeId,
        /// Its failure. A node of a release that serves no groups to clients answers `NotAllowed`.
        source: CallError,
    },
}

impl ClientError {
    /// Whether a message may have been published.
    #[must_use]
    pub fn executed(&self) -> Executed {
        match self {
            Self::Unanswered { source, .. } => source.executed(),
            _ => Executed::No,
        }
    }
}

impl ClientGroups {
    /// Groups that are reached over this system's network.
    #[must_use]
    pub fn new(system: System, gateways: Arc<dyn Gateways>) -> Self {
        Self { system, gateways }
    }

    /// Casts a message to all members of a group, as [`Groups::abcast`](crate::Groups::abcast) does on a node.
    ///
    /// In [`Delivery::failed`], a node that did not get the message has `NotConnected`, and one that may have has `NoReply`.
    ///
    /// # Errors
    ///
    /// [`ClientError`]. Another node is tried only if the message was certainly not published.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the message may have been published.
    pub async fn abcast<M: Wire + Sync>(&self, group: &str, message: &M) -> Result<Delivery, ClientError> {
        let message = self.system.scope(|| Broadcast::new(message))?.into_bytes();
        let reason = |(node, is_unknown): (NodeId, bool)| match is_unknown {
            true => (node, Refusal::NoReply.into()),
            false => (node.clone(), CallError::NotConnected { node }),
        };
        let count = |count| usize::try_from(count).unwrap_or(usize::MAX);
        self.ask(group, ClientRequest::Publish { message }, |reply, _| {
            let Reply::Published { members, missed, failed } = reply else { return None };
            let failed = failed.into_iter().map(reason).collect();
            Some(Delivery { members: count(members), missed: count(missed), failed })
        })
        .await
    }

    /// Returns the servers in a group, as one node knows them. The server type `S` is not checked.
    ///
    /// # Errors
    ///
    /// [`ClientError`]
    pub async fn members<S: GenServer>(&self, group: &str) -> Result<Vec<Addr<S>>, ClientError> {
        let read = |reply, _| if let Reply::Members(nodes) = reply { Some(nodes) } else { None };
        let mut members = Vec::new();
        for NodeMembers { node, run, servers } in self.ask(group, ClientRequest::Members, read).await? {
            self.gateways.connect(&node);
            members.extend(
                servers.iter().map(|server| self.system.addr_of_instance(&node, Incarnation(run), *server)),
            );
        }
        Ok(members)
    }

    /// Receives the messages of type `M` that are sent to a group, as [`Groups::subscribe`](crate::Groups::subscribe) does on a node.
    ///
    /// A subscription takes one of the 256 byte streams that a client can have to each node.
    ///
    /// # Errors
    ///
    /// [`ClientError`]
    pub async fn subscribe<M: Wire>(&self, group: &str) -> Result<ClientSubscription<M>, ClientError> {
        let stream = Some(self.open::<M>(group).await?);
        let (groups, group) = (self.clone(), group.to_owned());
        Ok(ClientSubscription { groups, group, stream, unread: BytesMut::new(), message: PhantomData })
    }

    async fn open<M: Wire>(&self, group: &str) -> Result<ByteStream, ClientError> {
        let request = ClientRequest::Subscribe { tag: M::TAG.to_owned(), version: M::VERSION };
        let mut stream = self.ask(group, request, |_, stream| stream).await?;
        // A group may be silent for any time. The session's heartbeats detect a dead node.
        stream.set_idle_timeout(Duration::MAX);
        Ok(stream)
    }

    /// Tries one node after another. `read` returns `None` for a reply that does not fit the request.
    async fn ask<T>(
        &self,
        group: &str,
        request: ClientRequest,
        read: impl Fn(Reply, Option<ByteStream>) -> Option<T>,
    ) -> Result<T, ClientError> {
        let is_publish = matches!(request, ClientRequest::Publish { .. });
        let takes_stream = matches!(request, ClientRequest::Subscribe { .. });
        let within = if is_publish { ANSWERED_WITHIN + HOP_WITHIN } else { HOP_WITHIN };
        let body = encode(&Message::Client { group: ServerName::new(group)?, request });
        let (net, server) = (self.system.net().ok_or(ClientError::NoNode)?, server_name());
        let mut last = ClientError::NoNode;
        for node in self.gateways.candidates(group).into_iter().take(NODES_TRIED_MAX) {
            self.gateways.connect(&node);
            let answer = match takes_stream {
                true => net.open(&node, &server, body.clone(), within).await,
                false => net.call(&node, &server, body.clone(), within).await.map(|reply| (reply, None)),
            };
            let source = match answer.map(|(reply, stream)| read(postcard::from_bytes(&reply).ok()?, stream))
            {
                Ok(Some(answer)) => return Ok(answer),
                Ok(None) => Refusal::NoReply.into(),
                Err(error) => error,
            };
            last = ClientError::Unanswered { node, source };
            if is_publish && last.executed() != Executed::No {
                break;
            }
        }
        Err(last)
    }
}

/// The messages of one type that are sent to a group, from [`ClientGroups::subscribe`]. Drop it to unsubscribe.
#[must_use = "dropping a subscription ends it"]
pub struct ClientSubscription<M> {
    groups: ClientGroups,
    group: String,
    /// `None` after it broke, until another node has taken over.
    stream: Option<ByteStream>,
    /// The bytes of frames that were not returned yet.
    unread: BytesMut,
    message: PhantomData<fn() -> M>,
}

impl<M: Wire> ClientSubscription<M> {
    /// Returns the next message, or `None` once the client has stopped.
    ///
    /// If its node fails, it subscribes at another one, and retries until that succeeds.
    ///
    /// # Errors
    ///
    /// [`Missed`] after such a failover, and as [`Subscription::recv`](crate::Subscription::recv).
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe: dropping the future loses no message.
    pub async fn recv(&mut self) -> Result<Option<M>, Missed> {
        while let Some(stream) = &mut self.stream {
            match take_frame(&mut self.unread) {
                Ok(Some(frame)) => {
                    return Broadcast::from_bytes(frame).decode(&self.groups.system).map(Some).ok_or(Missed);
                }
                Ok(None) => match stream.read_chunk().await {
                    Ok(Some(chunk)) => self.unread.extend_from_slice(&chunk),
                    Ok(None) | Err(_) => self.stream = None,
                },
                Err(TooLarge) => self.stream = None,
            }
        }
        self.unread.clear();
        loop {
            match self.groups.open::<M>(&self.group).await {
                Ok(stream) => {
                    self.stream = Some(stream);
                    return Err(Missed);
                }
                Err(ClientError::Unanswered { source: CallError::ShuttingDown, .. }) => return Ok(None),
                Err(error) => {
                    tracing::debug!(group = self.group, error = error.to_string(), "cannot resubscribe yet");
                }
            }
            tokio::time::sleep(RETRY_AFTER).await;
        }
    }
}

/// A node announced a frame that is larger than any message.
#[derive(Debug, PartialEq, Eq)]
struct TooLarge;

/// Removes the first [`frame`](crate::wire::frame), if it is complete.
fn take_frame(unread: &mut BytesMut) -> Result<Option<Bytes>, TooLarge> {
    let Some((header, rest)) = unread.split_first_chunk::<FRAME_HEADER_BYTES>() else { return Ok(None) };
    let bytes = usize::try_from(u32::from_be_bytes(*header)).ok().filter(|bytes| *bytes <= BYTES_MAX);
    let bytes = bytes.ok_or(TooLarge)?;
    Ok((bytes <= rest.len()).then(|| {
        unread.advance(FRAME_HEADER_BYTES);
        unread.split_to(bytes).freeze()
    }))
}

impl fmt::Debug for ClientGroups {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("ClientGroups").finish_non_exhaustive()
    }
}

impl<M> fmt::Debug for ClientSubscription<M> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("ClientSubscription").field("group", &self.group).finish_non_exhaustive()
    }
}

/// Enough for a handshake and a round trip.
const HOP_WITHIN: Duration = Duration::from_secs(2);
/// Bounds the time of an operation when a large cluster is unreachable.
const NODES_TRIED_MAX: usize = 5;
const RETRY_AFTER: Duration = Duration::from_millis(500);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::frame;

    #[test]
    fn frames_are_read_wherever_the_stream_is_cut() {
        let bytes = [frame(b"one"), frame(b""), frame(b"three")].concat();
        for size in 1..=bytes.len() {
            let (mut unread, mut frames) = (BytesMut::new(), Vec::new());
            for chunk in bytes.chunks(size) {
                unread.extend_from_slice(chunk);
                frames.extend(std::iter::from_fn(|| take_frame(&mut unread).unwrap()));
            }
            assert_eq!(frames, [&b"one"[..], b"", b"three"]);
        }
    }

    #[test]
    fn a_frame_larger_than_any_message_is_not_awaited() {
        assert_eq!(take_frame(&mut BytesMut::from(&[0xff; 4][..])), Err(TooLarge));
    }
}
