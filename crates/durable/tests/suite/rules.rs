//! The rules that turns, messages and transactions need.
//!
//! Each rule has a schedule that passes with it and fails without it. A slow handler holds a transaction at one of its steps.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use durable::macros::Wire;
use durable::names::{GetByName, Server};
use durable::{Caller, DurableCx, Error, Rule, Settings, Store};
use genserver::{Cx, GenServer, HandleCall, HandleCast, Outcome, ReplyTo, Request, Routes, System};
use keyed::Owners;
use netkernel::{Address, Config, Insecure, Kernel, Net, NodeId};
use serde::{Deserialize, Serialize};
use sim::history::{Appends, Observed, StrictlySerializable};
use sim::{Machine, Nodes, SECOND, Simulation, World};

use super::node::{self, Builder};

#[tier::slow]
#[test]
fn keys_that_are_locked_in_two_orders_deadlock() {
    needs(Rule::LockInOrder, 3, "every transaction commits", |scene| async move {
        let [a, b, z] = ["a", "b", "z"].map(|name| scene.key(name, 0));
        let [a, b, z] = [a.await, b.await, z.await];
        let [one, other] =
            [[&a, &b], [&b, &a]].map(|[a, b]| scene.commit([slow(a, 100), slow(b, 100), append(&z)]));
        tokio::join!(one, other);
    });
}

/// Two keys have run their turns, and their leader dies before it has prepared them.
async fn lose_turns_before_their_prepare(scene: Scene) {
    let (home, other) = scene.two_shards().await;
    let (a, b) = (scene.key("a", other.id).await, scene.key("b", other.id).await);
    let (y, z) = (scene.key("y", home.id).await, scene.key("z", home.id).await);
    tokio::join!(scene.commit([append(&a), append(&b), slow(&y, 400), append(&z)]), async {
        scene.await_locks(&other, 2).await;
        scene.world.kill(&other.leader);
        scene.world.restart(&other.leader);
    });
}

#[test]
fn a_decision_that_ignores_a_failed_prepare_commits_half() {
    needs(Rule::AwaitPrepares, 3, "not atomic", lose_turns_before_their_prepare);
}

#[tier::slow]
#[test]
fn a_leader_that_prepares_a_turn_which_it_has_not_run_commits_half() {
    needs(Rule::FencePrepares, 3, "not atomic", lose_turns_before_their_prepare);
}

#[tier::slow]
#[test]
fn a_new_leader_that_serves_a_prepared_key_loses_a_write() {
    needs(Rule::RelockPrepared, 3, "lists diverge", |scene| async move {
        let (home, other) = scene.two_shards().await;
        let (a, z) = (scene.key("a", other.id).await, scene.key("z", home.id).await);
        tokio::join!(scene.commit([append(&a), slow(&z, 2_500)]), async {
            scene.await_locks(&other, 1).await;
            scene.world.kill(&other.leader);
            scene.world.restart(&other.leader);
            scene.commit([append(&a)]).await;
        });
    });
}

#[tier::slow]
#[test]
fn a_prepared_key_that_gives_up_by_itself_commits_half() {
    needs(Rule::AwaitDecision, 3, "not atomic", |scene| async move {
        let (home, other) = scene.two_shards().await;
        let (a, z) = (scene.key("a", other.id).await, scene.key("z", home.id).await);
        scene.commit([append(&a), slow(&z, 600)]).await;
    });
}

#[tier::slow]
#[test]
fn a_decision_that_no_quorum_has_is_carried_out_twice() {
    needs(Rule::ConfirmDecisions, 5, "applied twice", |scene| async move {
        let (home, other) = scene.independent_shards().await;
        let (a, z) = (scene.key("a", other.id).await, scene.key("z", home.id).await);
        tokio::join!(scene.commit([append(&a), slow(&z, 200)]), async {
            scene.await_locks(&other, 1).await;
            scene.lose_entries_during(&home, scene.world.run_for(SECOND * 2 / 3)).await;
        });
    });
}

#[test]
fn a_decision_that_is_forgotten_early_commits_half() {
    needs(Rule::KeepDecisions, 3, "not atomic", |scene| async move {
        let (home, other) = scene.two_shards().await;
        let (a, z) = (scene.key("a", other.id).await, scene.key("z", home.id).await);
        tokio::join!(scene.commit([append(&a), slow(&z, 150)]), async {
            scene.await_locks(&other, 1).await;
            scene.world.partition([&other.leader]);
        });
        scene.world.run_for(SECOND / 10).await;
        scene.world.crash(&home.leader);
        scene.world.reset_connections(&other.leader);
        scene.world.heal();
        scene.world.restart(&home.leader);
    });
}

#[tier::slow]
#[test]
fn a_refusal_that_no_quorum_confirms_shows_a_write_that_never_was() {
    needs(Rule::ConfirmRefusals, 5, "not serializable", |scene| async move {
        let (other, home) = scene.independent_shards().await;
        let (a, z) = (scene.key("a", other.id).await, scene.key("z", home.id).await);
        let is_first = Edit { refuses_unless_first: true, ..append(&a) };
        let lost = async {
            scene.transact(vec![append(&a)], SECOND / 10).await.unwrap_err();
            drop(scene.transact(vec![is_first, append(&z)], SECOND / 3).await);
        };
        scene.lose_entries_during(&other, lost).await;
    });
}

#[tier::slow]
#[test]
fn a_retried_transaction_without_a_receipt_takes_effect_twice() {
    needs(Rule::Receipts, 3, "applied twice", |scene| async move {
        let (home, other) = scene.two_shards().await;
        let (a, z) = (scene.key("a", other.id).await, scene.key("z", home.id).await);
        tokio::join!(scene.commit([append(&a), slow(&z, 150)]), async {
            scene.await_locks(&other, 1).await;
            scene.world.partition(["c1"]);
            scene.world.run_for(SECOND / 3).await;
            scene.world.reset_connections("c1");
            scene.world.heal();
        });
    });
}

#[test]
fn resets_of_the_link_to_one_live_leader_do_not_fail_a_transaction() {
    super::one_seed::in_a_world(|world| async move {
        let scene = Scene::start(world, 3, None).await?;
        let (home, other) = scene.two_shards().await;
        let (a, z) = (scene.key("a", other.id).await, scene.key("z", home.id).await);
        scene.world.must_reach("a transaction is attempted again");
        tokio::join!(scene.commit([slow(&a, 1_500), append(&z)]), async {
            for _ in 0..5 {
                scene.world.run_for(SECOND).await;
                // The third node still hears both leaders, so neither is replaced.
                scene.world.close_link(&home.leader, &other.leader);
                scene.world.heal();
            }
        });
        scene.end().await
    });
}

#[test]
fn a_reply_before_the_commit_loses_a_write() {
    needs(Rule::ReplyAfterCommit, 3, "an acknowledged write is stored", |scene| async move {
        let (shard, _) = scene.two_shards().await;
        let key = scene.unchecked_key("a", shard.id).await;
        let mut is_acknowledged = false;
        let write = async { is_acknowledged = scene.call(append(&key)).await.is_ok() };
        scene.lose_entries_during(&shard, write).await;
        let stored = scene.call(append(&key)).await.unwrap();
        scene.world.always(!is_acknowledged || stored.len() == 1, "an acknowledged write is stored");
    });
}

#[tier::slow]
#[test]
fn a_shard_that_forgets_what_it_has_received_doubles_a_message() {
    needs(Rule::DeliverOnce, 5, "a message arrives once", |scene| async move {
        let (target, source) = scene.independent_shards().await;
        let (from, to) =
            (scene.unchecked_key("a", source.id).await, scene.unchecked_key("z", target.id).await);
        // The message cannot commit at its target until its sender has lost the connection, and so the acknowledgement.
        target.followers.iter().for_each(|node| scene.world.pause(node));
        scene.call(Edit { sends_to: Some(to.clone()), ..append(&from) }).await.unwrap();
        scene.world.run_for(SECOND / 10).await;
        scene.world.reset_connections(&source.leader);
        target.followers.iter().for_each(|node| scene.world.resume(node));
        scene.world.run_for(3 * SECOND).await;
        scene.world.always(scene.call(append(&to)).await.unwrap().len() == 1, "a message arrives once");
    });
}

/// Runs a schedule on a number of nodes. It must pass with all rules, and end with `violation` without `rule`.
#[track_caller]
fn needs<F: Future<Output = ()> + Send + 'static>(
    rule: Rule,
    nodes: usize,
    violation: &str,
    schedule: fn(Scene) -> F,
) {
    let failure = |without| {
        let simulation = Simulation::new(move |world| async move {
            let scene = Scene::start(world, nodes, without).await?;
            schedule(scene.clone()).await;
            scene.end().await
        });
        simulation.self_check(0).survey(0..1).1.pop().map(|failure| failure.to_string())
    };
    assert_eq!(failure(None), None);
    let failure = failure(Some(rule)).expect("the schedule passes without the rule");
    assert!(failure.contains(violation), "{failure}");
}

/// A cluster, and a client whose transactions are recorded.
#[derive(Clone)]
struct Scene {
    world: World,
    nodes: Nodes<Store>,
    clients: Nodes<Caller>,
    keys: Arc<Mutex<BTreeSet<String>>>,
}

#[derive(Clone)]
struct Shard {
    id: u16,
    leader: String,
    followers: Vec<String>,
}

impl Scene {
    async fn start(world: World, count: usize, without: Option<Rule>) -> sim::Result<Self> {
        let service = move |builder: Builder| async move {
            let (member, store) = node::open(builder, Settings::default().shards(4).without(without)).await?;
            Server::<List>::named(KIND).declare(&member, durable::Kind::default())?;
            Ok(store)
        };
        let nodes = world.start(count, service).await?;
        let clients = world.start(1, client).await?;
        nodes.on("n1", |member| async move { member.ready(30 * SECOND).await }).await??;
        // Leadership has then moved to where it stays.
        world.run_for(2 * SECOND).await;
        let scene = Self { world, nodes, clients, keys: Arc::default() };
        // The client learns the leaders on demand, which would delay a step of the schedule.
        for shard in 0..4 {
            scene.commit([append(&scene.key("first", shard).await)]).await;
        }
        Ok(scene)
    }

    /// Reads all keys. None may stay locked.
    async fn end(&self) -> sim::Result {
        let keys = self.keys.lock().unwrap().clone();
        let reads = keys.iter().map(|key| Edit { appends: false, ..append(key) });
        self.transact(reads.collect(), TIMEOUT).await?;
        self.world.run_for(SECOND / 2).await;
        for node in self.nodes.names() {
            self.world.always(self.locked_keys(&node).await == 0, "no key stays locked");
        }
        Ok(())
    }

    /// The first two shards that `fit`.
    async fn shards(&self, fit: fn(&Shard, &Shard) -> bool) -> (Shard, Shard) {
        let status = self.nodes.on("n1", |member| async move { member.status() }).await.unwrap().unwrap();
        let shards = status.shards.iter().map(|shard| {
            let leader = shard.leader.as_ref().unwrap().to_string();
            let replicas = shard.replicas.iter().map(|replica| replica.node.to_string());
            Shard { id: shard.shard, followers: replicas.filter(|node| *node != leader).collect(), leader }
        });
        let shards: Vec<_> = shards.collect();
        let mut pairs = shards.iter().flat_map(|one| shards.iter().map(move |other| (one, other)));
        let (one, other) = pairs.find(|(one, other)| fit(one, other)).expect("two shards fit");
        (one.clone(), other.clone())
    }

    async fn two_shards(&self) -> (Shard, Shard) {
        self.shards(|one, other| one.leader != other.leader).await
    }

    /// The second keeps its leader and a quorum while the followers of the first are down.
    async fn independent_shards(&self) -> (Shard, Shard) {
        self.shards(|one, other| {
            let stays = |node: &String| !one.followers.contains(node);
            one.leader != other.leader && stays(&other.leader) && other.followers.iter().any(stays)
        })
        .await
    }

    /// A key of a shard that begins with `prefix`.
    async fn key(&self, prefix: &'static str, shard: u16) -> String {
        let key = self.unchecked_key(prefix, shard).await;
        self.keys.lock().unwrap().insert(key.clone());
        key
    }

    /// A plain call, which the history does not record.
    async fn call(&self, edit: Edit) -> Result<Vec<u64>, Error> {
        let call =
            |client: Arc<Caller>| async move { client.kind::<List>(KIND).key(&edit.key).call(edit).await };
        self.clients.on("c1", call).await.unwrap().map(Result::unwrap)
    }

    async fn unchecked_key(&self, prefix: &'static str, shard: u16) -> String {
        let find = move |member: Arc<Store>| async move {
            for key in (0..).map(|number: u32| format!("{prefix}{number}")) {
                if member.kind::<List>(KIND).key(&key).inspect().await.unwrap().shard == shard {
                    return key;
                }
            }
            unreachable!("each shard has keys")
        };
        self.nodes.on("n1", find).await.unwrap()
    }

    async fn locked_keys(&self, node: &str) -> u64 {
        self.nodes.on(node, |store| async move { store.status().unwrap().counts.locked_keys }).await.unwrap()
    }

    /// Waits until a transaction has locked keys at a shard's leader, and has had the time to prepare them if that is its next step.
    async fn await_locks(&self, shard: &Shard, count: u64) {
        let locked = || self.locked_keys(&shard.leader);
        let deadline = self.world.elapsed() + 5 * SECOND;
        while locked().await < count {
            assert!(self.world.elapsed() < deadline, "the keys were not locked");
            self.world.run_for(SECOND / 100).await;
        }
        self.world.run_for(SECOND / 20).await;
        assert_eq!(locked().await, count);
    }

    /// The shard's leader has no followers during `work`, and then dies. They return without what it has written meanwhile.
    async fn lose_entries_during(&self, shard: &Shard, work: impl Future<Output = ()>) {
        shard.followers.iter().for_each(|node| self.world.kill(node));
        work.await;
        self.world.kill(&shard.leader);
        shard.followers.iter().for_each(|node| self.world.restart(node));
        self.world.run_for(4 * SECOND).await;
        self.world.restart(&shard.leader);
    }

    async fn commit<const N: usize>(&self, edits: [Edit; N]) {
        let result = self.transact(edits.into(), TIMEOUT).await;
        self.world.always(matches!(result, Ok(Observed::Committed(_))), "every transaction commits");
    }

    async fn transact(&self, edits: Vec<Edit>, timeout: Duration) -> Result<Observed, Error> {
        let world = self.world.clone();
        let run = move |client: Arc<Caller>| async move {
            let history = world.history::<StrictlySerializable>();
            let (id, written) = (history.unique(), edits.iter().filter(|edit| edit.appends));
            let operation = history.begin("lists", Appends::new(id, written.map(|edit| &edit.key)));
            let result = send(&client, id, &edits, timeout).await;
            match &result {
                Ok(observed) => operation.done(observed.clone()),
                Err(error) => operation.failed(error.executed(), error),
            }
            result
        };
        self.clients.on("c1", run).await.unwrap()
    }
}

/// A caller outside the store, so that it outlives the members' crashes.
async fn client(machine: Machine) -> sim::Result<Caller> {
    let config =
        Config::builder(machine.name().parse()?, Insecure).listen(Address::new(machine.name(), 7000)?);
    let kernel = Kernel::bind(config.transport(machine.transport()).build()?).await?;
    let system = System::new(Arc::new(kernel.clone()), genserver::Config::default());
    kernel.serve(system.dispatch());
    for member in machine.members() {
        kernel.connect(&member.parse()?, &Address::new(&member, 7000)?);
    }
    Ok(Caller::new(system, Arc::new(InTurn(machine.members()))))
}

struct InTurn(Vec<String>);

impl Owners for InTurn {
    fn owner(&self, _name: &str, nth: usize) -> Option<NodeId> {
        self.0[nth % self.0.len()].parse().ok()
    }
}

async fn send(caller: &Caller, id: u64, edits: &[Edit], timeout: Duration) -> Result<Observed, Error> {
    let call = |edit: &Edit| caller.kind::<List>(KIND).key(&edit.key).call(Edit { id, ..edit.clone() });
    let calls: Vec<_> = edits.iter().map(call).collect();
    Ok(match caller.atomically(calls).timeout(timeout).await? {
        Ok(lists) => Observed::Committed(
            edits.iter().map(|edit| edit.key.clone()).zip(lists.into_iter().flatten()).collect(),
        ),
        Err(refused) => {
            Observed::Refused([(edits[refused.position].key.clone(), refused.reply.unwrap_err())].into())
        }
    })
}

#[derive(Default, Serialize, Deserialize, Wire)]
struct List(Vec<u64>);

/// The reply is the list before the turn.
#[derive(Clone, Default, Serialize, Deserialize, Wire)]
#[wire(reply = Result<Vec<u64>, Vec<u64>>)]
struct Edit {
    key: String,
    id: u64,
    appends: bool,
    refuses_unless_first: bool,
    sleep_ms: u64,
    sends_to: Option<String>,
}

fn append(key: &str) -> Edit {
    slow(key, 0)
}

fn slow(key: &str, sleep_ms: u64) -> Edit {
    Edit { key: key.to_owned(), appends: true, sleep_ms, ..Edit::default() }
}

impl GenServer for List {
    fn routes(routes: &mut Routes<Self>) {
        routes.call::<Edit>().cast::<Edit>();
    }
}

impl HandleCall<Edit> for List {
    async fn call(
        &mut self,
        edit: Edit,
        reply: ReplyTo<<Edit as Request>::Reply>,
        cx: &mut Cx<Self>,
    ) -> Outcome {
        if let Some(to) = &edit.sends_to {
            cx.send(&cx.get(Server::<Self>::named(KIND)).key(to), append(to));
        }
        let before = self.0.clone();
        self.0.extend(edit.appends.then_some(edit.id));
        tokio::time::sleep(Duration::from_millis(edit.sleep_ms)).await;
        reply.send(if edit.refuses_unless_first && !before.is_empty() { Err(before) } else { Ok(before) })
    }
}

impl HandleCast<Edit> for List {
    async fn cast(&mut self, edit: Edit, _cx: &mut Cx<Self>) -> Outcome {
        self.0.push(edit.id);
        Outcome::Continue
    }
}

const KIND: &str = "lists";
const TIMEOUT: Duration = Duration::from_secs(15);
