//! The mirror, with real nodes and a private PostgreSQL for each test.

#![cfg(unix)]

mod customers;
mod declarations;
mod faults;
mod losses;
mod processes;
mod site;
mod tls;
mod values;
