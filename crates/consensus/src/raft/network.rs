//! A [`Transport`] as openraft's network, and the receiving side of its requests.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::stream::{self, BoxStream, Stream, StreamExt};
use netcore::NodeId;
use netcore::host::{self, watch};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError};
use openraft::network::{Backoff, RPCOption, stream_append_sequential};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::type_config::alias::{EntryOf, SnapshotOf, VoteOf};
use openraft::{EntryPayload, RaftNetworkFactory, RaftNetworkV2};
use tokio::sync::Notify;

use super::{AnyData, Node, Raft, Types, plausible};
use crate::{
    Applied, BoxFuture, Entry, Error, Outages, Position, ReplicaId, Request, Response, Snapshot, Transport,
    Unreachable, Vote,
};

/// Erases the snapshot type of a transport.
pub(crate) struct AnyTransport<D>(pub(crate) Arc<dyn Transport<D>>);

impl<D: 'static> Transport<AnyData> for AnyTransport<D> {
    fn request(
        &self,
        to: ReplicaId,
        node: &NodeId,
        request: Request,
    ) -> BoxFuture<'_, Result<Response, Unreachable>> {
        self.0.request(to, node, request)
    }

    fn snapshot(
        &self,
        to: ReplicaId,
        node: &NodeId,
        vote: Vote,
        snapshot: Snapshot<AnyData>,
    ) -> BoxFuture<'_, Result<Vote, Unreachable>> {
        self.0.snapshot(to, node, vote, snapshot.downcast())
    }

    fn outages(&self) -> Outages {
        self.0.outages()
    }
}

#[derive(Clone)]
pub(crate) struct Network {
    pub(crate) transport: Arc<dyn Transport<AnyData>>,
    pub(crate) timeout: Duration,
    pub(crate) outages: Outages,
    pub(crate) commits: Arc<Commits>,
    pub(crate) is_shut_down: watch::Receiver<bool>,
}

/// What the appends to any replica have reported as committed.
#[derive(Default)]
pub(crate) struct Commits {
    entries: AtomicU64,
    /// At each multiple of [`REST_ENTRIES`].
    passed: Notify,
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Peer;

    async fn new_client(&mut self, id: u64, node: &Node) -> Peer {
        Peer { network: self.clone(), id: ReplicaId(id), node: node.0.clone() }
    }
}

/// The sending side of the link to one replica.
pub(crate) struct Peer {
    network: Network,
    id: ReplicaId,
    node: NodeId,
}

impl Peer {
    async fn send(&self, request: Request) -> Result<Response, RPCError<Types>> {
        let response = self.network.transport.request(self.id, &self.node, request);
        let response = tokio::time::timeout(self.network.timeout, response).await.unwrap_or(Err(Unreachable));
        let response = response.ok().filter(plausible::is_answer).ok_or(Unreachable);
        self.network.outages.record(&self.node, response.is_ok());
        response.map_err(|Unreachable| unreachable("no response").into())
    }

    async fn poll(&self, request: Request) -> Result<VoteResponse<Types>, RPCError<Types>> {
        match self.send(request).await? {
            Response::Voted { vote, granted, last } => {
                Ok(VoteResponse::new(vote.into_raft(), last.map(Position::into_raft), granted))
            }
            _ => Err(unreachable("unexpected response to a vote").into()),
        }
    }
}

impl RaftNetworkV2<Types> for Peer {
    type SnapshotData = AnyData;

    async fn append_entries(
        &mut self,
        append: AppendEntriesRequest<Types>,
        _: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        let last = append.last_log_id();
        let request = Request::Append {
            vote: Vote::from_raft(append.vote),
            previous: append.prev_log_id.map(Position::from_raft),
            entries: append.entries.into_iter().map(Entry::from_raft).collect(),
            committed: append.leader_commit.map(Position::from_raft),
        };
        // openraft awaits this response even after it has stopped, and keeps the log open meanwhile.
        let mut is_shut_down = self.network.is_shut_down.clone();
        let response = host::select! {
            biased;
            response = self.send(request) => response?,
            _ = is_shut_down.wait_for(|is| *is) => return Err(unreachable("the replica has stopped").into()),
        };
        match (response, append.prev_log_id) {
            (Response::Appended, _) => Ok(Ok(last)),
            // Without a hint, the leader finds the last common entry by a binary search.
            (Response::Conflict, Some(log_id)) => Ok(Err(AppendError::Conflict { log_id, hint: None })),
            (Response::Higher(mut vote), _) => {
                if !vote.committed {
                    vote.term = vote.term.adoptable_by(ReplicaId(append.vote.leader_id.node_id));
                }
                Ok(Err(AppendError::HigherVote(vote.into_raft())))
            }
            _ => Err(unreachable("unexpected response to an append").into()),
        }
    }

    fn stream_append<'s, S>(
        &'s mut self,
        appends: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Result<AppendResult<Types>, RPCError<Types>>>, RPCError<Types>>>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + Send + Unpin + 'static,
    {
        let appends = rest_when_spare(appends, Arc::clone(&self.network.commits));
        stream_append_sequential(self, piggyback_commits(appends), option)
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        _: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let (vote, last) = (Vote::from_raft(request.vote), request.last_log_id.map(Position::from_raft));
        self.poll(Request::Vote { vote, last, hand_over: request.leadership_transfer_from.is_some() }).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<Types>,
        _: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let (vote, last) = (Vote::from_raft(request.vote), request.last_log_id.map(Position::from_raft));
        self.poll(Request::PreVote { vote, last }).await
    }

    async fn transfer_leader(
        &mut self,
        transfer: TransferLeaderRequest<Types>,
        _: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RPCError<Types>> {
        let request = Request::HandOver {
            vote: Vote::from_raft(*transfer.from_leader()),
            to: ReplicaId(*transfer.to_node_id()),
            last: transfer.last_log_id().copied().map(Position::from_raft),
        };
        self.send(request).await.map(|_| Ok(()))
    }

    async fn full_snapshot(
        &mut self,
        vote: VoteOf<Types>,
        snapshot: SnapshotOf<Types, AnyData>,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let snapshot = Snapshot { applied: Applied::from_raft(&snapshot.meta), data: snapshot.snapshot };
        let sent = self.network.transport.snapshot(self.id, &self.node, Vote::from_raft(vote), snapshot);
        host::select! {
            closed = cancel => Err(closed.into()),
            result = sent => match result {
                Ok(vote) if plausible::is_answer(&Response::Higher(vote)) => Ok(SnapshotResponse::new(vote.into_raft())),
                _ => Err(unreachable("no response to a snapshot").into()),
            },
        }
    }

    fn backoff(&self) -> Option<Backoff> {
        let delays = std::iter::successors(Some(BACKOFF_FIRST), |delay| Some(BACKOFF_MAX.min(*delay * 2)));
        Some(Backoff::new(delays))
    }
}

/// A replica whose response came after the commit was not needed for the quorum. It gets its next entries after a rest, all in one
/// append, which saves most of its work and of the leader's work for it. The replicas that completed the quorum never rest.
///
/// The stream is polled for an append when the one before has been answered.
fn rest_when_spare(
    appends: impl Stream<Item = AppendEntriesRequest<Types>> + Send + Unpin + 'static,
    commits: Arc<Commits>,
) -> BoxStream<'static, AppendEntriesRequest<Types>> {
    Box::pin(stream::unfold((appends, commits, None), |(mut appends, commits, sent)| async move {
        if sent.is_some_and(|sent| sent < commits.entries.load(Ordering::Relaxed)) {
            let _elapsed = tokio::time::timeout(REST, commits.passed.notified()).await;
        }
        let append = appends.next().await?;
        let committed = append.leader_commit.map_or(0, |last| last.index + 1);
        if commits.entries.fetch_max(committed, Ordering::Relaxed) / REST_ENTRIES < committed / REST_ENTRIES {
            commits.passed.notify_waiters();
        }
        // A large append gains nothing from a rest, and its replica may be catching up.
        let bytes = |entry: &EntryOf<Types>| match &entry.payload {
            EntryPayload::Normal(command) => command.0.len(),
            _ => REST_BELOW_BYTES,
        };
        let is_small = append.entries.iter().map(bytes).sum::<usize>() < REST_BELOW_BYTES;
        let sent = append.entries.last().map(|last| last.log_id.index).filter(|_| is_small);
        Some((append, (appends, commits, sent)))
    }))
}

/// After each commit openraft sends an append without entries, which would double the messages and delay the next entry by a round
/// trip. This holds it back, and drops it if another append follows soon: that one carries the commit, and its response answers both.
///
/// A heartbeat or a probe is the only append of its stream, so it leaves at once.
fn piggyback_commits(
    appends: impl Stream<Item = AppendEntriesRequest<Types>> + Send + Unpin + 'static,
) -> BoxStream<'static, AppendEntriesRequest<Types>> {
    Box::pin(stream::unfold(appends.fuse(), |mut appends| async move {
        let mut append = appends.next().await?;
        if append.entries.is_empty()
            && let Ok(Some(next)) = tokio::time::timeout(COMMIT_DELAY_MAX, appends.next()).await
        {
            append = next;
        }
        Some((append, appends))
    }))
}

/// Passes a peer's request to the local replica.
pub(crate) async fn answer(raft: &Raft, request: Request) -> Result<Response, Error> {
    let voted = |response: VoteResponse<Types>| Response::Voted {
        vote: Vote::from_raft(response.vote),
        granted: response.vote_granted,
        last: response.last_log_id.map(Position::from_raft),
    };
    match request {
        Request::Append { vote, previous, entries, committed } => {
            if !vote.committed
                || vote.term.leader.0 == *raft.node_id()
                || !is_consecutive(vote, previous, &entries)
            {
                return Err(Error::Invalid("no leader can have sent this append".to_owned()));
            }
            let entries: io::Result<_> = entries.into_iter().map(Entry::into_raft).collect();
            let append = AppendEntriesRequest {
                vote: vote.into_raft(),
                prev_log_id: previous.map(Position::into_raft),
                entries: entries.map_err(Error::invalid)?,
                leader_commit: committed.map(Position::into_raft),
            };
            let last = append.last_log_id();
            Ok(match raft.append_entries(append).await.map_err(Error::stopped)? {
                Ok(appended) if appended == last => Response::Appended,
                // openraft never appends a part. If it did, a conflict would make the leader send the entries again.
                Ok(_) | Err(AppendError::Conflict { .. }) => Response::Conflict,
                Err(AppendError::HigherVote(vote)) => Response::Higher(Vote::from_raft(vote)),
            })
        }
        Request::Vote { vote, .. } if vote.committed => {
            Err(Error::Invalid("no candidate can have sent this vote".to_owned()))
        }
        Request::Vote { vote, last, hand_over } => {
            let mut request = VoteRequest::new(vote.into_raft(), last.map(Position::into_raft));
            if hand_over {
                // openraft wants the vote of the leader that hands over, to protect reads that rely on a later leader's lease. No read
                // here relies on a lease, so the message has only a flag, which overrides the lease of any leader.
                let followed = raft.with_raft_state(|state| *state.vote_ref()).await;
                request.leadership_transfer_from = Some(followed.map_err(Error::stopped)?);
            }
            raft.vote(request).await.map(voted).map_err(Error::stopped)
        }
        Request::PreVote { vote, last } => {
            let request = VoteRequest::new(vote.into_raft(), last.map(Position::into_raft));
            raft.pre_vote(request).await.map(voted).map_err(Error::stopped)
        }
        Request::HandOver { vote, to, last } => {
            let request = TransferLeaderRequest::new(vote.into_raft(), to.0, last.map(Position::into_raft));
            raft.handle_transfer_leader(request).await.map(|_| Response::HandedOver).map_err(Error::stopped)
        }
    }
}

/// Whether indexes rise by one, and terms never fall or exceed the leader's. openraft asserts this.
fn is_consecutive(vote: Vote, mut previous: Option<Position>, entries: &[Entry]) -> bool {
    for Entry { position, .. } in entries {
        let follows = previous.map_or(position.index == 0, |previous| {
            previous.index.checked_add(1) == Some(position.index) && previous.term <= position.term
        });
        if !follows {
            return false;
        }
        previous = Some(*position);
    }
    previous.is_none_or(|last| last.term <= vote.term)
}

fn unreachable(reason: &str) -> openraft::errors::Unreachable<Types> {
    openraft::errors::Unreachable::from_string(reason)
}

/// Followers apply an entry at most this much later than they could. No caller waits for that.
const COMMIT_DELAY_MAX: Duration = Duration::from_millis(50);
/// If a replica of the quorum stalls, a commit waits at most this long for a spare one.
const REST: Duration = Duration::from_millis(20);
/// A rest also ends within this many commits, so that a spare replica of a busy group still counts as caught up.
const REST_ENTRIES: u64 = 8;
const REST_BELOW_BYTES: usize = 64 << 10;
const BACKOFF_FIRST: Duration = Duration::from_millis(25);
/// A replica that returns waits at most this long for its entries.
const BACKOFF_MAX: Duration = Duration::from_millis(400);
