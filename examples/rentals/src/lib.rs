//! A video rental. The store has its records, and PostgreSQL a mirror of them.
#![expect(
    missing_docs,
    missing_debug_implementations,
    reason = "it is a program, and a library only for its tests"
)]

pub mod catalog;
pub mod customer;
pub mod login;
pub mod mirror;
pub mod rental;
pub mod report;
pub mod sample;
pub mod web;

use clusterluck::app::prelude::*;
use durable::{Kind, Schedule};
use workflow::Overlap;

use crate::catalog::{BY_CATEGORY, BY_TITLE, BY_WORD, COPIES, FILMS, FREE, WAITLISTS};
use crate::customer::{CUSTOMERS, EMAILS, IDS};
use crate::login::{SESSION_IDLE_MAX, SESSIONS};
use crate::rental::{BY_CUSTOMER, CHECKOUTS, OPEN, RENTALS};
use crate::report::REPORTS;

pub fn app() -> anyhow::Result<App> {
    let nightly = Schedule::cron("0 3 * * *", "UTC")?;
    let reports = workflow::Kind::new(report::report).schedule("nightly", nightly, &(), Overlap::Skip);
    Ok(App::new()
        .server(FILMS)
        .index(BY_TITLE)
        .index(BY_CATEGORY)
        .index(BY_WORD)
        .server(COPIES)
        .index(FREE)
        .server(WAITLISTS)
        .server(CUSTOMERS)
        .register(EMAILS)
        .server(IDS)
        .server_with(SESSIONS, Kind::default().delete_after(SESSION_IDLE_MAX))
        .server(RENTALS)
        .index(BY_CUSTOMER)
        .index(OPEN)
        .workflow(CHECKOUTS, rental::checkout)
        .workflow_with(REPORTS, reports))
}
