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
//!     wf.step("pay", async |step| Ok(charge(step.idempotency_key(), cents).await?)).await?;
//!     match wf.timeout("deadline", Duration::from_secs(86_400), wf.receive(SHIPPED)).await {
//!         Err(failure) if failure.is_timeout() => Ok(false),
//!         shipped => shipped.map(|()| true),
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
//! results. They are matched by name, so a deploy may add, remove and reorder them, or else the run pauses.
//!
//! **Outside its steps the function must depend only on its input and on the results of its operations.** A simulation checks that.
//!
//! # Strict and lenient runs
//!
//! A run of a declared [`Flow`](names::Flow) is *strict*. One of [`Workflows::spawn`] is *lenient*, as programs for release 0.1.3
//! expect, and so is every run that begins below version 3 of the store. A run keeps its rules until it ends or restarts.
//!
//! | | strict | lenient |
//! |---|---|---|
//! | the same build has another key or input | pauses | pauses |
//! | a deploy lets it succeed without a step that has no result yet | gets a [`Warning`] | gets a [`Warning`] |
//! | any other divergence | pauses | goes on with a [`Warning`] |
//! | a cancellation | fails every later operation, except compensation | fails those that wait |
//! | children | end before their parent compensates or ends | are only cancelled with it |
//!
//! Inside a [`Saga`], cancellations and children are strict in every run.
//!
//! # Module map
//!
//! - In the function: [`Workflow`], [`Operation`], [`Step`], [`Saga`], [`Retry`] and [`Failure`].
//! - Outside: the [`names`], [`Kind`], [`Limits`], [`Workflows`], [`Run`] and [`Updates`].
//! - For an operator: [`Summary`], [`Selection`], [`Resume`], [`QueueHandle`], [`Timetable`] and [`DeployCheck`].
//! - Inside: `replay` decides which operation completes next, `driver` and `polling` poll the function, `attempt` runs its steps, and
//!   `server` commits what it reports. `handover`, `queue` and `resume` each have one feature. [`design`] has the rules.
#![cfg_attr(docsrs, feature(doc_cfg))]

mod attempt;
mod busy_keys;
mod check;
mod client;
mod definition;
mod deploy;
mod driver;
mod error;
mod execution;
mod failure;
mod function;
mod handover;
mod journal;
mod kind;
mod mark;
pub mod names;
mod operating;
mod operation;
mod payload;
mod polling;
mod queue;
mod replay;
mod report;
mod resume;
mod retry;
mod rewind;
mod saga;
mod scopes;
mod selection;
mod server;
mod slots;
mod step;
mod summary;
mod ticket;
mod timetable;
mod updates;
mod wave;
mod wire;

pub use client::{Command, KIND_PREFIX, Run, Workflows};
pub use deploy::{AffectedRun, DeployCheck, Impact};
pub use error::Error;
pub use failure::Failure;
pub use function::Workflow;
pub use journal::{Entry, Pending, Progress, Sort};
pub use kind::Kind;
pub use operation::Operation;
pub use payload::Payload;
pub use queue::{Limits, Permit, QUEUE_PREFIX, QueueHandle, QueueSummary, Rate, TenantSummary};
pub use retry::Retry;
pub use rewind::{Resume, Resumed};
pub use saga::{Saga, Undo};
pub use selection::{Action, Filter, Selection, Tally};
pub use server::{PAUSED_REMINDER, WARNING_INDEX};
pub use step::Step;
pub use summary::{Status, Summary, Warning};
pub use timetable::{Overlap, PastRun, Timetable};
pub use updates::Updates;

#[doc = include_str!("../docs/design.md")]
pub mod design {}
