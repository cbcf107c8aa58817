//! What the guide and the READMEs tell people to type is what the binary takes, and the examples of deployment run nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use crate::metrics::{answer, exporter_of};
use crate::support::{Node, Place, eventually};

/// A file of the repository.
pub(crate) fn read(path: &str) -> String {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    fs::read_to_string(root.join(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

/// The files of a folder of the repository.
pub(crate) fn files_in(folder: &str) -> Vec<String> {
    let path: PathBuf = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(folder);
    let files = fs::read_dir(path).unwrap().map(Result::unwrap).filter(|entry| entry.path().is_file());
    let names = files.map(|entry| entry.file_name().into_string().unwrap());
    // Pictures say nothing that could be typed.
    names.filter(|name| !name.ends_with(".png")).map(|name| format!("{folder}/{name}")).collect()
}

/// The arguments of a command of the runbooks, with values for its placeholders. `…` takes the values that are left over.
#[track_caller]
pub(crate) fn from_runbooks<'a>(command: &'a str, values: &[&'a str]) -> Vec<&'a str> {
    assert!(read(RUNBOOKS).contains(&format!("`clusterluck {command}`")), "no runbook has `{command}`");
    let left_over = values.len() - command.matches('<').count();
    let mut values = values.iter().copied();
    let arguments = command.split(' ').flat_map(|word| match word {
        "…" => values.by_ref().take(left_over).collect(),
        _ if word.starts_with('<') => Vec::from_iter(values.next()),
        _ => vec![word],
    });
    arguments.collect()
}

const RUNBOOKS: &str = "docs/pages/runbooks.md";

#[test]
fn a_test_types_every_command_of_the_runbooks() {
    let files =
        [files_in("crates/cli/tests/binary"), files_in("crates/cli/tests/binary/data_files")].concat();
    let sources = files.into_iter().filter(|file| file.ends_with(".rs"));
    let sources: String = sources.map(|file| read(&file)).collect();
    let typed = sources.split("from_runbooks(").filter_map(|call| call.split('"').nth(1));
    let (typed, page): (BTreeSet<&str>, _) = (typed.collect(), read(RUNBOOKS));
    let commands: Vec<&str> = page.split('`').filter_map(|code| code.strip_prefix("clusterluck ")).collect();
    assert!(commands.len() > 15, "only {} commands were found", commands.len());
    for command in commands {
        assert!(typed.contains(command), "no test types `clusterluck {command}`");
    }
}

/// The arguments given to `clusterluck` on each line after a prompt; lines that end in a backslash go on.
fn command_lines(text: &str) -> Vec<Vec<String>> {
    let joined = text.replace("\\\n", " ");
    let prompted = joined.lines().filter_map(|line| line.trim_start().strip_prefix("$ "));
    prompted
        .filter_map(|line| {
            let words = shlex::split(line).unwrap_or_else(|| panic!("a shell cannot read {line:?}"));
            // A user, a ring or a package may be called so too.
            let is_binary = |at: &usize| {
                let is_package = *at > 0 && words[at - 1] == "-p";
                words[*at] == "clusterluck" && words.get(at + 1) != Some(&words[*at]) && !is_package
            };
            let binary = (0..words.len()).find(is_binary)?;
            let arguments = words[binary + 1..].iter();
            Some(arguments.take_while(|word| !["|", "&", ">"].contains(&word.as_str())).cloned().collect())
        })
        .collect()
}

#[test]
fn command_lines_are_found_where_they_stand() {
    let text = "$ sudo -u clusterluck clusterluck join clusterluck \\\n    'a b' | jq\nno $ clusterluck\n$ cargo run -p clusterluck -h\n";
    assert_eq!(command_lines(text), [["join", "clusterluck", "a b"]]);
}

#[tier::slow]
#[tokio::test]
async fn the_binary_takes_every_command_line_that_is_shown() {
    let place = Place::new();
    // With `--help` at its end, a line is read up to there and nothing is done.
    for wrong in [["start", "x", "--lisen", "h:1"], ["start", "x", "--listen", "h"]] {
        assert!(!place.run(&[&wrong[..], &["--help"]].concat()).await.success, "{wrong:?} was taken");
    }
    let mut seen = BTreeSet::new();
    let readmes = vec!["README.md".into(), "crates/cli/README.md".into()];
    for file in [files_in("docs/pages"), files_in("crates/cli/docs"), readmes].concat() {
        for mut line in command_lines(&read(&file)) {
            line.push("--help".to_owned());
            let arguments: Vec<&str> = line.iter().map(String::as_str).collect();
            let run = place.run(&arguments).await;
            assert!(run.success, "{file}: clusterluck {}: {}{}", line.join(" "), run.out, run.err);
            seen.insert(line);
        }
    }
    assert!(seen.len() > 20, "only {} lines were found", seen.len());
}

#[tokio::test]
async fn the_binary_knows_every_variable_that_is_shown() {
    let place = Place::new();
    let known = place.run(&["start", "--help"]).await.out + &place.run(&["--help"]).await.out;
    for file in [files_in("docs/pages"), files_in("docs/deploy"), files_in("docs/deploy/app")].concat() {
        let text = read(&file);
        let words = text.split(|letter: char| !letter.is_ascii_uppercase() && letter != '_');
        // These are read by the build, and by simulations.
        let others = ["CLUSTERLUCK_BUILD_COMMIT", "CLUSTERLUCK_HTML", "CLUSTERLUCK_SEED"];
        let is_read_at_run_time = |word: &&str| word.starts_with("CLUSTERLUCK_") && !others.contains(word);
        for variable in words.filter(is_read_at_run_time) {
            assert!(known.contains(variable), "{file}: {variable} means nothing to the binary");
        }
    }
}

/// The arguments given to `clusterluck` by a unit file, a Dockerfile, or a manifest's lists of words.
pub(crate) fn deployed_lines(text: &str) -> Vec<Vec<String>> {
    let mut found = Vec::new();
    for line in text.lines().map(str::trim) {
        let words = if let Some(command) = line.strip_prefix("ExecStart=") {
            shlex::split(command).unwrap()
        } else if let (true, Some(at)) = (line.ends_with(']'), line.find('[')) {
            match (serde_json::from_str::<Vec<String>>(&line[at..]), &line[..at]) {
                (Ok(words), "args: " | "command: " | "CMD ") => {
                    [vec!["clusterluck".to_owned()], words].concat()
                }
                (Ok(words), "ENTRYPOINT ") => words,
                (Ok(words), "test: ") => words[1..].to_vec(),
                _ => continue,
            }
        } else {
            continue;
        };
        assert!(words[0].ends_with("clusterluck"), "{line} runs something else");
        found.push(words[1..].to_vec());
    }
    found
}

#[tokio::test]
async fn the_binary_takes_what_the_examples_of_deployment_run() {
    let place = Place::new();
    let mut seen = BTreeMap::new();
    for name in ["Dockerfile", "clusterluck.service", "compose.yaml", "kubernetes.yaml"] {
        for mut line in deployed_lines(&read(&format!("docs/deploy/{name}"))) {
            line.push("--help".to_owned());
            let run = place.run(&line.iter().map(String::as_str).collect::<Vec<_>>()).await;
            assert!(run.success, "{name}: {line:?}: {}{}", run.out, run.err);
            *seen.entry(name).or_insert(0) += 1;
        }
    }
    assert_eq!(
        seen,
        BTreeMap::from([
            ("Dockerfile", 2),
            ("clusterluck.service", 1),
            ("compose.yaml", 2),
            ("kubernetes.yaml", 1)
        ])
    );
}

/// The variables an example sets: `NAME=value` in an environment file, a unit or an image, `NAME: value` in Compose, a `name` and a `value`
/// in Kubernetes.
pub(crate) fn variables(text: &str) -> BTreeMap<String, String> {
    let mut found = BTreeMap::new();
    let mut named = None;
    for line in text.lines().map(str::trim) {
        let line = line.trim_start_matches("ENV ").trim_start_matches("Environment=");
        if let Some(name) = line.strip_prefix("- name: ") {
            named = Some(name.to_owned());
        } else if let Some(value) = line.strip_prefix("value: ") {
            found.extend(named.take().map(|name| (name, value.trim_matches('"').to_owned())));
        } else if line.starts_with("CLUSTERLUCK_")
            && let Some((name, value)) = line.split_once(['=', ':'])
        {
            found.insert(name.to_owned(), value.trim().to_owned());
        }
    }
    found
}

/// Starts a node as the example says, but for what this machine does not have: its addresses, cookie and folders.
async fn deployed<'a>(place: &'a Place, example: &str, id: &str, port: &str) -> Node<'a> {
    let mut command = place.binary();
    command.args(["--json", "start", "--stop-on-eof", "--cookie-file"]).arg(place.cookie());
    let flags = deployed_lines(example).into_iter().find(|line| line[0] == "start").unwrap_or_default();
    command.args(flags.iter().skip(1).map(|word| if word.contains(',') { "n0,n1,n2" } else { word }));
    for (name, value) in variables(example) {
        let value = match name.as_str() {
            "CLUSTERLUCK_ID" => id.to_owned(),
            "CLUSTERLUCK_LISTEN" | "CLUSTERLUCK_METRICS_LISTEN" => "127.0.0.1:0".to_owned(),
            "CLUSTERLUCK_DATA_DIR" => place.path().join(id).display().to_string(),
            "CLUSTERLUCK_MEET" if value.starts_with("dns:") => format!("dns:localhost:{port}"),
            "CLUSTERLUCK_MEET" => vec![format!("127.0.0.1:{port}"); value.split(',').count()].join(","),
            "CLUSTERLUCK_ADVERTISE" | "CLUSTERLUCK_BUILD_COMMIT" | "CLUSTERLUCK_COOKIE" => continue,
            _ => value,
        };
        command.env(name, value);
    }
    // Compose leaves these to the image.
    command.env("CLUSTERLUCK_ID", id).env("CLUSTERLUCK_LISTEN", "127.0.0.1:0");
    command.env("CLUSTERLUCK_DATA_DIR", place.path().join(id));
    place.started(id, command).await
}

#[tier::slow]
#[tokio::test]
async fn the_examples_of_deployment_run_nodes_that_find_each_other() {
    for file in ["node.env", "compose.yaml", "kubernetes.yaml"] {
        let example = read(&format!("docs/deploy/{file}"));
        assert!(variables(&example).contains_key("CLUSTERLUCK_MEET"), "{file}: {:?}", variables(&example));
        let place = Place::new();
        let first = deployed(&place, &example, "n0", "1").await;
        let second = deployed(&place, &example, "n1", &first.port).await;
        let third = deployed(&place, &example, "n2", &first.port).await;
        for node in [&first, &second, &third] {
            eventually(&format!("`{}` of {file} is one of three", node.id), async || {
                node.data(&["nodes"]).await.as_array().unwrap().len() == 3
            })
            .await;
            for probe in example.lines().filter_map(|line| line.trim().strip_prefix("path: ")) {
                eventually(&format!("`{}` passes the probe {probe}", node.id), async || {
                    answer(exporter_of(node), &format!("GET {probe}")).await.starts_with("HTTP/1.1 200")
                })
                .await;
            }
        }
    }
}

/// `Builder::from_env` rejects the variable of a feature that the program lacks.
#[test]
fn the_examples_of_deployment_set_no_variable_that_needs_a_feature() {
    for file in files_in("docs/deploy").into_iter().filter(|file| !file.ends_with("app.conf")) {
        let set = variables(&read(&file));
        for name in ["TLS", "DURABLE", "LOCKS", "TABLES"] {
            assert!(!set.contains_key(&format!("CLUSTERLUCK_{name}")), "{file} sets {name}");
        }
    }
}
