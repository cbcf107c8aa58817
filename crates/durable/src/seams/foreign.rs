//! Servers and callers in other languages, which check their own types.

use genserver::{Callers, Cx, GenServer, JsonFailure, JsonRequest, Wire};
use values::signature::Structure;
use values::stored::Value;

use crate::client::address::Durable;
use crate::client::call::DurableCall;
use crate::client::changes::{RowChange, decode_row, decode_untyped};
use crate::client::listed;
use crate::client::query::Query;
use crate::client::registers::Write;
use crate::client::transaction::Transaction;
pub use crate::collections::is_named_form;
use crate::effects::{self, Effect, Effects};
use crate::error::{Error, SpawnError};
use crate::feed::Feed;
use crate::foreign::{self, Foreign};
pub use crate::format::migration::Rewrite;
use crate::format::rows::changes::Subject;
use crate::format::schema::{Schema, Sort, StoredType};
use crate::kind::Kind;
use crate::server::JsonCheck;
use crate::store::Store;

/// The checks of a kind whose messages are JSON.
pub trait ForeignKind: Sized {
    /// For servers in other languages, which have one route for all messages in JSON. It rejects a cast or a reminder before it is
    /// stored. One that no handler can read would be retried indefinitely.
    #[must_use]
    fn check_json_casts(
        self,
        check: impl Fn(JsonRequest) -> Result<(), JsonFailure> + Send + Sync + 'static,
    ) -> Self;

    /// Like `check_json_casts`, for a check that has to wait. It sees only casts from outside.
    #[must_use]
    fn check_json_casts_async<F>(self, check: impl Fn(JsonRequest) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<(), JsonFailure>> + Send + 'static;

    /// For servers in other languages, whose types only they can describe and check. `src/foreign.rs` has the requests.
    #[must_use]
    fn import_through<F>(self, ask: impl Fn(String) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<String, JsonFailure>> + Send + 'static;

    /// For servers in other languages: only messages with these tags create a key. Its first state then stands for an absent key.
    #[must_use]
    fn created_by(self, tags: Vec<String>) -> Self;

    /// Gives the store the types of a kind in Python: its version, those that it upgrades, and the JSON of its state's [`Structure`].
    ///
    /// Its servers must handle [`Rewrite`].
    fn described(self, version: u32, upgrades: Vec<u32>, structure_json: &str) -> Result<Self, Error>;
}

impl<S: GenServer + Wire> ForeignKind for Kind<S> {
    fn check_json_casts(
        self,
        check: impl Fn(JsonRequest) -> Result<(), JsonFailure> + Send + Sync + 'static,
    ) -> Self {
        self.resource(JsonCheck(Box::new(check)))
    }

    fn check_json_casts_async<F>(mut self, check: impl Fn(JsonRequest) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<(), JsonFailure>> + Send + 'static,
    {
        self.options_mut().check_cast = Some(Box::new(move |request| Box::pin(check(request))));
        self
    }

    fn import_through<F>(self, ask: impl Fn(String) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<String, JsonFailure>> + Send + 'static,
    {
        self.resource(Foreign(Box::new(move |request| Box::pin(ask(request)))))
    }

    fn created_by(mut self, tags: Vec<String>) -> Self {
        self.options_mut().constructors = tags;
        self
    }

    fn described(mut self, version: u32, upgrades: Vec<u32>, structure_json: &str) -> Result<Self, Error> {
        let of = |version, structure| StoredType { tag: foreign::TAG.to_owned(), version, structure };
        let current = of(version, serde_json::from_str(structure_json).map_err(Error::invalid)?);
        // Each converts into the next version, so those before a gap are of no use.
        let usable = (1..version).rev().take_while(|old| upgrades.contains(old));
        let upgrades = usable.map(|old| of(old, Structure::Any)).collect();
        self.options_mut().schema = Some(Schema { sort: Sort::Python, current, upgrades });
        Ok(self)
    }
}

/// The effects of a handler in another language.
pub trait ForeignCx {
    /// For a server in another language: the handler has only read the state, which differs by the defaults that loading has added.
    fn store_only_defaults(&mut self);

    /// For a server in another language, which checks its own types: sets a key as [`ForeignWrite::with_classes`]
    /// does, or removes it.
    fn write_register<T: Wire>(
        &mut self,
        registers: &str,
        key: &str,
        value: Option<&T>,
        classes: Option<String>,
    );
}

impl<S: GenServer> ForeignCx for Cx<S> {
    fn store_only_defaults(&mut self) {
        Effects::of(self).push(Ok(Effect::OnlyDefaults));
    }

    fn write_register<T: Wire>(
        &mut self,
        registers: &str,
        key: &str,
        value: Option<&T>,
        classes: Option<String>,
    ) {
        effects::write_register(self, (registers, key), value, classes);
    }
}

/// Feeds without types.
pub trait ForeignStore {
    /// Declares the changes of a kind's states without their type. It is for servers in other languages.
    fn declare_changes(&self, kind: &str, feed: Feed<Value>) -> Result<(), SpawnError>;

    /// Like `declare_changes`, for a collection.
    fn declare_row_changes(
        &self,
        subject: (&str, &str),
        feed: Feed<RowChange<Value, Value>>,
    ) -> Result<(), SpawnError>;
}

impl ForeignStore for Store {
    fn declare_changes(&self, kind: &str, feed: Feed<Value>) -> Result<(), SpawnError> {
        self.node().add_feed(Subject { kind, field: None }, feed.into_declared(decode_untyped))
    }

    fn declare_row_changes(
        &self,
        (kind, field): (&str, &str),
        feed: Feed<RowChange<Value, Value>>,
    ) -> Result<(), SpawnError> {
        self.node().add_feed(Subject { kind, field: Some(field) }, feed.into_declared(decode_row))
    }
}

/// Lists of states without their type.
pub trait ForeignLists {
    /// As [`Durable::scan`].
    fn scan_values(&self) -> Query<String, Value>;

    /// An [index](Durable::index), as [`Query::with_states`] gives it.
    fn index_with_values(&self, name: &str) -> Query<Value, (String, Value)>;
}

impl<S> ForeignLists for Durable<S> {
    fn scan_values(&self) -> Query<String, Value> {
        self.scan_states(|system, key, value| listed::of_key(system, key, value, decode_untyped))
    }

    fn index_with_values(&self, name: &str) -> Query<Value, (String, Value)> {
        self.index::<Value>(name)
            .joined(None, |system, key, value| listed::of_entry(system, key, value, decode_untyped))
    }
}

/// A call or a transaction that a handler makes from another thread.
pub trait ForeignCall: Sized {
    /// Names the servers that wait for it, so that a cycle is detected.
    #[must_use]
    fn waited_for_by(self, callers: Callers) -> Self;
}

impl<R> ForeignCall for DurableCall<R> {
    fn waited_for_by(mut self, callers: Callers) -> Self {
        self.callers = Some(callers);
        self
    }
}

impl<C> ForeignCall for Transaction<C> {
    fn waited_for_by(mut self, callers: Callers) -> Self {
        self.callers = Some(callers);
        self
    }
}

/// A write of a register in JSON.
pub trait ForeignWrite: Sized {
    /// Keeps the stored fields that the classes of a value in JSON lack. The Python package describes them.
    #[must_use]
    fn with_classes(self, classes: Option<String>) -> Self;
}

impl ForeignWrite for Write {
    fn with_classes(mut self, classes: Option<String>) -> Self {
        self.put = self.put.and_then(|put| put.with_classes(classes).map_err(Error::invalid));
        self
    }
}
