//! `workflow follow`: what the steps of a run emit, until it ends.

use anyhow::Result;
use clusterluck::control::ShowRun;
use clusterluck::workflow::{KIND_PREFIX, Progress};
use serde_json::value::RawValue;

use super::Run;
use super::list::status;
use crate::args::Options;
use crate::client::Session;
use crate::commands::durable::ask;
use crate::commands::durable::follow::{Tail, until_interrupted};
use crate::output;
use crate::render::text::{BAD, FAINT, printable};

pub(super) async fn run(
    session: Session,
    options: &Options,
    Run { kind, key }: Run,
    from: Option<u64>,
) -> Result<()> {
    let log = [[KIND_PREFIX, &kind].concat(), key.clone(), "progress".to_owned()];
    let (show, mut notes) =
        (ShowRun { kind, key, before: None, limit: 1 }, output::Progress::new(session.format));
    // It fails for a misspelt kind or key.
    let mut run = ask(&session, show.clone()).await?.run;
    let mut tail = Tail::new(session, options, log, from).await?;
    until_interrupted(async {
        while run.ended_ms.is_none() {
            if !tail.print_next(POLL_MS, shown).await? {
                run = tail.polls.next(&show).await?.run;
            }
        }
        while tail.has_more().await? {
            tail.print_next(POLL_MS, shown).await?;
        }
        let reason = run.reason.as_ref().map_or_default(|reason| format!(": {reason}"));
        notes.show(format!("the run has ended, as {}{reason}", status(&run)));
        Ok(())
    })
    .await
}

fn shown(json: &str) -> String {
    match serde_json::from_str::<Progress<&RawValue>>(json) {
        Ok(Progress::Value(step, value)) => {
            format!("{FAINT}{}{FAINT:#}  {}", printable(&step), printable(value.get()))
        }
        Ok(Progress::Restarted(step)) => {
            format!(
                "{BAD}{}  ✗ this attempt has failed, or a resume has voided it, and its values do not count{BAD:#}",
                printable(&step)
            )
        }
        Ok(Progress::Ended(step)) => format!("{FAINT}{}  ended{FAINT:#}", printable(&step)),
        Err(_) => printable(json),
    }
}

/// After this long without an entry, it asks whether the run has ended.
const POLL_MS: u64 = 500;
