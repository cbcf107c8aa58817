//! An interactive or piped session: commands for one node, one on each line.
//!
//! Each line reconnects. That takes a few milliseconds, and lets a session survive restarts of the node.

mod completion;

use std::fmt;
use std::io::{self, BufRead, IsTerminal, Read};
use std::iter;
use std::path::PathBuf;

use anyhow::{Context, Result, anyhow, bail};
use clap::{Parser, Subcommand};
use clusterluck::control::process::Signals;
use etcetera::BaseStrategy;
use rustyline::error::ReadlineError;
use rustyline::history::FileHistory;
use rustyline::{CompletionType, Config, Editor};
use tokio::runtime::Runtime;

use self::completion::Completion;
use crate::args::Options;
use crate::client::Session;
use crate::commands::NodeCommand;
use crate::encoding::Text;
use crate::output::{
    AlreadyReported, Format, is_output_closed, note, print_failure, print_line, print_text, warn,
};
use crate::render::text::{FAINT, STRONG, printable};
use crate::usage::in_one_line;

/// A line of a session.
#[derive(Debug, Parser)]
#[command(name = "", no_binary_name = true, disable_help_flag = true, subcommand_required = true)]
#[command(
    help_template = "{subcommands}\n\n`help <command>` shows the details of a command.",
    max_term_width = 100
)]
pub(crate) struct Line {
    #[command(subcommand)]
    command: LineCommand,
}

#[derive(Debug, Subcommand)]
enum LineCommand {
    #[command(flatten)]
    Node(NodeCommand),
    /// End the session
    #[command(visible_alias = "quit")]
    Exit,
}

/// The session's next action after a line.
enum Next {
    Line,
    /// An interrupt has ended a command that runs until interrupted.
    LineUnlessInterrupted,
    End,
}

/// An interrupt arrived during a command.
#[derive(Debug)]
struct Interrupted;

impl fmt::Display for Interrupted {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("interrupted: a change may have been applied")
    }
}

impl std::error::Error for Interrupted {}

/// A line has reached its limit. Its rest is still unread.
#[derive(Debug)]
struct TooLong {
    bytes_max: u64,
}

impl fmt::Display for TooLong {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "this line is longer than {} bytes, and was not executed", self.bytes_max)
    }
}

impl std::error::Error for TooLong {}

/// Runs the session until its input ends, or until `exit`.
pub(crate) fn run(options: &Options, format: Format, runtime: &Runtime) -> Result<()> {
    if io::stdin().is_terminal() {
        typed(options.clone(), format, runtime)
    } else {
        piped(options, format, runtime)
    }
}

/// Runs every line, even after a failure, and fails if any line failed. An interrupt, a closed output or an endless
/// line stops all remaining lines.
fn piped(options: &Options, format: Format, runtime: &Runtime) -> Result<()> {
    let mut failed = 0_usize;
    let mut input = Text::new(io::stdin().lock()).context(READ_FAILED)?;
    while let Some(line) = next_line(&mut input, LINE_BYTES_MAX).context(READ_FAILED)? {
        let ran = line.and_then(|line| one(&line, options, format, runtime));
        match ran {
            Ok(Next::Line) => {}
            Ok(Next::End | Next::LineUnlessInterrupted) => break,
            Err(error) if is_output_closed(&error) => return Err(error),
            Err(error) if error.is::<AlreadyReported>() => failed += 1,
            Err(error) => {
                failed += 1;
                print_failure(&error, format)?;
                if error.is::<Interrupted>() {
                    break;
                }
                if error.is::<TooLong>()
                    && !skip_line(&mut input.bytes, SKIPPED_BYTES_MAX).context(READ_FAILED)?
                {
                    warn(&format!(
                        "the line has not ended after {SKIPPED_BYTES_MAX} more bytes: no more commands are read"
                    ));
                    break;
                }
            }
        }
    }
    // The documents already report the failure, and there must be exactly one for each command.
    if failed > 0 { Err(AlreadyReported.into()) } else { Ok(()) }
}

/// Reads a line, or `None` at the end of the input. A line that is [`TooLong`] fails at once, because it may never end.
fn next_line(input: &mut Text<impl BufRead>, bytes_max: u64) -> io::Result<Option<Result<String>>> {
    let mut line = Vec::new();
    if input.bytes.by_ref().take(bytes_max + 1).read_until(b'\n', &mut line)? == 0 {
        return Ok(None);
    }
    line.pop_if(|last| *last == b'\n');
    line.pop_if(|last| *last == b'\r');
    if line.len() as u64 > bytes_max {
        return Ok(Some(Err(TooLong { bytes_max }.into())));
    }
    Ok(Some(input.checked(line)))
}

/// Discards the rest of a line. Returns whether it has ended within `bytes_max`.
fn skip_line(input: &mut impl BufRead, bytes_max: u64) -> io::Result<bool> {
    Ok(input.take(bytes_max + 1).skip_until(b'\n')? as u64 <= bytes_max)
}

fn typed(mut options: Options, format: Format, runtime: &Runtime) -> Result<()> {
    let session = runtime.block_on(Session::open(&options, format))?;
    // If another node takes over the address, it is not the intended node.
    let node = session.node().clone();
    options.instance = Some(node.id.clone());
    runtime.block_on(session.close());
    print_line(
        Format::Text,
        &format!(
            "{STRONG}{}{STRONG:#} at {} answers  {FAINT}`help` lists the commands, ctrl-d ends{FAINT:#}",
            node.id, node.address
        ),
    )?;

    let config = Config::builder().completion_type(CompletionType::List).auto_add_history(true).build();
    let mut editor: Editor<Completion, FileHistory> = Editor::with_config(config)?;
    editor.set_helper(Some(Completion::new(options.clone(), runtime.handle().clone())));
    // A session also works without a history.
    let history = history_file();
    if let Some(path) = &history {
        drop(path.parent().map(std::fs::create_dir_all));
        drop(editor.load_history(path));
    }
    let prompt = format!("{}> ", printable(node.id.as_str()));
    loop {
        let line = match editor.readline(&prompt) {
            Ok(line) => line,
            Err(ReadlineError::Interrupted) => continue,
            Err(ReadlineError::Eof) => return Ok(()),
            Err(error) => return Err(anyhow!(error).context("cannot read from the terminal")),
        };
        if let Some(path) = &history {
            // Append immediately, because other sessions write to the history too, and this one may be killed.
            drop(editor.append_history(path));
        }
        match one(&line, &options, format, runtime) {
            Ok(Next::Line | Next::LineUnlessInterrupted) => {}
            Ok(Next::End) => return Ok(()),
            Err(error) if error.is::<AlreadyReported>() => {}
            Err(error) => {
                if error.is::<Interrupted>() {
                    // The terminal has shown the key that was pressed.
                    note("");
                }
                print_failure(&error, format)?;
            }
        }
    }
}

fn one(line: &str, options: &Options, format: Format, runtime: &Runtime) -> Result<Next> {
    let Some(words) = shlex::split(line) else { bail!("this line has an unterminated quote") };
    if words.is_empty() {
        return Ok(Next::Line);
    }
    match Line::try_parse_from(asking_for_help(words)) {
        Ok(Line { command: LineCommand::Exit }) => Ok(Next::End),
        Ok(Line { command: LineCommand::Node(command) }) if command.is_endless() => {
            runtime.block_on(command.run(options, format))?;
            Ok(Next::LineUnlessInterrupted)
        }
        Ok(Line { command: LineCommand::Node(command) }) if command.is_piped() => {
            bail!("in a session, give the message inline: standard input holds the commands")
        }
        Ok(Line { command: LineCommand::Node(command) }) => {
            runtime.block_on(async {
                let mut interrupts = Signals::interrupts()?;
                tokio::select! {
                    () = interrupts.next() => Err(Interrupted.into()),
                    ran = command.run(options, format) => ran,
                }
            })?;
            Ok(Next::Line)
        }
        Err(error) if !error.use_stderr() => {
            print_text(&error.render().ansi().to_string())?;
            Ok(Next::Line)
        }
        Err(error) => bail!(in_one_line(&error, "help")),
    }
}

/// Rewrites a line that contains `--help` as a `help` command.
fn asking_for_help(words: Vec<String>) -> Vec<String> {
    let mut options = words.iter().take_while(|word| *word != "--");
    if !options.any(|word| word == "--help" || word == "-h") {
        return words;
    }
    let command = words.into_iter().take_while(|word| !word.starts_with('-')).take(1);
    iter::once("help".to_owned()).chain(command).collect()
}

fn history_file() -> Option<PathBuf> {
    let folders = etcetera::choose_base_strategy().ok()?;
    let folder = folders.state_dir().unwrap_or_else(|| folders.data_dir());
    Some(folder.join("clusterluck").join("history"))
}

/// Room for the largest message, with its quotes and escapes.
const LINE_BYTES_MAX: u64 = 16 << 20;
/// A line that exceeds its limit by more is taken to be endless.
const SKIPPED_BYTES_MAX: u64 = 64 << 20;
const READ_FAILED: &str = "cannot read the commands";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_that_is_too_long_fails_alone() {
        let mut input = Text::new(&b"ping\nnodes\nping and more\n\r\nhas"[..]).unwrap();
        let mut lines = Vec::new();
        while let Some(line) = next_line(&mut input, 4).unwrap() {
            assert!(line.is_ok() || skip_line(&mut input.bytes, 9).unwrap());
            lines.push(line.unwrap_or_else(|error| error.to_string()));
        }
        let refused = "this line is longer than 4 bytes, and was not executed";
        assert_eq!(lines, ["ping", refused, refused, "", "has"]);
    }
}
