//! `inspect`: the ring.

use anyhow::Result;
use clap::Args;
use clusterluck::control;

use crate::client::Session;
use crate::output::{Answer, Format};
use crate::render::{json, ring};

#[derive(Debug, Args)]
pub(crate) struct Inspect {
    /// List every point instead of drawing the ring
    #[arg(long)]
    points: bool,
}

impl Inspect {
    pub(super) async fn run(self, session: &Session) -> Result<Answer> {
        // JSON has every point, as in the node.js library. The drawing needs only the shares.
        let points = self.points || session.format == Format::Json;
        let inspection = session.ask(&control::Inspect { points }).await?;
        // The ring is shown even if the tables do not answer.
        let tables = session.ask(&control::Tables {}).await.unwrap_or_default();
        let copies = || tables.iter().map(|table| table.copies);
        let replicas = copies().min().zip(copies().max());
        let text = match self.points {
            true => ring::points(&inspection),
            false => ring::drawn(&inspection, replicas, ring::terminal_columns()),
        };
        Ok(Answer::new(json::inspection(&inspection), text))
    }
}
