//! Mirrors durable servers and their collections in typed tables of PostgreSQL.
//!
//! ```
//! use clusterluck::app::prelude::*;
//! use clusterluck_postgres::{Database, Error, Mirrors};
//!
//! const INVOICES: Server<Invoice> = Server::named("invoices");
//!
//! #[derive(Default, Serialize, Deserialize, Wire)]
//! struct Invoice {
//!     customer: String,
//!     paid: bool,
//! }
//!
//! #[clusterluck::server]
//! impl Invoice {
//!     async fn pay(&mut self) {
//!         self.paid = true;
//!     }
//! }
//!
//! fn app(url: &str) -> Result<App, Error> {
//!     let invoices = Database::new(url)?
//!         .table("invoice", INVOICES)
//!         .key::<i64>("id")
//!         .column("customer", |invoice| invoice.customer.clone())
//!         .column("paid", |invoice| invoice.paid);
//!     App::new().server(INVOICES).mirror(invoices)
//! }
//! ```
//!
//! A mirror is for reading. It lags behind the store, and is never one instant of it. The package's README is its manual.
//!
//! | item | purpose |
//! |---|---|
//! | [`Database`] | the pool of connections, with TLS and timeouts |
//! | [`Table`] | the name and the columns of one mirror |
//! | [`Mirrors`] | adds a table to an `App` |
//! | [`Column`], [`json`], [`text`] | the types of columns |
//!
//! The features `jiff`, `rust_decimal`, `time` and `uuid` make the types of those crates column types.

mod batch;
mod column;
mod database;
mod error;
mod mirror;
mod schema;
mod source;
mod table;
mod transaction;
mod upkeep;
mod url;

pub use self::column::{Column, Element, Json, Text, json, text};
pub use self::database::{Database, DatabaseBuilder};
pub use self::error::Error;
pub use self::source::Source;
pub use self::table::{Mirrors, Table};

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
mod readme {}
