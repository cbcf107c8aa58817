//! Nodes to run commands on. Every wait ends with a fact or a deadline, and whatever is started dies with the test.

use std::ffi::OsStr;
use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Output, Stdio};
use std::sync::Mutex;
use std::time::Duration;

use serde_json::Value;
use tempfile::{TempDir, TempPath};
use testkit::{Port, Process, Signal};
pub(crate) use testkit::{eventually, in_time, not_tested, poll_pause};
use tokio::io::AsyncWriteExt;
use tokio::process::Command;
use tokio::time::{Interval, MissedTickBehavior};

use crate::schemas::assert_valid;

/// A folder with a cookie, and a home of its own for whatever is run.
pub(crate) struct Place {
    folder: TempDir,
    reserved: Mutex<Vec<Port>>,
}

impl Place {
    pub(crate) fn new() -> Self {
        let place = Self { folder: tempfile::tempdir().unwrap(), reserved: Mutex::default() };
        let cookie = clusterluck::netkernel::Cookie::generate().unwrap();
        cookie.write_new_file(place.cookie()).unwrap();
        place
    }

    pub(crate) fn path(&self) -> &Path {
        self.folder.path()
    }

    pub(crate) fn cookie(&self) -> PathBuf {
        self.path().join("cookie")
    }

    /// A file of this content that only its owner can read.
    pub(crate) fn private_file(&self, name: &str, content: &str) -> PathBuf {
        let path = self.path().join(name);
        std::fs::write(&path, content).unwrap();
        std::fs::set_permissions(&path, Permissions::from_mode(0o600)).unwrap();
        path
    }

    /// The binary, in this place: nothing of the user's settings reaches it.
    pub(crate) fn binary(&self) -> Command {
        self.command(&[env!("CARGO_BIN_EXE_clusterluck")])
    }

    /// The binary, run by another program that takes it and its arguments last.
    pub(crate) fn binary_by(&self, runner: &[&str]) -> Command {
        self.command(&[runner, &[env!("CARGO_BIN_EXE_clusterluck")]].concat())
    }

    /// Any program with its arguments, in this place.
    pub(crate) fn command(&self, words: &[impl AsRef<OsStr>]) -> Command {
        let mut command = Command::new(&words[0]);
        for (name, _) in
            std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("CLUSTERLUCK"))
        {
            command.env_remove(name);
        }
        command.args(&words[1..]).env("HOME", self.path()).env("XDG_CONFIG_HOME", self.path().join("config"));
        command.env("TMPDIR", self.path()).stdin(Stdio::null()).kill_on_drop(true);
        command
    }

    /// The binary, connected to the node at this port.
    pub(crate) fn towards(&self, port: &str) -> Command {
        let mut command = self.binary();
        command.args(["-p", port, "--cookie-file"]).arg(self.cookie());
        command
    }

    /// Runs a command on the node at this port.
    pub(crate) async fn run_at(&self, port: impl ToString, arguments: &[&str]) -> Run {
        finished(self.towards(&port.to_string()).args(arguments)).await
    }

    /// Runs the binary to its end.
    pub(crate) async fn run(&self, arguments: &[&str]) -> Run {
        finished(self.binary().args(arguments)).await
    }

    /// A port at which nobody listens, and that the system gives to no other test while this place exists.
    pub(crate) fn reserve_port(&self) -> String {
        let port = Port::reserve().unwrap();
        let number = port.number.to_string();
        self.reserved.lock().unwrap().push(port);
        number
    }

    /// Starts a node on a free port with this place's cookie.
    pub(crate) async fn node(&self, id: &str, more: &[&str]) -> Node<'_> {
        self.node_at(id, &self.reserve_port(), more).await
    }

    /// Starts a node on the port that another had.
    pub(crate) async fn node_at(&self, id: &str, port: &str, more: &[&str]) -> Node<'_> {
        let mut command = self.binary();
        command.args(["--json", "start", id, "--listen", &format!("127.0.0.1:{port}"), "--stop-on-eof"]);
        if !more.contains(&"--cookie-file") {
            command.arg("--cookie-file").arg(self.cookie());
        }
        if !more.contains(&"--data-dir") {
            command.arg("--in-memory");
        }
        command.args(more);
        self.started(id, command).await
    }

    /// Runs a command that starts a node, and waits until it is ready.
    pub(crate) async fn started(&self, id: &str, command: Command) -> Node<'_> {
        let mut node = self.spawn(id, "", command);
        node.ready = node.process.next_document().await;
        assert_eq!(node.ready["ok"], true, "{}", node.ready);
        assert_valid("start", &node.ready);
        node.port = node.ready["data"]["port"].to_string();
        node
    }

    /// Starts any program as a node, and does not wait.
    pub(crate) fn spawn(&self, id: &str, port: &str, mut command: Command) -> Node<'_> {
        // Some tests count the files of the place.
        let log = tempfile::NamedTempFile::new().unwrap().into_temp_path();
        let process = Process::node(command.as_std_mut(), &log).unwrap();
        Node { place: self, id: id.to_owned(), port: port.to_owned(), ready: Value::Null, process, _log: log }
    }
}

/// A node in a process of its own.
pub(crate) struct Node<'a> {
    place: &'a Place,
    pub(crate) id: String,
    pub(crate) port: String,
    /// The document it printed when it was ready.
    pub(crate) ready: Value,
    pub(crate) process: Process,
    _log: TempPath,
}

impl Node<'_> {
    /// Runs a command against this node.
    pub(crate) async fn run(&self, arguments: &[&str]) -> Run {
        finished(self.place.towards(&self.port).args(["-I", &self.id]).args(arguments)).await
    }

    /// The data of a command that has to succeed.
    pub(crate) async fn data(&self, arguments: &[&str]) -> Value {
        let run = self.run(arguments).await;
        let document = run.document();
        assert_eq!(document["ok"], true, "{arguments:?}: {document}");
        assert_valid(arguments[0], &document);
        assert!(run.success, "{arguments:?} ended with a failure");
        document["data"].clone()
    }

    /// A change that has to succeed: it says so and no more.
    pub(crate) async fn change(&self, arguments: &[&str]) {
        let document = self.run(arguments).await.document();
        assert_eq!(document, serde_json::json!({"ok": true}), "{arguments:?}");
        assert_valid(arguments[0], &document);
    }

    /// The node still answers.
    pub(crate) async fn assert_unharmed(&self) {
        assert_eq!(self.data(&["ping"]).await, "pong");
    }

    pub(crate) fn signal(&self, signal: Signal) {
        self.process.signal(signal).unwrap();
    }

    /// Waits until its log has this text.
    pub(crate) async fn says(&mut self, text: &str) {
        self.process.logs(text).await;
    }

    /// Closes its standard input.
    pub(crate) fn end_input(&mut self) {
        self.process.end_input();
    }

    /// Waits until it has ended. Returns whether it stopped gracefully, and its log.
    pub(crate) async fn ended(mut self) -> (bool, String) {
        (self.process.exited().await.success(), self.process.log())
    }
}

/// What a run of the binary came to.
#[derive(Debug)]
pub(crate) struct Run {
    pub(crate) success: bool,
    pub(crate) out: String,
    pub(crate) err: String,
}

impl From<Output> for Run {
    fn from(Output { status, stdout, stderr }: Output) -> Self {
        let text = |bytes| String::from_utf8(bytes).unwrap();
        Self { success: status.success(), out: text(stdout), err: text(stderr) }
    }
}

impl Run {
    /// The documents of a session.
    pub(crate) fn documents(&self) -> Vec<Value> {
        serde_json::Deserializer::from_str(&self.out).into_iter().collect::<Result<_, _>>().unwrap()
    }

    /// The one document on standard output.
    pub(crate) fn document(&self) -> Value {
        serde_json::from_str(&self.out).unwrap_or_else(|error| panic!("{error} in {self:?}"))
    }

    /// The message of a failure, which is all there is.
    pub(crate) fn failure(&self) -> String {
        assert!(!self.success, "{self:?}");
        let document = self.document();
        let message = document["error"]["message"].as_str().expect("a failure has a message").to_owned();
        assert_eq!(document["ok"], false);
        assert_valid("failure", &document);
        message
    }

    /// The one line on standard error of a failure for people.
    pub(crate) fn error_line(&self) -> &str {
        assert!(!self.success && self.out.is_empty(), "{self:?}");
        let line = self.err.strip_prefix("error: ").unwrap_or_else(|| panic!("{self:?}"));
        let line = line.strip_suffix('\n').expect("a line ends");
        assert!(!line.contains('\n') && line.is_ascii() | !line.chars().any(char::is_control), "{self:?}");
        line
    }
}

/// Runs a command to its end.
pub(crate) async fn finished(command: &mut Command) -> Run {
    in_time(command.output()).await.unwrap().into()
}

/// Runs a command to its end, with this input in a pipe.
pub(crate) async fn piped(command: &mut Command, input: &[u8]) -> Run {
    let mut child =
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    // Input that is rejected need not be read to its end.
    let _rejected = child.stdin.take().unwrap().write_all(input).await;
    in_time(child.wait_with_output()).await.unwrap().into()
}

/// Starts a command that goes on, such as a watch. Its standard error is discarded.
pub(crate) fn running(command: &mut Command) -> Process {
    Process::spawn(command.as_std_mut().stderr(Stdio::null())).unwrap()
}

/// The data of the next line of such a command, which must be a document that fits this schema.
pub(crate) async fn line_of(process: &mut Process, schema: &str) -> Value {
    let line = process.next_line().await.expect("it goes on");
    let mut document: Value = serde_json::from_str(&line).unwrap();
    assert_valid(schema, &document);
    document["data"].take()
}

/// Chooses the size of a test under load. `cargo xtask deep runbooks` sets `TEST_FULL_SIZE`.
pub(crate) fn sized<T>(suite: T, full: T) -> T {
    if std::env::var_os("TEST_FULL_SIZE").is_some() { full } else { suite }
}

/// Paces a load. A busy machine skips ticks, so that the load never takes all the CPU from the nodes to catch up.
pub(crate) fn pace(period_ms: u64) -> Interval {
    let mut pace = tokio::time::interval(Duration::from_millis(period_ms));
    pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
    pace
}
