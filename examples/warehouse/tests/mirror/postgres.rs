//! A private PostgreSQL, on a Unix socket in a temporary folder.
//!
//! Its programs come from PATH, or from Debian's package `postgresql`. They refuse to run as root, so root runs them as `nobody`.

use std::os::unix::fs::{MetadataExt, chown};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;
use std::{env, fs};

use anyhow::{Context, Result};
use tempfile::TempDir;
use testkit::{Process, Signal, output, until_ok};
use tokio_postgres::Config;

pub(crate) struct Postgres {
    server: Option<Process>,
    programs: PathBuf,
    is_root: bool,
    folder: TempDir,
}

impl Postgres {
    /// Creates a database, and starts its server.
    pub(crate) async fn create() -> Result<Self> {
        let folder = tempfile::tempdir()?;
        let is_root = fs::metadata(&folder)?.uid() == 0;
        if is_root {
            chown(&folder, Some(NOBODY), Some(NOBODY))?;
        }
        let mut this = Self { server: None, programs: programs()?, is_root, folder };
        output(this.command("initdb").args([
            "-D",
            "data",
            "-U",
            USER,
            "-A",
            "trust",
            "-E",
            "UTF8",
            "--no-sync",
        ]))?;
        this.start().await?;
        Ok(this)
    }

    pub(crate) async fn start(&mut self) -> Result<()> {
        let mut postgres = self.command("postgres");
        postgres.args(["-D", "data", "-c", "listen_addresses=", "-c", "unix_socket_permissions=0700"]);
        self.server = Some(Process::silent(postgres.arg("-k").arg(self.folder.path()))?);
        until_ok(async || self.query("SELECT 1")).await?;
        Ok(())
    }

    /// Stops the server, which closes its connections.
    pub(crate) fn stop(&mut self) -> Result<()> {
        let mut server = self.server.take().context("it is not running")?;
        server.signal(Signal::INT)?;
        server.wait()
    }

    pub(crate) fn config(&self) -> Config {
        Config::new().host_path(self.folder.path()).user(USER).clone()
    }

    /// The rows of a result, with `|` between their columns.
    pub(crate) fn query(&self, sql: &str) -> Result<String> {
        let mut psql = self.command("psql");
        psql.args(["--no-psqlrc", "--tuples-only", "--no-align", "--command", sql]);
        Ok(output(&mut psql)?.trim().to_owned())
    }

    /// The user's environment is left out, because it could name another server.
    fn command(&self, program: &str) -> Command {
        let mut command = Command::new(self.programs.join(program));
        command.current_dir(&self.folder).env_clear().env("PGHOST", self.folder.path()).env("PGUSER", USER);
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
const USER: &str = "postgres";
const NOBODY: u32 = 65_534;
