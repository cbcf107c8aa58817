//! Deposits into a durable account, through the loss of its leader and of all nodes.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use clusterluck::Client;
use clusterluck::durable::{self, DurableAddr};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::PATIENCE;
use super::nodes::{IDS, Nodes};
use super::stage::Stage;
use crate::account::{Account, Balance, Deposit, KIND};
use crate::proxy::Directive;
use crate::render::text::count;

/// The measurements of this act.
pub(crate) struct BankResult {
    /// The acknowledged deposits, each of which was applied once.
    pub(super) deposits: u64,
    pub(super) cents: u64,
    /// From the kill of the leader until deposits were acknowledged again.
    pub(super) after_kill: Duration,
    /// From isolating the leader until deposits were acknowledged again.
    pub(super) after_cut: Duration,
}

/// Restarts the nodes with a durable store. Founding it earlier would disturb the times of the first acts.
pub(super) async fn open(nodes: &mut Nodes, stage: &mut Stage) -> Result<Client> {
    stage.begin("restarting the nodes with a durable store");
    let began = Instant::now();
    nodes.restart_durable().await?;
    let client = nodes.client().await?;
    client.durable_store().ready(PATIENCE).await.context("the durable store was not founded")?;
    stage.text("\n");
    stage.done("the nodes have restarted with a durable store, and no database", began.elapsed());
    Ok(client)
}

pub(super) async fn play(nodes: &mut Nodes, client: &Client, stage: &mut Stage) -> Result<BankResult> {
    let account = client.durable::<Account>(KIND).key(KEY);
    stage.begin(&format!("{DEPOSITORS} callers deposit into the durable account `{KEY}`"));
    let (began, mut depositors) = (Instant::now(), Depositors::start(&account));
    depositors.progress(CALM_DEPOSITS).await?;
    stage.done(&format!("{DEPOSITORS} callers deposit into the durable account `{KEY}`"), began.elapsed());

    let leader = leader_of(&account).await?;
    stage.begin(&format!("killing {leader}, the account's leader"));
    let killed = Instant::now();
    nodes.take(&leader)?.kill().await?;
    let after_kill = depositors.resumed(killed).await?;
    stage.done(&format!("its leader {leader} was killed; a new leader accepts deposits"), after_kill);
    stage.begin(&format!("restarting {leader}"));
    nodes.start_one(&leader).await?;
    nodes.agreed(IDS.len()).await?;
    depositors.progress(CALM_DEPOSITS).await?;

    // This process still reaches the leader, which must acknowledge nothing.
    let leader = leader_of(&account).await?;
    stage.begin(&format!("isolating {leader}, the account's leader, from the other nodes"));
    let others = IDS.iter().filter(|id| **id != leader).map(ToString::to_string).collect();
    let cut = Instant::now();
    nodes.network.apply_command(&Directive::Cut([leader.clone()].into(), others));
    let after_cut = depositors.resumed(cut).await?;
    stage.done(&format!("its leader {leader} was isolated; the majority accepts deposits"), after_cut);
    stage.begin("healing the network");
    nodes.network.apply_command(&Directive::Heal);
    depositors.progress(CALM_DEPOSITS).await?;

    stage.begin("killing all five nodes at once");
    let killed = Instant::now();
    nodes.crash().await?;
    stage.done(
        "all five were killed at once and restarted; deposits continue",
        depositors.resumed(killed).await?,
    );

    stage.begin("auditing the account");
    let (began, receipts) = (Instant::now(), depositors.stop().await?);
    let Account { deposits, cents } = audit(receipts, account.call(Balance).timeout(PATIENCE).await?)?;
    let verdict = format!("{} deposits were acknowledged, and each was applied once", count(deposits));
    stage.done(&verdict, began.elapsed());
    Ok(BankResult { deposits, cents, after_kill, after_cut })
}

async fn leader_of(account: &DurableAddr<Account>) -> Result<String> {
    let deadline = Instant::now() + PATIENCE;
    loop {
        match account.inspect().await {
            Err(durable::Error::Unavailable { .. }) if Instant::now() < deadline => {}
            found => return Ok(found.context("the account has no leader")?.leader.to_string()),
        }
    }
}

/// An acknowledged deposit: its amount, and the account after it.
type Receipt = (u32, Account);

/// Replays the receipts. They must have the numbers 1, 2, 3, and each must have raised the balance by its own amount.
fn audit(mut receipts: Vec<Receipt>, stored: Account) -> Result<Account> {
    receipts.sort_by_key(|(_, after)| after.deposits);
    let mut expected = Account::default();
    for (cents, after) in receipts {
        expected = Account { deposits: expected.deposits + 1, cents: expected.cents + u64::from(cents) };
        ensure!(
            after == expected,
            "a deposit was lost or duplicated: its reply is {after:?}, not {expected:?}"
        );
    }
    ensure!(
        stored == expected,
        "a deposit was lost or duplicated: the state is {stored:?}, not {expected:?}"
    );
    Ok(stored)
}

/// Callers that each make one deposit at a time. They have no retry of their own.
struct Depositors {
    tasks: JoinSet<Result<(), durable::Error>>,
    receipts: watch::Sender<Vec<Receipt>>,
    is_stopping: Arc<AtomicBool>,
}

impl Depositors {
    fn start(account: &DurableAddr<Account>) -> Self {
        let (receipts, is_stopping) = (watch::Sender::new(Vec::new()), Arc::<AtomicBool>::default());
        let mut tasks = JoinSet::new();
        for first in (1..).take(DEPOSITORS) {
            let (account, receipts, is_stopping) =
                (account.clone(), receipts.clone(), Arc::clone(&is_stopping));
            tasks.spawn(async move {
                // No two deposits have the same amount, so a doubled one cannot hide a lost one.
                for cents in
                    (first..).step_by(DEPOSITORS).take_while(|_| !is_stopping.load(Ordering::Relaxed))
                {
                    let after = account.call(Deposit { cents }).timeout(PATIENCE).await?;
                    receipts.send_modify(|receipts| receipts.push((cents, after)));
                    tokio::time::sleep(PAUSE).await;
                }
                Ok(())
            });
        }
        Self { tasks, receipts, is_stopping }
    }

    /// Waits for this number of further acknowledgements. It ends, because each deposit has a deadline.
    async fn progress(&mut self, deposits: usize) -> Result<()> {
        let mut receipts = self.receipts.subscribe();
        let wanted = receipts.borrow().len() + deposits;
        tokio::select! {
            reached = receipts.wait_for(|receipts| receipts.len() >= wanted) => Ok(reached.map(drop)?),
            Some(ended) = self.tasks.join_next() => {
                ended?.context("a deposit failed")?;
                bail!("a caller has stopped early")
            }
        }
    }

    /// The time from a fault until a deposit that began after it is acknowledged.
    async fn resumed(&mut self, fault: Instant) -> Result<Duration> {
        self.progress(DEPOSITORS + 1).await.map(|()| fault.elapsed())
    }

    /// Waits for the deposits in progress, so that each has its receipt.
    async fn stop(mut self) -> Result<Vec<Receipt>> {
        self.is_stopping.store(true, Ordering::Relaxed);
        while let Some(ended) = self.tasks.join_next().await {
            ended?.context("a deposit failed")?;
        }
        Ok(self.receipts.send_replace(Vec::new()))
    }
}

pub(super) const KEY: &str = crate::order::BUYER;
const DEPOSITORS: usize = 4;
/// Between two faults.
const CALM_DEPOSITS: usize = 200;
const PAUSE: Duration = Duration::from_millis(if cfg!(debug_assertions) { 20 } else { 2 });

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_audit_finds_a_lost_and_a_doubled_deposit() {
        let account = |deposits, cents| Account { deposits, cents };
        let passes = |second, stored| audit(vec![(2, second), (1, account(1, 1))], stored).is_ok();
        assert!(passes(account(2, 3), account(2, 3)));
        assert!(!passes(account(1, 2), account(1, 2)), "the first was lost");
        assert!(!passes(account(3, 4), account(3, 4)), "the first was doubled");
        assert!(!passes(account(2, 3), account(1, 1)), "the last was lost");
        assert!(!passes(account(2, 3), account(3, 5)), "the last was doubled");
    }
}
