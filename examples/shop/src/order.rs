use std::time::Duration;

use clusterluck::workflow::{Failure, Workflow};

use crate::ledger::{Cart, CustomerMethods, Order, ProductMethods, Status};
use crate::outside::Outside;
use crate::shop::{CUSTOMERS, PRODUCTS, SHIPPED};

pub async fn order(wf: Workflow, cart: Cart) -> Result<Status, Failure> {
    let id = wf.key();
    let outside = wf.resource::<Outside>();
    let customer = wf.get(CUSTOMERS).key(&cart.customer);
    let lines = || cart.lines.iter().map(|(name, &count)| (wf.get(PRODUCTS).key(name), count));
    let shows = Vec::from_iter(lines().map(|(item, _)| item.show()));
    let prices = wf.atomically("prices", shows).uncancellable().await??;
    let cents = prices.iter().zip(cart.lines.values()).map(|(price, count)| price.cents * count).sum();
    let book = |status| customer.book(id.to_owned(), Order { status, cents, cart: cart.clone() });

    let takes = Vec::from_iter(lines().zip(prices).map(|((item, n), price)| item.take(n, price.cents)));
    if let Err(refused) = wf.atomically("checkout", (takes, book(Status::Paying))).uncancellable().await? {
        let status = refused.reply.0.and_then(Result::err).unwrap_or(Status::NoFunds);
        return wf.call("decline", book(status)).uncancellable().await.map(|_| status);
    }
    let fulfil = async {
        clusterluck::host::select! {
            charged = outside.step(&wf, "charge", (id, &cart.customer, cents)) => charged?,
            expired = wf.sleep("payment deadline", HOUR) => return expired.map(|()| Status::Refunding),
        }
        wf.call("paid", book(Status::Waiting)).await.map(|_| wf.set_label("waiting"))?;
        clusterluck::host::select! {
            shipped = wf.receive(SHIPPED) => shipped.map(|()| Status::Shipped),
            expired = wf.sleep("warehouse deadline", 24 * HOUR) => expired.map(|()| Status::Refunding),
        }
    };
    // A declined card and a cancellation end in a refund too.
    let mut status = fulfil.await.unwrap_or(Status::Refunding);
    wf.set_label("");
    let returns = lines().filter(|_| status == Status::Refunding).map(|(item, n)| item.restock(n, None));
    let _ = wf.atomically("close", (Vec::from_iter(returns), book(status))).uncancellable().await??;
    if status == Status::Refunding {
        outside.step(&wf, "refund", (id, cents)).uncancellable().await?;
        status = Status::Refunded;
        let _ = wf.call("refunded", book(status)).uncancellable().await?;
    }
    outside.step(&wf, "email", (id, &cart.customer, status)).uncancellable().await?;
    Ok(status)
}

const HOUR: Duration = Duration::from_secs(3_600);
