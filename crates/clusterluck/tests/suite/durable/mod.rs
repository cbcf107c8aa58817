//! Durable servers on whole nodes: with gossip, clients and `doctor`.

mod backups;
mod calls;
mod clocks;
mod crashes;
mod deploys;
mod disks;
mod failing;
mod golden;
mod handles;
mod isolation;
mod limits;
mod node;
#[expect(dead_code, reason = "the tests of `durable` use the rest")]
#[path = "../../../../durable/tests/suite/notebook.rs"]
mod notebook;
mod observing;
#[path = "../../../../durable/tests/suite/one_seed.rs"]
mod one_seed;
mod operations;
mod registers;
mod reminders;
mod stalls;
