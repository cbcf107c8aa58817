//! The guide's pages as documentation tests: `cargo test` compiles and runs each Rust block in them.
//!
//! To read the guide as a book: `mdbook serve docs`. A page that is not named here fails `cargo xtask tidy`.

/// A page as `build.rs` has copied it.
macro_rules! page {
    ($name:ident, $path:literal) => {
        #[cfg(doctest)]
        #[doc = include_str!(concat!(env!("OUT_DIR"), $path))]
        mod $name {}
    };
}

page!(apps, "/pages/apps.md");
page!(backups, "/pages/backups.md");
page!(benchmarks, "/pages/benchmarks.md");
page!(changed_types, "/pages/changed-types.md");
page!(changing_workflows, "/pages/changing-workflows.md");
page!(checklist, "/pages/checklist.md");
page!(children, "/pages/children.md");
page!(cluster, "/pages/cluster.md");
page!(collections, "/pages/collections.md");
page!(comparison, "/pages/comparison.md");
page!(data, "/pages/data.md");
page!(deploy, "/pages/deploy.md");
page!(durable, "/pages/durable.md");
page!(durable_store, "/pages/durable-store.md");
page!(erasure, "/pages/erasure.md");
page!(from_the_original, "/pages/from-the-original.md");
page!(genserver, "/pages/genserver.md");
page!(getting_started, "/pages/getting-started.md");
page!(glossary, "/pages/glossary.md");
page!(gossip, "/pages/gossip.md");
page!(groups, "/pages/groups.md");
page!(guarantees, "/pages/guarantees.md");
page!(hashring, "/pages/hashring.md");
page!(http, "/pages/http.md");
page!(introduction, "/pages/introduction.md");
page!(keyed, "/pages/keyed.md");
page!(limits, "/pages/limits.md");
page!(locks, "/pages/locks.md");
page!(maintenance, "/pages/maintenance.md");
page!(monitoring, "/pages/monitoring.md");
page!(netkernel, "/pages/netkernel.md");
page!(operations, "/pages/operations.md");
page!(own_layer, "/pages/own-layer.md");
page!(patterns, "/pages/patterns.md");
page!(python, "/pages/python.md");
page!(queues, "/pages/queues.md");
page!(regions, "/pages/regions.md");
page!(reminders, "/pages/reminders.md");
page!(replay, "/pages/replay.md");
page!(replay_rules, "/pages/replay-rules.md");
page!(resume_rules, "/pages/resume-rules.md");
page!(runbooks, "/pages/runbooks.md");
page!(running_workflows, "/pages/running-workflows.md");
page!(sagas, "/pages/sagas.md");
page!(schedules, "/pages/schedules.md");
page!(security, "/pages/security.md");
page!(servers, "/pages/servers.md");
page!(sharding, "/pages/sharding.md");
page!(signals, "/pages/signals.md");
page!(sizing, "/pages/sizing.md");
page!(state, "/pages/state.md");
page!(tables, "/pages/tables.md");
page!(tables_to_keys, "/pages/tables-to-keys.md");
page!(testing, "/pages/testing.md");
page!(three_machines, "/pages/three-machines.md");
page!(transactions, "/pages/transactions.md");
page!(troubleshooting, "/pages/troubleshooting.md");
page!(turns, "/pages/turns.md");
page!(tutorial, "/pages/tutorial.md");
page!(unit_tests, "/pages/unit-tests.md");
page!(upgrading, "/pages/upgrading.md");
page!(values, "/pages/values.md");
page!(vclock_lesson, "/pages/vclock.md");
page!(views, "/pages/views.md");
page!(workers, "/pages/workers.md");
page!(workflow_operations, "/pages/workflow-operations.md");
page!(workflows, "/pages/workflows.md");

#[cfg(doctest)]
#[doc = include_str!("fixed-tickets.md")]
mod fixed_tickets {}

#[cfg(doctest)]
#[doc = include_str!("../../README.md")]
mod readme {}

// These READMEs show the umbrella, on which their own crates cannot depend.
#[cfg(doctest)]
#[doc = include_str!("../../crates/keyed/README.md")]
mod keyed_readme {}

#[cfg(doctest)]
#[doc = include_str!("../../crates/lock/README.md")]
mod lock_readme {}

#[cfg(doctest)]
#[doc = include_str!("../../crates/table/README.md")]
mod table_readme {}
