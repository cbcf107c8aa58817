//! The lower modules of a crate do not use the higher ones. Cargo enforces that only between crates.

use super::repo::{Breach, Repo};

/// For a crate, its layers of modules from the bottom. A module that is not named here stands above them.
const LAYERS: &[(&str, &[&[&str]])] = &[
    (
        "durable",
        &[
            &["build_id", "catalog", "error", "format", "schedule", "status", "sync", "times", "version"],
            &["client"],
        ],
    ),
    (
        "workflow",
        &[
            &["format"],
            &["replay", "resume"],
            &["execution"],
            &["queue", "server"],
            &["client", "function", "names"],
        ],
    ),
];

/// The crates in which every module must belong to a layer.
const COMPLETE: &[&str] = &["workflow"];

pub(super) fn check(repo: &Repo) -> Vec<Breach> {
    let mut breaches = Vec::new();
    for (name, layers) in LAYERS {
        let folder = format!("crates/{name}/src/");
        let height = |path: &str| {
            let module = path.split(|letter: char| !letter.is_alphanumeric() && letter != '_').next();
            layers.iter().position(|layer| module.is_some_and(|module| layer.contains(&module)))
        };
        for file in &repo.files {
            let Some(path) = file.path.strip_prefix(&folder) else { continue };
            let Some(own) = height(path) else {
                if COMPLETE.contains(name) && path != "lib.rs" {
                    breaches.push(file.breach(1, "this module belongs to no layer: move it into one"));
                }
                continue;
            };
            // A name that the root re-exports has no height, so it is rejected too.
            for (number, used) in paths_from_root(path, &file.text) {
                if height(used).is_none_or(|used| used > own) {
                    breaches
                        .push(file.breach(number, "this module may use only its own layer and those below"));
                }
            }
        }
    }
    breaches
}

/// With its line number, the code after each `crate::`, and after each chain of `super::` that reaches the crate's root.
fn paths_from_root<'a>(path: &str, text: &'a str) -> Vec<(usize, &'a str)> {
    let depth = path.trim_end_matches("/mod.rs").split('/').count();
    // The indentation of each inline module that is open.
    let mut inline = Vec::new();
    let mut paths = Vec::new();
    for (number, line) in (1..).zip(text.lines()) {
        let code = line.split("//").next().unwrap_or_default();
        let indentation = code.len() - code.trim_start().len();
        match Vec::from_iter(code.split_whitespace())[..] {
            [.., "mod", _, "{"] => inline.push(indentation),
            ["}"] if inline.last() == Some(&indentation) => _ = inline.pop(),
            _ => {}
        }
        for root in ["crate::", &"super::".repeat(depth + inline.len())] {
            paths.extend(code.split(root).skip(1).map(|used| (number, used)));
        }
    }
    paths
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tidy::repo::places;

    #[test]
    fn indirect_imports_and_loose_modules_are_caught() {
        for (path, text, breaches) in [
            ("format/wire.rs", "use super::super::server::Server;", 1),
            ("format/mod.rs", "use super::server::Server;", 1),
            ("format/wire.rs", "use crate::Workflow;", 1),
            ("format/wire.rs", "use crate::{format::mark, server};", 1),
            ("format/mod.rs", "mod tests {\n    use super::*;\n}\nuse super::*;", 1),
            ("loose.rs", "", 1),
            ("format/wire.rs", "use super::mark::Mark;", 0),
            ("server/turn.rs", "use super::super::format::mark;", 0),
            ("lib.rs", "pub use crate::client::Run;", 0),
        ] {
            let path = format!("crates/workflow/src/{path}");
            assert_eq!(check(&Repo::made_of(&[(&path, text)])).len(), breaches, "{path}: {text}");
        }
    }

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
