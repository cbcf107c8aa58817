//! Lists runs with the summaries that their stored states give, so that no run is loaded.

use std::time::SystemTime;

use durable::Query;
use durable::seams::tools::with_states;

use crate::format::summary::{Status, Summary};
use crate::server::Server;

/// The runs of a [list](crate::Workflows::list), for the command line.
#[derive(Debug)]
#[must_use = "nothing is read until `take` is awaited"]
pub struct Summaries(Query<(Status, SystemTime), (String, Server)>);

impl Summaries {
    /// It keeps the direction and the cursor of the list.
    pub fn new(list: Query<(Status, SystemTime), String>) -> Self {
        Self(with_states(list))
    }

    /// The next keys, at most `limit`. Each has its summary if it has ended, without the signals of its kind.
    ///
    /// # Errors
    ///
    /// As for [`Query::take`]. A shard whose leader is of release 0.1.6 is unavailable.
    pub async fn take(&mut self, limit: usize) -> Result<Vec<(String, Option<Summary>)>, durable::Error> {
        let rows = self.0.take(limit).await?;
        Ok(rows.into_iter().map(|(_, (key, run))| (key, run.summary_of_ended())).collect())
    }

    /// As [`Query::cursor`]. It also continues the list without summaries.
    #[must_use]
    pub fn cursor(&self) -> Option<String> {
        self.0.cursor()
    }
}
