//! A child process that cannot outlive its owner.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::Mutex;
use std::sync::mpsc::{self, Receiver};

use anyhow::{Context, Result, anyhow, ensure};
use serde_json::Value;

use crate::wait::{PATIENCE, poll, short_pause};

/// A running program. Dropping it kills the program, and prints the end of its log if a test is failing.
#[derive(Debug)]
pub struct Process {
    pub(crate) name: String,
    child: Child,
    /// The mutex only makes this type `Sync`.
    pub(crate) lines: Mutex<Receiver<String>>,
    /// The log file, and its length when this process started.
    log: Option<(PathBuf, usize)>,
}

impl Process {
    /// Starts a program with pipes for its input and output. Standard error is left as the command has it.
    pub fn spawn(command: &mut Command) -> Result<Self> {
        Self::start(command.stdin(Stdio::piped()).stdout(Stdio::piped()))
    }

    /// Starts a program that ends with its input, and appends its standard error to a log file.
    pub fn node(command: &mut Command, log: &Path) -> Result<Self> {
        let file = File::options().create(true).append(true).open(log).context("opening a log")?;
        let earlier = usize::try_from(file.metadata()?.len())?;
        // Job control sends SIGCONT to the whole process group of the tests, which would resume a stopped node.
        #[cfg(unix)]
        std::os::unix::process::CommandExt::process_group(command, 0);
        let mut process = Self::spawn(command.stderr(file))?;
        process.log = Some((log.to_owned(), earlier));
        Ok(process)
    }

    /// Starts a program, and discards its output.
    pub fn silent(command: &mut Command) -> Result<Self> {
        Self::start(command.stdout(Stdio::null()).stderr(Stdio::null()))
    }

    fn start(command: &mut Command) -> Result<Self> {
        let name = shown(command);
        let mut child = command.spawn().with_context(|| format!("cannot start `{name}`"))?;
        let (sender, lines) = mpsc::sync_channel(UNREAD_LINES_MAX);
        if let Some(output) = child.stdout.take() {
            let mut lines = BufReader::new(output).lines().map_while(Result::ok);
            std::thread::spawn(move || lines.try_for_each(|line| sender.send(line)));
        }
        Ok(Self { name, child, lines: Mutex::new(lines), log: None })
    }

    /// Its process id.
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Writes a line to its input.
    pub fn send(&mut self, line: &str) -> Result<()> {
        let input = self.child.stdin.as_mut().context("its input is closed")?;
        input.write_all(format!("{line}\n").as_bytes()).with_context(|| format!("`{}` has ended", self.name))
    }

    /// Closes its input.
    pub fn end_input(&mut self) {
        drop(self.child.stdin.take());
    }

    /// Waits for the next line of its output.
    pub fn line(&mut self) -> Result<String> {
        let line = self.lines.get_mut().expect("it is never locked").recv_timeout(PATIENCE);
        line.map_err(|error| anyhow!("`{}` printed no line: {error}", self.name))
    }

    /// Waits for the next JSON document of its output, which may have several lines.
    pub fn document(&mut self) -> Result<Value> {
        let mut text = String::new();
        loop {
            text += &self.line()?;
            if let Some(document) = parsed(&text) {
                return document;
            }
        }
    }

    /// Waits for the document that `clusterluck --json start` prints when it is ready, and returns the node's port.
    pub fn ready(&mut self) -> Result<u16> {
        let ready = self.document()?;
        let port = ready["data"]["port"].as_u64().and_then(|port| u16::try_from(port).ok());
        port.with_context(|| format!("`{}` did not start: {ready}", self.name))
    }

    /// Its log so far, without that of earlier processes in the same file.
    pub fn log(&self) -> String {
        let Some((path, earlier)) = &self.log else { return String::new() };
        String::from_utf8_lossy(fs::read(path).unwrap_or_default().get(*earlier..).unwrap_or_default()).into()
    }

    /// Sends it a signal.
    #[cfg(unix)]
    pub fn signal(&self, sent: crate::Signal) -> Result<()> {
        signal(self.id(), sent)
    }

    /// Its exit status, if it has exited.
    pub fn status(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().ok().flatten()
    }

    /// Waits until it has exited. Any status but success is an error.
    pub fn wait(&mut self) -> Result<()> {
        let status = poll(PATIENCE, short_pause, || {
            self.status().with_context(|| format!("`{}` still runs", self.name))
        })?;
        ensure!(status.success(), "`{}` did not stop gracefully: {status}", self.name);
        Ok(())
    }

    /// Closes its input, and [waits](Self::wait).
    pub fn stop(&mut self) -> Result<()> {
        self.end_input();
        self.wait()
    }

    /// Kills it with SIGKILL, unless it has exited, and waits until it is gone.
    pub fn kill(&mut self) {
        // Both fail only for a process that is gone.
        let _gone = self.child.kill().and_then(|()| self.child.wait());
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
        if std::thread::panicking() && self.log.is_some() {
            let log = self.log();
            let tail: Vec<&str> = log.lines().skip(log.lines().count().saturating_sub(LOG_LINES)).collect();
            eprintln!("--- the end of the log of `{}`\n{}", self.name, tail.join("\n"));
        }
    }
}

/// Sends a signal to the process with this id.
#[cfg(unix)]
pub fn signal(id: u32, signal: crate::Signal) -> Result<()> {
    let pid = rustix::process::Pid::from_raw(i32::try_from(id)?).context("0 is no process")?;
    Ok(rustix::process::kill_process(pid, signal)?)
}

/// Runs a command to its end, and returns its output. The error of a failed command has all that it printed.
pub fn output(command: &mut Command) -> Result<String> {
    let output = command.output().with_context(|| format!("cannot start `{}`", shown(command)))?;
    let (out, err) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    ensure!(output.status.success(), "`{}` failed: {}{}", shown(command), out.trim(), err.trim());
    Ok(out.into())
}

/// The program and arguments that run one test of the current program. A test starts itself as a node with them.
///
/// # Panics
///
/// If the program's path is unknown.
pub fn this_test(name: &str) -> [std::ffi::OsString; 4] {
    let program = std::env::current_exe().expect("a running program has a path");
    [program.into(), "--exact".into(), name.into(), "--nocapture".into()]
}

/// `None` if the text is only the beginning of a document.
pub(crate) fn parsed(text: &str) -> Option<Result<Value>> {
    match serde_json::from_str(text) {
        Err(error) if error.is_eof() => None,
        document => Some(document.with_context(|| format!("`{text}` is not JSON"))),
    }
}

fn shown(command: &Command) -> String {
    let program = Path::new(command.get_program()).file_name();
    let words: Vec<_> =
        program.into_iter().chain(command.get_args()).map(|word| word.to_string_lossy()).collect();
    words.join(" ")
}

/// Beyond this, the program blocks on its output until a line is read.
const UNREAD_LINES_MAX: usize = 1_024;
const LOG_LINES: usize = 60;

#[cfg(all(test, unix))]
mod tests {
    use super::*;

    #[test]
    fn a_document_may_have_several_lines_and_the_end_of_the_output_is_an_error() {
        let mut cat = Process::spawn(&mut Command::new("cat")).unwrap();
        cat.send("{\"data\":\n{\"port\": 7}}").unwrap();
        assert_eq!(cat.ready().unwrap(), 7);
        cat.stop().unwrap();
        assert!(cat.line().unwrap_err().to_string().starts_with("`cat` printed no line"));
    }

    #[test]
    fn a_dropped_process_is_gone_and_a_killed_one_did_not_stop_gracefully() {
        let id = Process::spawn(Command::new("sleep").arg("1000")).unwrap().id();
        assert!(signal(id, crate::Signal::CONT).is_err());
        let mut cat = Process::spawn(&mut Command::new("cat")).unwrap();
        cat.kill();
        assert!(cat.stop().is_err());
    }
}
