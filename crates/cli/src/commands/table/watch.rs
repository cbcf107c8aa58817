//! `table watch`: each change of a table, also across restarts of the node.

use std::time::Duration;

use anyhow::{Context, Result, bail};
use clusterluck::control::{self, ClientError, Failure, TableAnswer, TableEntry, TableRequest};
use clusterluck::netkernel::host;

use super::documents::Missed;
use super::{document, name_of, values};
use crate::args::Options;
use crate::client::Session;
use crate::commands::watch::reconnect;
use crate::output::{self, Format, WRITE_FAILED, print_as};
use crate::render::json::success;
use crate::render::text::{BAD, STRONG, printable};

/// Prints changes until the table is dropped.
pub(super) async fn watch(
    mut session: Session,
    options: &Options,
    name: &str,
    prefix: Vec<u8>,
) -> Result<()> {
    let format = session.format;
    // Another node may take over the address.
    let mut options = options.clone();
    options.instance = Some(session.node().id.clone());
    if format == Format::Text {
        output::note(&format!("watching `{}`; ctrl-c ends", printable(name)));
    }
    let (mut id, mut has_begun, mut is_failing) = (host::random(), false, false);
    loop {
        let request = TableRequest::Watch { id, prefix: prefix.clone() };
        let asked = control::Table { name: name.to_owned(), request, wait_ms: POLL_MS };
        let error = match session.ask_within(&asked, Duration::from_millis(POLL_MS)).await {
            Ok(TableAnswer::Entries { entries, more }) => {
                // The node reports a gap to every new watcher, and there is none before the first answer.
                print(&entries, more && has_begun, format)?;
                (has_begun, is_failing) = (true, false);
                continue;
            }
            Ok(_) => bail!("the node's answer is not a list of changes"),
            // A node that is stopping or starting fails for a moment. Any other rejection is final.
            Err(ClientError::Failure(failure))
                if !has_begun || !matches!(failure, Failure::Failed { .. }) =>
            {
                return Err(failure.into());
            }
            Err(error) => error,
        };
        if !std::mem::replace(&mut is_failing, true) {
            output::warn(&format!("the watch is interrupted, retrying: {error}"));
        }
        // The lost answer may have had changes. With a new id, the next answer reports the gap.
        id = host::random();
        tokio::time::sleep(RETRY_AFTER).await;
        if !matches!(error, ClientError::Failure(_)) {
            session.close().await;
            session = reconnect(&options, format).await;
        }
    }
}

fn print(entries: &[TableEntry], has_missed: bool, format: Format) -> Result<()> {
    if has_missed {
        let line = match format {
            Format::Json => success(Missed { missed: true }).to_string(),
            Format::Text => format!("{BAD}some changes were missed{BAD:#}: scan the table again"),
        };
        print_as(format, &line).context(WRITE_FAILED)?;
    }
    for entry in entries {
        let line = match format {
            Format::Json => format!(r#"{{"ok":true,"data":{}}}"#, serde_json::to_string(&document(entry)?)?),
            Format::Text => format!("{STRONG}{}{STRONG:#}  {}", name_of(&entry.key), values(entry)),
        };
        print_as(format, &line).context(WRITE_FAILED)?;
    }
    Ok(())
}

/// How long one request for changes stays open.
const POLL_MS: u64 = 20_000;
const RETRY_AFTER: Duration = Duration::from_millis(200);
