//! The requests about stored types: what the store has accepted, migrations and patches.

use keyed::Key;
use netkernel::host;
use shards::Route;
use tokio::time::Instant;

use super::Client;
use super::address::{Durable, DurableAddr};
use super::caller::Caller;
use crate::error::Error;
use crate::format::migration::{Convert, Migrate, Migration};
use crate::format::schema::{SCHEMAS_VERSION, SchemaChange, SchemaPage, SchemaRequest};
use crate::format::wire::{FullInbox, Operation, TURN_BYTES_MAX, tagged};
use crate::verdict::{ShardSchemas, stored_name};

impl Client {
    /// Whether the store has a version that keeps schemas. A leader of 0.1.6 would not answer a request about them.
    pub(crate) async fn keeps_schemas(&self, deadline: Instant) -> Result<bool, Error> {
        let host = self.host.get().and_then(std::sync::Weak::upgrade);
        if host.and_then(|host| host.version()) >= Some(SCHEMAS_VERSION) {
            return Ok(true);
        }
        // Any shard will do, and the next attempt may find another.
        let key = Key::new("any", &host::random().to_string())?;
        let within = deadline.saturating_duration_since(Instant::now());
        let (_, version): (Option<FullInbox>, u32) =
            self.ask_within(&key, &Operation::Inbox(key.clone()), Some(within)).await?;
        Ok(version >= SCHEMAS_VERSION)
    }

    pub(crate) async fn read_schemas(&self, route: Route, deadline: Instant) -> Result<ShardSchemas, Error> {
        let (mut schemas, mut next) = (ShardSchemas::new(), Some(String::new()));
        while let Some(from) = next {
            let read = Operation::Schemas(SchemaRequest::Read { from: from.clone() });
            let page: SchemaPage = self.ask(route, &read, deadline).await?;
            schemas.extend(page.names.into_iter().map(|(name, known, has_keys)| (name, (known, has_keys))));
            next = page.next.filter(|next| *next > from);
        }
        Ok(schemas)
    }

    /// What all shards have accepted. Nothing, in a store that keeps no schemas.
    pub(crate) async fn all_schemas(&self) -> Result<Vec<ShardSchemas>, Error> {
        let deadline = self.deadline(None);
        while self.keeps_schemas(deadline).await? {
            let shards = self.shards(deadline).await?;
            let read = shards.routes().map(|route| self.read_schemas(route, deadline));
            match futures_util::future::try_join_all(read).await {
                Err(_) if self.is_outdated(&shards) => {}
                schemas => return schemas,
            }
        }
        Ok(Vec::new())
    }

    /// One poll of a migration. It waits briefly for progress.
    pub(crate) async fn poll_migration(&self, migrate: Migrate) -> Result<Migration, Error> {
        let deadline = self.deadline(None);
        if !self.keeps_schemas(deadline).await? {
            return Err(needs_version());
        }
        let shards = self.ask_all(&Operation::Migrate(migrate), deadline).await?;
        Ok(Migration::of_shards(shards.into_iter().map(|(_, shard)| shard)))
    }

    async fn finish_migration(&self, kind: &str, only_counts: bool) -> Result<Migration, Error> {
        let migrate = Migrate { kind: kind.to_owned(), run: host::random(), only_counts };
        loop {
            let migration = self.poll_migration(migrate.clone()).await?;
            if migration.is_done {
                return migration.failure().map_or(Ok(migration), Err);
            }
        }
    }
}

impl Migration {
    /// [`Error::NotMigrated`], if any key has failed.
    #[must_use]
    pub fn failure(&self) -> Option<Error> {
        let (key, reason) = self.failures.first()?;
        Some(Error::NotMigrated { keys: self.failed, reason: format!("`{key}`: {reason}") })
    }
}

impl Caller {
    /// Lets the nodes run a change that they have [refused](crate::Problem::Refused). The refusal has the kind and the id.
    ///
    /// **The values that it names become unreadable, or are read as empty.** They stay stored until their keys change.
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] for a malformed id or an unknown kind, or [`Error::Unavailable`]. It is safe to repeat.
    pub async fn accept(&self, kind: &str, id: &str) -> Result<(), Error> {
        let number = u32::from_str_radix(id, 16).ok().filter(|_| id.len() == 8);
        let number = number
            .ok_or_else(|| Error::invalid("the id of a refused change has eight hexadecimal digits"))?;
        let name = stored_name(kind);
        if !self.0.all_schemas().await?.iter().any(|shard| shard.contains_key(&name)) {
            return Err(Error::invalid(format_args!(
                "the store has accepted no type of `{kind}`, so it refuses none"
            )));
        }
        let waive = Operation::Schemas(SchemaRequest::Change { name, change: SchemaChange::Waive(number) });
        let shards = self.0.ask_all::<bool>(&waive, self.0.deadline(None)).await?;
        if shards.iter().any(|(_, is_stored)| *is_stored) { Ok(()) } else { Err(needs_version()) }
    }
}

impl<S> Durable<S> {
    /// Rewrites all states and rows in the current type, while calls go on. Upgrades and aliases can be removed afterwards.
    ///
    /// No handler runs. Dropping the future interrupts it, and the next call continues. **It ends a rollback** to a build that
    /// cannot read the current type.
    ///
    /// # Errors
    ///
    /// [`Error::NotMigrated`] at the end, if some keys do not fit. [`Error::Invalid`] for a workflow, and during a deploy.
    /// After [`Error::Unavailable`], call it again.
    pub async fn migrate(&self) -> Result<Migration, Error> {
        self.client.finish_migration(&self.kind, false).await
    }

    /// Counts the keys by the version of their type. It reads all states.
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] for a workflow, or [`Error::Unavailable`].
    pub async fn versions(&self) -> Result<Migration, Error> {
        self.client.finish_migration(&self.kind, true).await
    }
}

impl<S> DurableAddr<S> {
    /// Changes the stored state by a JSON merge patch (RFC 7386), between two turns. No handler runs.
    ///
    /// `{"address": {"zip": "1010"}, "fax": null}` sets one field, and gives another its default. Indexes and feeds follow.
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] if the key has no state, if the result does not fit its type, and for a change of a collection.
    pub async fn patch(&self, json: &str) -> Result<(), Error> {
        if json.len() > TURN_BYTES_MAX {
            return Err(Error::TooLarge { bytes: json.len(), max: TURN_BYTES_MAX });
        }
        self.client.repair(&self.parsed()?, tagged(&Convert::Patch(json.to_owned()))).await.map(drop)
    }
}

fn needs_version() -> Error {
    Error::invalid(format_args!("this needs version {SCHEMAS_VERSION} of the store: finish its upgrade"))
}
