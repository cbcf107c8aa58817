//! `ring plan`, `ring commit`: previews changes of the ring, and applies them.

mod commit;
mod data;
pub(crate) mod plan;

use anyhow::Result;
use clap::Subcommand;

use self::commit::Commit;
use self::plan::PlanCommand;
use crate::client::Session;
use crate::output::Answer;

#[derive(Debug, Subcommand)]
pub(crate) enum Ring {
    /// Show which keys would move if members were inserted, removed or given other weights, and change nothing
    Plan(PlanCommand),
    /// Apply a plan, and drain live members before they are removed; it stops if others change the ring
    Commit(Commit),
}

impl Ring {
    pub(crate) async fn run(self, session: &Session) -> Result<Answer> {
        match self {
            Self::Plan(command) => command.run(session).await,
            Self::Commit(command) => command.run(session).await,
        }
    }
}
