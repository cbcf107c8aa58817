//! Tests wait for facts and not for time, and take whatever port is free.

use super::repo::{Breach, Repo};
use super::words::code;

/// What shows that a file runs on tokio's paused clock or in a simulation, where sleeping takes no time.
const PAUSED: &[&str] = &[
    "start_paused = true",
    "start_paused(true)",
    "time::advance",
    "time::pause",
    "world.start(",
    "clusterluck::sim::",
    "use sim::",
];

/// The one sleep on a real clock: between two attempts of a loop that polls a real process. It decides no result.
const POLL: &str = "sleep(poll_pause(";

/// Hosts that a test could bind or dial.
const LOCAL_HOSTS: &[&str] = &["127.0.0.1:", "localhost:", "0.0.0.0:", "[::1]:", "[::]:", "127, 0, 0, 1], "];

pub(super) fn check(repo: &Repo) -> Vec<Breach> {
    let mut breaches = Vec::new();
    for file in repo.files.iter().filter(|file| file.path.ends_with(".rs") && file.is_under("tests")) {
        let is_paused = PAUSED.iter().any(|sign| file.text.contains(sign));
        for (at, line) in file.text.lines().enumerate() {
            let code = code(line);
            let sleeps = code.contains("thread::sleep(") || code.contains("sleep(") && !is_paused;
            if sleeps && !code.contains(POLL) {
                breaches.push(file.breach(
                    at + 1,
                    "a test that sleeps is slow or flaky: await the fact, pause the clock, or poll with `sleep(poll_pause(…))`",
                ));
            }
            if has_port(code) {
                breaches.push(file.breach(
                    at + 1,
                    "a fixed port may be in use: bind port 0; an address that is only data is 192.0.2.x (RFC 5737)",
                ));
            }
        }
    }
    breaches
}

/// Port 0 is any that is free.
fn has_port(code: &str) -> bool {
    let ports = LOCAL_HOSTS.iter().flat_map(|host| code.split(host).skip(1));
    ports.into_iter().any(|rest| rest.starts_with(|digit: char| ('1'..='9').contains(&digit)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tidy::repo::places;

    #[test]
    fn only_paused_tests_and_polls_may_sleep_and_none_has_a_port_of_its_own() {
        let paused = "#[tokio::test(start_paused = true)]\nasync fn f() { tokio::time::sleep(d).await; }\n";
        let real = "#[tokio::test]\nasync fn f() { tokio::time::sleep(d).await; }\nfn g() { bind(\"127.0.0.1:7022\"); }\n";
        let blocks = format!("{paused}fn g() {{ std::thread::sleep(d); bind(\"127.0.0.1:0\"); }}");
        let files = [
            ("a/tests/paused.rs", paused),
            ("a/tests/real.rs", real),
            ("a/tests/blocks.rs", &blocks),
            ("a/tests/polls.rs", "fn f() { while !is_up() { std::thread::sleep(poll_pause(waited)); } }"),
            ("a/src/b.rs", real),
        ];
        let caught = places(&check(&Repo::made_of(&files)));
        assert_eq!(caught, ["a/tests/blocks.rs:3", "a/tests/real.rs:2", "a/tests/real.rs:3"]);
    }
}
