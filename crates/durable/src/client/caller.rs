//! The handle from which all others come.

use std::sync::Arc;
use std::time::Duration;

use genserver::{System, Wire};
use keyed::Owners;
use serde::de::DeserializeOwned;

use super::Client;
use super::address::Durable;
use super::backup::Backup;
use super::calls::Calls;
use super::events::Events;
use super::registers::Registers;
use super::transaction::Transaction;
use crate::catalog::Catalog;
use crate::error::Error;
use crate::format::rows::Page;
use crate::format::wire::Operation;

/// Calls a cluster's durable store, from a member or from outside. Cloning is cheap.
#[derive(Debug)]
pub struct Caller(pub(crate) Arc<Client>);

impl Clone for Caller {
    fn clone(&self) -> Self {
        Self(self.0.for_handle())
    }
}

impl Caller {
    /// A caller that asks `members` where the leaders are. Keep one for each system.
    ///
    /// # Panics
    ///
    /// If the system has no network.
    #[must_use]
    pub fn new(system: System, members: Arc<dyn Owners>) -> Self {
        Self(Client::new(system, members))
    }

    /// The system that it sends from, in whose [scope](System::scope) stored addresses can be decoded.
    #[must_use]
    pub fn system(&self) -> &System {
        &self.0.system
    }

    /// The servers of a kind that the members have declared. The server type `S` is not checked.
    ///
    /// This is for a name that is known only at run time. Otherwise use [`get`](Self::get) with a [`Server`](crate::names::Server).
    #[must_use]
    pub fn kind<S>(&self, kind: &str) -> Durable<S> {
        Durable::new(self.0.for_handle(), kind)
    }

    /// The registers of a name of up to 63 bytes without `/`. They need no declaration.
    ///
    /// This is for a name that is known only at run time. Otherwise use [`get`](Self::get) with a [`Register`](crate::names::Register).
    #[must_use]
    pub fn registers<T: Wire>(&self, name: &str) -> Registers<T> {
        Registers::new(self.0.for_handle(), name)
    }

    /// Runs calls to up to 256 different keys as one transaction: all their turns commit, or none.
    ///
    /// `calls` is a tuple, array or `Vec` of calls that are not awaited yet. If a handler returns `Err`, nothing commits, and the
    /// result is [`Refused`](crate::Refused). Transactions and plain calls are strictly serializable, so a transaction of reads is a
    /// consistent view. Transactions never deadlock with each other, and never abort for a conflict.
    ///
    /// Keys are locked in the order of their names, and the last is locked only for its own turn. **Begin the name of a contended
    /// key or kind with `~`**, which makes it the last. A handler must reply before it returns. A call that it makes is no part of
    /// the transaction, and fails or times out at a key that waits for this one. Handlers run again after a change of leader. The turns of the last key's shard share the limit of 1 MiB.
    ///
    /// ```
    /// # use durable::names::Server;
    /// # #[derive(Default, serde::Serialize, serde::Deserialize, durable::macros::Wire)]
    /// # struct Account(u64);
    /// # #[durable::macros::server]
    /// # impl Account {
    /// #     async fn withdraw(&mut self, cents: u64) -> Result<u64, String> { self.0.checked_sub(cents).ok_or_else(String::new) }
    /// #     async fn deposit(&mut self, cents: u64) { self.0 += cents }
    /// # }
    /// const ACCOUNTS: Server<Account> = Server::named("accounts");
    ///
    /// async fn transfer(caller: &durable::Caller, cents: u64) -> Result<bool, durable::Error> {
    ///     let accounts = caller.get(ACCOUNTS);
    ///     let calls = (accounts.key("ada").withdraw(cents), accounts.key("bob").deposit(cents));
    ///     Ok(caller.atomically(calls).await?.is_ok()) // false if `withdraw` has returned `Err`
    /// }
    /// ```
    pub fn atomically<C: Calls>(&self, calls: C) -> Transaction<C> {
        Transaction::new(self.0.for_handle(), calls)
    }

    /// Reads a [stream](crate::Stream) from outside. The event type `E` is checked for each event.
    ///
    /// This is for a name that is known only at run time. Otherwise use [`get`](Self::get) with an [`EventStream`](crate::names::EventStream).
    pub fn events<E: DeserializeOwned + 'static>(&self, stream: &str) -> Events<E> {
        Events::new(self.0.for_handle(), stream)
    }

    /// Forgets the position of a consumer that the program no longer has, so that the stream keeps no events for it. Returns
    /// whether there was one.
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] while a leader still runs it, or [`Error::Unavailable`]. Other shards may have forgotten it.
    pub async fn remove_consumer(&self, stream: &str, consumer: &str) -> Result<bool, Error> {
        let remove = Operation::RemoveConsumer { stream: stream.to_owned(), consumer: consumer.to_owned() };
        Ok(self.0.ask_all(&remove, self.0.deadline(None)).await?.iter().any(|(_, was_there)| *was_there))
    }

    /// Lets a consumer go on without the event that it keeps rejecting. **It never gets that event.** Other consumers are not affected.
    ///
    /// [`Problem::ConsumerStalled`](crate::Problem::ConsumerStalled) has the event's [id](crate::Event::id). Returns false unless
    /// that is the consumer's next event, so it is safe to repeat. The consumer continues within ten seconds.
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] for a malformed id, or [`Error::Unavailable`].
    pub async fn skip_event(&self, stream: &str, consumer: &str, event: &str) -> Result<bool, Error> {
        let key = event.rsplit_once('#').and_then(|(key, _)| key.parse().ok());
        let key = key.ok_or_else(|| Error::invalid("the id of an event looks like `kind/key#17`"))?;
        let [stream, consumer, event] = [stream, consumer, event].map(str::to_owned);
        self.0.ask_about(&key, &Operation::SkipEvent { stream, consumer, event }).await
    }

    /// The kinds, indexes and streams of the store, with the lag of each consumer.
    ///
    /// # Errors
    ///
    /// [`Error::Unavailable`] if a shard has no leader.
    pub async fn catalog(&self) -> Result<Catalog, Error> {
        let catalogs = self.0.ask_all(&Operation::Catalog, self.0.deadline(None)).await?;
        Ok(Catalog::of_shards(&Vec::from_iter(catalogs.into_iter().map(|(_, catalog)| catalog))))
    }

    /// Waits until every shard has a leader that accepts calls. On a node, it also waits until the store has accepted that node's types.
    ///
    /// # Errors
    ///
    /// [`Error::Unavailable`], with the reason.
    pub async fn ready(&self, within: Duration) -> Result<(), Error> {
        let deadline = self.0.deadline(Some(within));
        self.0.ask_all::<Page>(&empty_scan(), deadline).await?;
        self.0.admission.verdict(None, deadline).await.map_err(|held| held.error())
    }

    /// Begins an online backup. Replies and messages between servers wait briefly while it begins.
    ///
    /// # Errors
    ///
    /// [`Error::Unavailable`] if a shard has no leader.
    pub async fn backup(&self) -> Result<Backup, Error> {
        Backup::begin(self.0.for_handle()).await
    }
}

pub(crate) fn empty_scan() -> Operation {
    Operation::Scan { prefix: NO_KIND.to_owned(), from: bytes::Bytes::new(), limit: 1, with_states: false }
}

/// The prefix of the scan by which a caller asks whether a shard is ready. No key begins with it.
pub(crate) const NO_KIND: &str = "/";
