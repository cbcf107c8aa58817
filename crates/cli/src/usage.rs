//! Parses the command line, and reports a usage error in one line.

use std::env;
use std::process::ExitCode;

use anyhow::anyhow;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Command, CommandFactory, FromArgMatches};
use clusterluck::netkernel::input::variable;

use crate::args::{Cli, OUTPUT};
use crate::output::{Format, print_failure, print_line, without_colours};

/// The parsed command, or the exit code if help or an error was already printed.
pub(crate) fn parse() -> Result<Cli, ExitCode> {
    let parsed = grammar().try_get_matches().and_then(|matches| {
        reject_two_cookies(&matches)?;
        reject_unused_options(&matches)?;
        Cli::from_arg_matches(&matches)
    });
    parsed.map_err(|error| ended(&error))
}

/// The command tree. An empty or blank variable counts as unset, because a manifest cannot always omit one.
fn grammar() -> Command {
    let without_empty = |argument: Arg| {
        let is_empty = argument.get_env().is_some_and(|name| {
            env::var_os(name).is_some_and(|raw| variable::value(&name.to_string_lossy(), &raw) == Ok(None))
        });
        if is_empty { argument.env(None::<&str>) } else { argument }
    };
    Cli::command().mut_args(without_empty).mut_subcommands(|command| command.mut_args(without_empty))
}

/// Prints help or a usage error. The output options are not parsed yet.
fn ended(error: &clap::Error) -> ExitCode {
    let given = |flag: &str| env::args_os().any(|word| word == flag);
    if given("--no-color") {
        without_colours();
    }
    match error.kind() {
        ErrorKind::DisplayHelp | ErrorKind::DisplayVersion => {
            match print_line(&error.render().ansi().to_string()) {
                Ok(()) => ExitCode::SUCCESS,
                Err(error) => {
                    drop(print_failure(&error, Format::Text));
                    ExitCode::FAILURE
                }
            }
        }
        _ => {
            let raw = env::var_os(OUTPUT).unwrap_or_default();
            let wanted = variable::value(OUTPUT, &raw).ok().flatten().unwrap_or_default();
            let format = match (given("--json"), given("--text"), wanted) {
                (true, _, _) | (_, false, "json") => Format::Json,
                (_, true, _) | (_, _, "text") => Format::Text,
                _ => Format::for_stdout(),
            };
            drop(print_failure(&anyhow!(explained(error)), format));
            ExitCode::FAILURE
        }
    }
}

/// Two explicit cookies are a mistake. A cookie in a variable is overridden by an explicit one.
fn reject_two_cookies(matches: &ArgMatches) -> Result<(), clap::Error> {
    let matches = matches.subcommand().map_or(matches, |(_, command)| command);
    let typed = |option| matches.value_source(option) == Some(ValueSource::CommandLine);
    if typed("key") && typed("cookie_file") {
        let message = "--key cannot be used with --cookie-file: give one of them";
        return Err(Cli::command().error(ErrorKind::ArgumentConflict, message));
    }
    Ok(())
}

/// Rejects options that would have no effect. For `start`, a target node was probably meant as its own address. A limit
/// without its switch is accepted only from a variable, because the switch's variable may have been emptied.
fn reject_unused_options(matches: &ArgMatches) -> Result<(), clap::Error> {
    let Some(("start", start)) = matches.subcommand() else { return Ok(()) };
    let typed = |option| start.value_source(option) == Some(ValueSource::CommandLine);
    for (option, flag) in [("instance", "-I"), ("hostname", "-H"), ("port", "-p")] {
        if typed(option) {
            let message = format!(
                "{flag} selects the node that a command connects to: `start` takes --listen <host:port>"
            );
            return Err(Cli::command().error(ErrorKind::ArgumentConflict, message));
        }
    }
    if typed("remove_max") && start.value_source("remove_after").is_none() {
        let message = "--remove-max requires --remove-after <time>";
        return Err(Cli::command().error(ErrorKind::MissingRequiredArgument, message));
    }
    Ok(())
}

/// The error in one line. clap does not say which word is not UTF-8.
fn explained(error: &clap::Error) -> String {
    match env::args_os().find(|word| word.to_str().is_none()) {
        Some(word) if error.kind() == ErrorKind::InvalidUtf8 => {
            format!("`{}` is not UTF-8", word.to_string_lossy())
        }
        _ => in_one_line(error, "clusterluck --help"),
    }
}

/// The command that runs this program again. A user who runs it through cargo has no installed binary.
pub(crate) fn program() -> String {
    let called = env::args_os().next().and_then(|called| called.into_string().ok());
    let quoted = called.as_deref().and_then(|called| shlex::try_quote(called).ok());
    quoted.map_or_else(|| "clusterluck".to_owned(), Into::into)
}

/// The error, with the closest match or the command that `lists` the choices.
pub(crate) fn in_one_line(error: &clap::Error, lists: &str) -> String {
    let text = error.to_string();
    if error.kind() == ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand {
        // clap's message is the whole help.
        let usage = text.lines().find_map(|line| line.strip_prefix("Usage: ")).unwrap_or_default();
        return format!("a subcommand is missing in `{usage}`: --help lists them");
    }
    let paragraph = text.split("\n\n").next().unwrap_or_default();
    let wrong = paragraph.trim_start_matches("error: ").split_whitespace().collect::<Vec<_>>().join(" ");
    let nearest = [ContextKind::SuggestedSubcommand, ContextKind::SuggestedArg, ContextKind::SuggestedValue]
        .into_iter()
        .find_map(|kind| match error.get(kind)? {
            ContextValue::String(nearest) => Some(nearest.clone()),
            // The last suggestion is the closest.
            ContextValue::Strings(nearest) => nearest.last().cloned(),
            _ => None,
        });
    match nearest {
        Some(nearest) => format!("{wrong}: did you mean `{nearest}`?"),
        None if error.kind() == ErrorKind::InvalidSubcommand => {
            format!("{wrong}: `{lists}` lists the commands")
        }
        None => wrong,
    }
}
