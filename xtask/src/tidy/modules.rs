//! The lower modules of a crate do not use the higher ones. Cargo enforces that only between crates.

use super::repo::{Breach, Repo};

/// For a crate, its layers of modules from the bottom. A module that is not named here stands above them.
const LAYERS: &[(&str, &[&[&str]])] = &[
    ("durable", &[&["catalog", "error", "format", "schedule", "status", "sync", "version"], &["client"]]),
    (
        "workflow",
        &[
            &["error", "failure", "journal", "mark", "payload", "rewind", "summary", "ticket", "timetable"],
            &["replay"],
        ],
    ),
];

pub(super) fn check(repo: &Repo) -> Vec<Breach> {
    let mut breaches = Vec::new();
    for (name, layers) in LAYERS {
        let folder = format!("crates/{name}/src/");
        let height = |path: &str| {
            let module = path.split(|letter: char| !letter.is_alphanumeric() && letter != '_').next();
            layers.iter().position(|layer| module.is_some_and(|module| layer.contains(&module)))
        };
        for file in &repo.files {
            let Some(own) = file.path.strip_prefix(&folder).and_then(height) else { continue };
            for (number, line) in (1..).zip(file.text.lines()) {
                let code = line.split("//").next().unwrap_or_default();
                if code.split("crate::").skip(1).any(|path| height(path).is_none_or(|used| used > own)) {
                    breaches
                        .push(file.breach(number, "this module may use only its own layer and those below"));
                }
            }
        }
    }
    breaches
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tidy::repo::places;

    #[test]
    fn an_import_from_a_higher_layer_is_caught() {
        let text = "/// See [`crate::Store`].\nuse crate::client::Client;\nuse crate::leader::Leader;";
        let paths = ["format", "client", "turns"].map(|module| format!("crates/durable/src/{module}/mod.rs"));
        let repo = Repo::made_of(&paths.each_ref().map(|path| (path.as_str(), text)));
        let mut found = places(&check(&repo));
        found.sort();
        let expected = ["client/mod.rs:3", "format/mod.rs:2", "format/mod.rs:3"];
        assert_eq!(found, expected.map(|place| format!("crates/durable/src/{place}")));
    }
}
