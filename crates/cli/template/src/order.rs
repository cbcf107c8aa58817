//! A workflow: one run for each order. After a crash it continues on another node.

use std::time::Duration;

use clusterluck::app::prelude::*;
use schemars::JsonSchema;

use crate::product::{PRODUCTS, ProductMethods};

pub const ORDERS: Flow<Order, Outcome> = Flow::named("orders");
pub const PAID: Signal<()> = Signal::named("paid");
pub const TIME_TO_PAY: Duration = Duration::from_secs(24 * 3_600);

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct Order {
    pub product: String,
    pub count: u32,
}

#[derive(Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub enum Outcome {
    Shipped,
    NoSuchProduct,
    SoldOut,
    Unpaid,
}

/// Put I/O, clocks, random numbers and logging into steps. The code between them runs many times.
pub async fn fulfil(wf: Workflow, order: Order) -> Result<Outcome, Failure> {
    let product = wf.get(PRODUCTS).key(&order.product);
    match wf.call("reserve", product.take(order.count)).await {
        Ok(true) => {}
        Ok(false) => return Ok(Outcome::SoldOut),
        Err(failure) if failure.is_not_found() => return Ok(Outcome::NoSuchProduct),
        Err(failure) => return Err(failure),
    }

    let payment = wf.timeout("deadline", TIME_TO_PAY, wf.receive(PAID));
    if let Err(failure) = payment.await {
        // The order may also have been cancelled.
        let release = wf.call("release", product.restock(order.count));
        release.uncancellable().await?;
        if failure.is_timeout() {
            return Ok(Outcome::Unpaid);
        }
        return Err(failure);
    }

    let shipment = wf.step("ship", async |step| ship(step.idempotency_key()).await);
    shipment.uncancellable().await?;
    Ok(Outcome::Shipped)
}

/// Call your carrier here. A step may run twice, so send it the idempotency key.
async fn ship(idempotency_key: &str) -> Result<(), Failure> {
    tracing::info!(idempotency_key, "shipping an order");
    Ok(())
}
