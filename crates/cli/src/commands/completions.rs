//! `completions` and `man`: shell completions and manual pages.

use anyhow::{Result, bail};
use clap::{Args, Command};
use clap_complete::Shell;

use crate::output::print_raw;

#[derive(Debug, Args)]
pub(crate) struct Completions {
    /// The shell
    shell: Shell,
}

impl Completions {
    pub(crate) fn run(self, all: Command) -> Result<()> {
        let mut script = Vec::new();
        let mut offered = all.mut_subcommand("start", |start| without_hidden(&start));
        clap_complete::generate(self.shell, &mut offered, "clusterluck", &mut script);
        print_raw(&script)
    }
}

#[derive(Debug, Args)]
pub(crate) struct Man {
    /// The command to document [default: all commands]
    of_command: Option<String>,
}

impl Man {
    pub(crate) fn run(self, all: Command) -> Result<()> {
        let mut page = Vec::new();
        clap_mangen::Man::new(documented(all, self.of_command.as_deref())?).render(&mut page)?;
        print_raw(&page)
    }
}

/// `start` without its hidden options, which completions would otherwise offer.
fn without_hidden(start: &Command) -> Command {
    let told = start.get_arguments().filter(|argument| !argument.is_hide_set());
    Command::new("start").about(start.get_about().cloned().unwrap_or_default()).args(told)
}

/// The command as its manual page shows it.
fn documented(mut all: Command, name: Option<&str>) -> Result<Command> {
    let Some(name) = name else { return Ok(all) };
    all.build();
    let Some(command) = all.find_subcommand(name) else {
        bail!("`{name}` is not a command: `clusterluck --help` lists them");
    };
    // A page's name has no spaces, and the global options are on the main page.
    let command = command.clone().display_name(format!("clusterluck-{name}"));
    Ok(command.mut_args(|argument| {
        let hidden = argument.is_hide_set() || argument.is_global_set();
        argument.hide(hidden)
    }))
}
