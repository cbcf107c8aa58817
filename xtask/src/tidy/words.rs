//! Words that have no place in some files.

use super::repo::{Breach, File, Repo};

struct Ban {
    /// In which files.
    files: fn(&File) -> bool,
    words: &'static [&'static str],
    /// Also in comments.
    comments: bool,
    why: &'static str,
}

const BANS: &[Ban] = &[
    Ban {
        files: |file| file.path.starts_with("crates/workflow/src/"),
        words: &["== Sort::", "!= Sort::", "sort, Sort::", "{ sort: Sort::"],
        comments: false,
        why: "the compiler would not show this to the author of a new sort: use a method of `format/sort.rs`",
    },
    Ban {
        files: |file| file.is_under("proto"),
        words: &[
            "tokio",
            "rand::",
            "getrandom",
            "fastrand",
            "thread_rng",
            "OsRng",
            "SystemTime",
            "Instant::now",
            "elapsed()",
            "thread::",
            "spawn(",
            "std::fs",
            "std::env",
            "TcpListener",
            "TcpStream",
            "UdpSocket",
            "hashbrown",
            "HashMap",
            "HashSet",
            "RandomState",
        ],
        comments: false,
        why: "a pure core is given time and randomness, leaves I/O to its driver, and iterates in a fixed order",
    },
    Ban {
        files: is_simulated,
        words: &[
            "tokio::select",
            "sync::watch",
            "spawn_blocking",
            "block_in_place",
            "thread::spawn",
            "RandomState",
            "rand::random",
            "rand::thread_rng",
        ],
        comments: false,
        why: "a simulation could not repeat this: use its counterpart in `netcore::host`",
    },
    Ban {
        files: |file| is_simulated(file) && !file.path.ends_with("cookie.rs"),
        words: &["getrandom"],
        comments: false,
        why: "only a secret comes straight from the system: use `netcore::host::random`",
    },
    Ban {
        files: |file| {
            let is_program = file.path.ends_with("src/main.rs") || file.path.contains("/tests/");
            file.crate_name().is_some_and(|name| name != "cli") && !is_program
        },
        words: &["print!(", "println!(", "eprint!(", "eprintln!("],
        comments: false,
        why: "a library returns what it has to say, or makes it a tracing event",
    },
    Ban {
        files: |file| file.path.ends_with(".rs"),
        words: &["#[ignore]", "#[ignore = \""],
        comments: false,
        why: "an ignored test checks nothing: make it pass, or take it out",
    },
    Ban {
        files: |file| file.path.ends_with(".rs") || file.path.ends_with(".md"),
        words: &["```ignore", "```rust,ignore"],
        comments: true,
        why: "an ignored snippet rots: make it compile (`no_run` if it needs a network), or call it `text`",
    },
    Ban {
        files: |file| {
            [".rs", ".md", ".toml", ".sh", ".yml", ".yaml"].iter().any(|end| file.path.ends_with(end))
        },
        words: &["TODO", "FIXME", "XXX", "HACK"],
        comments: true,
        why: "do it now, or open an issue",
    },
    Ban {
        files: |_| true,
        words: &["/root/", "/home/", "/Users/", "/tmp/target"],
        comments: true,
        why: "that is a place on one machine: say it relative to the repository",
    },
];

pub(super) fn check(repo: &Repo) -> Vec<Breach> {
    let mut breaches = Vec::new();
    // This file names them all.
    for file in repo.files.iter().filter(|file| file.path != file!()) {
        let bans: Vec<_> = BANS.iter().filter(|ban| (ban.files)(file)).collect();
        for (at, line) in file.text.lines().enumerate() {
            for ban in &bans {
                let line = if ban.comments { line } else { code(line) };
                let line = &with_sync_prefix(line);
                if let Some(word) = ban.words.iter().find(|word| names(line, word)) {
                    breaches.push(file.breach(at + 1, format!("`{word}`: {}", ban.why)));
                }
            }
        }
    }
    breaches
}

/// Whether the file is library code that a simulated node runs.
fn is_simulated(file: &File) -> bool {
    file.crate_name().is_some_and(|name| !["cli", "sim", "storage"].contains(&name))
        && !file.is_under("host")
        && !file.is_under("proto")
}

/// A line of Rust without its comment.
pub(super) fn code(line: &str) -> &str {
    if line.trim_start().starts_with("//") { "" } else { line.split(" // ").next().unwrap_or(line) }
}

/// Spells out `sync::watch` where a `use` item names it in braces.
fn with_sync_prefix(line: &str) -> String {
    if line.contains("tokio::sync::{") { line.replace("watch", "sync::watch") } else { line.to_owned() }
}

/// Whether the word stands in the line by itself, and not within a longer word or path.
fn names(line: &str, word: &str) -> bool {
    let is_letter = |letter: char| letter.is_alphanumeric() || letter == '_';
    let joins_before = |letter: char| match word.starts_with('/') {
        true => is_letter(letter) || ".-~/}$*".contains(letter),
        false => word.starts_with(is_letter) && is_letter(letter),
    };
    let joins_after = |letter: char| word.ends_with(is_letter) && is_letter(letter);
    line.match_indices(word).any(|(at, _)| {
        let (before, after) = (&line[..at], &line[at + word.len()..]);
        !before.chars().next_back().is_some_and(joins_before)
            && !after.chars().next().is_some_and(joins_after)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tidy::repo::places;

    #[test]
    fn words_in_their_place_pass() {
        let files = [
            ("crates/a/src/proto/b.rs", "// tokio\nfn f(now: Instant) { respawn(x) }"),
            ("crates/a/src/driver.rs", "use tokio::time; // println!(x)"),
            ("crates/cli/src/main.rs", "fn f() { println!(); }"),
            ("a.md", "```text\nsrc/home/a.rs ~/root/ https://example.org/home/ mktemp.XXXXXX\n```"),
        ];
        assert_eq!(places(&check(&Repo::made_of(&files))), [""; 0]);
    }

    #[test]
    fn what_the_host_replaces_is_caught_in_drivers() {
        let text =
            "use tokio::sync::{Notify, watch};\nfn f() { tokio::select! {} }\nfn g() { getrandom::u64(); }";
        let files = [("crates/a/src/driver.rs", text), ("crates/a/src/host/mod.rs", text)];
        let expected = [1, 2, 3].map(|line| format!("crates/a/src/driver.rs:{line}"));
        assert_eq!(places(&check(&Repo::made_of(&files))), expected);
    }

    #[test]
    fn words_out_of_place_are_caught() {
        let files = [
            (
                "crates/a/src/proto/b.rs",
                "use tokio::time;\nfn f() { since.elapsed(); }\nfn g() { tasks.spawn(x); }",
            ),
            ("crates/a/src/c.rs", "fn f() { println!(); }\n/// ```ignore\n#[ignore]\nfn g() {}"),
            ("d.md", "# TODO: more\n(see /home/me)"),
        ];
        let caught = places(&check(&Repo::made_of(&files)));
        let proto = [1, 2, 3].map(|line| format!("crates/a/src/proto/b.rs:{line}"));
        let rest = ["crates/a/src/c.rs:1", "crates/a/src/c.rs:2", "crates/a/src/c.rs:3"];
        assert_eq!(caught[..3], rest);
        assert_eq!(caught[3..6], proto);
        assert_eq!(caught[6..], ["d.md:1", "d.md:2"]);
    }
}
