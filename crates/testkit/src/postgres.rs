//! A private PostgreSQL, on a Unix socket in a folder of the test.
//!
//! Its programs come from PATH, or from Debian's package `postgresql`. They refuse to run as root, so root runs them as `nobody`.

use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

use anyhow::{Context, Result};

use crate::{PATIENCE, Process, Signal, output, until};

/// A database and its server.
#[derive(Debug)]
pub struct Postgres {
    server: Option<Process>,
    programs: PathBuf,
    is_root: bool,
    folder: PathBuf,
    /// It is also part of the socket's name.
    port: u16,
}

impl Postgres {
    /// Its only user, who needs no password.
    pub const USER: &str = "postgres";

    /// Whether this machine has the programs.
    #[must_use]
    pub fn is_installed() -> bool {
        programs().is_ok()
    }

    /// Creates a database in an empty folder, which also gets its socket, and starts its server.
    pub fn create(folder: &Path) -> Result<Self> {
        let folder = folder.to_owned();
        let is_root = fs::metadata(&folder)?.uid() == 0;
        if is_root {
            chown(&folder, Some(NOBODY), Some(NOBODY))?;
        }
        let mut this = Self { server: None, programs: programs()?, is_root, folder, port: PORT };
        output(this.command("initdb").args([
            "-D",
            "data",
            "-U",
            Self::USER,
            "-A",
            "trust",
            "-E",
            "UTF8",
            "--no-sync",
        ]))?;
        this.start()?;
        Ok(this)
    }

    /// Starts the server, and waits until it answers.
    pub fn start(&mut self) -> Result<()> {
        self.start_with(PORT, &[])
    }

    /// Like [`start`](Self::start), with further settings. It uses the port only if they have `listen_addresses`.
    pub fn start_with(&mut self, port: u16, settings: &[&str]) -> Result<()> {
        self.port = port;
        let mut postgres = self.command("postgres");
        postgres.args(["-D", "data", "-c", "listen_addresses=", "-c", "unix_socket_permissions=0700"]);
        postgres.args(settings.iter().flat_map(|setting| ["-c", setting]));
        self.server = Some(Process::silent(postgres.arg("-k").arg(&self.folder))?);
        until(PATIENCE, || self.query("SELECT 1").map(drop))
    }

    /// Stops the server, which closes its connections.
    pub fn stop(&mut self) -> Result<()> {
        let mut server = self.server.take().context("it is not running")?;
        server.signal(Signal::INT)?;
        server.wait()
    }

    /// Ends the server at once and without a checkpoint. Its next start recovers as after a crash.
    pub fn crash(&mut self) -> Result<()> {
        let mut server = self.server.take().context("it is not running")?;
        server.signal(Signal::QUIT)?;
        server.wait()
    }

    /// The URL of a database, through the Unix socket.
    #[must_use]
    pub fn url(&self, database: &str) -> String {
        format!(
            "postgres:///{database}?host={}&port={}&user={}",
            self.folder.display(),
            self.port,
            Self::USER
        )
    }

    /// Writes a file of its data directory, which only the server can read.
    pub fn write(&self, name: &str, text: &str) -> Result<()> {
        let path = self.folder.join("data").join(name);
        fs::write(&path, text)?;
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600))?;
        if self.is_root {
            chown(&path, Some(NOBODY), Some(NOBODY))?;
        }
        Ok(())
    }

    /// The path of its `psql`.
    #[must_use]
    pub fn psql(&self) -> PathBuf {
        self.programs.join("psql")
    }

    /// The rows of a result, with `|` between their columns.
    pub fn query(&self, sql: &str) -> Result<String> {
        let mut psql = self.command("psql");
        psql.args(["--no-psqlrc", "--tuples-only", "--no-align", "--command", sql]);
        Ok(output(&mut psql)?.trim().to_owned())
    }

    /// The user's environment is left out, because it could name another server.
    fn command(&self, program: &str) -> Command {
        let mut command = Command::new(self.programs.join(program));
        command.current_dir(&self.folder).env_clear().env("PGHOST", &self.folder).env("PGUSER", Self::USER);
        command.env("PGPORT", self.port.to_string());
        if self.is_root {
            command.uid(NOBODY).gid(NOBODY);
        }
        command
    }
}

impl Drop for Postgres {
    /// SIGKILL would leave its child processes and its shared memory behind.
    fn drop(&mut self) {
        let _stopped_or_killed = self.stop();
    }
}

fn programs() -> Result<PathBuf> {
    let path = env::var_os("PATH").unwrap_or_default();
    let versions = fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
    let mut folders = env::split_paths(&path).chain(versions.map(|version| version.path().join("bin")));
    let found = folders.find(|folder| PROGRAMS.iter().all(|program| folder.join(program).is_file()));
    found.with_context(|| format!("install PostgreSQL: no folder of PATH has all of {PROGRAMS:?}"))
}

const PROGRAMS: [&str; 3] = ["initdb", "postgres", "psql"];
/// The default of every client.
const PORT: u16 = 5_432;
const NOBODY: u32 = 65_534;
