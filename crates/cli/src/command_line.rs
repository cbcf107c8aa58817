//! The command tree, and its parser. A usage error is reported in one line.

use std::env;
use std::process::ExitCode;

use anyhow::anyhow;
use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, CommandFactory, FromArgMatches, Parser, Subcommand};
use clusterluck::netkernel::input::variable;

use crate::args::{OUTPUT, Options};
use crate::commands::completions::{Completions, Man};
use crate::commands::cookie::CookieCommand;
use crate::commands::new::New;
use crate::commands::start::Start;
use crate::commands::{LOCAL_HELP, NodeCommand};
use crate::demo::Demo;
use crate::output::{Format, print_failure, print_line, without_colours};
use crate::proxy::Proxy;
use crate::usage::in_one_line;

/// Start nodes, inspect and change a running cluster.
#[derive(Debug, Parser)]
#[command(name = "clusterluck", version = clusterluck::VERSION)]
#[command(after_help = LOCAL_HELP, disable_help_subcommand = false, max_term_width = 100)]
pub(crate) struct Cli {
    #[command(flatten)]
    pub(crate) options: Options,
    #[command(subcommand)]
    pub(crate) command: Option<Command>,
}

/// The subcommands.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    #[command(flatten)]
    Node(NodeCommand),
    /// Create a Rust project with a server, a workflow, HTTP routes and tests
    New(New),
    /// Run a node with an `echo` server, until interrupted
    Start(Box<Start>),
    /// Form a cluster of five nodes, break it and watch it heal
    Demo(Demo),
    /// Proxy the traffic between nodes, and inject partitions, stalls and delays from a script
    Proxy(Proxy),
    /// Create the secret that the nodes of a cluster share
    #[command(subcommand)]
    Cookie(CookieCommand),
    /// Print the completions of a shell
    Completions(Completions),
    /// Print the manual page, or that of one command
    Man(Man),
}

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
fn grammar() -> clap::Command {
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
            match print_line(Format::Text, &error.render().ansi().to_string()) {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_tree_is_well_formed() {
        Cli::command().debug_assert();
    }

    #[test]
    fn options_stand_before_or_after_the_command() {
        for line in [["clusterluck", "-p", "7", "ping"], ["clusterluck", "ping", "-p", "7"]] {
            assert_eq!(Cli::try_parse_from(line).unwrap().options.port, 7);
        }
    }

    /// A global option and an argument of one name would silently be one value.
    #[test]
    fn no_argument_takes_the_name_of_a_global_option() {
        let mut cli = Cli::command();
        cli.build();
        let global: Vec<String> = cli
            .get_arguments()
            .filter(|arg| arg.is_global_set())
            .map(|arg| arg.get_id().to_string())
            .collect();
        assert!(global.contains(&"port".to_owned()));
        for command in cli.get_subcommands() {
            for argument in command.get_positionals() {
                assert!(
                    !global.contains(&argument.get_id().to_string()),
                    "{} {}",
                    command.get_name(),
                    argument.get_id()
                );
            }
        }
    }

    /// A node in a container is set up by its environment alone. What a flag of no value says there is said by another
    /// variable: of the cookie, of the output, and of colours.
    #[test]
    fn every_flag_of_a_node_has_a_variable() {
        let mut cli = Cli::command();
        cli.build();
        let start = cli.find_subcommand("start").expect("there is a command `start`");
        let bare: Vec<&str> = start
            .get_arguments()
            .filter(|argument| !argument.is_hide_set() && argument.get_env().is_none())
            .map(|argument| argument.get_id().as_str())
            .collect();
        assert_eq!(bare, ["key", "json", "text", "no_color", "help"]);
    }

    #[test]
    fn the_flags_of_output_win_over_the_variable() {
        let format = |line: &[&str]| Cli::try_parse_from(line).unwrap().options.format();
        assert_eq!(format(&["clusterluck", "ping"]), None);
        assert_eq!(format(&["clusterluck", "ping", "--output", "json"]), Some(Format::Json));
        assert_eq!(format(&["clusterluck", "--output", "json", "ping", "--text"]), Some(Format::Text));
    }

    #[test]
    fn a_key_is_never_shown() {
        let cli = Cli::try_parse_from(["clusterluck", "-a", "secret", "ping"]).unwrap();
        assert!(!format!("{cli:?}").contains("secret"));
    }
}
