//! The last act: a workflow whose node is killed in the middle of a step, and which then pays in a transaction.
//!
//! Its steps call a warehouse in the demo's own process. So the evidence of what ran where does not come from the cluster.

use std::net::Ipv4Addr;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use clusterluck::Client;
use clusterluck::durable::Caller;
use clusterluck::workflow::Workflows;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Instant, timeout};

use super::PATIENCE;
use super::nodes::Nodes;
use super::stage::Stage;
use crate::account::{self, Account, Balance, Deposit, Withdraw};
use crate::order::{BUYER, KIND, PRICE, RESERVE, SHIP, SHOP};
use crate::render::table::Table;

/// The measurements of this act.
pub(crate) struct OrderResult {
    /// From the kill of its node until the step ran on another.
    pub(super) resumed: Duration,
    /// What the buyer has paid.
    pub(super) cents: u32,
}

pub(super) async fn play(nodes: &mut Nodes, client: &Client, stage: &mut Stage) -> Result<OrderResult> {
    let store = client.durable_store();
    stage.text("\n");
    stage.begin("starting a workflow that reserves, ships and pays an order");
    let (began, before) = (Instant::now(), balances(store).await?);
    let warehouse =
        TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.context("the warehouse cannot listen")?;
    let run = Workflows::<u16, ()>::new(store, KIND).key(KEY);
    run.start(&warehouse.local_addr()?.port()).timeout(PATIENCE).await.context("the order did not start")?;
    let mut requests = Vec::new();
    // Without an answer the step cannot end, so the kill is certain to interrupt it.
    let (interrupted, _unanswered) = loop {
        let (request, mut connection) = receive(&warehouse).await?;
        requests.push(request.clone());
        if request.step == SHIP {
            break (request, connection);
        }
        connection.write_u8(DONE).await?;
    };
    let victim = &interrupted.node;
    stage.done(
        &format!("a workflow on {victim} has finished `{RESERVE}`, and is inside `{SHIP}`"),
        began.elapsed(),
    );

    stage.begin(&format!("killing {victim} in the middle of that step"));
    let (killed, earlier, mut resumed) = (Instant::now(), requests.len(), None);
    nodes.take(victim)?.kill().await?;
    loop {
        tokio::select! {
            ended = run.result() => break ended.context("the order has failed")?,
            received = receive(&warehouse) => {
                let (request, mut connection) = received?;
                requests.push(request);
                resumed.get_or_insert(killed.elapsed());
                connection.write_u8(DONE).await?;
            }
        }
    }
    let successor = audit_steps(&interrupted, &requests[earlier..])?;
    let (resumed, ended) = (resumed.unwrap_or_default(), killed.elapsed());
    stage.done(
        &format!("{victim} was killed; {successor} repeated only `{SHIP}`, with the same key"),
        resumed,
    );
    let mut table = Table::new(["  step", "ran on", "idempotency key"]);
    for Request { step, node, key } in requests {
        table.row([format!("  {step}").into(), node.into(), key.into()]);
    }
    stage.text(&format!("\n{table}\n"));

    stage.begin("auditing the payment");
    let paid = balances(store).await?;
    audit_money(before, paid, PRICE)?;
    stage.done(
        &format!("it paid in one transaction: {PRICE} cents left `{BUYER}` and reached `{SHOP}`"),
        ended - resumed,
    );
    overdraw(store, paid, stage).await?;
    Ok(OrderResult { resumed, cents: PRICE })
}

/// The withdrawal refuses, so the deposit must not remain.
async fn overdraw(store: &Caller, before: Balances, stage: &mut Stage) -> Result<()> {
    stage.begin(&format!("transferring more than `{SHOP}` has"));
    let (began, accounts, cents) = (Instant::now(), store.kind::<Account>(account::KIND), PRICE + 1);
    let transfer = (accounts.key(BUYER).call(Deposit { cents }), accounts.key(SHOP).call(Withdraw { cents }));
    ensure!(store.atomically(transfer).timeout(PATIENCE).await?.is_err(), "an overdraft was committed");
    audit_money(before, balances(store).await?, 0)?;
    stage.done("a transaction that overdraws is refused, and neither account changes", began.elapsed());
    Ok(())
}

/// One attempt of a step, as the warehouse saw it.
#[derive(Debug, Clone)]
struct Request {
    step: String,
    node: String,
    key: String,
}

async fn receive(warehouse: &TcpListener) -> Result<(Request, TcpStream)> {
    let mut line = String::new();
    let received = timeout(PATIENCE, async {
        let (mut connection, _) = warehouse.accept().await?;
        BufReader::new((&mut connection).take(REQUEST_BYTES_MAX))
            .read_line(&mut line)
            .await
            .map(|_| connection)
    });
    let connection = received.await.context("the order neither calls the warehouse nor ends")??;
    match line.split_whitespace().collect::<Vec<_>>()[..] {
        [step, node, key] => {
            Ok((Request { step: step.into(), node: node.into(), key: key.into() }, connection))
        }
        _ => bail!("the warehouse got the malformed request {line:?}"),
    }
}

/// After the kill only the interrupted step may run, and it must. Returns the node that finished it.
fn audit_steps<'a>(interrupted: &Request, later: &'a [Request]) -> Result<&'a str> {
    for Request { step, node, key } in later {
        ensure!(*step == interrupted.step, "the recorded step `{step}` ran again");
        ensure!(*node != interrupted.node, "`{step}` ran again on {node}, which was killed");
        ensure!(*key == interrupted.key, "`{step}` ran again with the key {key}, not {}", interrupted.key);
    }
    Ok(&later.last().context("the order has ended without its interrupted step")?.node)
}

/// The cents of the buyer and of the shop.
type Balances = (u64, u64);

/// A transaction of reads is a consistent view.
async fn balances(store: &Caller) -> Result<Balances> {
    let [buyer, shop] = [BUYER, SHOP].map(|key| store.kind::<Account>(account::KIND).key(key).call(Balance));
    let (buyer, shop) = store.atomically((buyer, shop)).timeout(PATIENCE).await??;
    Ok((buyer.cents, shop.cents))
}

fn audit_money(before: Balances, after: Balances, cents: u32) -> Result<()> {
    ensure!(
        after.0 + u64::from(cents) == before.0 && after.1 == before.1 + u64::from(cents),
        "{cents} cents were to move, but the balances went from {before:?} to {after:?}"
    );
    Ok(())
}

pub(super) const KEY: &str = "17";
/// The warehouse's answer.
const DONE: u8 = b'\n';
const REQUEST_BYTES_MAX: u64 = 200;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_audit_finds_a_step_that_is_repeated_skipped_or_given_another_key() {
        let request =
            |[step, node, key]: [&str; 3]| Request { step: step.into(), node: node.into(), key: key.into() };
        let passes = |later: &[[&str; 3]]| {
            audit_steps(&request([SHIP, "ash", "b"]), &Vec::from_iter(later.iter().copied().map(request)))
                .is_ok()
        };
        assert!(passes(&[[SHIP, "elm", "b"]]));
        assert!(!passes(&[[RESERVE, "elm", "b"], [SHIP, "elm", "b"]]), "the earlier step ran again");
        assert!(!passes(&[[SHIP, "elm", "c"]]), "the key changed");
        assert!(!passes(&[[SHIP, "ash", "b"]]), "the node survived");
        assert!(!passes(&[]), "the step was skipped");
    }

    #[test]
    fn the_audit_finds_half_a_payment_and_a_doubled_one() {
        let passes =
            [(7, 3), (7, 0), (10, 3), (4, 6), (10, 0)].map(|after| audit_money((10, 0), after, 3).is_ok());
        assert_eq!(passes, [true, false, false, false, false]);
    }
}
