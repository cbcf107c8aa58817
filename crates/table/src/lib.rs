//! Replicated tables on disk: concurrent writes are kept, and nothing deleted returns.
//!
//! ```
//! # use std::time::Duration;
//! # use table::Tables;
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! // One node alone. In a cluster it is `Cluster::table`, of the umbrella crate.
//! let tables = Tables::new(genserver::System::local(), None);
//! let people = tables.table::<String>("people").open().await?;
//!
//! people.set("ada", "countess".into()).await?; // a quorum has it on disk
//! let read = people.read("ada").await?; // all concurrent values
//! let merged = read.values().join(" and ");
//! read.replace(merged).await?; // replaces exactly what was read
//! people.set(("ada", "email"), "ada@example.org".into()).expires_in(Duration::from_secs(3_600)).await?;
//! people.remove("ada").await?; // with its fields
//! # Ok(())
//! # }
//! ```
//!
//! A table maps keys to values. The ring places each key on three replicas by default, and each replica has it in memory and on
//! disk. There is no leader. **While the ring changes, a table is only eventually consistent** if a node returns to a replica set
//! that it has just left, a key has fewer than three replicas, or a disk is lost.
//!
//! A quorum read sees every earlier quorum write, with exceptions during rebalancing. Concurrent writes are all kept. There are no
//! transactions, and no order between keys. The guide's page *Guarantees* has the behaviour under each fault.
//!
//! # Limits
//!
//! | | |
//! |---|---|
//! | a key | a row of 1 to 1,024 bytes, and optionally a field of 1 to 1,024 bytes |
//! | a value | 4 MiB encoded, together with its concurrent values. Each side of a network partition may add that much |
//! | a table | each node's replicas must fit into its memory |
//!
//! # Module map
//!
//! - [`Tables`]: the tables of a node. [`Open`] has the settings of one.
//! - [`Table`] with [`Read`], [`Set`], [`Scan`], [`Watch`] and [`Claim`]; [`Key`]: a row, or a field of a row.
//! - [`Table::drop_table`], [`Table::set_copies`] and [`Table::repair_claim`]: administration. `catalog` replicates their results,
//!   and `lifecycle` applies a drop.
//! - [`Json`]: any table's values, for operators.
//! - [`Store`] and [`DiskStore`]: durable storage.
//! - [`proto`]: the protocol, without I/O. `driver` runs it, `tables` routes incoming messages, and `raw` routes requests to a
//!   coordinator. `outbox` sends the driver's messages, in `parts` if they are large.
#![cfg_attr(docsrs, feature(doc_cfg))]
#![cfg_attr(feature = "sim", doc = "- [`sim`]: the simulator of the core, and its oracle.")]
#![cfg_attr(
    not(feature = "sim"),
    doc = "- `sim`, with that feature: the simulator of the core, and its oracle."
)]

mod admin;
mod bulk;
mod catalog;
mod claim;
mod clock;
mod codec;
mod comparing;
mod definition;
mod driver;
mod error;
mod health;
mod key;
mod lifecycle;
mod loading;
mod open;
mod operation;
mod outbox;
mod parts;
pub mod proto;
mod raw;
mod read;
mod scan;
mod sessions;
mod settings;
#[cfg(feature = "sim")]
pub mod sim;
mod store;
mod table;
mod tables;
mod watch;
mod watchers;
mod wire;

pub use admin::Resize;
pub use claim::Claim;
pub use codec::{Json, NotJson};
pub use comparing::{Comparison, Fingerprint};
pub use error::{AdminError, OpenError, TableError, WatchError};
pub use health::Health;
pub use key::{KEY_BYTES_MAX, Key, KeyError, PARTITIONS};
pub use open::Open;
pub use operation::{Operation, Set};
pub use proto::{Copies, Counts};
pub use read::Read;
pub use scan::Scan;
pub use settings::Settings;
pub use store::{DiskStore, Reader, Store, StoreError};
pub use table::{IntoKey, Table};
pub use tables::{TableInfo, Tables};
pub use watch::Watch;
