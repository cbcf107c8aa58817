//! `table`: reads and changes a table, and compares its replicas.

mod admin;
mod bulk;
pub(crate) mod documents;
mod lines;
mod watch;

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};
use clap::{Args, Subcommand};
use clusterluck::control::process::Signals;
use clusterluck::control::{
    self, LoadTable, TableAnswer, TableCopy, TableEntry, TableKey, TableRecord, TableRequest, TableValue,
};
use serde_json::json;
use serde_json::value::RawValue;

use self::documents::{Comparison, Entry, Replica};
use self::lines::Encoding;
use super::call::{check, input};
use crate::args::{Options, duration};
use crate::client::Session;
use crate::output::{self, Answer, Format};
use crate::render::json::each;
use crate::render::table::{Cell, Table as Rows};
use crate::render::text::{BAD, GOOD, count, printable};
use crate::values::{Trimmed, unmarked};

#[derive(Debug, Args)]
pub(crate) struct Table {
    /// The table's name
    name: String,
    #[command(subcommand)]
    operation: Operation,
}

#[derive(Debug, Subcommand)]
enum Operation {
    /// Show a row with its fields, or one field
    Get(KeyArgs),
    /// Set a row or a field to a value, on the disks of a quorum
    Set {
        /// The row
        row: OsString,
        /// The value in JSON, or else a text; `-` reads JSON from standard input
        #[arg(allow_negative_numbers = true)]
        value: String,
        /// The field of the row [default: the row itself]
        #[arg(long, value_name = "NAME")]
        field: Option<OsString>,
        /// Remove the value after this time, such as 90s or 1h
        #[arg(long, value_name = "TIME", value_parser = Trimmed(duration))]
        expires_in: Option<Duration>,
    },
    /// Remove a row with its fields, or one field
    Del(KeyArgs),
    /// List the keys with their values
    Scan {
        /// Only rows with this prefix
        #[arg(default_value = "")]
        prefix: OsString,
        /// The maximum number of keys; if there are more, an arbitrary subset is listed with a warning
        #[arg(short = 'n', long, default_value_t = 1_000)]
        max: u64,
    },
    /// Print each change until interrupted; it reconnects if the node restarts
    Watch {
        /// Only rows with this prefix
        #[arg(default_value = "")]
        prefix: OsString,
    },
    /// Check whether all replicas are equal; if not, the exit code is 1
    Compare,
    /// Write all keys to a checksummed file, while the table stays in use
    Backup {
        /// The file to create or replace
        file: PathBuf,
    },
    /// Verify a backup, then write its keys into the empty table
    Restore {
        /// The backup; `-` reads standard input
        file: PathBuf,
        /// Restore into a table that has keys; keys that the backup lacks stay
        #[arg(long)]
        overwrite: bool,
    },
    /// Write all keys as JSON Lines
    Export {
        /// The file to create or replace [default: standard output]
        file: Option<PathBuf>,
    },
    /// Validate JSON Lines such as {"row":"ada","values":[1815]}, then set their keys
    Import {
        /// The file; `-` reads standard input
        file: PathBuf,
    },
    /// Remove all keys that are not claimed
    Clear {
        /// Confirm the removal
        #[arg(long, required = true)]
        yes: bool,
    },
    /// Delete the table with all its keys, on all members
    Drop {
        /// Confirm the deletion
        #[arg(long, required = true)]
        yes: bool,
    },
    /// Create a dropped table again, empty, on the members that have it open
    Recreate,
    /// Change the replication factor while the table stays in use; all members must be up
    Replicas {
        /// The new replication factor
        #[arg(value_parser = clap::value_parser!(u8).range(1..))]
        factor: u8,
    },
    /// Set a claimed key without its lock; the current holder's writes are rejected afterwards
    Repair {
        #[command(flatten)]
        key: KeyArgs,
        /// The value, as for `set`
        #[arg(allow_negative_numbers = true, required_unless_present = "remove")]
        value: Option<String>,
        /// Remove the value instead
        #[arg(long, conflicts_with = "value")]
        remove: bool,
    },
}

/// A row, or one of its fields.
#[derive(Debug, Clone, Args)]
struct KeyArgs {
    /// The row
    row: OsString,
    /// One of its fields
    #[arg(long, value_name = "NAME")]
    field: Option<OsString>,
}

impl KeyArgs {
    fn key(self) -> TableKey {
        key(self.row, self.field)
    }
}

fn key(row: OsString, field: Option<OsString>) -> TableKey {
    TableKey { row: row.into_encoded_bytes(), field: field.map(OsString::into_encoded_bytes) }
}

impl Table {
    /// Whether only an interrupt ends it.
    pub(super) fn is_endless(&self) -> bool {
        matches!(self.operation, Operation::Watch { .. })
    }

    /// Whether it reads standard input.
    pub(super) fn is_piped(&self) -> bool {
        match &self.operation {
            Operation::Set { value, .. } | Operation::Repair { value: Some(value), .. } => value == "-",
            Operation::Restore { file, .. } | Operation::Import { file } => bulk::is_dash(file),
            _ => false,
        }
    }

    pub(super) async fn run(mut self, options: &Options, format: Format) -> Result<()> {
        if let Operation::Set { value, .. } | Operation::Repair { value: Some(value), .. } =
            &mut self.operation
        {
            *value = value_to_set(std::mem::take(value)).await?;
        }
        let session = Session::open(options, format).await?;
        if let Operation::Watch { prefix } = self.operation {
            let mut interrupts = Signals::interrupts()?;
            return tokio::select! {
                () = interrupts.next() => Ok(()),
                () = output::unread() => Ok(()),
                watched = watch::watch(session, options, &self.name, prefix.into_encoded_bytes()) => watched,
            };
        }
        let answered = self.ask(&session).await;
        session.close().await;
        answered?.map_or(Ok(()), |answer| answer.print(format))
    }

    /// There is no answer if the command has printed its data itself.
    async fn ask(self, session: &Session) -> Result<Option<Answer>> {
        let name = &self.name;
        if let Operation::Set { value, .. } | Operation::Repair { value: Some(value), .. } = &self.operation {
            warn_if_text(session, name, value).await;
        }
        Ok(Some(match &self.operation {
            Operation::Backup { file } => bulk::save(session, name, file, Encoding::Stored).await?,
            Operation::Export { file: Some(file) } if !bulk::is_dash(file) => {
                bulk::save(session, name, file, Encoding::Json).await?
            }
            Operation::Export { .. } => return bulk::print(session, name).await.map(|()| None),
            Operation::Restore { file, overwrite } => {
                bulk::load(session, name, file, Encoding::Stored, *overwrite).await?
            }
            Operation::Import { file } => bulk::load(session, name, file, Encoding::Json, true).await?,
            Operation::Clear { .. } => bulk::clear(session, name).await?,
            Operation::Drop { .. } => admin::drop_table(session, name).await?,
            Operation::Recreate => admin::recreate(session, name).await?,
            Operation::Replicas { factor } => admin::set_replicas(session, name, *factor).await?,
            Operation::Repair { key, value, .. } => {
                admin::repair(session, name, key.clone().key(), value.clone()).await?
            }
            _ => self.ask_once(session).await?,
        }))
    }

    async fn ask_once(self, session: &Session) -> Result<Answer> {
        let name = printable(&self.name);
        let done = match &self.operation {
            Operation::Del(_) => format!("removed from a quorum of the replicas of `{name}`"),
            _ => format!("stored on a quorum of the replicas of `{name}`"),
        };
        let request = match self.operation {
            Operation::Get(args) => TableRequest::Get { key: args.key() },
            Operation::Set { row, value, field, expires_in } => {
                let expires_ms = expires_in.map(|time| u64::try_from(time.as_millis()).unwrap_or(u64::MAX));
                TableRequest::Set { key: key(row, field), value, expires_ms }
            }
            Operation::Del(args) => TableRequest::Remove { key: args.key() },
            Operation::Scan { prefix, max } => {
                TableRequest::Scan { prefix: prefix.into_encoded_bytes(), max }
            }
            Operation::Compare => TableRequest::Compare,
            other => bail!("{other:?} takes more than one request"),
        };
        let is_get = matches!(request, TableRequest::Get { .. });
        let asked = control::Table { name: self.name, request, wait_ms: session.timeout_ms() };
        match session.ask_on(None, &asked).await? {
            TableAnswer::Entries { entries, more } => {
                if more {
                    output::warn("there are more keys: raise --max, or give a longer prefix");
                }
                let fails = is_get && entries.is_empty();
                Ok(Answer::in_json(documents(&entries)?).with_text(listed(&entries)).failing(fails))
            }
            TableAnswer::Copies { copies, differing, is_equal } => Ok(compared(&copies, differing, is_equal)),
            _ => Ok(Answer::done(done)),
        }
    }
}

/// The value of `set`, from standard input if the argument is `-`.
async fn value_to_set(argument: String) -> Result<String> {
    if argument == "-" {
        let text = input().await?;
        check(&text).map_err(|error| anyhow!("standard input is not JSON: {error}; nothing was changed"))?;
        return Ok(text.trim().to_owned());
    }
    let json = unmarked(&argument);
    let Err(error) = check(json) else { return Ok(json.to_owned()) };
    if json.trim_start().starts_with(['{', '[', '"']) {
        output::warn(&format!("the value looks like JSON and is not ({error}): it is stored as a string"));
    }
    Ok(argument)
}

/// Warns if a value that is an object or an array would be stored as a string, because that is the table's type.
async fn warn_if_text(session: &Session, table: &str, value: &str) {
    if !value.trim_start().starts_with(['{', '[']) || check(value).is_err() {
        return;
    }
    let fits = async |json: String| {
        let record =
            TableRecord::new(key("row".into(), None), vec![TableValue::new(json.into_bytes(), None)]);
        let checked = session.ask(&LoadTable::new(table, true, true, vec![record])).await;
        checked.ok().map(|checked| checked.invalid.is_none())
    };
    if fits(value.to_owned()).await == Some(false) && fits(json!(value).to_string()).await == Some(true) {
        output::warn("the value is JSON, and the table's values are strings: it is stored as a string");
    }
}

fn listed(entries: &[TableEntry]) -> String {
    let mut rows = Rows::new(["row", "field", "value"]);
    for entry in entries {
        let field = entry.key.field.as_deref().map_or("-".to_owned(), text);
        rows.whole_row([text(&entry.key.row).into(), field.into(), values(entry).into()]);
    }
    rows.to_string()
}

fn values(entry: &TableEntry) -> String {
    if entry.values.is_empty() { "removed".to_owned() } else { printable(&entry.values.join("  and  ")) }
}

fn name_of(key: &TableKey) -> String {
    let row = text(&key.row);
    key.field.as_deref().map_or(row.clone(), |field| format!("{row}/{}", text(field)))
}

fn text(bytes: &[u8]) -> String {
    printable(&String::from_utf8_lossy(bytes))
}

fn documents(entries: &[TableEntry]) -> Result<String> {
    Ok(serde_json::to_string(&entries.iter().map(document).collect::<Result<Vec<_>>>()?)?)
}

/// The values are copied verbatim, so numbers keep all their digits.
fn document(TableEntry { key, values, .. }: &TableEntry) -> Result<Entry> {
    let values: Result<_, _> = values.iter().cloned().map(RawValue::from_string).collect();
    let values =
        values.context("a value is not valid JSON; the command line and the node differ in version")?;
    let text = |bytes: &Vec<u8>| String::from_utf8_lossy(bytes).into_owned();
    Ok(Entry { row: text(&key.row), field: key.field.as_ref().map(text), values })
}

/// It shows no fingerprints: those of nodes with different partitions differ even if all replicas are equal.
fn comparison(copies: &[TableCopy], differing: u64, is_equal: bool) -> String {
    let mut rows = Rows::new(["node", ">partitions", "state"]);
    for copy in copies {
        let state = match (&copy.fingerprint, copy.differing) {
            (None, _) => Cell::styled(copy.failure.as_deref().unwrap_or("no answer"), BAD),
            (_, Some(own @ 1..)) => Cell::styled(format!("differs in {own}"), BAD),
            (_, None) if differing > 0 => "may differ".into(),
            _ => "equal".into(),
        };
        rows.row([copy.node.as_str().into(), count(copy.partitions).into(), state]);
    }
    let verdict = match (is_equal, differing) {
        (true, _) => format!("{GOOD}all replicas are equal{GOOD:#}"),
        (false, 0) => format!("{BAD}not all replicas have answered{BAD:#}"),
        (false, _) => format!("{BAD}the replicas of {differing} of 1,024 partitions differ{BAD:#}"),
    };
    format!("{rows}\n{verdict}")
}

fn compared(copies: &[TableCopy], differing: u64, is_equal: bool) -> Answer {
    let text = comparison(copies, differing, is_equal);
    let document = Comparison { equal: is_equal, differing, copies: each(copies, Replica::new) };
    Answer::new(document, text).failing(!is_equal)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rows_of_a_comparison_agree_with_its_verdict() {
        let node = |(id, differing): (&str, u64)| {
            let mut copy = TableCopy::default();
            (copy.node, copy.fingerprint, copy.differing) =
                (id.to_owned(), Some(id.repeat(16)), Some(differing));
            copy
        };
        let shown = |nodes: [(&str, u64); 2], differing| {
            let text = comparison(&nodes.map(node), differing, differing == 0);
            anstream::adapter::strip_str(&text)
                .to_string()
                .split_whitespace()
                .skip(3)
                .collect::<Vec<_>>()
                .join(" ")
        };
        assert_eq!(shown([("a", 0), ("b", 0)], 0), "a 0 equal b 0 equal all replicas are equal");
        assert_eq!(
            shown([("a", 2), ("b", 0)], 2),
            "a 0 differs in 2 b 0 equal the replicas of 2 of 1,024 partitions differ"
        );
    }
}
