//! The simulation's bank on real processes, disks and networks: under `kill -9`, `SIGSTOP` and partitions.
//! Transactions run beside it.
//!
//! `TEST_FULL_SIZE`, `CLUSTERLUCK_TEST_NODES`, `CLUSTERLUCK_TEST_ROUNDS` and `CLUSTERLUCK_SEED` make other runs than the gate's.
//! `--nocapture` shows the longest outages. They depend on the machine, so nothing asserts on them.

#[path = "durable_transfers.rs"]
mod transfers;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use clusterluck::durable::{Durable, Error};
use clusterluck::sim::Random;
use clusterluck::sim::bank::{self, Account, Recording};
use clusterluck::{Builder, Client};
use rustix::process::Signal;
use tokio::io::AsyncReadExt;
use tokio::task::JoinSet;
use tokio::time::Instant;

use self::transfers::{Transfers, Wallet};
use crate::kinds::serve;
use crate::lab::{Lab, address};
use crate::support::{Node, Place, in_time, sized};

const TEST: &str = "durable_faults::the_bank_keeps_every_promise_on_real_processes";

#[tier::slow]
#[tokio::test]
async fn the_bank_keeps_every_promise_on_real_processes() {
    if std::env::var_os(NODE).is_some() {
        return node().await;
    }
    let nodes = usize::try_from(setting("TEST_NODES", 3)).unwrap();
    // The callers have the last host.
    let Some(lab) = Lab::new("bank", nodes + 1).await.map(Arc::new) else { return };
    let inner = Arc::clone(&lab);
    lab.inside(nodes, move || async move { run(&inner, nodes).await }).await;
}

/// This program again, as a node that ends with its input.
async fn node() {
    tracing_subscriber::fmt().with_writer(std::io::stderr).with_ansi(false).init();
    let cluster = Builder::from_env().unwrap().start().await.unwrap();
    cluster.open_store(Some("n0"), |store| store.shards(sized(4, 16))).await.unwrap();
    serve(&cluster, KIND, Account::new).unwrap();
    serve(&cluster, transfers::KIND, |_: &str| Wallet::default()).unwrap();
    tokio::io::stdin().read_to_end(&mut Vec::new()).await.unwrap();
}

async fn run(lab: &Lab, count: usize) {
    let (place, seed, recording) = (Place::new(), setting("SEED", 1), Recording::default());
    println!("seed {seed}, {count} nodes");
    let (mut random, mut callers) = (Random::new(seed), JoinSet::new());
    let nodes = (0..count).map(|at| start(lab, &place, at, count)).collect();
    let transfers = Arc::<Transfers>::default();
    for concurrent in sized(&[2, 1][..], &[3, 3, 3]) {
        let client = connect(&place, count).await;
        for _ in 0..*concurrent {
            let load = recording.clone().load(client.durable(KIND), random.fork());
            let client = client.clone();
            callers.spawn(async move { drop((load.await, client)) });
        }
        callers.spawn(Arc::clone(&transfers).load(client, random.fork()));
    }
    let client = connect(&place, count).await;
    let mut bank = Bank {
        lab,
        place: &place,
        nodes,
        client,
        recording,
        transfers,
        random,
        began: Instant::now(),
        outages: BTreeMap::new(),
    };
    for _ in 0..setting("TEST_ROUNDS", 1) {
        bank.kill_a_leader().await;
        bank.cut_a_leader_off(false).await;
        bank.freeze_a_leader().await;
        bank.cut_a_leader_off(true).await;
        bank.kill_all().await;
    }
    bank.recover().await;
    callers.abort_all();
    while let Some(ended) = callers.join_next().await {
        assert!(ended.is_err_and(|error| error.is_cancelled()), "a caller has panicked");
    }
    bank.audit().await;
    bank.audit_transfers().await;
    // With more nodes, the last one may have no replica of a shard.
    if count == 3 {
        bank.orphan_a_key_and_resolve_it().await;
    }
}

struct Bank<'a> {
    lab: &'a Lab,
    place: &'a Place,
    nodes: Vec<Node<'a>>,
    /// Finds leaders and measures outages.
    client: Client,
    recording: Recording,
    transfers: Arc<Transfers>,
    random: Random,
    began: Instant,
    /// The longest, by fault.
    outages: BTreeMap<&'static str, Duration>,
}

impl Bank<'_> {
    async fn kill_a_leader(&mut self) {
        let (at, began) = (self.leader().await, Instant::now());
        self.nodes[at].process.kill();
        self.outage("a leader is killed", began).await;
        self.nodes[at] = start(self.lab, self.place, at, self.nodes.len());
    }

    /// From the other nodes, so that callers go on asking a deposed leader, or from the callers too.
    async fn cut_a_leader_off(&mut self, from_callers: bool) {
        let (at, began) = (self.leader().await, Instant::now());
        let hosts = self.nodes.len() + usize::from(from_callers);
        let others: Vec<usize> = (0..hosts).filter(|other| *other != at).collect();
        self.lab.pass_both(&[at], &others, false).unwrap();
        let fault =
            if from_callers { "a leader is cut off from all" } else { "a leader is cut off from its peers" };
        self.outage(fault, began).await;
        self.lab.pass_both(&[at], &others, true).unwrap();
    }

    /// It outlasts every timeout, and wakes with requests in its sockets as if it still led.
    async fn freeze_a_leader(&mut self) {
        let (at, began) = (self.leader().await, Instant::now());
        self.nodes[at].signal(Signal::STOP);
        self.outage("a leader is frozen", began).await;
        while began.elapsed() < FROZEN {
            in_time(self.recording.progress(1)).await;
        }
        self.nodes[at].signal(Signal::CONT);
    }

    async fn kill_all(&mut self) {
        self.recover().await;
        let (count, began) = (self.nodes.len(), Instant::now());
        self.nodes.iter().for_each(|node| node.signal(Signal::KILL));
        for at in 0..count {
            self.nodes[at].process.exited().await;
            self.nodes[at] = start(self.lab, self.place, at, count);
        }
        self.outage("all nodes are killed and restarted", began).await;
    }

    /// Waits until every node has caught up, so that each outage is that of one fault.
    async fn recover(&mut self) {
        let hosts: Vec<usize> = (0..self.nodes.len()).collect();
        self.lab.all_alive(self.place, &hosts).await;
        for at in hosts {
            let is_ready = async || self.lab.run(self.place, at, &["ping", "--ready"]).await.success;
            crate::support::eventually("every node is ready", is_ready).await;
        }
        self.progress().await;
    }

    /// The callers go on for a while: under each fault, and between two.
    async fn progress(&self) {
        let (mut transfers, before) =
            (self.transfers.committed.subscribe(), *self.transfers.committed.borrow());
        in_time(self.recording.progress(sized(30, 100))).await;
        in_time(transfers.wait_for(|now| *now >= before + 2)).await.unwrap();
    }

    /// The node that leads a random account, once the cluster has recovered.
    async fn leader(&mut self) -> usize {
        self.recover().await;
        let account = self.accounts().key(format!("account{}", self.random.below(8)));
        let found = in_time(async {
            loop {
                match account.inspect().await {
                    Err(Error::Unavailable { .. }) => {}
                    found => return found.unwrap(),
                }
            }
        });
        let leader = found.await.leader;
        self.nodes.iter().position(|node| node.id == leader.as_str()).unwrap()
    }

    /// Notes how long it takes until every shard has acknowledged a write. Then the callers go on for a while under the fault.
    async fn outage(&mut self, fault: &'static str, began: Instant) {
        println!("{:.1?}: {fault}", began - self.began);
        let (probes, mut writes) = (self.client.durable_store().registers::<u64>("probes"), JoinSet::new());
        // Enough keys for each shard to have some.
        for key in 0..sized(24_u64, 128) {
            writes.spawn(probes.set(&key.to_string(), key).timeout(PATIENCE).into_future());
        }
        let errors: Vec<Error> = writes.join_all().await.into_iter().filter_map(Result::err).collect();
        for at in (0..self.nodes.len()).filter(|_| !errors.is_empty()) {
            eprintln!(
                "--- the store as n{at} sees it\n{}",
                self.lab.run(self.place, at, &["durable"]).await.out
            );
        }
        assert_eq!(errors, [], "writes have failed after {fault}");
        let longest = self.outages.entry(fault).or_default();
        *longest = began.elapsed().max(*longest);
        self.progress().await;
    }

    async fn audit(&self) {
        in_time(self.recording.read_all(&self.accounts())).await;
        let (succeeded, begun) = self.recording.check().unwrap_or_else(|violation| panic!("{violation}"));
        let audited = tokio::time::timeout(4 * PATIENCE, async {
            loop {
                match bank::audit(&self.accounts()).await {
                    // The books were not read in time, which says nothing about them.
                    Err(error)
                        if matches!(
                            error.downcast_ref(),
                            Some(Error::Unavailable { .. } | Error::Unknown { .. })
                        ) => {}
                    verdict => return verdict,
                }
            }
        });
        audited.await.unwrap().unwrap_or_else(|violation| panic!("{violation}"));
        println!("{succeeded} of {begun} operations succeeded; all are linearizable, and the books balance");
        for (fault, longest) in &self.outages {
            println!("longest outage after {fault}: {longest:.2?}");
        }
    }

    fn accounts(&self) -> Durable<Account> {
        self.client.durable(KIND)
    }
}

fn start<'a>(lab: &Lab, place: &'a Place, at: usize, count: usize) -> Node<'a> {
    let (id, others) = (format!("n{at}"), (0..count).filter(|other| *other != at));
    let mut command = lab.program(place, at, &testkit::this_test(TEST));
    command.env(NODE, "1");
    for (name, value) in [
        ("ID", id.clone()),
        ("LISTEN", endpoint(at)),
        ("MEET", others.map(endpoint).collect::<Vec<_>>().join(",")),
        ("EXPECT", count.to_string()),
        ("COOKIE_FILE", place.cookie().display().to_string()),
        ("DATA_DIR", place.path().join(&id).display().to_string()),
    ] {
        command.env(format!("CLUSTERLUCK_{name}"), value);
    }
    place.spawn(&id, PORT, command)
}

async fn connect(place: &Place, count: usize) -> Client {
    let builder = Client::builder().cookie_file(place.cookie()).within(PATIENCE);
    let client =
        (0..count).map(endpoint).fold(builder, clusterluck::client::Builder::seed).connect().await.unwrap();
    client.durable_store().ready(PATIENCE).await.unwrap();
    client
}

fn endpoint(at: usize) -> String {
    format!("{}:{PORT}", address(at))
}

fn setting(name: &str, default: u64) -> u64 {
    let value = std::env::var(format!("CLUSTERLUCK_{name}")).unwrap_or_default();
    if value.is_empty() { default } else { value.parse().unwrap() }
}

/// Makes this program a node.
const NODE: &str = "DURABLE_FAULTS_NODE";
const KIND: &str = "accounts";
/// Where the lab looks for a node. Each has a host of its own.
const PORT: &str = "7022";
const FROZEN: Duration = Duration::from_secs(15);
const PATIENCE: Duration = Duration::from_secs(100);
