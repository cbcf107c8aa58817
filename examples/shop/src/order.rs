use std::time::Duration;

use clusterluck::workflow::{Failure, Workflow};

use crate::ledger::{Cart, CustomerMethods, Order, ProductMethods, Status};
use crate::outside::Outside;
use crate::shop::{CUSTOMERS, PRODUCTS, SHIPPED};

/// Completes when the order is shipped. An order that is declined or refunded fails, with the reason.
pub async fn order(wf: Workflow, cart: Cart) -> Result<(), Failure> {
    // Every order gets a status, even if it is cancelled at once.
    let order = wf.uncancellable(check_out(&wf, cart)).await?;

    let saga = wf.saga();
    // The shop never resumes a refunded order, so this needs no `reverses`.
    saga.undo(refund(&wf, &order));
    saga.run(fulfil(&wf, &order)).await?;

    // The parcel has left, so it is too late to cancel.
    wf.uncancellable(close(&wf, &order, Status::Shipped)).await
}

/// Takes all items and debits the wallet, or does neither.
async fn check_out(wf: &Workflow, cart: Cart) -> Result<Order, Failure> {
    let products = wf.get(PRODUCTS);
    let shows = Vec::from_iter(cart.lines.keys().map(|name| products.key(name).show()));
    let prices = match wf.atomically("prices", shows).await {
        Err(failure) if failure.is_not_found() => {
            return decline(wf, Order { status: Status::NoSuchProduct, cents: 0, cart }).await;
        }
        prices => prices??,
    };

    let mut takes = Vec::new();
    let mut cents = 0;
    for ((name, &count), price) in cart.lines.iter().zip(prices) {
        takes.push(products.key(name).take(count, price.cents));
        cents += count * price.cents;
    }
    let order = Order { status: Status::Paying, cents, cart };
    let debit = wf.get(CUSTOMERS).key(&order.cart.customer).book(wf.key().to_owned(), order.clone());
    let Err(refused) = wf.atomically("checkout", (takes, debit)).await? else { return Ok(order) };

    let status = match refused.reply {
        (Some(Err(status)), _) => status, // of a product
        _ => Status::NoFunds,
    };
    decline(wf, Order { status, ..order }).await
}

async fn decline(wf: &Workflow, order: Order) -> Result<Order, Failure> {
    book(wf, "decline", &order, order.status).await?;
    Err(format!("the order was declined: {:?}", order.status).into())
}

async fn fulfil(wf: &Workflow, order: &Order) -> Result<(), Failure> {
    let charge = wf.resource::<Outside>().step(wf, "charge", (wf.key(), &order.cart.customer, order.cents));
    wf.timeout("payment deadline", HOUR, charge).await?;
    book(wf, "paid", order, Status::Waiting).await?;

    wf.set_label("waiting");
    let shipped = wf.timeout("warehouse deadline", 24 * HOUR, wf.receive(SHIPPED)).await;
    wf.set_label("");
    shipped
}

/// It follows a declined card, a missed deadline and a cancellation.
async fn refund(wf: &Workflow, order: &Order) -> Result<(), Failure> {
    let products = wf.get(PRODUCTS);
    let returns =
        Vec::from_iter(order.cart.lines.iter().map(|(name, &count)| products.key(name).restock(count, None)));
    let refunding = Order { status: Status::Refunding, ..order.clone() };
    let credit = wf.get(CUSTOMERS).key(&order.cart.customer).book(wf.key().to_owned(), refunding);
    let _committed = wf.atomically("return", (returns, credit)).await??;

    wf.resource::<Outside>().step(wf, "refund", (wf.key(), order.cents)).await?;
    close(wf, order, Status::Refunded).await
}

async fn close(wf: &Workflow, order: &Order, status: Status) -> Result<(), Failure> {
    book(wf, "close", order, status).await?;
    wf.resource::<Outside>().step(wf, "email", (wf.key(), &order.cart.customer, status)).await
}

async fn book(wf: &Workflow, name: &str, order: &Order, status: Status) -> Result<(), Failure> {
    let customer = wf.get(CUSTOMERS).key(&order.cart.customer);
    let booked = wf.call(name, customer.book(wf.key().to_owned(), Order { status, ..order.clone() })).await?;
    booked.map_err(|refusal| format!("the customer has refused `{name}`: {refusal:?}").into())
}

const HOUR: Duration = Duration::from_secs(3_600);
