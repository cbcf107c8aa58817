//! The output of a command: one answer, as text or JSON.

use std::fmt;
use std::io::{self, IsTerminal, Write};
#[cfg(unix)]
use std::os::fd::AsFd;

use anstream::ColorChoice;
use anyhow::{Context, Error, Result};
use clap::ValueEnum;
use clusterluck::control::Failure;
use serde::Serialize;
use serde_json::{Value, json};
#[cfg(unix)]
use tokio::{io::Interest, net::unix::pipe};

use crate::log;
use crate::render::json;
use crate::render::ring::terminal_columns;
use crate::render::text::{BAD, FAINT, NOTE, brief, in_order, printable};

/// The output format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Format {
    /// One JSON document, including failures
    Json,
    /// Tables and colours; failures on standard error
    Text,
}

impl Format {
    /// JSON, unless the output is a terminal.
    pub(crate) fn for_stdout() -> Self {
        if io::stdout().is_terminal() { Self::Text } else { Self::Json }
    }
}

/// Disables colours for all further output.
pub(crate) fn without_colours() {
    ColorChoice::Never.write_global();
}

/// A command's result, in both formats.
pub(crate) struct Answer {
    data: Option<Data>,
    text: String,
    /// The output already reports a failure, so only the exit code remains to be set.
    is_failure: bool,
}

enum Data {
    /// The whole document.
    Value(Value),
    /// JSON text that is printed verbatim, because a [`Value`] rounds large numbers.
    Json(String),
    /// The command has printed it.
    Printed,
}

impl Answer {
    /// An answer with data, whose `text` may hold styles.
    pub(crate) fn new(data: impl Serialize, text: impl Into<String>) -> Self {
        Self { data: Some(Data::Value(json::success(data))), text: text.into(), is_failure: false }
    }

    /// An answer that is JSON in both formats.
    pub(crate) fn in_json(json: String) -> Self {
        let text = json::pretty(&json, terminal_columns());
        Self { data: Some(Data::Json(json)), text, is_failure: false }
    }

    /// Replaces the answer's text form.
    pub(crate) fn with_text(self, text: String) -> Self {
        Self { text, ..self }
    }

    /// Sets exit code 1 if the answer `fails`.
    pub(crate) fn failing(self, fails: bool) -> Self {
        Self { is_failure: fails, ..self }
    }

    /// An applied change, which has no JSON data.
    pub(crate) fn done(text: impl Into<String>) -> Self {
        Self { data: None, text: text.into(), is_failure: false }
    }

    /// The result of a command that has printed its answer itself.
    pub(crate) fn printed() -> Self {
        Self { data: Some(Data::Printed), text: String::new(), is_failure: false }
    }

    /// Prints it.
    ///
    /// # Errors
    ///
    /// The output cannot be written, and [`is_output_closed`] detects a closed reader. Or it was written, and reports a failure:
    /// [`AlreadyReported`].
    pub(crate) fn print(&self, format: Format) -> Result<()> {
        let printed = match (format, &self.data) {
            (_, Some(Data::Printed)) => Ok(()),
            (Format::Text, _) => print_text(&self.text),
            (Format::Json, None) => print_document(&json!({"ok": true})),
            (Format::Json, Some(Data::Value(document))) => print_document(document),
            (Format::Json, Some(Data::Json(text))) => print_json(&json::success_of(text)),
        };
        printed.context(WRITE_FAILED)?;
        if self.is_failure { Err(AlreadyReported.into()) } else { Ok(()) }
    }
}

/// The failure was already printed, so only the exit code remains to be set.
#[derive(Debug)]
pub(crate) struct AlreadyReported;

impl fmt::Display for AlreadyReported {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("see the output above")
    }
}

impl std::error::Error for AlreadyReported {}

/// Shows a long command's progress on standard error.
pub(crate) struct Progress {
    format: Format,
    shown: String,
}

impl Progress {
    pub(crate) fn new(format: Format) -> Self {
        Self { format, shown: String::new() }
    }

    /// Prints a line, unless it is the same as the last.
    pub(crate) fn show(&mut self, line: String) {
        if self.format == Format::Text && line != self.shown {
            note(&format!("{FAINT}{}{FAINT:#}", printable(&line)));
            self.shown = line;
        }
    }
}

/// Prints an error: as a JSON document, or as one line on standard error.
///
/// # Errors
///
/// The output cannot be written. That is reported on standard error.
pub(crate) fn print_failure(error: &Error, format: Format) -> Result<()> {
    let advice = error.downcast_ref::<Failure>().and_then(advice);
    let line = brief(&error_chain(error));
    let advised = advice.map_or_default(|advice| format!(": {advice}"));
    let pretty = format!("{BAD}error:{BAD:#} {}{advised}", line.trim_end_matches('.'));
    if format == Format::Text {
        note(&pretty);
        return Ok(());
    }
    let printed = print_document(&failure_document(error)).context(WRITE_FAILED);
    if printed.as_ref().is_err_and(|error| !is_output_closed(error)) {
        note(&pretty);
    }
    printed
}

/// An error as a JSON document.
pub(crate) fn failure_document(error: &Error) -> Value {
    let advice = error.downcast_ref::<Failure>().and_then(advice);
    json::failure(brief(&error_chain(error)), advice)
}

/// The advice for a node's error, for text output. JSON keeps the error alone, in the node.js library's wording.
fn advice(failure: &Failure) -> Option<&'static str> {
    match failure {
        Failure::UnknownNode { .. } => Some("`clusterluck nodes` lists the nodes it knows"),
        Failure::UnknownCommand { .. } => {
            Some("it is older than this command line: upgrade it, or use the command line of its release")
        }
        _ => None,
    }
}

/// Whether the reader has closed the output. That is not a failure.
pub(crate) fn is_output_closed(error: &Error) -> bool {
    error.downcast_ref::<io::Error>().is_some_and(|error| error.kind() == io::ErrorKind::BrokenPipe)
}

/// The error and its causes, each once. Some errors already include their cause.
fn error_chain(error: &Error) -> String {
    let mut story = String::new();
    for cause in error.chain().map(ToString::to_string) {
        if story.is_empty() {
            story = cause;
        } else if !story.contains(&cause) {
            story = format!("{story}: {cause}");
        }
    }
    story
}

/// Waits until the reader closes the output, for commands that print rarely. It never returns if that cannot be detected,
/// as for a file.
pub(crate) async fn unread() {
    #[cfg(unix)]
    if let Ok(out) = io::stdout().as_fd().try_clone_to_owned()
        // Nothing is written through this handle, so it does not matter if it is blocking, or not a pipe.
        && let Ok(out) = pipe::Sender::from_owned_fd_unchecked(out)
        && out.ready(Interest::ERROR).await.is_ok()
    {
        return;
    }
    std::future::pending::<()>().await;
}

/// Prints a status line on standard error, and ignores errors.
pub(crate) fn note(text: &str) {
    log::say(text);
}

/// Prints a warning on standard error.
pub(crate) fn warn(text: &str) {
    log::say(&format!("{NOTE}warning:{NOTE:#} {}", brief(text)));
}

/// Prints and flushes one line, for a reader that waits for it. The command continues if the reader is gone.
pub(crate) fn print_line(format: Format, line: &str) -> Result<()> {
    match print_as(format, line).context(WRITE_FAILED) {
        Err(error) if is_output_closed(&error) => Ok(()),
        printed => printed,
    }
}

/// Prints bytes unchanged, for another program.
pub(crate) fn print_raw(bytes: &[u8]) -> Result<()> {
    let mut out = io::stdout().lock();
    out.write_all(bytes).and_then(|()| out.flush()).context(WRITE_FAILED)
}

/// Prints output that is already in this format.
pub(crate) fn print_as(format: Format, output: &str) -> io::Result<()> {
    match format {
        Format::Json => print_json(output),
        Format::Text => print_text(output),
    }
}

/// Prints text for people, without its styles if the output does not support them.
pub(crate) fn print_text(text: &str) -> io::Result<()> {
    let mut out = anstream::stdout().lock();
    out.write_all(in_order(text).as_bytes())?;
    if !text.is_empty() && !text.ends_with('\n') {
        out.write_all(b"\n")?;
    }
    out.flush()
}

fn print_document(document: &Value) -> io::Result<()> {
    print_json(&serde_json::to_string_pretty(document)?)
}

fn print_json(text: &str) -> io::Result<()> {
    let mut out = io::stdout().lock();
    if out.is_terminal() {
        writeln!(out, "{}", json::for_terminal(text))?;
    } else {
        writeln!(out, "{text}")?;
    }
    out.flush()
}

/// The context of an error in writing the output.
pub(crate) const WRITE_FAILED: &str = "cannot write to standard output";

#[cfg(test)]
mod tests {
    use super::*;
    use anyhow::anyhow;

    #[test]
    fn a_cause_is_told_once() {
        let error = anyhow!("no space").context("cannot write: no space").context("cannot start");
        assert_eq!(error_chain(&error), "cannot start: cannot write: no space");
    }
}
