//! The CPU time and memory of a process, from Linux's `/proc`. Elsewhere they are 0.

use std::time::Duration;

use anyhow::Result;

use crate::Process;

impl Process {
    /// The time that all its threads have run, in steps of 10 ms.
    pub fn cpu(&self) -> Duration {
        let stat = self.read("stat");
        let fields = stat.rsplit_once(") ").map_or("", |(_, fields)| fields).split(' ');
        let ticks: u64 = fields.skip(11).take(2).filter_map(|ticks| ticks.parse::<u64>().ok()).sum();
        Duration::from_millis(10 * ticks)
    }

    /// The exact time that its remaining threads have run. Use it while no thread ends.
    pub fn exact_cpu(&self) -> Duration {
        Duration::from_nanos(self.scheduled(0))
    }

    /// How often its remaining threads were given a processor.
    pub fn wake_ups(&self) -> u64 {
        self.scheduled(2)
    }

    /// Its resident memory.
    pub fn resident_mb(&self) -> u64 {
        self.memory_kb("VmRSS") / 1_000
    }

    /// The peak of its resident memory.
    pub fn peak_resident_mb(&self) -> u64 {
        self.memory_kb("VmHWM") / 1_000
    }

    /// Resets the peak to the current size, and returns that.
    pub fn reset_peak(&self) -> Result<u64> {
        std::fs::write(format!("/proc/{}/clear_refs", self.id()), "5")?;
        Ok(self.resident_mb())
    }

    /// A field of `/proc/<id>/status`, such as `RssAnon`.
    pub fn memory_kb(&self, field: &str) -> u64 {
        let parse =
            |line: &str| line.strip_prefix(field)?.trim_matches([':', '\t', ' ', 'k', 'B']).parse().ok();
        self.read("status").lines().find_map(parse).unwrap_or(0)
    }

    /// A column of `schedstat`, summed over its threads.
    fn scheduled(&self, column: usize) -> u64 {
        let threads = std::fs::read_dir(format!("/proc/{}/task", self.id())).into_iter().flatten().flatten();
        let numbers =
            threads.filter_map(|thread| std::fs::read_to_string(thread.path().join("schedstat")).ok());
        numbers.filter_map(|numbers| numbers.split_whitespace().nth(column)?.parse::<u64>().ok()).sum()
    }

    fn read(&self, file: &str) -> String {
        std::fs::read_to_string(format!("/proc/{}/{file}", self.id())).unwrap_or_default()
    }
}
