//! A numbered sequence in a durable server's state.

use std::any::type_name;
use std::fmt;
use std::marker::PhantomData;
use std::ops::{Range, RangeBounds};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::elements;
use super::handle::Handle;
use super::range::Rows;
use crate::format::encoding::ordered;
use crate::format::encoding::trust::Trust;
use crate::format::rows::collections::Header;

/// An append-only sequence of any length, as a field of a durable server's state. Callers can [follow](crate::Durable::follow) it.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")] async fn main() {
/// let mut history = durable::Log::<u32>::default();
/// for cents in [500, 250, 990] {
///     history.push(cents);
/// }
/// history.keep_last(2);
/// assert_eq!(history.range(..).rev().take(20).await, [(2, 990), (1, 250)]);
/// # }
/// ```
///
/// Entries are numbered from 0, and keep their numbers. In all else it behaves as a [`Map`](crate::Map) does.
pub struct Log<T> {
    handle: Handle,
    entries: PhantomData<fn() -> T>,
}

impl<T> Log<T> {
    /// The numbers of its entries. The end is the number of the next one.
    #[must_use]
    pub fn numbers(&self) -> Range<u64> {
        let Header::Log { first, next, .. } = self.handle.core().header else { unreachable!("it is a log") };
        first..next
    }

    /// The number of entries, without those that were dropped.
    #[must_use]
    pub fn len(&self) -> u64 {
        let Range { start, end } = self.numbers();
        end - start
    }

    /// Whether it has no entries.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.numbers().is_empty()
    }

    /// Drops the entries with lower numbers, in one small write. Their rows are deleted in the background.
    pub fn drop_before(&mut self, number: u64) {
        let Range { start, end } = self.numbers();
        if number.min(end) <= start {
            return;
        }
        let core = &mut *self.handle.change();
        core.header = Header::Log { id: core.header.id(), first: number.min(end), next: end };
        core.changes.remove_before(&ordered::number(number));
    }

    /// Drops all entries but the last `count`.
    pub fn keep_last(&mut self, count: u64) {
        self.drop_before(self.numbers().end.saturating_sub(count));
    }

    /// Drops all entries. The numbers go on.
    pub fn clear(&mut self) {
        self.keep_last(0);
    }
}

impl<T: Serialize + DeserializeOwned> Log<T> {
    /// Appends an entry, and returns its number.
    #[expect(clippy::needless_pass_by_value, reason = "as `Vec::push` takes it")]
    pub fn push(&mut self, entry: T) -> u64 {
        self.append(&entry, Trust::None)
    }

    pub(crate) fn append(&mut self, entry: &T, trust: Trust) -> u64 {
        let Range { start, end } = self.numbers();
        match elements::encode(entry, trust) {
            Ok(encoded) => {
                let core = &mut *self.handle.change();
                core.header = Header::Log { id: core.header.id(), first: start, next: end + 1 };
                core.changes.insert(ordered::number(end), Some(encoded));
            }
            Err(reason) => self.handle.reject(&reason),
        }
        end
    }

    /// The entry with a number, unless it was dropped.
    pub async fn get(&self, number: u64) -> Option<T> {
        self.handle.value(&ordered::number(number)).await
    }

    /// The entries with numbers in a range.
    pub fn range(&self, numbers: impl RangeBounds<u64>) -> Rows<'_, u64, T> {
        Rows::in_range(&self.handle, &numbers)
    }
}

impl<T> Default for Log<T> {
    fn default() -> Self {
        Self { handle: Handle::new(EMPTY), entries: PhantomData }
    }
}

impl<T> Serialize for Log<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.handle.serialize(serializer)
    }
}

impl<'de, T> Deserialize<'de> for Log<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(Self {
            handle: Handle::deserialize(deserializer, EMPTY, type_name::<Self>())?,
            entries: PhantomData,
        })
    }
}

impl<T> fmt::Debug for Log<T> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Log").field("numbers", &self.numbers()).finish_non_exhaustive()
    }
}

const EMPTY: Header = Header::Log { id: 0, first: 0, next: 0 };
