//! A newcomer's mistakes get a plain error at their line.
//!
//! In the programs under `mistakes/`, a comment `//~` marks each line that must have an error, with a part of its text. No other
//! line may have one. Each program holds the mistakes that one phase of the compiler reports.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use testkit::Artifacts;

/// The compiler's errors by line.
fn compile(library: &Path, program: &Path) -> BTreeMap<usize, String> {
    let out = tempfile::tempdir().unwrap();
    let output = Command::new("rustc")
        .args([
            "--edition=2024",
            "--crate-type=lib",
            "--emit=metadata",
            "--error-format=short",
            "--cap-lints=allow",
        ])
        .arg(format!("--extern=clusterluck={}", library.display()))
        .args(Artifacts::of_this_test().search_paths())
        .arg(format!("--out-dir={}", out.path().display()))
        .arg(program)
        .output()
        .unwrap();
    let (said, mut errors) = (String::from_utf8(output.stderr).unwrap(), BTreeMap::<usize, String>::new());
    for line in said.lines().filter_map(|line| line.strip_prefix(program.to_str().unwrap())) {
        let (number, text) = line.trim_start_matches(':').split_once(':').unwrap();
        errors.entry(number.parse().unwrap()).or_default().push_str(text);
    }
    assert_eq!(output.status.success(), errors.is_empty(), "{said}");
    errors
}

/// The newest build of the library that compiles a correct program.
fn library(correct: &Path) -> PathBuf {
    let builds = Artifacts::of_this_test().libraries("clusterluck");
    builds.into_iter().find(|build| compile(build, correct).is_empty()).expect("a correct program compiles")
}

#[test]
fn each_mistake_is_explained_at_its_line() {
    assert_explained("none.rs", &["forms.rs", "types.rs", "not_send.rs"]);
}

#[cfg(feature = "workflow")]
#[test]
fn each_mistake_in_a_workflow_is_explained_at_its_line() {
    assert_explained("workflows_none.rs", &["workflows.rs", "names.rs", "keys.rs"]);
}

fn assert_explained(correct: &str, programs: &[&str]) {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/mistakes");
    let library = library(&folder.join(correct));
    for program in programs.iter().map(|name| folder.join(name)) {
        let (text, mut errors) = (fs::read_to_string(&program).unwrap(), compile(&library, &program));
        for (index, line) in text.lines().enumerate() {
            let Some((_, wanted)) = line.split_once("//~ ") else { continue };
            let said = errors.remove(&(index + 1)).unwrap_or_default();
            assert!(said.contains(wanted), "{line}\nthe compiler says: {said}\nand later: {errors:#?}");
        }
        assert!(errors.is_empty(), "{} has errors on other lines: {errors:#?}", program.display());
    }
}
