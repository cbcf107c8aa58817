//! `demo`: five real nodes go through a kill, a restart and a partition, and a durable account and a workflow survive such faults.

mod bank;
mod caller;
mod kept;
mod load;
mod nodes;
mod order;
mod process;
pub(crate) mod report;
mod script;
mod stage;

use std::fmt;
use std::time::Duration;

use anyhow::{Context, Result};
use clap::Args;
use clusterluck::control::process::Signals;
use clusterluck::netkernel::Cookie;
use tempfile::TempDir;
use tokio::time::Instant;

use self::nodes::Nodes;
use self::stage::Stage;
use crate::output::{Answer, Format};

#[derive(Debug, Args)]
pub(crate) struct Demo {
    /// Leave the nodes running and print commands to try on them
    #[arg(long)]
    keep: bool,
}

impl Demo {
    /// Runs the script. No process or directory outlives it, unless it succeeds with `--keep`.
    pub(crate) async fn run(self, format: Format) -> Result<()> {
        let began = Instant::now();
        let mut signals = Signals::listen().context("cannot listen for signals")?;
        let mut stage = Stage::new(format);
        let folder = tempfile::Builder::new().prefix("clusterluck-demo-").tempdir();
        let folder =
            folder.context("cannot create a temporary directory: set TMPDIR to a writable directory")?;
        let cookie = Cookie::generate()?;
        cookie.write_new_file(folder.path().join(nodes::COOKIE_FILE))?;
        let mut nodes = Nodes::new(folder.path().to_owned(), cookie);
        let played = tokio::select! {
            played = script::play(&mut nodes, &mut stage, self.keep) => played,
            () = signals.next() => Err(Interrupted.into()),
        };
        match played {
            Ok(mut figures) => {
                if !self.keep {
                    clean_up(&mut stage, nodes, folder).await?;
                    figures.whole = began.elapsed();
                    return Answer::new(report::Document::new(&figures, None), figures.text()).print(format);
                }
                figures.whole = began.elapsed();
                let kept = nodes.keep().await?;
                // Only now, so that a failure leaves nothing behind.
                let _path = folder.keep();
                let text = figures.text() + &kept.text();
                Answer::new(report::Document::new(&figures, Some(&kept)), text).print(format)
            }
            Err(error) => {
                stage.failed();
                if !error.is::<Interrupted>() {
                    stage.text(&nodes.log_tails());
                }
                nodes.kill().await;
                folder.close().context("the demo failed, and its temporary folder cannot be removed")?;
                Err(error)
            }
        }
    }
}

/// The user interrupted the demo. The nodes have no fault.
#[derive(Debug)]
struct Interrupted;

impl fmt::Display for Interrupted {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("interrupted: all demo nodes are stopped")
    }
}

impl std::error::Error for Interrupted {}

async fn clean_up(stage: &mut Stage, nodes: Nodes, folder: TempDir) -> Result<()> {
    stage.begin("stopping the nodes");
    let began = Instant::now();
    nodes.stop().await?;
    let place = folder.path().display().to_string();
    folder.close().with_context(|| format!("cannot remove {place}"))?;
    stage.done("all nodes are stopped, and their files are removed", began.elapsed());
    Ok(())
}

/// No claim is about speed. So each wait ends with its fact, and this one limit only reports a hang.
const PATIENCE: Duration = Duration::from_secs(60);
