//! What a layer promises about its own types and handlers. The store checks none of it, and a broken promise can lose data.

use genserver::{GenServer, Wire};
use serde::Serialize;
use serde::de::DeserializeOwned;
use values::keys::KeyModel;

use crate::client::address::Durable;
use crate::client::query::Query;
use crate::collections::log::Log;
use crate::collections::map::Map;
use crate::format::encoding::trust::Trust;
use crate::format::sort_key::MapKey;
use crate::kind::Kind;
use crate::kind::index::Function;
pub use crate::kind::index::IndexValues;
use crate::names::{self, SortKey};

/// Shortcuts that rest on a promise.
pub trait PromisingKind<S> {
    /// Like `index`, for a layer whose function is determined by `revision`, such as its own release. A deploy then needs no scan.
    #[must_use]
    fn index_with_revision<I>(
        self,
        name: &str,
        revision: &str,
        values: impl Fn(&S) -> I + Send + Sync + 'static,
    ) -> Self
    where
        I: IntoIterator<Item: Serialize>;

    /// Like `index_with_revision`, for values whose type has this `model`.
    #[must_use]
    fn index_of_values(
        self,
        name: &str,
        revision: &str,
        model: KeyModel,
        values: impl Fn(&S) -> IndexValues + Send + Sync + 'static,
    ) -> Self;

    /// Without this, [`flush_messages`](super::absence::AbsenceDurable::flush_messages) waits for no message to this kind.
    #[must_use]
    fn flush_for_lists(self) -> Self;

    /// Frees the idempotency keys of a key when its server stops, except that of the call which stops it. A call that is still being
    /// retried takes effect once regardless. It is for a kind whose calls have no effect without a stored state.
    #[must_use]
    fn idempotency_keys_per_life(self) -> Self;

    /// Lets a server in memory handle this message before it is committed, while `is_safe` holds. The handler must then have no
    /// effect outside its turn, and start no code that could end the process.
    #[must_use]
    fn runs_early<M: Wire>(self, is_safe: fn(&S) -> bool) -> Self;

    /// Two such messages under one idempotency key are also the same if this hash is. It is stored, so it must never change.
    #[must_use]
    fn meaning_of<M: Wire>(self, hash: fn(&M) -> u64) -> Self;

    /// Lets consecutive messages that run early share one turn.
    #[must_use]
    fn shares_turns(self) -> Self;

    /// Stores small states and sent messages without reading them back. It is for a layer whose tests show that they would.
    #[must_use]
    fn trusted_types(self) -> Self;
}

impl<S: GenServer + Wire> PromisingKind<S> for Kind<S> {
    fn index_with_revision<I>(
        self,
        name: &str,
        revision: &str,
        values: impl Fn(&S) -> I + Send + Sync + 'static,
    ) -> Self
    where
        I: IntoIterator<Item: Serialize>,
    {
        self.with_index(name, Function::new(values, Some(revision)))
    }

    fn index_of_values(
        self,
        name: &str,
        revision: &str,
        model: KeyModel,
        values: impl Fn(&S) -> IndexValues + Send + Sync + 'static,
    ) -> Self {
        self.with_index(name, Function::of_values(values, revision).with_model(Some(model)))
    }

    fn flush_for_lists(mut self) -> Self {
        self.options_mut().flushes_for_lists = true;
        self
    }

    fn idempotency_keys_per_life(mut self) -> Self {
        self.options_mut().has_receipts_per_life = true;
        self
    }

    fn runs_early<M: Wire>(mut self, is_safe: fn(&S) -> bool) -> Self {
        self.options_mut()
            .early
            .insert(M::TAG, Box::new(move |state| state.downcast_ref().is_some_and(is_safe)));
        self
    }

    fn meaning_of<M: Wire>(mut self, hash: fn(&M) -> u64) -> Self {
        let of_body = move |body: &[u8]| values::body::decode(body).ok().as_ref().map(hash);
        self.options_mut().meanings.insert(M::TAG, Box::new(of_body));
        self
    }

    fn shares_turns(mut self) -> Self {
        self.options_mut().shares_turns = true;
        self
    }

    fn trusted_types(mut self) -> Self {
        self.options_mut().trust = Trust::Tested;
        self
    }
}

/// A map whose values are not read back.
pub trait TrustedMap<K, V> {
    /// Like `insert`, for a [trusted type](PromisingKind::trusted_types).
    fn insert_trusted(&mut self, key: K, value: V) -> impl Future<Output = bool>;
}

impl<K: MapKey + Serialize + DeserializeOwned, V: Serialize + DeserializeOwned> TrustedMap<K, V>
    for Map<K, V>
{
    async fn insert_trusted(&mut self, key: K, value: V) -> bool {
        self.store(key, value, Trust::Tested).await
    }
}

/// A log whose entries are not read back.
pub trait TrustedLog<T> {
    /// Like `push`, for a [trusted type](PromisingKind::trusted_types).
    fn push_trusted(&mut self, entry: &T) -> u64;
}

impl<T: Serialize + DeserializeOwned> TrustedLog<T> for Log<T> {
    fn push_trusted(&mut self, entry: &T) -> u64 {
        self.append(entry, Trust::Tested)
    }
}

/// The handle of an index that the caller has declared with the type `K`.
pub fn declared_index<S, K: SortKey>(kind: &Durable<S>, name: &str) -> Query<K, String> {
    names::declared_index(kind, name)
}
