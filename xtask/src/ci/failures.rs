//! Repeats the failed tests in the gate's error, because a long log often loses its middle.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::cargo;

/// The first lines of each failed test's report.
#[derive(Default)]
struct Failures {
    text: String,
    lines_left: usize,
}

/// Like [`cargo::run`], for `cargo test`. `observe` gets each line of its output.
pub(super) fn run(command: &mut Command, mut observe: impl FnMut(&str)) -> Result<()> {
    let shown = cargo::show(command);
    println!("$ {shown}");
    let mut child = command.stdout(Stdio::piped()).spawn().with_context(|| format!("starting `{shown}`"))?;
    let output = BufReader::new(child.stdout.take().context("its output is piped")?);
    // A process that a test has left behind may keep the pipe open.
    let (sender, lines) = mpsc::sync_channel(0);
    std::thread::spawn(move || output.split(b'\n').try_for_each(|line| sender.send(line)));
    let mut failures = Failures::default();
    loop {
        match lines.recv_timeout(SILENCE) {
            Ok(line) => {
                let line = String::from_utf8_lossy(&line?).into_owned();
                println!("{line}");
                failures.read(&line);
                observe(&line);
            }
            Err(RecvTimeoutError::Timeout) if child.try_wait()?.is_none() => {}
            Err(_) => break,
        }
    }
    let status = child.wait()?;
    ensure!(status.success(), "`{shown}`: {status}{}", failures.text);
    Ok(())
}

impl Failures {
    fn read(&mut self, line: &str) {
        if line.starts_with("---- ") {
            self.lines_left = LINES_MAX;
        } else if line == "failures:" {
            self.lines_left = 0;
        }
        if self.lines_left > 0 && !line.is_empty() {
            self.lines_left -= 1;
            self.text.push('\n');
            self.text.extend(line.chars().take(WIDTH_MAX));
        }
    }
}

const LINES_MAX: usize = 6;
const WIDTH_MAX: usize = 300;
const SILENCE: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_beginning_of_each_report_is_repeated() {
        let mut failures = Failures::default();
        for line in
            "test a ... ok|failures:|---- b ----||1|2|3|4|5|6|---- c ----|7|failures:|    b".split('|')
        {
            failures.read(line);
        }
        assert_eq!(failures.text, "\n---- b ----\n1\n2\n3\n4\n5\n---- c ----\n7");
    }
}
