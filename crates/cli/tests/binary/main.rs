//! The built binary against real nodes on real sockets.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod application;
mod archive;
mod bad_input;
mod browser;
mod calls;
mod commands;
mod data_files;
mod demo;
mod deploys;
mod disk;
mod doctor;
mod durable;
mod durable_changes;
mod durable_data;
#[cfg(target_os = "linux")]
mod durable_faults;
#[path = "../../src/echo.rs"]
mod echo;
mod errors;
mod files;
#[cfg(target_os = "linux")]
mod first_process;
mod forming;
mod golden;
mod groups;
mod guide;
mod keyed;
mod keys;
mod kinds;
mod lab;
mod local;
mod lock_faults;
mod locks;
mod metrics;
mod mounts;
mod names;
mod new;
mod node;
mod operations;
mod partitions;
mod proxy;
mod releases;
mod returning;
mod ring;
mod rolling;
mod runbooks;
// A thread of another namespace is a thing of Linux.
mod damaged_store;
#[cfg(target_os = "linux")]
mod saturation;
mod schemas;
mod send;
mod service;
mod session;
mod starting;
mod store_version;
mod stuck_workflows;
mod support;
mod table_admin;
mod table_backups;
mod table_faults;
mod tables;
mod task_runbooks;
mod terminal;
mod tls;
mod transcripts;
mod tutorial;
mod ui;
mod ui_operator;
mod ui_store;
mod values;
mod variables;
mod watch;
mod workflow_operations;
mod workflows;
