//! The lower modules of a crate do not use the higher ones. Cargo enforces that only between crates.

use std::collections::BTreeSet;

use super::repo::{Breach, File, Repo};

/// For a crate, all its modules from the bottom. Those that a `+` joins may use each other. The design page of the crate has the same order.
const ORDERS: &[(&str, &[&str])] = &[
    (
        "durable",
        &[
            "sync log_limit version build_id catalog schedule error status format verdict later_names",
            "client",
            "activity budget link collections state first_state effects server kind foreign stream feed program node",
            "books leader",
            "messages reminders elements indexes streams changes lists consumers transactions registers restore past schemas",
            "turns import migration data_check serving",
            "store service member names seams",
        ],
    ),
    ("workflow", &["format", "replay+resume", "execution", "queue+server", "client+function+names"]),
];

/// The files that use a higher module. **Add none**: move the item down, or its user up. An entry that is not needed is a breach.
const EXCEPTIONS: &[(&str, &str)] = &[
    // Timers and messages wake keys, whose turns set timers and send messages.
    ("crates/durable/src/leader/mailbox.rs", "turns"),
    // A handler reads rows while its leader runs it.
    ("crates/durable/src/link.rs", "leader"),
];

/// The files of `durable` that hide items outside `seams`. Macros and the trait `Calls` need those.
const HIDING: &[&str] = &["lib.rs", "client/calls.rs", "collections/row_type.rs", "format/sort_key.rs"];

pub(super) fn check(repo: &Repo) -> Vec<Breach> {
    let mut breaches = Vec::new();
    for (name, floors) in ORDERS {
        let folder = format!("crates/{name}/src/");
        for file in &repo.files {
            let Some(path) = file.path.strip_prefix(&folder) else { continue };
            // The tests of `durable` start real leaders, whichever floor they test.
            let text = if *name == "durable" { without_tests(path, &file.text) } else { Some(&*file.text) };
            let Some(text) = text else { continue };
            if path != "lib.rs" {
                check_order(floors, file, (path, text), &mut breaches);
            }
            if *name == "durable" {
                check_durable(file, (path, text), &mut breaches);
            }
        }
    }
    breaches
}

fn check_order(floors: &[&str], file: &File, (path, text): (&str, &str), breaches: &mut Vec<Breach>) {
    let height = |module: &str| {
        let mut rooms = floors.iter().flat_map(|floor| floor.split(' '));
        rooms.position(|room| room.split('+').any(|known| known == module))
    };
    let Some(own) = height(first_name(path)) else {
        return breaches.push(file.breach(1, "this module belongs to no floor: move it into one"));
    };
    let allowed = EXCEPTIONS.iter().filter(|(path, _)| *path == file.path).map(|(_, module)| *module);
    let allowed = BTreeSet::from_iter(allowed);
    let mut unused = allowed.clone();
    for (number, used) in paths_from_root(path, text) {
        let modules = Vec::from_iter(modules_in(used));
        unused.retain(|module| !modules.contains(module));
        // A name that the root re-exports has no height, so it is rejected too.
        if modules.iter().any(|used| !allowed.contains(used) && height(used).is_none_or(|used| used > own)) {
            breaches
                .push(file.breach(number, "this module may use only those before it in its crate's order"));
        }
    }
    for module in unused {
        breaches.push(
            file.breach(1, format!("it no longer uses `{module}`: remove that exception from the rule")),
        );
    }
}

/// What would undo the floors of `durable` without an import.
fn check_durable(file: &File, (path, text): (&str, &str), breaches: &mut Vec<Breach>) {
    let module = first_name(path);
    let has_own_state = text.contains("struct State");
    for (number, line) in (1..).zip(text.lines()) {
        let code = line.split("//").next().unwrap_or_default();
        let extends_leader = code == "impl Leader {" || (code == "impl State {" && !has_own_state);
        let awaits = code.split(".await").skip(1).any(|rest| first_name(rest).is_empty());
        if module == "books" && (awaits || code.contains("spawn(") || code.contains(".submit")) {
            let advice = "a book does not wait, spawn or submit: move this into its feature's task";
            breaches.push(file.breach(number, advice));
        } else if module != "leader" && extends_leader {
            breaches
                .push(file.breach(number, "a lower module could call these methods: make them functions"));
        } else if code.contains("#[doc(hidden)]") && !HIDING.contains(&path) {
            breaches.push(file.breach(number, "put an item for our other crates into `seams`"));
        }
    }
}

/// `None` for a file that only tests use. Any other has its tests at its end.
fn without_tests<'a>(path: &str, text: &'a str) -> Option<&'a str> {
    let is_for_tests = path.ends_with("/tests.rs") || ["corpus.rs", "serving/testing.rs"].contains(&path);
    text.split("#[cfg(test)]\nmod tests {").next().filter(|_| !is_for_tests)
}

/// The modules with which a path begins, or each path of a group. A group over several lines has one without a name.
fn modules_in(path: &str) -> impl Iterator<Item = &str> {
    let paths = path.strip_prefix('{').map_or_else(|| vec![path], |group| group.split(", ").collect());
    paths.into_iter().map(first_name)
}

fn first_name(path: &str) -> &str {
    path.split(|letter: char| !letter.is_alphanumeric() && letter != '_').next().unwrap_or_default()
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

    #[test]
    fn the_floors_of_durable_hold_with_and_without_imports() {
        for (path, text, breaches) in [
            ("messages/inbox.rs", "use crate::reminders::failing;", 1),
            ("reminders/items.rs", "use crate::messages::inbox;", 0),
            ("reminders/items.rs", "use crate::{messages, schedule};", 0),
            ("reminders/items.rs", "use crate::{messages, turns};", 1),
            ("link.rs", "use crate::leader::Leader;", 0),
            ("link.rs", "use crate::leader::Leader;\nuse crate::node::Node;", 1),
            ("link.rs", "use crate::error::Error;", 1),
            ("effects.rs", "use crate::leader::Leader;", 1),
            ("books/locks.rs", "#[cfg(test)]\nmod tests {\n    use crate::serving::testing;\n}", 0),
            ("books/locks.rs", "async fn wait() { free().await }", 1),
            ("books/locks.rs", "fn free() { gate.submit(writes) }", 1),
            ("books/locks.rs", "fn free() { tokio::spawn(task) }", 1),
            ("books/locks.rs", "fn is_read() -> bool { flush.awaits(key) }", 0),
            ("serving/mod.rs", "impl Leader {\n}", 1),
            ("leader/rows.rs", "impl Leader {\n}", 0),
            ("kind.rs", "#[doc(hidden)]\npub fn shortcut() {}", 1),
        ] {
            let path = format!("crates/durable/src/{path}");
            assert_eq!(check(&Repo::made_of(&[(&path, text)])).len(), breaches, "{path}: {text}");
        }
    }
}
