//! The workspace's own messages, as each crate's `wire.lock` keeps them: a change that another release would misread is a breach.
//!
//! postcard writes no field names, so a field more or less, or two that change places, is read as something else. What is
//! sent under one tag and version therefore stays as it is; of an enum, variants may be appended. The lock is made of the
//! sources, so no message has to be registered, and none can be forgotten.

mod compare;
mod messages;
mod shape;
mod types;

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, Result, ensure};

use super::repo::{Breach, Repo};

/// Prints how the messages differ from their locks, or rewrites the locks if the messages only grew.
pub(crate) fn run(root: &Path, update: bool) -> Result<()> {
    let outdated = outdated(&Repo::load(root)?)?;
    let mut failures = Vec::new();
    for lock in outdated {
        if update && lock.misread.is_empty() {
            std::fs::write(root.join(&lock.path), lock.text)
                .with_context(|| format!("writing {}", lock.path))?;
            println!("wire: {} written", lock.path);
        } else {
            failures.extend(lock.breaches().map(|breach| format!("{}: {}", breach.path, breach.message)));
        }
    }
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    println!("wire: all messages are as their locks say");
    Ok(())
}

/// The rule: as [`run`], for the gate.
pub(super) fn check(repo: &Repo) -> Vec<Breach> {
    match outdated(repo) {
        Ok(locks) => locks.into_iter().flat_map(Outdated::breaches).collect(),
        Err(error) => vec![Breach { path: "crates".to_owned(), line: 1, message: format!("{error:#}") }],
    }
}

/// A lock that differs from its crate's sources.
struct Outdated {
    path: String,
    /// The lock of the sources.
    text: String,
    /// The changes that another release would misread.
    misread: Vec<String>,
}

impl Outdated {
    fn breaches(self) -> impl Iterator<Item = Breach> {
        let messages = if self.misread.is_empty() { vec![LACKING.to_owned()] } else { self.misread };
        messages.into_iter().map(move |message| Breach { path: self.path.clone(), line: 1, message })
    }
}

fn outdated(repo: &Repo) -> Result<Vec<Outdated>> {
    // A crate may have lost all its messages.
    let locks = repo.files.iter().filter(|file| file.path.ends_with("/wire.lock"));
    let mut by_lock: BTreeMap<String, Vec<_>> = locks.map(|file| (file.path.clone(), Vec::new())).collect();
    for message in messages::of(repo)? {
        let (package, _) = message.name.split_once(' ').expect("a name begins with its crate");
        by_lock.entry(format!("crates/{package}/wire.lock")).or_default().push(message);
    }
    let mut outdated = Vec::new();
    for (path, messages) in by_lock {
        let locked = repo.file(&path).map_or("", |lock| &lock.text);
        let text = shape::print(&messages);
        if text != locked {
            let misread =
                compare::breaches(&shape::parse(locked).with_context(|| path.clone())?, &messages, RETIRED);
            outdated.push(Outdated { path, text, misread });
        }
    }
    Ok(outdated)
}

/// Messages that the latest release never sends to a node of its own or a later release. They and their replies may leave the locks.
/// Their tags and versions are never used again, because an earlier release may still send them.
const RETIRED: &[&str] = &[
    // Release 0.1.6 sends these two only after its peer has rejected their successor.
    "control control leave 1",
    "keyed ask 1",
];
const LACKING: &str = "it lacks what was added or retired: `cargo xtask wire --update`";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tidy::repo::places;

    #[test]
    fn each_crate_is_held_to_its_own_lock() {
        let source = "#[derive(Serialize)] struct Get(u8); impl Wire for Get { const TAG: &str = \"get\"; }";
        let lock = outdated(&Repo::made_of(&[("crates/x/src/lib.rs", source)])).unwrap().remove(0).text;
        let found = |path, source: &str| {
            places(&check(&Repo::made_of(&[(path, source), ("crates/x/wire.lock", &lock)])))
        };
        assert_eq!(found("crates/x/src/lib.rs", source), [""; 0]);
        assert_eq!(found("crates/x/src/lib.rs", &source.replace("u8", "i8")), ["crates/x/wire.lock:1"]);
        assert_eq!(found("crates/y/src/lib.rs", source), ["crates/x/wire.lock:1", "crates/y/wire.lock:1"]);
    }
}
