//! Transactions beside the bank: transfers between wallets are strictly serializable, and never change their sum.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use clusterluck::Client;
use clusterluck::durable::{Durable, Error, Refused};
use clusterluck::sim::Random;
use clusterluck::sim::history::{Operation, Outcome, Promise};
use clusterluck::sim::transactions::{Appends, Observed, StrictlySerializable};
use rustix::process::Signal;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::sync::watch;

use super::{Bank, PATIENCE};
use crate::guide::from_runbooks;
use crate::schemas::assert_valid;
use crate::support::{eventually, in_time, pace};

pub(super) const KIND: &str = "wallets";

/// Each begins with [`OPENING`].
#[derive(Debug, Clone, Default, Serialize, Deserialize, clusterluck::Wire)]
pub(super) struct Wallet {
    change: i64,
    transfers: Vec<u64>,
}

#[clusterluck::server]
impl Wallet {
    /// It changes the state before it refuses, so a refusal that commits shows. The reply is the wallet before the turn.
    async fn post(&mut self, id: u64, cents: i64) -> Result<Wallet, Wallet> {
        let before = self.clone();
        self.change += cents;
        self.transfers.extend((cents != 0).then_some(id));
        if OPENING + self.change < 0 { Err(before) } else { Ok(before) }
    }

    async fn hang(&mut self) {
        std::future::pending::<()>().await;
    }
}

/// What all callers have seen.
#[derive(Default)]
pub(super) struct Transfers {
    /// How many have committed, each followed by a read of all wallets.
    pub(super) committed: watch::Sender<u64>,
    history: Mutex<Vec<Operation<Appends, Observed>>>,
    /// Numbers the beginnings and ends of operations. The beginning of a transfer is also its id.
    clock: AtomicU64,
}

impl Transfers {
    pub(super) async fn load(self: Arc<Self>, client: Client, mut random: Random) {
        let mut pace = pace(100);
        loop {
            pace.tick().await;
            let from = random.below(WALLETS);
            let to = (from + 1 + random.below(WALLETS - 1)) % WALLETS;
            let cents = 1 + i64::try_from(random.below(60)).unwrap();
            let has_committed = self.post(&client, &[(from, -cents), (to, cents)]).await.is_some();
            self.post(&client, &[(from, 0)]).await;
            if self.is_balanced(&client).await && has_committed {
                self.committed.send_modify(|transfers| *transfers += 1);
            }
        }
    }

    /// Reads all wallets in one transaction, and checks their sum. False if they were not read in time.
    async fn is_balanced(&self, client: &Client) -> bool {
        let read = self.post(client, &Vec::from_iter((0..WALLETS).map(|at| (at, 0)))).await;
        read.inspect(|all| assert_eq!(all.iter().map(|wallet| wallet.change).sum::<i64>(), 0)).is_some()
    }

    /// Records a transaction, or a plain call if there is one wallet. Returns the wallets before it, if it is known to have committed.
    async fn post(&self, client: &Client, posts: &[(u64, i64)]) -> Option<Vec<Wallet>> {
        let tick = || self.clock.fetch_add(1, Ordering::SeqCst) + 1;
        let (id, index) = {
            let (mut history, id) = (self.history.lock().unwrap(), tick());
            let written = posts.iter().filter(|(_, cents)| *cents != 0).map(|(at, _)| name(*at));
            history.push(Operation::begun(Appends::new(id, written), id));
            (id, history.len() - 1)
        };
        let call = |&(at, cents): &(u64, i64)| client.durable::<Wallet>(KIND).key(name(at)).post(id, cents);
        let result = match posts {
            [read] => call(read).await.map(|wallet| Ok(vec![wallet])),
            _ => client.durable_store().atomically(Vec::from_iter(posts.iter().map(call))).await,
        };
        let list = |position: usize, wallet: &Wallet| (name(posts[position].0), wallet.transfers.clone());
        let (outcome, wallets) = match result {
            Ok(Ok(replies)) => {
                let wallets = Vec::from_iter(replies.into_iter().map(Result::unwrap));
                let lists = wallets.iter().enumerate().map(|(position, wallet)| list(position, wallet));
                (Outcome::Done(Observed::Committed(lists.collect())), Some(wallets))
            }
            Ok(Err(Refused { position, reply, .. })) => {
                assert!(posts[position].1 < 0, "only the payer can refuse");
                (Outcome::Done(Observed::Refused([list(position, &reply.unwrap_err())].into())), None)
            }
            Err(Error::Unavailable { .. }) => (Outcome::Refused, None),
            Err(Error::Unknown { .. }) => return None,
            Err(error) => panic!("a transfer has failed: {error}"),
        };
        let operation = &mut self.history.lock().unwrap()[index];
        (operation.outcome, operation.ended) = (outcome, tick());
        wallets
    }
}

fn name(at: u64) -> String {
    format!("wallet{at}")
}

impl Bank<'_> {
    pub(super) async fn audit_transfers(&self) {
        eventually("all wallets are read", async || self.transfers.is_balanced(&self.client).await).await;
        eventually("no key is locked", async || self.locked_keys().await == 0.0).await;
        assert_eq!(StrictlySerializable::check(&self.transfers.history.lock().unwrap()), Ok(()));
        println!(
            "{} transfers have committed, and are strictly serializable",
            *self.transfers.committed.borrow()
        );
    }

    /// The runbook for a lost quorum, with a key that was prepared when all other nodes died.
    pub(super) async fn orphan_a_key_and_resolve_it(&mut self) {
        let wallets = self.client.durable::<Wallet>(KIND);
        let (payer, home) = (wallets.key("payer"), another_shard(&wallets, "payer").await);
        let calls = (payer.post(1, -7), wallets.key(&home).hang());
        let transaction = self.client.durable_store().atomically(calls).timeout(PATIENCE);
        let survivor = tokio::select! {
            ended = transaction => panic!("the transaction has ended: {ended:?}"),
            survivor = self.kill_all_but_the_leader_of_a_prepared_key(&wallets) => survivor,
        };
        let run = async |arguments: &[&str]| self.lab.run(self.place, survivor, arguments).await;
        let others = self.nodes.iter().enumerate().filter(|(at, _)| *at != survivor);
        let dead: Vec<&str> = others.map(|(_, node)| node.id.as_str()).collect();
        for command in
            [&[&["mremove", "--force"], &dead[..]].concat()[..], &["durable", "recover", "--accept-loss"]]
        {
            let done = run(command).await;
            assert!(done.success, "{done:?}");
        }
        eventually("the key is orphaned", async || run(&["metrics"]).await.out.contains("orphaned-key"))
            .await;
        let report = run(&["doctor"]).await.document();
        let is_it = |one: &Value| one["code"] == "orphaned-key" && one.to_string().contains("wallets/payer");
        assert!(report["data"]["findings"].as_array().unwrap().iter().any(is_it), "{report}");
        assert_eq!(self.locked_keys_of(survivor).await, 1.0);
        eventually("the node is ready", async || run(&["ping", "--ready"]).await.success).await;

        let stored = run(&["durable", "get", KIND, "payer"]).await.document();
        assert_eq!((&stored["ok"], &stored["data"]["state"]), (&json!(true), &Value::Null), "{stored}");
        let resolved = run(&from_runbooks("durable resolve <kind> <key> --commit", &[KIND, "payer"])).await;
        assert_valid("durable", &resolved.document());
        assert_eq!(resolved.document()["data"], json!({"resolved": "committed"}));
        assert_eq!(payer.post(3, 0).timeout(PATIENCE).await.unwrap().unwrap().change, -7);
        let again = run(&from_runbooks("durable resolve <kind> <key> --abort", &[KIND, "payer"])).await;
        assert!(again.failure().contains("is not locked"), "{again:?}");
    }

    async fn kill_all_but_the_leader_of_a_prepared_key(&self, wallets: &Durable<Wallet>) -> usize {
        eventually("the payer is locked", async || self.locked_keys().await == 1.0).await;
        // Once a later write of its shard has committed, so has the prepared turn.
        let beside = wallets.key_beside("beside", &wallets.key("payer"));
        beside.post(2, 1).timeout(PATIENCE).await.unwrap().unwrap();
        let leader = in_time(beside.inspect()).await.unwrap().leader;
        let survivor = self.nodes.iter().position(|node| node.id == leader.as_str()).unwrap();
        let early =
            self.lab.run(self.place, survivor, &["durable", "resolve", KIND, "payer", "--abort"]).await;
        assert!(early.failure().contains("can still be decided"), "{early:?}");
        self.nodes
            .iter()
            .filter(|node| node.id != leader.as_str())
            .for_each(|node| node.signal(Signal::KILL));
        survivor
    }

    async fn locked_keys(&self) -> f64 {
        let mut sum = 0.0;
        for at in 0..self.nodes.len() {
            sum += self.locked_keys_of(at).await;
        }
        sum
    }

    async fn locked_keys_of(&self, at: usize) -> f64 {
        let metrics = self.lab.run(self.place, at, &["metrics"]).await.document();
        let is_it = |metric: &&Value| metric["name"] == "clusterluck_durable_keys_locked";
        let gauge = metrics["data"].as_array().and_then(|metrics| metrics.iter().find(is_it));
        gauge.and_then(|gauge| gauge["samples"][0]["value"].as_f64()).unwrap_or_else(|| panic!("{metrics}"))
    }
}

/// A key that is locked after `key`, and is in another shard.
async fn another_shard(wallets: &Durable<Wallet>, key: &str) -> String {
    let shard = async |key: &str| in_time(wallets.key(key).inspect()).await.unwrap().shard;
    let mut other = "~".to_owned();
    while shard(&other).await == shard(key).await {
        other.push('~');
    }
    other
}

const WALLETS: u64 = 5;
const OPENING: i64 = 100;
