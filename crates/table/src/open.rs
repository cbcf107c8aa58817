//! How a table is opened.

use std::collections::BTreeMap;
use std::fmt;

use genserver::Wire;

use crate::codec::{Codec, Reader, upgrading};
use crate::error::OpenError;
use crate::settings::{Settings, is_name};
use crate::table::Table;
use crate::tables::Tables;

/// A table to be opened, from [`Tables::table`].
#[must_use = "a table does nothing until it is opened"]
pub struct Open<T> {
    tables: Tables,
    name: String,
    copies: usize,
    readers: BTreeMap<u16, Reader<T>>,
}

impl<T: Wire> Open<T> {
    pub(crate) fn new(tables: Tables, name: &str) -> Self {
        Self { tables, name: name.to_owned(), copies: COPIES, readers: BTreeMap::new() }
    }

    /// The replication factor. Default 3. A smaller cluster keeps a replica on every node. After
    /// [`Table::set_copies`] or a drop, the table's stored factor applies instead.
    pub fn copies(mut self, copies: usize) -> Self {
        self.copies = copies;
        self
    }

    /// Also reads values of an earlier version of the type. The next write of such a key stores the new version.
    pub fn upgrade<Old: Wire + Into<T>>(mut self) -> Self {
        self.readers.insert(Old::VERSION, upgrading::<Old, T>);
        self
    }

    /// Opens the table and loads this node's replicas. If it is open already, this returns another handle.
    ///
    /// A [dropped](Table::drop_table) table is created again, empty, on all members. The exception is a node that still has its
    /// old file because it has missed the drop: it deletes the file, and the table stays dropped. A node that has not
    /// reached more than half of the members creates it once it has, unless they have done that already. Until then operations
    /// fail with [`TableError::Dropped`](crate::TableError::Dropped).
    ///
    /// # Errors
    ///
    /// [`OpenError`]. The table's data is unchanged, and the node keeps running.
    ///
    /// # Cancel safety
    ///
    /// If it is dropped before it completes, the table is still opened.
    pub async fn open(self) -> Result<Table<T>, OpenError> {
        values::assumptions::verify()?;
        if !is_name(&self.name) {
            return Err(OpenError::Name { name: self.name });
        }
        let copies = u8::try_from(self.copies).ok().filter(|copies| *copies > 0);
        let copies = copies.ok_or(OpenError::Copies { copies: self.copies })?;
        let settings = Settings { tag: T::TAG.to_owned(), copies };
        let system = self.tables.system().clone();
        let codec = || Codec::new(&system, self.readers.clone());
        let codecs = (codec(), Codec::in_json(codec()));
        self.tables.open(self.name, settings, codecs).await
    }
}

impl<T> fmt::Debug for Open<T> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Open").field("name", &self.name).finish_non_exhaustive()
    }
}

/// With three replicas, a quorum survives the failure of one node.
const COPIES: usize = 3;
