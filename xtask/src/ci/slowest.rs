//! The crates that take longest to build, and the tests that take longest to run. So growth shows in each log of the gate.

use std::fmt::Write as _;
use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use serde_json::Value;

/// Infers how long each test has taken, which stable Rust does not report.
///
/// A test program starts its tests in the order of their names: one on each thread, and the next whenever one ends.
pub(super) struct TestTimes {
    threads: usize,
    program_began: Duration,
    /// The current program's tests so far, each with its end.
    ended: Vec<(Duration, String)>,
    times: Vec<(Duration, String)>,
}

impl TestTimes {
    pub(super) fn new(threads: usize) -> Self {
        Self { threads, program_began: Duration::ZERO, ended: Vec::new(), times: Vec::new() }
    }

    /// Takes a line of the output of `cargo test`, with when it was printed.
    pub(super) fn read(&mut self, line: &str, now: Duration) {
        if line.starts_with("running ") {
            self.program_began = now;
            self.ended.clear();
        } else if line.starts_with("test result: ") {
            self.finish_program();
        } else if let Some((name, _)) = line.strip_prefix("test ").and_then(|rest| rest.split_once(" ... ")) {
            self.ended.push((now, name.to_owned()));
        }
    }

    fn finish_program(&mut self) {
        let ends = self.ended.iter().map(|(end, _)| *end);
        let starts = Vec::from_iter(std::iter::repeat_n(self.program_began, self.threads).chain(ends));
        self.ended.sort_by(|(_, name), (_, other)| name.cmp(other));
        for ((end, name), start) in self.ended.drain(..).zip(starts) {
            self.times.push((end.saturating_sub(start), name));
        }
    }

    pub(super) fn report(self) -> String {
        ranking("tests", self.times)
    }
}

/// Reads the page that `cargo --timings` has written.
pub(super) fn build_report(root: &Path) -> Result<String> {
    let page = fs::read_to_string(root.join("target/cargo-timings/cargo-timing.html"))?;
    Ok(ranking("builds", build_times(&page).context("cargo's page of timings has another form")?))
}

fn build_times(page: &str) -> Option<Vec<(Duration, String)>> {
    let (_, data) = page.split_once("const UNIT_DATA = ")?;
    let units: Vec<Value> = serde_json::Deserializer::from_str(data).into_iter().next()?.ok()?;
    let time = |unit: &Value| {
        let name = format!("{} {}", unit["name"].as_str()?, unit["target"].as_str()?.trim());
        Some((Duration::try_from_secs_f64(unit["duration"].as_f64()?).ok()?, name))
    };
    units.iter().map(time).collect()
}

fn ranking(what: &str, mut times: Vec<(Duration, String)>) -> String {
    times.sort_by(|one, other| other.cmp(one));
    let sum: Duration = times.iter().map(|(time, _)| *time).sum();
    let mut text =
        format!("the slowest of {} {what}, which take {} s together:\n", times.len(), sum.as_secs());
    for (time, name) in times.iter().take(SHOWN) {
        writeln!(text, "{:>7.1} s  {}", time.as_secs_f64(), name.trim_end()).expect("a String takes all");
    }
    text
}

const SHOWN: usize = 15;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_test_begins_when_an_earlier_one_frees_its_thread() {
        let mut times = TestTimes::new(2);
        for (second, line) in [
            (10, "running 3 tests"),
            (11, "test b ... ok"),
            (14, "test c ... FAILED"),
            (17, "test a has been running for over 60 seconds"),
            (19, "test a ... ok"),
            (19, "test result: FAILED. 2 passed; 1 failed"),
        ] {
            times.read(line, Duration::from_secs(second));
        }
        let expected =
            "the slowest of 3 tests, which take 13 s together:\n    9.0 s  a\n    3.0 s  c\n    1.0 s  b\n";
        assert_eq!(times.report(), expected);
    }

    #[test]
    fn the_times_of_a_build_come_from_the_script_of_its_page() {
        let page = r#"<script>const UNIT_DATA = [{"name": "a", "target": " lib (test)", "duration": 2.5}]; const B = 1;"#;
        assert_eq!(build_times(page), Some(vec![(Duration::from_millis(2_500), "a lib (test)".to_owned())]));
        assert_eq!(build_times("<html>"), None);
    }
}
