//! `durable archive`, and restoring from an archive.

use std::path::Path;
use std::time::SystemTime;

use anyhow::Result;
use clap::Args;
use clusterluck::durable::{Archive, Period, Settings, Transfer};
use clusterluck::netkernel::NodeId;

use super::backup::READ_ONLY;
use super::documents::{self, Archived};
use crate::clock::shown_time;
use crate::output::{self, Answer, Format};
use crate::progress_bar::ProgressBar;
use crate::render::json::each;
use crate::render::table::Table;
use crate::render::text::{count, counted, printable, span};
use crate::values::{Location, Trimmed};

#[derive(Debug, Args)]
pub(super) struct ShowArchive {
    /// The folder, or s3://bucket/prefix
    #[arg(value_name = "LOCATION", env = "CLUSTERLUCK_ARCHIVE", hide_env_values = true)]
    #[arg(value_parser = Trimmed(Location))]
    archive: Archive,
    /// Read every object and check its checksum; the exit code is 1 if one is damaged or missing
    #[arg(long)]
    verify: bool,
}

impl ShowArchive {
    pub(super) async fn run(self, format: Format) -> Result<Answer> {
        let history = with_warnings(&self.archive).history().await?;
        let verified = match self.verify {
            true => Some(history.verify(progress(format)).await?),
            false => None,
        };
        let periods =
            verified.as_ref().map_or_else(|| history.periods(), |verified| verified.periods.clone());
        let store = format!("{:016x}", history.store());
        let mut text = match periods.len() {
            0 => format!("the store {store} cannot be restored to any time\n"),
            1 => format!("{}\nthe store {store} can be restored to any of these times\n", table(&periods)),
            _ => format!(
                "{}\nthe store {store} can be restored to these times, and to none between them\n",
                table(&periods)
            ),
        };
        let (objects, damaged) = verified.map(|verified| (verified.objects, verified.damaged)).unzip();
        let damaged = damaged.unwrap_or_default();
        text.extend(damaged.iter().map(|name| format!("damaged: {}\n", printable(name))));
        text.extend(
            objects.map(|all| format!("verified {}, {} damaged\n", counted(all, "object"), damaged.len())),
        );
        text.extend((!damaged.is_empty()).then_some(DAMAGE_ADVICE));
        let incomplete = history.latest().err().filter(|_| !periods.is_empty());
        text.extend(incomplete.iter().map(|error| format!("{error}\n")));
        let complete = incomplete.is_none();
        let fails = periods.is_empty() || !damaged.is_empty() || !complete;
        let document = Archived {
            store,
            periods: each(&periods, documents::Period::new),
            complete,
            verified: objects,
            damaged,
        };
        Ok(Answer::new(document, text).failing(fails))
    }
}

pub(super) async fn restore(
    archive: &Archive,
    time: Option<SystemTime>,
    (data_dir, node): (&Path, &NodeId),
    settings: &Settings,
    format: Format,
) -> Result<Answer> {
    let restored = with_warnings(archive)
        .history()
        .await?
        .restore(time, (data_dir, node), settings, progress(format))
        .await?;
    let document = documents::Restored::new(&restored);
    let text = format!(
        "restored {} as of {}, with replication factor {}\nstart `{node}` with this data directory and the other nodes without a store, all with a new archive\n{READ_ONLY}\n",
        counted(restored.keys, "key"),
        document.time,
        restored.copies
    );
    Ok(Answer::new(document, text))
}

/// A reader retries for minutes, which must not look like a hang.
pub(super) fn with_warnings(archive: &Archive) -> Archive {
    archive.clone().on_retry(|error| {
        ProgressBar::erase();
        output::warn(&format!("retrying: {error}"));
    })
}

fn table(periods: &[Period]) -> Table {
    let mut table = Table::new(["from", "until", ">length"]);
    for &Period { from, until, .. } in periods {
        let length = span(until.duration_since(from).unwrap_or_default());
        table.row([shown_time(from).into(), shown_time(until).into(), length.into()]);
    }
    table
}

pub(super) fn progress(format: Format) -> impl FnMut(Transfer) + Send {
    let mut bar = ProgressBar::new(format);
    move |Transfer { bytes, bytes_total, .. }| {
        bar.show(bytes, bytes_total, || {
            format!("{} of {} MiB", count(bytes >> 20), count(bytes_total >> 20))
        });
    }
}

const DAMAGE_ADVICE: &str =
    "delete those objects: within an hour the running store uploads a new image in their place\n";
