//! The services that the long runs and the tests put under a nemesis.

use std::time::Duration;

use clusterluck::genserver::{Cx, GenServer, HandleCall, InitError, Outcome, ReplyTo, Routes};
use clusterluck::keyed::Keyed;
use clusterluck::lock::{Locks, SetVotersError, Voters};
use clusterluck::sim::history::Model;
use clusterluck::sim::workload::{self, Probe};
use clusterluck::sim::{self, Fault, Faults, SECOND, Simulation, World};
use clusterluck::table::Table;
use clusterluck::table::proto::Rule;
use clusterluck::{Builder, Cluster, Wire, client};
use serde::{Deserialize, Serialize};

/// What runs on the cluster.
#[derive(Debug, Clone, Copy)]
pub enum Story {
    /// Five nodes and a client, with a table, keyed servers and locks, at about 70 operations a second.
    Everything,
    /// Three nodes with a table. Any of them may leave.
    Table,
    /// Three nodes with keyed servers that keep their counts in a table. This pattern loses acknowledged writes.
    Sessions,
    /// Five nodes with locks, whose voters change every few seconds.
    Voters,
}

impl Story {
    /// Starts the machines and their load.
    pub async fn start(self, world: &World) -> sim::Result {
        match self {
            Self::Everything => everything(world).await,
            Self::Table => table(world).await,
            Self::Sessions => sessions(world).await,
            Self::Voters => voters(world).await,
        }
    }

    /// The faults last for `storm`. Then the cluster has `recovery` to serve everybody again.
    ///
    /// Tables do not keep the rule `disabled`, so that the checkers have a fault to find.
    pub fn simulation(
        self,
        faults: Faults,
        storm: Duration,
        recovery: Duration,
        disabled: Option<Rule>,
    ) -> Simulation {
        let faults = if matches!(self, Self::Everything) { faults.keep(VOTERS) } else { faults };
        Simulation::new(move |world| {
            // Any member may be a voter, and a sole voter must keep its disk.
            let faults = match self {
                Self::Voters => {
                    let sole_voter = has_sole_voter(&world).then_some(Fault::LostDisk);
                    faults
                        .clone()
                        .without([Fault::Join, Fault::Leave, Fault::Remove].into_iter().chain(sole_voter))
                }
                _ => faults.clone(),
            };
            async move {
                disabled.into_iter().for_each(::sim::disable_rule);
                self.start(&world).await?;
                world.nemesis(faults, storm).await;
                world.settle(recovery).await
            }
        })
    }
}

async fn everything(world: &World) -> sim::Result {
    struct Service {
        table: Table<u64>,
        probes: Keyed<Probe>,
        locks: Locks,
    }

    let service = |builder: Builder| async {
        let cluster = builder.start().await?;
        let table = cluster.table("values").open().await?;
        let probes = cluster.spawn_keyed("probes", Probe::new)?;
        let locks = cluster.locks(VOTERS).lease(LEASE).await?;
        Ok(Service { table, probes, locks })
    };
    let nodes = world.start(5, service).await?;
    let clients = world.start(1, |builder: client::Builder| async { Ok(builder.connect().await?) }).await?;
    nodes.each(|service| workload::table(service.table.clone()));
    nodes.each(|service| workload::keyed(service.probes.clone()));
    nodes.each(|service| workload::lock(service.locks.clone()));
    clients.each(|client| workload::keyed(client.keyed("probes")));
    Ok(())
}

async fn table(world: &World) -> sim::Result {
    let service = |builder: Builder| async { Ok(builder.start().await?.table("values").open().await?) };
    world.start(3, service).await?.each(|table| workload::table(Table::clone(&table)));
    Ok(())
}

async fn voters(world: &World) -> sim::Result {
    let service = |builder: Builder| async { Ok(builder.start().await?.locks(VOTERS).lease(LEASE).await?) };
    let nodes = world.start(5, service).await?;
    nodes.each(|locks| workload::lock(Locks::clone(&locks)));
    nodes.each(|locks| keep_lock(Locks::clone(&locks)));
    nodes.each(|locks| async move {
        let world = World::current().expect("it runs in a simulation");
        let mut random = world.random();
        loop {
            world.run_for(Duration::from_millis(random.below(30_000))).await;
            let mut members = world.members();
            let count = [3, 5, 1][random.index(2 + usize::from(has_sole_voter(&world)))];
            while members.len() > count {
                members.remove(random.index(members.len()));
            }
            let was_settled = world.is_settled();
            let changed = locks.set_voters(&Voters::new(&members).expect("their number is odd")).await;
            let is_expected = matches!(changed, Ok(()) | Err(SetVotersError::InProgress { .. }));
            world.always(is_expected || !was_settled, "the voters of a settled cluster can be changed");
            world.note(format_args!("sets the voters {members:?}: {changed:?}"));
        }
    });
    Ok(())
}

/// Holds a read lock, and asks for the leader's status without a pause. If all answers within the last lease came
/// promptly, this node has reached a quorum throughout, and must still have the lock, unless it is shutting down. A settled
/// world has no outage, whatever the lock service answers.
pub async fn keep_lock(locks: Locks) {
    let world = World::current().expect("it runs in a simulation");
    loop {
        world.run_for(SECOND / 4).await;
        let Ok(lock) = locks.read("shared").await else { continue };
        let mut last_outage = world.elapsed();
        while lock.is_held() {
            let asked = world.elapsed();
            world.run_for(SECOND / 4).await;
            if locks.status(Some("")).await.is_err() || world.elapsed() - asked > 2 * SECOND {
                last_outage = world.elapsed();
            }
        }
        let had_outage = world.elapsed() - last_outage < LEASE && !world.is_settled();
        let again = locks.read("shared").at_once().await;
        let is_shutting_down =
            again.is_err_and(|error| error.to_string().ends_with("session for locks is closed"));
        world.always(had_outage || is_shutting_down, "a holder that reaches a quorum keeps its lock");
    }
}

fn has_sole_voter(world: &World) -> bool {
    world.seed().is_multiple_of(2)
}

async fn sessions(world: &World) -> sim::Result {
    let service = |builder: Builder| async {
        let cluster = builder.start_joined(10 * SECOND).await?;
        cluster.table::<u64>("visits").open().await?;
        Ok(cluster.spawn_keyed("sessions", |user: &str| Session {
            user: user.to_owned(),
            visits: 0,
            table: None,
        })?)
    };
    world.start(3, service).await?.each(|sessions| async move {
        let world = World::current().expect("it runs in a simulation");
        let (history, mut random) = (world.history::<Visits>(), world.random());
        loop {
            world.run_for(Duration::from_millis(1 + random.below(400))).await;
            let user = format!("user{}", random.below(6));
            let visit = history.begin(&user, Visit);
            match sessions.key(&user).call(Visit).await {
                Ok(visits) => visit.done(visits),
                Err(error) => visit.failed(error.executed(), error),
            }
        }
    });
    Ok(())
}

/// Each visit gets the next number.
#[derive(Default, Clone, PartialEq, Eq, Hash)]
struct Visits(u64);

impl Model for Visits {
    type Input = Visit;
    type Output = u64;

    fn apply(&mut self, _: &Visit) -> u64 {
        self.0 += 1;
        self.0
    }
}

#[derive(Debug, PartialEq, Serialize, Deserialize, Wire)]
#[wire(reply = u64)]
struct Visit;

/// Reads its count when it starts, and writes it before each reply.
#[derive(Serialize, Deserialize, Wire)]
struct Session {
    user: String,
    visits: u64,
    #[serde(skip)]
    table: Option<Table<u64>>,
}

impl GenServer for Session {
    async fn init(&mut self, cx: &mut Cx<Self>) -> Result<(), InitError> {
        let table = Cluster::of(cx).ok_or("the node is stopping")?.table("visits").open().await?;
        self.visits = table.get(&self.user).await?.unwrap_or_default();
        self.table = Some(table);
        Ok(())
    }

    fn routes(routes: &mut Routes<Self>) {
        routes.call::<Visit>();
    }
}

impl HandleCall<Visit> for Session {
    async fn call(&mut self, _: Visit, reply: ReplyTo<u64>, _cx: &mut Cx<Self>) -> Outcome {
        let table = self.table.as_ref().expect("a session starts with its table");
        if let Err(error) = table.set(&self.user, self.visits + 1).await {
            return Outcome::fail(error);
        }
        self.visits += 1;
        reply.send(self.visits)
    }
}

const VOTERS: [&str; 3] = ["n1", "n2", "n3"];
const LEASE: Duration = Duration::from_secs(5);
