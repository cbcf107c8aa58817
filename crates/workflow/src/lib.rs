//! Workflows: async functions that survive crashes and deploys, with no server to run.
//!
//! ```
//! use std::time::Duration;
//!
//! use workflow::names::{Flow, Signal};
//! use workflow::{Failure, Kind, Workflow};
//!
//! const ORDERS: Flow<u64, bool> = Flow::named("orders");
//! const SHIPPED: Signal<()> = Signal::named("shipped");
//!
//! # async fn charge(_key: &str, _cents: u64) -> std::io::Result<()> { Ok(()) }
//! async fn order(wf: Workflow, cents: u64) -> Result<bool, Failure> {
//!     wf.step("pay", |step| async move { Ok(charge(step.idempotency_key(), cents).await?) }).await?;
//!     tokio::select! {
//!         shipped = wf.receive(SHIPPED) => shipped.map(|()| true),
//!         expired = wf.sleep("deadline", Duration::from_secs(86_400)) => expired.map(|()| false),
//!     }
//! }
//!
//! # async fn program(member: durable::Member) -> Result<(), Box<dyn std::error::Error>> {
//! ORDERS.declare(&member, Kind::new(order).accepting(SHIPPED))?;
//! let orders = member.open(durable::Settings::default()).await?.get(ORDERS);
//! orders.key("17").start(&450).await?;
//! orders.key("17").send(SHIPPED, &()).await?;
//! assert!(orders.key("17").result().await?);
//! # Ok(())
//! # }
//! ```
//!
//! A *run* is one key of a [`durable`] store, and its *journal* is a log in that key's state. The function runs on the key's
//! leader. After a crash or a wait it runs again from the top, and operations that are in the journal return their recorded
//! results. They are matched by name, so a deploy may add, remove and reorder them.
//!
//! **Outside its steps the function must depend only on its input and on the results of its operations.** A simulation checks that.
//!
//! # Module map
//!
//! - In the function: [`Workflow`], [`Operation`], [`Step`], [`Retry`] and [`Failure`].
//! - Outside: the [`names`], [`Kind`], [`Workflows`], [`Run`] and [`Summary`].
//! - Inside: `replay` decides which operation completes next, `execution` polls the function, and `server` commits what it reports.
//!   [`design`] has the rules.
#![cfg_attr(docsrs, feature(doc_cfg))]

mod check;
mod client;
mod error;
mod execution;
mod failure;
mod function;
mod journal;
mod kind;
pub mod names;
mod operation;
mod payload;
mod replay;
mod report;
mod retry;
mod server;
mod slots;
mod summary;
mod wire;

pub use client::{Command, KIND_PREFIX, Run, Workflows};
pub use error::Error;
pub use failure::Failure;
pub use function::Workflow;
pub use journal::{Entry, Pending, Progress, Sort};
pub use kind::Kind;
pub use operation::{Operation, Step};
pub use payload::Payload;
pub use retry::Retry;
pub use server::PAUSED_REMINDER;
pub use summary::{Status, Summary};

#[doc = include_str!("../docs/design.md")]
pub mod design {}
