//! The demo's workflow: it asks a warehouse to reserve and ship, and then pays in a transaction.

use std::net::Ipv4Addr;

use clusterluck::durable::{Durable, Service, SpawnError};
use clusterluck::workflow::names::Flow;
use clusterluck::workflow::{Failure, Kind, Step, Workflow};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::account::{self, Account, Deposit, Withdraw};

/// Lets the node `id` execute orders. Their input is the warehouse's port.
pub(crate) fn declare(node: &Service, id: &str) -> Result<(), SpawnError> {
    let (id, accounts) = (id.to_owned(), node.caller().kind(account::KIND));
    let kind = Kind::new(move |wf, port| order(wf, id.clone(), accounts.clone(), port));
    Flow::named(KIND).declare(node, kind)
}

async fn order(wf: Workflow, node: String, accounts: Durable<Account>, port: u16) -> Result<(), Failure> {
    for name in [RESERVE, SHIP] {
        wf.step(name, |step| ask_warehouse(port, name, &node, step)).await?;
    }
    let payment = (
        accounts.key(BUYER).call(Withdraw { cents: PRICE }),
        accounts.key(SHOP).call(Deposit { cents: PRICE }),
    );
    wf.atomically("pay", payment).await?.map(drop).map_err(Failure::from)
}

async fn ask_warehouse(port: u16, name: &str, node: &str, step: Step) -> Result<(), Failure> {
    let mut warehouse = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await?;
    warehouse.write_all(format!("{name} {node} {}\n", step.idempotency_key()).as_bytes()).await?;
    Ok(warehouse.read_u8().await.map(drop)?)
}

pub(crate) const KIND: &str = "orders";
pub(crate) const RESERVE: &str = "reserve";
pub(crate) const SHIP: &str = "ship";
pub(crate) const BUYER: &str = "ada";
pub(crate) const SHOP: &str = "shop";
pub(crate) const PRICE: u32 = 450;
