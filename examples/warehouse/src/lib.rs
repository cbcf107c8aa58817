//! Keeps the shop's purchases and refunds in PostgreSQL. `report.sql` has the report.

use clusterluck::app::prelude::*;
use clusterluck_postgres::{Database, Error, Mirrors};
use shop::ledger::Purchase;
use shop::shop::{CUSTOMERS, HISTORY};

const REFUNDS: Field<Log<Purchase>> = field!(CUSTOMERS, refunds);

/// Adds the mirror to the shop.
///
/// # Errors
///
/// If a table or a column has an invalid name.
// ANCHOR: mirror
pub fn mirrored(shop: App, database: &Database) -> Result<App, Error> {
    let table = |name, log: Field<Log<Purchase>>| {
        database
            .table(name, log)
            .key::<String>("customer")
            .column("order_id", |(order, _, _)| order.clone())
            .column("cents", |(_, cents, _)| *cents)
            .column("booked", |(_, _, time)| *time)
    };
    shop.mirror(table("purchases", HISTORY))?.mirror(table("refunds", REFUNDS))
}
// ANCHOR_END: mirror
