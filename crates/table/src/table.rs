//! The typed API of a table.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use crate::claim::Claim;
use crate::codec::Codec;
use crate::comparing::{Comparison, compare};
use crate::error::TableError;
use crate::key::{Key, KeyError};
use crate::operation::{Operation, Set};
use crate::proto::{Answer, Context, Copies, Counts, Entry, Request, Select, Stage};
use crate::raw::{Client, Raw};
use crate::read::Read;
use crate::scan::{Pages, Scan};
use crate::settings::Settings;
use crate::watch::Watch;

/// An open table with values of type `T`. Clones refer to the same table.
///
/// A row is a key such as `"ada"`, and has fields such as `("ada", "email")`.
///
/// ```
/// # use std::time::Duration;
/// # use table::Tables;
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let tables = Tables::new(genserver::System::local(), None);
/// let people = tables.table::<String>("people").open().await?;
/// people.set("ada", "countess".into()).await?;
/// people.set(("ada", "email"), "ada@example.org".into()).expires_in(Duration::from_secs(3_600)).await?;
///
/// assert_eq!(people.get("ada").await?.as_deref(), Some("countess"));
/// for entry in people.row("ada").await? {
///     println!("{}: {}", entry.key(), entry.values().join(" or "));
/// }
/// people.remove("ada").await?; // with its fields
/// assert_eq!(people.get(("ada", "email")).await?, None);
/// # Ok(())
/// # }
/// ```
pub struct Table<T> {
    raw: Arc<Raw>,
    codec: Arc<Codec<T>>,
    pub(crate) client: Option<Client>,
}

/// A row or a field: `"ada"`, `("ada", "email")`, or a [`Key`].
pub trait IntoKey {
    /// The key.
    ///
    /// # Errors
    ///
    /// [`KeyError`] if a name is empty or too long.
    fn into_key(self) -> Result<Key, KeyError>;
}

macro_rules! rows {
    ($($row:ty),*) => {
        $(impl IntoKey for $row {
            fn into_key(self) -> Result<Key, KeyError> {
                Key::row(self)
            }
        })*
    };
}

rows!(&str, String, &String, &[u8], Vec<u8>, Bytes);

impl<R: AsRef<[u8]>, F: AsRef<[u8]>> IntoKey for (R, F) {
    fn into_key(self) -> Result<Key, KeyError> {
        Key::field(&self.0, &self.1)
    }
}

impl IntoKey for Key {
    fn into_key(self) -> Result<Key, KeyError> {
        Ok(self)
    }
}

impl IntoKey for &Key {
    fn into_key(self) -> Result<Key, KeyError> {
        Ok(self.clone())
    }
}

impl<T: Send + 'static> Table<T> {
    pub(crate) fn new(raw: Arc<Raw>, codec: Arc<Codec<T>>) -> Self {
        Self { raw, codec, client: None }
    }

    /// A handle for the writes of a remote client, such as those of one request to a proxy.
    ///
    /// That request may arrive after its client has given up, and must not replace what was written since. So `set`, `remove`,
    /// `clear`, `load` and `repair_claim` first read what they replace, and then call `waits`. It has to ask the client, and
    /// return whether that still waits. If not, the write fails with [`TableError::Abandoned`], which `clear` reports inside
    /// [`TableError::Partly`].
    #[must_use]
    pub fn on_behalf_of<F>(mut self, waits: impl Fn() -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = bool> + Send + 'static,
    {
        self.client = Some(Client(Arc::new(move || Box::pin(waits()))));
        self
    }

    /// Reads the value of a key. If it has concurrent values, this returns the first, which need not be the latest.
    /// [`read`](Self::read) returns all.
    pub fn get(&self, key: impl IntoKey) -> Operation<T, Option<T>> {
        self.operation(key.into_key().map(Select::Key), |read| {
            Ok(read.into_iter().next().and_then(|read| read.into_values().into_iter().next()))
        })
    }

    /// Reads all concurrent values of a key, so that they can be replaced together.
    pub fn read(&self, key: impl IntoKey) -> Operation<T, Read<T>> {
        self.operation(key.into_key().map(Select::Key), |read| {
            read.into_iter().next().ok_or(TableError::Missing)
        })
    }

    /// Sets a key. The value replaces all values that a quorum of the key's replicas has.
    #[expect(
        clippy::needless_pass_by_value,
        reason = "`\"countess\".into()` reads better than a reference to it"
    )]
    pub fn set(&self, key: impl IntoKey, value: T) -> Set<T> {
        self.write(key.into_key(), &value, None)
    }

    /// Removes a row with all its fields, or one field. A replica that was down does not bring it back.
    ///
    /// It fails with [`Fenced`](crate::proto::Failure::Fenced) if a [claimed](Self::claim) key has a value. Only its claim
    /// can remove that.
    pub fn remove(&self, key: impl IntoKey) -> Operation<T, ()> {
        let what = key.into_key().map(|key| match key.field_name() {
            Some(_) => Select::Key(key),
            None => Select::Row { from: key, is_next: false },
        });
        let request = what.map(|what| Request::Remove { what, replaces: None, copies: Copies::default() });
        Operation::new(self.clone(), request.map_err(Into::into), |_| Ok(()))
    }

    /// Reads a whole row into memory: first its own value, if it has one, and then its fields in order.
    pub fn row(&self, row: impl IntoKey) -> Operation<T, Vec<Read<T>>> {
        let from = row.into_key().map(|key| key.to_row());
        self.operation(from.map(|from| Select::Row { from, is_next: false }), Ok)
    }

    /// Reads all keys, page by page and in no order. Concurrent writes may or may not be included.
    #[must_use]
    pub fn scan(&self) -> Scan<T> {
        Scan::new(self.clone())
    }

    /// Removes all keys except [claimed](Self::claim) ones. Concurrent writes may or may not be removed.
    ///
    /// # Errors
    ///
    /// [`TableError`]. Some keys may have been removed. It is safe to retry.
    pub async fn clear(&self) -> Result<(), TableError> {
        let remove = |what| Request::Remove { what, replaces: None, copies: Copies::Majority };
        let mut pages = Pages::new(self, remove);
        while let Some(page) = pages.next().await {
            page.map_err(partly)?;
        }
        Ok(())
    }

    /// Reports the changes of all rows with a prefix, from the moment this returns.
    ///
    /// # Errors
    ///
    /// [`TableError`] if no replica of some partition answers.
    pub async fn watch(&self, prefix: impl AsRef<[u8]>) -> Result<Watch<T>, TableError> {
        Watch::new(self.clone(), prefix.as_ref()).await
    }

    /// Guards a key with a lock's fencing token, and reads it. From then on only the [`Claim`] with the highest token can
    /// write the key. That holds while the key's replica set is unchanged. Tokens start at 1; 0 guards nothing.
    ///
    /// # Errors
    ///
    /// [`TableError`], with [`Failure::Fenced`](crate::proto::Failure::Fenced) if the key was claimed with a later token.
    pub async fn claim(&self, key: impl IntoKey, token: u64) -> Result<Claim<T>, TableError> {
        Claim::new(self.clone(), key.into_key()?, token).await
    }

    /// Checks whether all replicas have the same keys and values.
    pub async fn compare(&self) -> Comparison {
        compare(&self.raw).await
    }

    /// Statistics of this node's replicas. They are at most a second old.
    #[must_use]
    pub fn counts(&self) -> Counts {
        *self.raw.counts.borrow()
    }

    /// The table's name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.raw.name
    }

    /// The replication factor that this node applies now. [`set_copies`](Self::set_copies) changes it.
    #[must_use]
    pub fn copies(&self) -> usize {
        self.raw.definition().settings.copies.into()
    }

    /// The table's type, and the replication factor that it had when this node opened it.
    #[must_use]
    pub fn settings(&self) -> &Settings {
        &self.raw.settings
    }

    pub(crate) fn raw(&self) -> &Arc<Raw> {
        &self.raw
    }

    pub(crate) fn codec(&self) -> &Codec<T> {
        &self.codec
    }

    fn operation<O>(
        &self,
        what: Result<Select, KeyError>,
        read: fn(Vec<Read<T>>) -> Result<O, TableError>,
    ) -> Operation<T, O> {
        let request = what.map(|what| Request::Read { what, copies: Copies::default() });
        Operation::new(self.clone(), request.map_err(Into::into), read)
    }

    pub(crate) fn write(&self, key: Result<Key, KeyError>, value: &T, replaces: Option<Context>) -> Set<T> {
        let request = key.map_err(Into::into).and_then(|key| {
            let value = self.encode(value)?;
            Ok(Request::Set { key, value, expires_in: None, replaces, copies: Copies::default() })
        });
        Set(Operation::new(self.clone(), request, |_| Ok(())))
    }

    /// Decodes the values of an entry.
    pub(crate) fn typed(&self, entry: Entry) -> Result<Read<T>, TableError> {
        let values = entry.values.iter().map(|value| self.decode(&entry.key, &value.value));
        let values = values.collect::<Result<_, _>>()?;
        Ok(Read { table: self.clone(), key: entry.key, values, context: entry.context })
    }

    /// Executes a request, page by page.
    pub(crate) async fn execute(
        &self,
        mut request: Request,
        within: Duration,
    ) -> Result<Vec<Read<T>>, TableError> {
        let (mut read, mut is_begun) = (Vec::new(), false);
        loop {
            let answer =
                self.raw.request_with(request.clone(), Stage::Whole, self.client.as_ref(), within).await;
            let next = match answer.map_err(|error| if is_begun { partly(error) } else { error })? {
                Answer::Found(found) => {
                    for entry in found.entries {
                        read.push(self.typed(entry)?);
                    }
                    found.next
                }
                Answer::Done { next } => next,
                Answer::Claimed(_) => None,
            };
            match (next, &mut request) {
                (
                    Some(next),
                    Request::Read { what: Select::Row { from, is_next }, .. }
                    | Request::Remove { what: Select::Row { from, is_next }, .. },
                ) => (*from, *is_next) = (next, true),
                _ => return Ok(read),
            }
            is_begun = matches!(request, Request::Remove { .. });
        }
    }
}

/// The error of a page that follows pages which were removed.
fn partly(error: TableError) -> TableError {
    TableError::Partly { rest: Box::new(error) }
}

impl<T> Clone for Table<T> {
    fn clone(&self) -> Self {
        Self { raw: Arc::clone(&self.raw), codec: Arc::clone(&self.codec), client: self.client.clone() }
    }
}

impl<T> fmt::Debug for Table<T> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Table").field("name", &self.raw.name).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use genserver::{Executed, Locate, Located, System};
    use tokio::sync::mpsc;

    use super::*;
    use crate::catalog::Catalog;
    use crate::definition::Definition;
    use crate::driver::Event;
    use crate::proto::Failure;
    use crate::raw::ReplicaSets;

    struct Here(netcore::NodeId);

    impl Locate for Here {
        fn locate(&self, _key: &[u8], _count: usize) -> Located {
            Located { nodes: vec![self.0.clone()], layout: [0; 32] }
        }
    }

    #[tokio::test]
    async fn a_row_that_is_removed_in_part_may_have_changed() {
        let (events, mut inbox) = mpsc::channel(1);
        let system = System::local();
        let codec = Codec::new(&system, BTreeMap::new());
        let here = Here(system.node().clone());
        let settings = Settings { tag: "string".to_owned(), copies: 1 };
        let raw =
            Raw::new(Catalog::new(system, None), "people".to_owned(), Definition::first(settings), events);
        raw.replica_sets.send_replace(ReplicaSets::locate(Arc::new(here), "people", 1));
        let table = Table::<String>::new(Arc::new(raw), Arc::new(codec));
        let next = Key::field("ada", "email").ok();
        let answers = async {
            for outcome in [Ok(Answer::Done { next }), Err(Failure::Fenced { token: 1 })] {
                let Some(Event::Request(_, _, reply)) = inbox.recv().await else { return };
                reply.send(outcome).expect("somebody waits for it");
            }
        };
        let (removed, ()) = tokio::join!(table.remove("ada").into_future(), answers);
        assert_eq!(removed.map_err(|error| error.executed()), Err(Executed::Maybe));
    }
}
