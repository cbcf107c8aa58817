//! All that the shop stores, with its names and types.

use clusterluck::app::prelude::*;

use crate::ledger::{Cart, Customer, Order, Product, Purchase, Status};
use crate::outside::Outside;

pub const PRODUCTS: Server<Product> = Server::named("products");
pub const CUSTOMERS: Server<Customer> = Server::named("customers");
pub const HISTORY: Field<Log<Purchase>> = field!(CUSTOMERS, history);
pub const BOOKED: Register<Order> = Register::named("orders");
pub const CHANGES: EventStream<(String, Status)> = EventStream::named("changes");
pub const ORDERS: Flow<Cart, ()> = Flow::named("orders");
pub const SHIPPED: Signal<()> = Signal::named("shipped");

/// The workflow is a parameter, so that tests can deploy another.
pub fn app<F>(outside: Outside, order: fn(Workflow, Cart) -> F) -> App
where
    F: Future<Output = Result<(), Failure>> + Send + 'static,
{
    let target = outside.clone();
    let export = durable::Stream::new().consumer("export", move |batch| target.clone().export(batch));
    App::new()
        .resource(outside)
        .server(PRODUCTS)
        .server(CUSTOMERS)
        .register(BOOKED)
        .stream_with(CHANGES, export)
        .workflow(ORDERS, order)
        .signal(ORDERS, SHIPPED)
}
