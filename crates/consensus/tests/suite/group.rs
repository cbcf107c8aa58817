//! A group whose logs, state machines and network are in memory. Its tests run with `start_paused = true`.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use consensus::{
    Applied, BoxFuture, Config, Entry, Error, Log, Membership, MemoryLog, Payload, Position, Pressure,
    Replica, ReplicaId, Request, Response, Snapshot, StateMachine, Term, Transport, Unreachable, Vote,
};
use netcore::NodeId;
use tokio::time::sleep;

pub(crate) const A: ReplicaId = ReplicaId(1);
pub(crate) const B: ReplicaId = ReplicaId(2);
pub(crate) const C: ReplicaId = ReplicaId(3);
pub(crate) const D: ReplicaId = ReplicaId(4);

pub(crate) type Commands = Vec<Bytes>;

/// Keeps the commands, and replies with their count.
pub(crate) struct Machine {
    state: Mutex<Snapshot<Commands>>,
    stored: Mutex<Option<Snapshot<Commands>>>,
    stores_every_entry: bool,
    pressure: Mutex<Pressure>,
}

impl Machine {
    pub(crate) fn new(stored: Option<Snapshot<Commands>>) -> Arc<Self> {
        let state = stored.clone().unwrap_or(Snapshot { applied: Applied::default(), data: Vec::new() });
        Arc::new(Self {
            state: Mutex::new(state),
            stored: Mutex::new(stored),
            stores_every_entry: false,
            pressure: Mutex::default(),
        })
    }

    pub(crate) fn storing_every_entry() -> Arc<Self> {
        let empty = Snapshot { applied: Applied::default(), data: Vec::new() };
        Arc::new(Self {
            state: Mutex::new(empty),
            stored: Mutex::new(None),
            stores_every_entry: true,
            pressure: Mutex::default(),
        })
    }

    pub(crate) fn set_pressure(&self, is_full: bool, is_stalled: bool) {
        *locked(&self.pressure) = Pressure { is_full, is_stalled };
    }

    pub(crate) fn checkpoint(&self) {
        *locked(&self.stored) = Some(locked(&self.state).clone());
    }

    pub(crate) fn commands(&self) -> Commands {
        locked(&self.state).data.clone()
    }
}

impl StateMachine for Machine {
    type Snapshot = Commands;

    fn applied(&self) -> Applied {
        locked(&self.state).applied.clone()
    }

    fn apply(&self, entry: &Entry) -> Bytes {
        locked(&self.state).applied.advance(entry);
        if let Payload::Command(command) = &entry.payload {
            locked(&self.state).data.push(command.clone());
        }
        if self.stores_every_entry {
            self.checkpoint();
        }
        locked(&self.state).data.len().to_string().into()
    }

    fn pressure(&self) -> Pressure {
        *locked(&self.pressure)
    }

    fn stored(&self) -> BoxFuture<'_, io::Result<Option<Snapshot<Commands>>>> {
        Box::pin(async { Ok(locked(&self.stored).clone()) })
    }

    fn install(&self, snapshot: Snapshot<Commands>) -> BoxFuture<'_, io::Result<()>> {
        *locked(&self.state) = snapshot;
        self.checkpoint();
        Box::pin(async { Ok(()) })
    }
}

#[derive(Clone)]
pub(crate) struct Member {
    pub(crate) replica: Replica<Machine>,
    pub(crate) log: Arc<dyn Log>,
    pub(crate) machine: Arc<Machine>,
}

#[derive(Default)]
pub(crate) struct Network {
    members: BTreeMap<ReplicaId, Member>,
    /// Messages to and from these replicas vanish.
    pub(crate) cut: BTreeSet<ReplicaId>,
    pub(crate) loses_hand_overs: bool,
    pub(crate) extra_latency: Duration,
    /// Messages to this replica take three times as long.
    pub(crate) distant: Option<ReplicaId>,
    pub(crate) requests: Vec<(ReplicaId, Request)>,
    pub(crate) snapshots: usize,
}

#[derive(Clone, Default)]
pub(crate) struct Group {
    network: Arc<Mutex<Network>>,
    pub(crate) config: Config,
}

impl Group {
    /// Starts the voters from empty logs, and elects the first.
    pub(crate) async fn led_by_first(voters: &[ReplicaId]) -> Self {
        let group = Self::default();
        group.found(voters).await;
        group.elect(voters[0]).await;
        group
    }

    pub(crate) async fn found(&self, voters: &[ReplicaId]) {
        for id in voters {
            let stored = state_at(position(0, ReplicaId(0), 0), voters);
            self.start(*id, Arc::new(MemoryLog::default()), Some(stored)).await.expect("it starts");
        }
    }

    pub(crate) async fn start(
        &self,
        id: ReplicaId,
        log: Arc<dyn Log>,
        stored: Option<Snapshot<Commands>>,
    ) -> Result<(), Error> {
        let (machine, link) = (Machine::new(stored), Arc::new(Link { from: id, group: self.clone() }));
        let replica = Replica::start(id, self.config.clone(), log.clone(), machine.clone(), link).await?;
        self.network().members.insert(id, Member { replica, log, machine });
        Ok(())
    }

    pub(crate) async fn start_empty(&self, id: ReplicaId) {
        self.start(id, Arc::new(MemoryLog::default()), None).await.expect("it starts");
    }

    /// Keeps the log and the last checkpoint.
    pub(crate) async fn restart(&self, id: ReplicaId) {
        let Member { replica, log, machine } = self.member(id);
        replica.shutdown().await;
        let stored = locked(&machine.stored).clone();
        self.start(id, log, stored).await.expect("it restarts");
    }

    pub(crate) fn network(&self) -> std::sync::MutexGuard<'_, Network> {
        locked(&self.network)
    }

    pub(crate) fn member(&self, id: ReplicaId) -> Member {
        self.network().members[&id].clone()
    }

    pub(crate) fn replica(&self, id: ReplicaId) -> Replica<Machine> {
        self.member(id).replica
    }

    pub(crate) fn commands(&self, id: ReplicaId) -> Commands {
        self.member(id).machine.commands()
    }

    pub(crate) async fn elect(&self, id: ReplicaId) -> Term {
        settle().await;
        self.replica(id).campaign().await;
        settle().await;
        self.replica(id).leading().expect("it wins the election")
    }

    pub(crate) async fn write(&self, leader: ReplicaId, command: &'static str) -> Position {
        let replica = self.replica(leader);
        let term = replica.leading().expect("it leads");
        replica.propose(term, command.into()).await.expect("the command commits").0
    }
}

struct Link {
    from: ReplicaId,
    group: Group,
}

impl Link {
    /// One direction of a round trip.
    async fn travel(&self, to: ReplicaId) -> Result<Replica<Machine>, Unreachable> {
        let latency = LATENCY + self.group.network().extra_latency;
        let is_distant = self.group.network().distant == Some(to);
        sleep(if is_distant { 3 * latency } else { latency }).await;
        let network = self.group.network();
        let is_cut = network.cut.contains(&to) || network.cut.contains(&self.from);
        network.members.get(&to).filter(|_| !is_cut).map(|member| member.replica.clone()).ok_or(Unreachable)
    }
}

impl Transport<Commands> for Link {
    fn request(
        &self,
        to: ReplicaId,
        _: &NodeId,
        request: Request,
    ) -> BoxFuture<'_, Result<Response, Unreachable>> {
        Box::pin(async move {
            self.group.network().requests.push((to, request.clone()));
            let is_lost =
                matches!(request, Request::HandOver { .. }) && self.group.network().loses_hand_overs;
            let (Ok(receiver), false) = (self.travel(to).await, is_lost) else {
                // Silence, as in a partition: only the sender's timeout ends it.
                return std::future::pending().await;
            };
            let response = receiver.handle(request).await.map_err(|_| Unreachable)?;
            self.travel(to).await.map(|_| response)
        })
    }

    fn snapshot(
        &self,
        to: ReplicaId,
        _: &NodeId,
        vote: Vote,
        snapshot: Snapshot<Commands>,
    ) -> BoxFuture<'_, Result<Vote, Unreachable>> {
        Box::pin(async move {
            let vote = self.travel(to).await?.install(vote, snapshot).await.map_err(|_| Unreachable)?;
            self.group.network().snapshots += 1;
            self.travel(to).await.map(|_| vote)
        })
    }
}

/// Longer than a lease, a request timeout and a backoff together.
pub(crate) async fn settle() {
    sleep(Duration::from_secs(5)).await;
}

pub(crate) fn position(number: u64, leader: ReplicaId, index: u64) -> Position {
    Position { term: Term { number, leader }, index }
}

pub(crate) fn state_at(position: Position, voters: &[ReplicaId]) -> Snapshot<Commands> {
    let nodes = voters.iter().map(|id| (*id, node(*id))).collect();
    let membership = Membership { voters: vec![voters.iter().copied().collect()], nodes };
    let applied = Applied { position: Some(position), membership, membership_at: Some(position) };
    Snapshot { applied, data: Vec::new() }
}

pub(crate) fn node(id: ReplicaId) -> NodeId {
    NodeId::new(format!("node-{}", id.0)).expect("the name is valid")
}

fn locked<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().expect("no test has panicked")
}

const LATENCY: Duration = Duration::from_millis(1);
