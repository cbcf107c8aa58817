//! A simulated disk with fault injection. A seed decides every outcome.
//!
//! A [`Disk`] outlives the processes that use it. Each process has a [`Mount`]. While a thread has
//! [entered](Mount::enter) a mount, all functions of this crate use that disk. An open file stays bound to its mount, on
//! any thread.
//!
//! ```
//! use std::path::Path;
//! use storage::sim::Disk;
//!
//! let path = Path::new("/state");
//! let disk = Disk::new(7);
//! let process = disk.mount().enter();
//! storage::replace(path, b"old")?;
//! disk.lose_power_after(Some(2));
//! assert!(storage::replace(path, b"new").is_err());
//! drop(process);
//!
//! let _restarted = disk.mount().enter();
//! assert_eq!(storage::read(path)?, b"old");
//! # Ok::<(), storage::FileError>(())
//! ```
//!
//! # Fault model
//!
//! - A *step* is an operation that changes the disk: a write, resize, creation, rename, removal or sync.
//! - A power loss keeps, drops or tears each unsynced write independently. A torn write keeps a random subset of its
//!   512-byte sectors. Each unsynced resize and directory change is kept or dropped. A rename is atomic.
//! - Syncing a file does not sync its directory entry. A directory whose entry is dropped disappears with its content.
//! - A killed process loses nothing that it wrote. Its writes stay unsynced.
//! - After a failed sync, the file's unsynced writes stay readable, but any of them may never reach the disk. A later
//!   successful sync does not write them. Linux behaves like this.
//! - [Damage](Disk::damage) changes stored bytes, and reads return them without an error. It can also make a sector unreadable.
//! - A [cached read](crate::ReadOnlyFile::read_cached) may miss the [page cache](PageCache), even if its bytes were just read.
//!
//! Only the root directory exists at first. Relative paths start there. There are no links and no permissions.

mod content;
mod damage;
mod disk;
mod images;
mod mount;
mod page_cache;
mod random;
mod volume;

pub use damage::{Damage, Place};
pub use disk::{Disk, Event, PowerLoss, SyncMode};
pub use images::Recording;
pub(crate) use mount::entered;
pub use mount::{Entered, Mount};
pub use page_cache::{PageCache, Reads};
