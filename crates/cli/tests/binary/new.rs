//! `new` writes a project. The step `projects` of the full gate builds, tests and runs it.

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::Value;

use crate::schemas::assert_valid;
use crate::support::{Place, Run, finished};

async fn new(place: &Place, arguments: &[&str]) -> Run {
    finished(place.binary().current_dir(place.path()).arg("new").args(arguments)).await
}

/// The dependency on Clusterluck, as cargo reads it.
fn dependency(project: &Path) -> Value {
    let metadata = metadata(project);
    let mut dependencies = metadata["packages"][0]["dependencies"].as_array().unwrap().iter();
    dependencies.find(|dependency| dependency["name"] == "clusterluck").unwrap().clone()
}

fn metadata(project: &Path) -> Value {
    let mut cargo = std::process::Command::new(env!("CARGO"));
    cargo.current_dir(project).args(["metadata", "--no-deps", "--offline", "--format-version=1"]);
    serde_json::from_str(&testkit::output(&mut cargo).unwrap()).unwrap()
}

fn library_of(project: &Path) -> PathBuf {
    fs::canonicalize(dependency(project)["path"].as_str().unwrap()).unwrap()
}

#[tokio::test]
async fn a_project_depends_on_the_checkout_that_built_the_command_line() {
    let place = Place::new();
    let document = new(&place, &["services/my-shop"]).await.document();
    assert_valid("new", &document);
    assert_eq!(document["data"]["name"], "my-shop");
    let project = place.path().join("services/my-shop");
    let library = Path::new(env!("CARGO_MANIFEST_DIR")).join("../clusterluck");
    assert_eq!(library_of(&project), fs::canonicalize(library).unwrap());
    for file in document["data"]["files"].as_array().unwrap() {
        let text = fs::read_to_string(project.join(file.as_str().unwrap())).unwrap();
        assert!(!text.is_empty() && !text.contains("{{"), "{file}: {text}");
    }
}

#[tokio::test]
async fn another_checkout_or_a_repository_can_be_named() {
    let place = Place::new();
    let checkout = r#"my "own" {{name}}"#;
    let library = place.path().join(checkout).join("crates/clusterluck");
    fs::create_dir_all(&library).unwrap();
    fs::write(library.join("Cargo.toml"), "[package]\nname = 'clusterluck'\n[lib]\npath = 'none.rs'")
        .unwrap();
    assert!(new(&place, &["a", "--path", checkout]).await.success);
    assert_eq!(library_of(&place.path().join("a")), fs::canonicalize(library).unwrap());

    assert!(new(&place, &["b", "--git", "https://host.example/luck", "--rev", "v1"]).await.success);
    assert_eq!(dependency(&place.path().join("b"))["source"], "git+https://host.example/luck?rev=v1");
}

#[tokio::test]
async fn a_workspace_around_the_project_keeps_working() {
    let place = Place::new();
    let manifest = "[package]\nname = 'outer'\n[lib]\npath = 'none.rs'\n[workspace]\nmembers = ['crates/*']";
    fs::write(place.path().join("Cargo.toml"), manifest).unwrap();
    fs::create_dir_all(place.path().join("crates/prepared")).unwrap();
    for (folder, members) in [("crates/prepared", 2), ("crates/shop", 3), ("apart", 3)] {
        assert!(new(&place, &[folder]).await.success);
        assert_eq!(metadata(place.path())["packages"].as_array().unwrap().len(), members);
        let is_root = metadata(&place.path().join(folder))["packages"].as_array().unwrap().len() == 1;
        assert_eq!(is_root, folder == "apart");
    }
    // The first has the name of a member, and the second would leave a member without a manifest.
    for folder in ["crates/outer", "crates/group/shop"] {
        let failure = new(&place, &[folder]).await.failure();
        assert!(failure.contains("would break the workspace"), "{failure}");
        assert_eq!(fs::read_dir(place.path().join("crates")).unwrap().count(), 2);
    }
    assert_eq!(fs::read_to_string(place.path().join("Cargo.toml")).unwrap(), manifest);
}

#[test]
fn the_tutorial_has_the_same_profile() {
    let (development, _) =
        include_str!("../../template/profiles.toml").split_once("\n[profile.release]").unwrap();
    assert!(crate::guide::read("docs/pages/tutorial.md").contains(development));
}

#[tokio::test]
async fn a_file_in_place_of_a_folder_is_named_and_no_file_is_left_behind() {
    let place = Place::new();
    fs::write(place.path().join("notes"), "mine").unwrap();
    let failure = new(&place, &["notes"]).await.failure();
    assert!(failure.contains("it is not a folder"), "{failure}");

    let project = place.path().join("shop");
    fs::create_dir(&project).unwrap();
    fs::write(project.join("src"), "mine").unwrap();
    let failure = new(&place, &["shop"]).await.failure();
    assert!(
        failure.contains("cannot write src/main.rs") && failure.contains("No file was left"),
        "{failure}"
    );
    assert_eq!(fs::read_dir(&project).unwrap().count(), 1);
}

#[tokio::test]
async fn no_file_is_overwritten() {
    let place = Place::new();
    let project = place.path().join("shop");
    fs::create_dir_all(project.join("src")).unwrap();
    fs::write(project.join("src/tests.rs"), "mine").unwrap();
    let failure = new(&place, &["shop"]).await.failure();
    assert!(failure.contains("already has src/tests.rs"), "{failure}");
    assert_eq!(fs::read_dir(&project).unwrap().count(), 1);

    fs::rename(project.join("src/tests.rs"), project.join("notes")).unwrap();
    assert!(new(&place, &["shop"]).await.success);
    assert_eq!(fs::read_to_string(project.join("notes")).unwrap(), "mine");
}

#[tokio::test]
async fn a_failed_write_leaves_no_files() {
    let place = Place::new();
    let project = place.path().join("shop");
    fs::create_dir(&project).unwrap();
    fs::write(project.join("src"), "not a folder").unwrap();
    let failure = new(&place, &["shop"]).await.failure();
    assert!(failure.contains("cannot write src/main.rs"), "{failure}");
    assert_eq!(fs::read_dir(&project).unwrap().count(), 1);
}

#[tokio::test]
async fn a_bad_name_or_source_creates_nothing() {
    let place = Place::new();
    let files_before = fs::read_dir(place.path()).unwrap().count();
    let cases: [(&[&str], &str); 7] = [
        (&["my shop"], "a name begins with a letter"),
        (&["2shop"], "a name begins with a letter"),
        (&["build"], "choose another"),
        (&["shop", "--path", "absent"], "cannot open the checkout"),
        (&["shop", "--path", "."], "is not a checkout"),
        (&["shop", "--git", "git@host.example:luck"], "begins with a scheme"),
        (&["shop", "--git", "https://secret@host.example/luck"], "has credentials"),
    ];
    for (arguments, cause) in cases {
        let failure = new(&place, arguments).await.failure();
        assert!(failure.contains(cause) && !failure.contains("secret"), "{arguments:?}: {failure}");
    }
    assert_eq!(fs::read_dir(place.path()).unwrap().count(), files_before);
}
