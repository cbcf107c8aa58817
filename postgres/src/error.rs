//! Mistakes in a declaration, and the failures of a running mirror.

use std::time::Duration;

use deadpool_postgres::PoolError;

/// A mistake in the settings of a database, or in the declaration of a table. No message has the password.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The URL is malformed, or has an option that is not supported.
    #[error("invalid URL of PostgreSQL: {reason}")]
    Url {
        /// What is wrong.
        reason: String,
    },
    /// TLS is required, and no server could be verified.
    #[error("cannot load the root certificates for PostgreSQL: {reason}")]
    Certificates {
        /// What is wrong.
        reason: String,
    },
    /// A setting of the [builder](crate::DatabaseBuilder) is out of range.
    #[error("`{setting}` must be {range}")]
    Setting {
        /// Its name.
        setting: &'static str,
        /// The allowed values.
        range: &'static str,
    },
    /// A table has no column, or a name that it cannot have in PostgreSQL.
    #[error("invalid table `{table}`: {reason}")]
    Table {
        /// Its name.
        table: String,
        /// What is wrong.
        reason: String,
    },
}

/// Why a batch or a check is retried. The store keeps only its text, so that includes the causes.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    #[error("{}", describe(.0))]
    Postgres(#[from] tokio_postgres::Error),
    #[error("PostgreSQL has not answered within {0:?}")]
    Timeout(Duration),
    #[error("no connection to PostgreSQL: {0}")]
    Pool(PoolError),
    #[error(
        "the column `{column}` has the type {stored}, and this build writes {declared}: \
         give the column a new name, or drop it from {rows}"
    )]
    TypeChanged { column: String, stored: String, declared: String, rows: String },
    #[error("it mirrors the feed `{stored}`, and not `{declared}`: give each feed its own table")]
    OtherFeed { stored: String, declared: String },
    #[error("{part} cannot be serialised: {reason}")]
    Value { part: String, reason: String },
    #[error("cannot begin a scan: {0}")]
    Scan(#[from] clusterluck::durable::Error),
}

/// An error with its causes. The detail of a server's error is left out, because it quotes the rejected row.
pub(crate) fn describe(error: &tokio_postgres::Error) -> String {
    if let Some(reported) = error.as_db_error() {
        return format!("{} (SQLSTATE {})", reported.message(), reported.code().code());
    }
    let causes = std::iter::successors(Some(error as &dyn std::error::Error), |error| error.source());
    Vec::from_iter(causes.map(ToString::to_string)).join(": ")
}
