//! `ok-to-stop`: whether data or a quorum depends on some members now.

use std::fmt::Write as _;
use std::time::Duration;

use anyhow::Result;
use clap::Args;
use clusterluck::control::{Departure, Risk, RiskKind, Risks};
use clusterluck::netkernel::NodeId;
use tokio::time::Instant;

use crate::args::duration;
use crate::client::Session;
use crate::output::{Answer, Progress};
use crate::render::json::{document, each};
use crate::render::text::{BAD, GOOD, STRONG, printable};

#[derive(Debug, Args)]
pub(crate) struct OkToStop {
    /// The members that would be stopped at the same time
    #[arg(required = true, value_name = "ID")]
    ids: Vec<NodeId>,
    /// Wait until they can be stopped; with a time, such as --wait=10m, fail after that long
    #[arg(long, value_name = "TIME", value_parser = duration, require_equals = true, num_args = 0..=1)]
    #[arg(default_missing_value = "365d")]
    wait: Option<Duration>,
}

impl OkToStop {
    pub(super) async fn run(self, session: &Session) -> Result<Answer> {
        let ids: Vec<String> = self.ids.iter().map(ToString::to_string).collect();
        let question = Risks { ids: ids.clone(), departure: Departure::Stop };
        let deadline = Instant::now() + self.wait.unwrap_or_default();
        let mut progress = Progress::new(session.format);
        let risks = loop {
            // A busy node may use all the time that the operator has given.
            let within = CENSUS_WITHIN + deadline.saturating_duration_since(Instant::now());
            let risks = session.ask_on_within(None, &question, within).await?;
            match risks.first() {
                Some(risk) if Instant::now() < deadline => {
                    progress.show(format!("waiting: {}", risk.message));
                }
                _ => break risks,
            }
            tokio::time::sleep(ASK_EVERY).await;
        };
        let names = ids.join(", ");
        let text = match risks.is_empty() {
            true => format!(
                "{GOOD}✓{GOOD:#} {STRONG}{names}{STRONG:#} can be stopped: no data and no quorum is at risk"
            ),
            false => format!("{BAD}✗{BAD:#} {STRONG}do not stop {names}{STRONG:#}\n{}", risks_text(&risks)),
        };
        let document = Document { ids, ok_to_stop: risks.is_empty(), risks: each(&risks, RiskDocument::new) };
        Ok(Answer::new(document, text).failing(!risks.is_empty()))
    }
}

/// Two lines for each risk: its consequence and its fix.
pub(crate) fn risks_text(risks: &[Risk]) -> String {
    risks.iter().fold(String::new(), |mut text, Risk { message, advice, .. }| {
        writeln!(text, "  {}\n  → {}", printable(message), printable(advice)).expect("a String takes all");
        text
    })
}

document! {
    struct Document { ids: Vec<String>, ok_to_stop: bool, risks: Vec<RiskDocument> }

    struct RiskDocument(risk: &Risk) {
        kind: &'static str as ["loss", "unavailable", "unknown"] = match risk.kind {
            RiskKind::Loss => "loss",
            RiskKind::Unavailable => "unavailable",
            _ => "unknown",
        },
        subject: String,
        /// An upper bound on the affected keys; 0 if unknown.
        keys: u64,
        message: String,
        advice: String,
    }
}

/// The node waits this long for members that do not answer.
pub(crate) const CENSUS_WITHIN: Duration = Duration::from_secs(3);
const ASK_EVERY: Duration = Duration::from_millis(250);
