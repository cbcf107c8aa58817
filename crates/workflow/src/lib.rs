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
//! results. They are matched by name, and a run pauses if a deploy changes them without a [patch](Workflow::patched).
//!
//! **Outside its steps the function must depend only on its input and on the results of its operations.** A simulation checks that.
//!
//! # Module map
//!
//! - In the function: [`Workflow`], [`Operation`], [`Step`], [`BlockingStep`], [`Saga`], [`Retry`] and [`Failure`].
//! - Outside: the [`names`], [`Kind`], [`Limits`], [`Workflows`], [`Run`], [`Updates`], [`Views`] and [`Listing`].
//! - For an operator: [`Summary`], [`Selection`], [`Resume`], [`QueueHandle`], [`Timetable`] and [`DeployCheck`].
//!
//! The source has five layers, and none uses a higher one. [`design`] has the rules.
//!
//! | modules | job |
//! |---|---|
//! | `client`, `function`, [`names`] | what users call |
//! | `server`, `queue` | the durable servers, which commit what a function reports |
//! | `execution` | polls the function, runs its attempts, and hands them over to a new leader |
//! | `replay`, `resume` | pure: which operation completes next, and which ones a resume repeats |
//! | `format` | what is stored and sent: journal, marks, failures and messages |
#![cfg_attr(docsrs, feature(doc_cfg))]

mod client;
mod execution;
mod format;
mod function;
pub mod names;
mod queue;
mod replay;
mod resume;
mod server;

pub use client::deploy::{AffectedRun, DeployCheck, Impact};
pub use client::kind::Kind;
pub use client::queue::QueueHandle;
pub use client::selection::{Selection, Tally};
#[doc(hidden)]
pub use client::summaries::Summaries;
#[doc(hidden)]
pub use client::testing as __testing;
pub use client::updates::Updates;
pub use client::views::{Listing, Viewed, Views};
#[doc(hidden)]
pub use client::worker as __worker;
pub use client::{Command, Run, Workflows};
pub use execution::blocking::BlockingStep;
pub use execution::retry::Retry;
pub use execution::step::Step;
pub use format::error::Error;
pub use format::failure::Failure;
pub use format::filter::{Action, Filter};
pub use format::journal::{Entry, Progress, Sort};
pub use format::payload::Payload;
pub use format::pending::Pending;
pub use format::read_back::ReadBack;
pub use format::rewind::{Resume, ResumeDetails, Resumed};
pub use format::set_aside::SetAside;
pub use format::summary::{RunInfo, Stage, Status, Summary, Warning};
pub use format::task::TASK_PREFIX;
pub use format::timetable::{Overlap, PastRun, Timetable};
pub use format::wire::KIND_PREFIX;
pub use function::Workflow;
pub use function::operation::Operation;
pub use function::saga::{Saga, Undo};
pub use queue::{
    Bottleneck, Limits, Permit, QUEUE_PREFIX, QueueSummary, Rate, TaskSummary, TenantSummary, WorkerSummary,
};
#[doc(hidden)]
pub use server::exported::ExportedRun;
#[doc(hidden)]
pub use server::survey::disagreements;
pub use server::views::UNINDEXED_PREFIX;
pub use server::{PAUSED_REMINDER, SET_ASIDE_INDEX, WARNING_INDEX};

#[doc = include_str!("../docs/design.md")]
pub mod design {}
