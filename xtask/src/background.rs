//! A command that runs beside others, and whose output is printed in one piece at its end.

use std::fs::File;
use std::io::{self, Seek};
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result, ensure};

use crate::cargo;

pub(crate) struct Background {
    shown: String,
    child: Child,
    output: File,
}

impl Background {
    pub(crate) fn start(command: &mut Command) -> Result<Self> {
        let (shown, output) = (cargo::show(command), tempfile::tempfile()?);
        command.stdin(Stdio::null()).stdout(output.try_clone()?).stderr(output.try_clone()?);
        let child = command.spawn().with_context(|| format!("starting `{shown}`"))?;
        Ok(Self { shown, child, output })
    }

    /// Waits for the command, prints its output, and fails if it did.
    pub(crate) fn finish(mut self) -> Result<()> {
        println!("$ {}", self.shown);
        let status = self.child.wait()?;
        self.output.rewind()?;
        io::copy(&mut self.output, &mut io::stdout())?;
        ensure!(status.success(), "`{}`: {status}", self.shown);
        Ok(())
    }
}
