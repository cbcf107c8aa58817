//! `table`: what a table holds, and whether its copies are equal.

use std::ffi::OsString;
use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use clap::{Args, Subcommand};
use clusterluck::control::{self, TableAnswer, TableCopy, TableEntry, TableKey, TableRequest};
use serde_json::{Value, json};

use super::call::check;
use crate::args::{Options, duration};
use crate::client::Session;
use crate::output::{self, Answer, Format, UNPRINTED, print_text};
use crate::render::table::{Cell, Table as Rows};
use crate::render::text::{BAD, GOOD, STRONG, count, printable};
use crate::signals::Signals;
use crate::values::Meant;

#[derive(Debug, Args)]
pub(crate) struct Table {
    /// The table's name
    name: String,
    #[command(subcommand)]
    what: What,
}

#[derive(Debug, Subcommand)]
enum What {
    /// Show a row with its fields, or one field
    Get(Of),
    /// Set a row or a field to a value; a majority of its holders have it on disk then
    Set {
        /// The row
        row: OsString,
        /// The value in JSON, or else a text
        #[arg(allow_negative_numbers = true)]
        value: String,
        /// The field of the row [default: the row itself]
        #[arg(long, value_name = "NAME")]
        field: Option<OsString>,
        /// Remove the value after this time, such as 90s or 1h
        #[arg(long, value_name = "TIME", value_parser = Meant(duration))]
        expires_in: Option<Duration>,
    },
    /// Remove a row with its fields, or one field
    Del(Of),
    /// List the keys with their values
    Scan {
        /// What the rows begin with
        #[arg(default_value = "")]
        prefix: OsString,
        /// How many keys at most; if there are more, these are any of them, and a warning says so
        #[arg(short = 'n', long, default_value_t = 1_000)]
        max: u64,
    },
    /// Show what becomes of the keys, as it happens, until interrupted
    Watch {
        /// What the rows begin with
        #[arg(default_value = "")]
        prefix: OsString,
    },
    /// Say whether all copies are equal; if not, the exit code is 1
    Compare,
}

/// A key that is there.
#[derive(Debug, Args)]
struct Of {
    /// The row
    row: OsString,
    /// One of its fields
    #[arg(long, value_name = "NAME")]
    field: Option<OsString>,
}

impl Of {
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
        matches!(self.what, What::Watch { .. })
    }

    pub(super) async fn run(self, options: &Options, format: Format) -> Result<()> {
        let session = Session::open(options, format).await?;
        if let What::Watch { prefix } = self.what {
            let mut interrupts = Signals::interrupts()?;
            return tokio::select! {
                () = interrupts.next() => Ok(()),
                () = output::unread() => Ok(()),
                watched = watch(&session, &self.name, prefix.into_encoded_bytes()) => watched,
            };
        }
        let answered = self.ask(&session).await;
        session.close().await;
        answered?.print(format)
    }

    async fn ask(self, session: &Session) -> Result<Answer> {
        let name = printable(&self.name);
        let said = match &self.what {
            What::Del(_) => format!("a majority of the holders of `{name}` has no such key, on disk"),
            _ => format!("a majority of the holders of `{name}` has it on disk"),
        };
        let request = match self.what {
            What::Get(of) => TableRequest::Get { key: of.key() },
            What::Set { row, value, field, expires_in } => {
                let expires_ms = expires_in.map(|time| u64::try_from(time.as_millis()).unwrap_or(u64::MAX));
                TableRequest::Set { key: key(row, field), value, expires_ms }
            }
            What::Del(of) => TableRequest::Remove { key: of.key() },
            What::Scan { prefix, max } => TableRequest::Scan { prefix: prefix.into_encoded_bytes(), max },
            What::Watch { .. } => bail!("a watch has no one answer"),
            What::Compare => TableRequest::Compare,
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
            _ => Ok(Answer::done(said)),
        }
    }
}

/// Prints changes for ever.
async fn watch(session: &Session, name: &str, prefix: Vec<u8>) -> Result<()> {
    if session.format == Format::Text {
        output::note(&format!("watching `{}`; ctrl-c ends", printable(name)));
    }
    // Each of these hashes in a way of its own.
    let id = RandomState::new().hash_one(&prefix);
    let mut is_first = true;
    loop {
        let request = TableRequest::Watch { id, prefix: prefix.clone() };
        let asked = control::Table { name: name.to_owned(), request, wait_ms: POLL_MS };
        let answer = session.ask_within(&asked, Duration::from_millis(POLL_MS)).await?;
        let TableAnswer::Entries { entries, more } = answer else {
            bail!("the node answered something else")
        };
        // The first answer tells nothing of what was before.
        if !std::mem::take(&mut is_first) && more {
            match session.format {
                Format::Json => print_text(&json!({"ok": true, "data": {"missed": true}}).to_string()),
                Format::Text => {
                    print_text(&format!("{BAD}some changes were missed{BAD:#}: scan the table again"))
                }
            }
            .context(UNPRINTED)?;
        }
        for entry in &entries {
            let line = match session.format {
                Format::Json => format!(r#"{{"ok":true,"data":{}}}"#, document(entry)?),
                Format::Text => format!("{STRONG}{}{STRONG:#}  {}", name_of(&entry.key), values(entry)),
            };
            print_text(&line).context(UNPRINTED)?;
        }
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
    let documents: Vec<String> = entries.iter().map(document).collect::<Result<_>>()?;
    Ok(format!("[{}]", documents.join(",")))
}

/// The values stand in it digit for digit.
fn document(entry: &TableEntry) -> Result<String> {
    let checked = entry.values.iter().try_for_each(|value| check(value));
    checked.context("a value is no JSON; the command line and the node differ in version")?;
    let row = json!(String::from_utf8_lossy(&entry.key.row));
    let field = json!(entry.key.field.as_deref().map(String::from_utf8_lossy));
    Ok(format!(r#"{{"row":{row},"field":{field},"values":[{}]}}"#, entry.values.join(",")))
}

fn compared(copies: &[TableCopy], differing: u64, is_equal: bool) -> Answer {
    let mut rows = Rows::new(["node", ">partitions", "fingerprint"]);
    for copy in copies {
        let fingerprint = match (&copy.fingerprint, &copy.failure) {
            (Some(fingerprint), _) => fingerprint.as_str().into(),
            (None, failure) => Cell::styled(printable(failure.as_deref().unwrap_or("no answer")), BAD),
        };
        rows.row([copy.node.as_str().into(), count(copy.partitions).into(), fingerprint]);
    }
    let verdict = match (is_equal, differing) {
        (true, _) => format!("{GOOD}all copies are equal{GOOD:#}"),
        (false, 0) => format!("{BAD}not all holders have answered{BAD:#}"),
        (false, _) => format!("{BAD}the copies of {differing} of 1,024 partitions differ{BAD:#}"),
    };
    let copy = |copy: &TableCopy| {
        json!({
            "node": copy.node,
            "partitions": copy.partitions,
            "fingerprint": copy.fingerprint,
            "failure": copy.failure,
        })
    };
    let copies = copies.iter().map(copy).collect::<Value>();
    let document = json!({"equal": is_equal, "differing": differing, "copies": copies});
    Answer::new(document, format!("{rows}\n{verdict}")).failing(!is_equal)
}

/// How long one question for changes stays open.
const POLL_MS: u64 = 20_000;
