//! Constants that give a name its types, once for the whole program.
//!
//! ```
//! use durable::macros::{Wire, server};
//! use durable::names::{Field, Index, Server};
//! use durable::{Caller, Error, Log, field};
//! use serde::{Deserialize, Serialize};
//!
//! const PRODUCTS: Server<Product> = Server::named("products");
//! const BY_STOCK: Index<Product, u64> = PRODUCTS.index("by_stock", |product| vec![product.stock]);
//! const SALES: Field<Log<u64>> = field!(PRODUCTS, sales);
//!
//! #[derive(Default, Serialize, Deserialize, Wire)]
//! struct Product {
//!     stock: u64,
//!     sales: Log<u64>,
//! }
//!
//! #[server]
//! impl Product {
//!     async fn restock(&mut self, count: u64) {
//!         self.stock += count;
//!     }
//! }
//!
//! async fn report(store: &Caller) -> Result<(), Error> {
//!     store.get(PRODUCTS).key("tea").restock(5).await?;
//!     let scarce = store.get(BY_STOCK).range(..10).take(20).await?;
//!     let latest = store.get(SALES).rows("tea").rev().take(20).await?;
//!     println!("{scarce:?} {latest:?}");
//!     Ok(())
//! }
//! ```
//!
//! A name has 1 to 64 bytes without `/`, and does not begin with `$`. In a constant, any other name is a compile error.

mod changes;
mod lists;

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;

use genserver::{Cx, GenServer, Routes, Wire};
use serde::Serialize;
use serde::de::DeserializeOwned;
use values::keys::KeyModel;

pub use self::changes::Changes;
use crate::client::Client;
use crate::client::address::Durable;
use crate::client::caller::Caller;
use crate::client::events::Events;
use crate::client::follow::Follower;
use crate::client::query::Query;
use crate::client::registers::Registers;
use crate::collections::{Log, Map};
use crate::effects::{DurableCx, emit_checked};
use crate::error::SpawnError;
use crate::format::value_type::ValueType;
use crate::kind::index::Function;
use crate::kind::{AnyKind, Kind};
use crate::service::Service;
use crate::stream::Stream;

pub use crate::format::sort_key::{ElementText, HasOrder, MapKey, Ordered, SortKey, Unordered};

/// A constant that `get` turns into a handle.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is no declared name",
    note = "pass a constant such as `const PRODUCTS: Server<Product> = Server::named(\"products\");`"
)]
pub trait Name {
    /// What calls or reads the named thing.
    type Handle;

    /// The handle. Nothing is sent.
    fn handle(self, store: &Caller) -> Self::Handle;
}

impl Caller {
    /// The handle of a [declared name](crate::names). Nothing is sent.
    pub fn get<N: Name>(&self, name: N) -> N::Handle {
        name.handle(self)
    }
}

/// Gives handlers `cx.get(NAME)`.
pub trait GetByName {
    /// The handle of a declared name. Nothing is sent.
    ///
    /// # Panics
    ///
    /// In a server whose system belongs to no node or client.
    fn get<N: Name>(&self, name: N) -> N::Handle;
}

impl<S: GenServer> GetByName for Cx<S> {
    fn get<N: Name>(&self, name: N) -> N::Handle {
        Caller(Client::of(self.system()).expect("`cx.get` works only on a node or a client")).get(name)
    }
}

/// A kind of durable servers with the state `S`. Its handle is a [`Durable`].
pub struct Server<S> {
    name: &'static str,
    state: PhantomData<fn(S)>,
}

impl<S: GenServer + Wire> Server<S> {
    /// The kind of this name.
    #[must_use]
    pub const fn named(name: &'static str) -> Self {
        Self { name: checked(name, NAME_BYTES_MAX), state: PhantomData }
    }

    /// An index of this kind. `values` returns the values under which a key is found: none, one, or up to 64.
    ///
    /// It must be a pure function. A deploy may change it, as [`Kind::index`] describes.
    #[must_use]
    pub const fn index<K: SortKey>(self, name: &'static str, values: fn(&S) -> Vec<K>) -> Index<S, K> {
        Index { kind: self, name: checked(name, NAME_BYTES_MAX), values }
    }

    /// A [`Map`] or [`Log`] in the state. `path` is the field's name as serde writes it, or a path such as `carts.open`.
    ///
    /// The closure only gives the compiler the field's type. [`field!`](crate::field) writes both, unless serde renames the field.
    #[must_use]
    pub const fn field<C>(self, path: &'static str, _field: fn(&S) -> &C) -> Field<C> {
        Field { kind: self.name, name: path, collection: PhantomData }
    }

    /// Finds the mistakes in a kind that [`declare`](Self::declare) would, without a node.
    ///
    /// # Errors
    ///
    /// [`SpawnError`]
    pub fn check(self, kind: &Kind<S>) -> Result<(), SpawnError> {
        if let Some((tag, version)) = Routes::<S>::upgrade_hiding_err() {
            return Err(SpawnError::HiddenErr { kind: self.name.to_owned(), tag: tag.to_owned(), version });
        }
        kind.check_first_state()?;
        SpawnError::check_names(<dyn AnyKind>::indexes(kind))
    }

    /// Lets a node run this kind. **A handler that returns `Err` rolls its turn back**, and its caller gets that reply.
    ///
    /// # Errors
    ///
    /// [`SpawnError`]
    pub fn declare(self, node: &Service, kind: Kind<S>) -> Result<(), SpawnError> {
        self.check(&kind)?;
        node.node().add_kind(self.name, Arc::new(kind.rolling_back_on_err().with_schema()))
    }
}

impl<S: Wire> Name for Server<S> {
    type Handle = Durable<S>;

    fn handle(self, store: &Caller) -> Durable<S> {
        store.kind(self.name).expecting(S::TAG)
    }
}

/// An index of the servers `S` by values `K`, from [`Server::index`]. Its handle is a [`Query`] of the values with their keys.
pub struct Index<S, K> {
    kind: Server<S>,
    name: &'static str,
    values: fn(&S) -> Vec<K>,
}

impl<S, K> Index<S, K> {
    /// The kind that it orders.
    #[must_use]
    pub const fn kind(self) -> Server<S> {
        self.kind
    }
}

impl<S: GenServer + Wire> Kind<S> {
    /// Maintains a declared index, as [`index`](Self::index) describes.
    #[must_use]
    pub fn indexed_by<K: SortKey>(self, index: Index<S, K>) -> Self {
        self.with_index(index.name, Function::of_pointer(index.values).with_model(Some(KeyModel::of::<K>())))
    }
}

impl<S, K: SortKey> Name for Index<S, K> {
    type Handle = Query<K, String>;

    fn handle(self, store: &Caller) -> Self::Handle {
        declared_index(&store.kind::<S>(self.kind.name), self.name)
    }
}

/// The handle of an [`Index`].
pub(crate) fn declared_index<S, K: SortKey>(kind: &Durable<S>, name: &str) -> Query<K, String> {
    kind.index::<K>(name).with_exact_keys()
}

/// The [`Field`](crate::names::Field) of a collection in a kind's state: `field!(CUSTOMERS, history)`, or `field!(SHOPS, carts.open)`.
///
/// The compiler checks the field's name and type. For a field that serde renames, use [`Server::field`](crate::names::Server::field).
#[macro_export]
macro_rules! field {
    ($server:expr, $first:ident $(. $inner:ident)*) => {
        $server.field(
            ::core::concat!(::core::stringify!($first) $(, ".", ::core::stringify!($inner))*),
            |state| &state.$first $(.$inner)*,
        )
    };
}

/// The collection `C` in each state of a kind, from [`field!`](crate::field). Its handle is a [`FieldReader`].
pub struct Field<C> {
    kind: &'static str,
    name: &'static str,
    collection: PhantomData<fn() -> C>,
}

impl<C> Field<C> {
    /// The name of its kind.
    #[must_use]
    pub const fn kind(self) -> &'static str {
        self.kind
    }
}

/// Reads a [`Field`] of any key. No handler runs.
#[derive(Debug)]
pub struct FieldReader<C> {
    servers: Durable<()>,
    field: Field<C>,
}

impl<C> Name for Field<C> {
    type Handle = FieldReader<C>;

    fn handle(self, store: &Caller) -> FieldReader<C> {
        FieldReader { servers: store.kind(self.kind), field: self }
    }
}

impl<K: MapKey + Serialize + DeserializeOwned, V: DeserializeOwned> FieldReader<Map<K, V>> {
    /// The entries of a key's map.
    pub fn rows(&self, key: impl AsRef<str>) -> Query<K, V, K::Order> {
        self.servers.rows::<K, V>(key, self.field.name).with_exact_keys()
    }
}

impl<T: DeserializeOwned> FieldReader<Log<T>> {
    /// The entries of a key's log, with their numbers.
    pub fn rows(&self, key: impl AsRef<str>) -> Query<u64, T> {
        self.servers.rows(key, self.field.name)
    }

    /// The entries of a key's log from a number on, and those that later turns append.
    pub fn follow(&self, key: impl AsRef<str>, from: u64) -> Follower<T> {
        self.servers.follow(key, self.field.name, from)
    }
}

/// A stream of events `E`. Its handle is the reader [`Events`].
pub struct EventStream<E> {
    name: &'static str,
    event: PhantomData<fn(E) -> E>,
}

impl<E: Serialize + DeserializeOwned + 'static> EventStream<E> {
    /// The stream of this name.
    #[must_use]
    pub const fn named(name: &'static str) -> Self {
        Self { name: checked(name, NAME_BYTES_MAX), event: PhantomData }
    }

    /// Appends an event in the same write as the handler's turn, as [`DurableCx::emit`] describes.
    pub fn emit<S: GenServer>(self, cx: &mut Cx<S>, event: &E) {
        emit_checked(cx, self.name, event, |encoded| values::cbor::check_variants_in(event, encoded));
    }

    /// Finds the mistakes in a stream that [`declare`](Self::declare) would, without a node.
    ///
    /// # Errors
    ///
    /// [`SpawnError::Declaration`]
    pub fn check(self, stream: &Stream<E>) -> Result<(), SpawnError> {
        stream.declared.check_consumers()
    }

    /// Lets the turns on a node emit to this stream, and runs its consumers there.
    ///
    /// # Errors
    ///
    /// [`SpawnError::Declaration`]
    pub fn declare(self, node: &Service, stream: Stream<E>) -> Result<(), SpawnError> {
        node.node().add_stream(self.name, stream.declared)
    }
}

impl<E: DeserializeOwned + 'static> Name for EventStream<E> {
    type Handle = Events<E>;

    fn handle(self, store: &Caller) -> Events<E> {
        store.events(self.name)
    }
}

/// Registers with values `T`. Its handle is [`Registers`].
pub struct Register<T> {
    name: &'static str,
    value: PhantomData<fn(T) -> T>,
}

impl<T: Wire> Register<T> {
    /// The registers of this name, which has at most 63 bytes.
    #[must_use]
    pub const fn named(name: &'static str) -> Self {
        Self { name: checked(name, NAME_BYTES_MAX - 1), value: PhantomData }
    }

    /// Sets a key exactly once, after the handler's turn has committed. The turn fails unless the app has declared these registers.
    pub fn set<S: GenServer>(self, cx: &mut Cx<S>, key: &str, value: &T) {
        cx.set_register(self.name, key, value);
    }

    /// Removes a key, as [`set`](Self::set) sets one.
    pub fn remove<S: GenServer>(self, cx: &mut Cx<S>, key: &str) {
        cx.remove_register(self.name, key);
    }

    /// Lets a node's handlers write these registers, and has it reject the callers whose constant has another type.
    pub fn declare(self, node: &Service) {
        node.node().add_registers(self.name, ValueType::of::<T>());
    }
}

impl<T: Wire> Name for Register<T> {
    type Handle = Registers<T>;

    fn handle(self, store: &Caller) -> Registers<T> {
        Registers::new(store.0.for_handle(), self.name).expecting_its_type()
    }
}

/// A derive would require these traits of the type parameters too.
macro_rules! constants {
    ($($constant:ident<$($parameter:ident),*>),*) => {$(
        impl<$($parameter),*> $constant<$($parameter),*> {
            /// Its name in the store and on the command line.
            #[must_use]
            pub const fn name(self) -> &'static str {
                self.name
            }
        }

        impl<$($parameter),*> Copy for $constant<$($parameter),*> {}

        impl<$($parameter),*> Clone for $constant<$($parameter),*> {
            fn clone(&self) -> Self {
                *self
            }
        }

        impl<$($parameter),*> fmt::Debug for $constant<$($parameter),*> {
            fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                formatter.debug_tuple(stringify!($constant)).field(&self.name).finish()
            }
        }
    )*};
}

constants!(Server<S>, Index<S, K>, Field<C>, EventStream<E>, Register<T>);

/// Returns a valid name, and panics for any other.
pub(crate) const fn checked(name: &'static str, bytes_max: usize) -> &'static str {
    assert!(!name.is_empty(), "a name cannot be empty");
    assert!(name.len() <= bytes_max, "this name is too long");
    assert!(name.as_bytes()[0] != b'$', "a name cannot begin with `$`");
    let mut rest = name.as_bytes();
    while let [first, others @ ..] = rest {
        assert!(*first != b'/', "a name cannot contain `/`");
        rest = others;
    }
    name
}

/// As for the kind of any key.
const NAME_BYTES_MAX: usize = 64;
