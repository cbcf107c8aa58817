//! Asking before a change that cannot be undone.

use std::io::{self, BufRead, IsTerminal, Read};

use anyhow::{Context, Result, ensure};
use clap::Args;

use crate::output;
use crate::render::text::printable;

/// The options of a command that may change many keys.
#[derive(Debug, Clone, Copy, Args)]
pub(crate) struct Confirmation {
    /// Show what would happen, and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Change many at once without asking
    #[arg(long, conflicts_with = "dry_run")]
    yes: bool,
}

impl Confirmation {
    /// Whether the command goes ahead without a question.
    pub(crate) fn is_given(self) -> bool {
        self.yes
    }

    pub(crate) fn obtain(self, warning: &str) -> Result<()> {
        if self.yes || self.dry_run { Ok(()) } else { confirm(&printable(warning)) }
    }
}

/// Without a terminal it fails, and names `--yes`.
pub(crate) fn confirm(warning: &str) -> Result<()> {
    ensure!(io::stdin().is_terminal(), "{warning}. Nothing has changed; add --yes to confirm");
    output::warn(warning);
    output::note("type `yes` to continue:");
    let mut answer = String::new();
    let mut input = io::stdin().lock().take(ANSWER_BYTES_MAX);
    input.read_line(&mut answer).context("cannot read the answer; nothing has changed")?;
    ensure!(answer.trim().eq_ignore_ascii_case("yes"), "not confirmed; nothing has changed");
    Ok(())
}

/// The longest line of a Linux terminal.
const ANSWER_BYTES_MAX: u64 = 4_096;
