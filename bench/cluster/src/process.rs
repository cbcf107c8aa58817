//! A child process, and what it costs.

use std::net::TcpListener;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::{Failure, PATIENCE};

/// It is killed when this is dropped.
pub struct Process(pub Child);

impl Process {
    /// Starts a peer without output.
    pub fn silent(command: &mut Command) -> Result<Self, Failure> {
        let child = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn();
        Ok(Self(child.map_err(|error| format!("cannot start {}: {error}", command.get_program().display()))?))
    }

    /// The time that all its threads have run, in steps of 10 ms.
    pub fn cpu(&self) -> Duration {
        let stat = self.read("stat");
        let fields = stat.rsplit_once(") ").map_or("", |(_, fields)| fields).split(' ');
        Duration::from_millis(
            10 * fields.skip(11).take(2).filter_map(|ticks| ticks.parse::<u64>().ok()).sum::<u64>(),
        )
    }

    /// The exact time that its remaining threads have run. Use it while no thread ends.
    pub fn exact_cpu(&self) -> Duration {
        let threads =
            std::fs::read_dir(format!("/proc/{}/task", self.0.id())).into_iter().flatten().flatten();
        let of_thread = |thread: std::fs::DirEntry| {
            std::fs::read_to_string(thread.path().join("schedstat"))
                .ok()?
                .split(' ')
                .next()?
                .parse::<u64>()
                .ok()
        };
        Duration::from_nanos(threads.filter_map(of_thread).sum())
    }

    pub fn resident_mb(&self) -> u64 {
        self.megabytes("VmRSS:")
    }

    pub fn peak_resident_mb(&self) -> u64 {
        self.megabytes("VmHWM:")
    }

    /// Lets the peak begin again at the current size, and returns that.
    pub fn reset_peak(&self) -> Result<u64, Failure> {
        std::fs::write(format!("/proc/{}/clear_refs", self.0.id()), "5")?;
        Ok(self.resident_mb())
    }

    fn megabytes(&self, field: &str) -> u64 {
        let parse = |line: &str| line.strip_prefix(field)?.trim().strip_suffix(" kB")?.parse::<u64>().ok();
        self.read("status").lines().find_map(parse).unwrap_or(0) / 1_000
    }

    fn read(&self, file: &str) -> String {
        std::fs::read_to_string(format!("/proc/{}/{file}", self.0.id())).unwrap_or_default()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ended = self.0.kill().and_then(|()| self.0.wait());
    }
}

/// Ports that were free a moment ago.
pub fn free_ports<const N: usize>() -> Result<[u16; N], Failure> {
    let listeners = (0..N).map(|_| TcpListener::bind("127.0.0.1:0")).collect::<Result<Vec<_>, _>>()?;
    let ports = listeners.iter().map(|listener| Ok(listener.local_addr()?.port()));
    Ok(ports.collect::<Result<Vec<_>, Failure>>()?.try_into().expect("there are N"))
}

/// Retries until a peer that is starting answers.
pub async fn until_ok<T>(mut attempt: impl AsyncFnMut() -> Result<T, Failure>) -> Result<T, Failure> {
    let deadline = Instant::now() + PATIENCE;
    loop {
        match tokio::time::timeout_at(deadline, attempt()).await? {
            Err(_) if Instant::now() < deadline => sleep(Duration::from_millis(100)).await,
            result => return result,
        }
    }
}
