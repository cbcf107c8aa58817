//! The pool of connections to one database, and its settings.

use std::fmt;
use std::time::Duration;

use deadpool_postgres::{Manager, Object, Pool, PoolError, Runtime};
use tokio_postgres::NoTls;
use tokio_postgres_rustls::MakeRustlsConnect;

use crate::error::{Error, Failure};
use crate::source::Source;
use crate::table::Table;
use crate::url;

/// A database of PostgreSQL 15 or later. Its clones and its tables share one pool of connections.
///
/// It connects on demand, so a node also starts and serves while PostgreSQL is down.
#[derive(Clone)]
pub struct Database {
    pool: Pool,
    pub(crate) settings: Settings,
}

/// Configures a [`Database`].
#[must_use]
pub struct DatabaseBuilder {
    url: String,
    settings: Settings,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Settings {
    pub(crate) connections: usize,
    pub(crate) timeout: Duration,
    pub(crate) check_interval: Duration,
}

impl Database {
    /// A database with the default settings, from a URL such as `postgres://user:password@host/name`.
    ///
    /// A connection to another machine uses TLS and verifies the server, unless the URL has `sslmode=disable`.
    /// `sslrootcert` names a PEM file that replaces the system's root certificates.
    ///
    /// # Errors
    ///
    /// [`Error::Url`] or [`Error::Certificates`]
    pub fn new(url: &str) -> Result<Self, Error> {
        Self::builder(url).build()
    }

    /// Like [`new`](Self::new), with other settings.
    pub fn builder(url: &str) -> DatabaseBuilder {
        let settings =
            Settings { connections: CONNECTIONS, timeout: TIMEOUT, check_interval: CHECK_INTERVAL };
        DatabaseBuilder { url: url.to_owned(), settings }
    }

    /// Begins the declaration of a table. It has a row for each key of a `Server`, or for each row of a `Field`.
    pub fn table<S: Source>(&self, name: &str, source: S) -> Table<S> {
        Table::new(self.clone(), name, source)
    }

    /// The wait for a free connection has no limit of its own. Each use of one has, and the waiters are served in order.
    pub(crate) async fn connection(&self) -> Result<Object, Failure> {
        self.pool.get().await.map_err(|error| match error {
            PoolError::Backend(error) => Failure::Postgres(error),
            PoolError::Timeout(_) => Failure::Timeout(self.settings.timeout),
            error => Failure::Pool(error),
        })
    }
}

impl DatabaseBuilder {
    /// How many connections this node opens at most. One table writes on up to half of them. Default 8.
    pub fn connections(mut self, count: usize) -> Self {
        self.settings.connections = count;
        self
    }

    /// How long it may take to connect, or to execute one statement. A wait for a lock gets half of that. Default 20 seconds.
    pub fn timeout(mut self, limit: Duration) -> Self {
        self.settings.timeout = limit;
        self
    }

    /// How often this node checks whether a table has lost rows or lacks columns. Default 5 seconds.
    pub fn check_interval(mut self, interval: Duration) -> Self {
        self.settings.check_interval = interval;
        self
    }

    /// Checks the settings and loads the root certificates. Nothing is sent.
    ///
    /// # Errors
    ///
    /// [`Error::Url`], [`Error::Certificates`] or [`Error::Setting`]
    pub fn build(self) -> Result<Database, Error> {
        let Self { url, settings } = self;
        settings.check()?;
        let (mut config, tls) = url::parse(&url)?;
        if config.get_application_name().is_none() {
            config.application_name("clusterluck");
        }
        // It applies to each address, so a dead one leaves time for the next.
        if config.get_connect_timeout().is_none() {
            config.connect_timeout(settings.timeout / 4);
        }
        let manager = match tls {
            Some(tls) => Manager::new(config, MakeRustlsConnect::new(tls)),
            None => Manager::new(config, NoTls),
        };
        let pool = Pool::builder(manager).max_size(settings.connections).runtime(Runtime::Tokio1);
        let pool = pool.create_timeout(Some(settings.timeout)).build().expect("it has a runtime");
        Ok(Database { pool, settings })
    }
}

impl Settings {
    fn check(self) -> Result<(), Error> {
        if !(1..=1_000).contains(&self.connections) {
            return Err(Error::Setting { setting: "connections", range: "from 1 to 1,000" });
        }
        for (setting, time) in [("timeout", self.timeout), ("check_interval", self.check_interval)] {
            if !(Duration::from_millis(10)..=Duration::from_secs(3_600)).contains(&time) {
                return Err(Error::Setting { setting, range: "from 10 milliseconds to one hour" });
            }
        }
        Ok(())
    }
}

impl fmt::Debug for Database {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Database").field("settings", &self.settings).finish_non_exhaustive()
    }
}

impl fmt::Debug for DatabaseBuilder {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("DatabaseBuilder").field("settings", &self.settings).finish_non_exhaustive()
    }
}

/// Ten nodes stay below PostgreSQL's default limit of 100.
const CONNECTIONS: usize = 8;
/// `doctor` reports a consumer after 30 seconds, and has PostgreSQL's error by then.
const TIMEOUT: Duration = Duration::from_secs(20);
/// A check is one short transaction, during which the table's writers wait.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
