//! Our accounts, and the load on them.

use std::sync::Arc;
use std::time::Duration;

use clusterluck::durable::DurableAddr;
use clusterluck::{Client, host};
use clusterluck_bench_cluster::account::{Account, AccountMethods, KIND, OPENING_BALANCE, PLAIN_KIND};
use clusterluck_bench_cluster::load::{self, Call, Figures, Until, run};
use clusterluck_bench_cluster::nodes::{Layer, Nodes};
use clusterluck_bench_cluster::{Failure, PATIENCE};
use tokio::time::sleep;

use crate::{ACCOUNTS, ROUND};

pub struct Bank {
    nodes: Nodes,
    accounts: Arc<Accounts>,
}

#[derive(Clone, Copy, PartialEq)]
pub enum Work {
    /// A deposit without a transaction.
    Plain,
    Transfer,
    InOneShard,
    /// The name of the contended account begins with `~`, as the guide advises.
    ContendedLast,
    /// Its name sorts before all others, which is the worst case.
    ContendedFirst,
}

struct Accounts {
    client: Client,
    ordinary: Vec<DurableAddr<Account>>,
    /// Each is in the shard of the ordinary account at its index.
    beside: Vec<DurableAddr<Account>>,
    plain: Vec<DurableAddr<Account>>,
    first: DurableAddr<Account>,
    last: DurableAddr<Account>,
}

impl Work {
    pub fn name(self) -> &'static str {
        match self {
            Self::Plain => "  plain writes",
            Self::Transfer => "  transfers",
            Self::InOneShard => "  transfers in one shard",
            Self::ContendedLast => "  transfers, its name begins with ~",
            Self::ContendedFirst => "  transfers, its name sorts first",
        }
    }
}

impl Bank {
    pub async fn start() -> Result<Self, Failure> {
        let nodes = Nodes::start(3, Layer::Accounts)?;
        nodes.await_growth().await?;
        let client = nodes.client().await?;
        // Replicas and leaders move to their places.
        sleep(Duration::from_secs(3)).await;
        let (kind, plain) = (client.durable::<Account>(KIND), client.durable::<Account>(PLAIN_KIND));
        let names = || (0..ACCOUNTS).map(|number| number.to_string());
        let ordinary: Vec<_> = names().map(|name| kind.key(name)).collect();
        let accounts = Accounts {
            beside: names().zip(&ordinary).map(|(name, other)| kind.key_beside(name, other)).collect(),
            plain: names().map(|name| plain.key(name)).collect(),
            first: kind.key("!fees"),
            last: kind.key("~fees"),
            ordinary,
            client,
        };
        let all: Arc<[_]> = accounts.transferring().chain(&accounts.plain).cloned().collect();
        run(FILLERS, Until::Calls(all.len()), move |Call { number, .. }| {
            let deposit = all[number].deposit(OPENING_BALANCE).timeout(PATIENCE);
            async { Ok(deposit.await?) }
        })
        .await?;
        Ok(Self { nodes, accounts: Arc::new(accounts) })
    }

    pub async fn round(&self, work: Work, callers: usize) -> Result<Figures, Failure> {
        let accounts = Arc::clone(&self.accounts);
        load::round(callers, ROUND, &self.nodes.processes, move |_| Arc::clone(&accounts).execute(work)).await
    }

    /// The node leads a third of the shards, so every caller soon waits for one of its keys.
    pub async fn slowest_transfer_during_a_kill(&mut self) -> Result<Duration, Failure> {
        let leader = self.nodes.leader().await?;
        let accounts = Arc::clone(&self.accounts);
        let load = run(16, Until::Elapsed(4 * ROUND), move |_| Arc::clone(&accounts).execute(Work::Transfer));
        let kill = async {
            sleep(ROUND).await;
            self.nodes.processes[leader].kill();
        };
        let (transfers, ()) = tokio::join!(load, kill);
        Ok(transfers?.into_iter().map(|((), latency)| latency).max().unwrap_or_default())
    }

    pub async fn check_sum(&self) -> Result<(), Failure> {
        let all: Arc<[_]> = self.accounts.transferring().cloned().collect();
        let expected = OPENING_BALANCE * u64::try_from(all.len())?;
        let balances = run(FILLERS, Until::Calls(all.len()), move |Call { number, .. }| {
            let balance = all[number].balance().timeout(PATIENCE);
            async { Ok(balance.await?) }
        });
        let sum: u64 = balances.await?.into_iter().map(|(balance, _)| balance).sum();
        if sum == expected { Ok(()) } else { Err(format!("our accounts have {sum}, not {expected}").into()) }
    }
}

impl Accounts {
    fn transferring(&self) -> impl Iterator<Item = &DurableAddr<Account>> {
        self.ordinary.iter().chain(&self.beside).chain([&self.first, &self.last])
    }

    async fn execute(self: Arc<Self>, work: Work) -> Result<(), Failure> {
        let random = |below: usize| host::random() as usize % below;
        let payer = random(ACCOUNTS);
        let payee = match work {
            Work::Plain => return Ok(self.plain[payer].deposit(1).timeout(PATIENCE).await?),
            Work::Transfer => &self.ordinary[(payer + 1 + random(ACCOUNTS - 1)) % ACCOUNTS],
            Work::InOneShard => &self.beside[payer],
            Work::ContendedLast => &self.last,
            Work::ContendedFirst => &self.first,
        };
        let calls = (self.ordinary[payer].withdraw(1), payee.deposit(1));
        Ok(self.client.durable_store().atomically(calls).timeout(PATIENCE).await?.map(drop)?)
    }
}

/// The callers that open and read all accounts.
const FILLERS: usize = 512;
