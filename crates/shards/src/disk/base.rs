//! A table of `state.redb`, as the oldest layer of a replica's rows. Below version 5 of the store it is the only one.

use bytes::Bytes;
use redb::{AccessGuard, ReadOnlyTable, ReadableTable, StorageError};
use sorted::{Base, BaseRows, Error, Order};

/// Its rows in one read transaction.
pub(super) struct BaseTable {
    pub(super) table: ReadOnlyTable<&'static [u8], &'static [u8]>,
    pub(super) rows: u64,
}

type Stored<'a> = AccessGuard<'a, &'static [u8]>;

impl Base for BaseTable {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        Ok(ReadableTable::get(&self.table, key).map_err(failed)?.as_ref().map(copied))
    }

    fn rows(&self, start: &[u8], order: Order) -> Result<BaseRows<'_>, Error> {
        let own = |row: Result<(Stored<'_>, Stored<'_>), StorageError>| {
            row.map(|(key, value)| (copied(&key), copied(&value))).map_err(failed)
        };
        Ok(match order {
            Order::Ascending => {
                Box::new(ReadableTable::range(&self.table, start..).map_err(failed)?.map(own))
            }
            Order::Descending => {
                Box::new(ReadableTable::range(&self.table, ..start).map_err(failed)?.rev().map(own))
            }
        })
    }
}

fn copied(stored: &Stored<'_>) -> Bytes {
    Bytes::copy_from_slice(stored.value())
}

fn failed(error: StorageError) -> Error {
    Error::Base(error.into())
}
