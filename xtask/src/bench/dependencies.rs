//! `bench dependencies`: how many crates a new project builds for each of our small crates, and for its peers.

use std::fs;
use std::path::Path;

use anyhow::Result;

use crate::cargo;

pub(super) fn run(root: &Path) -> Result<()> {
    println!("| crate | crates in a new project |\n|---|---:|");
    for (name, features) in OURS {
        let path = root.join("crates").join(name);
        let count = count(&format!(
            "clusterluck-{name} = {{ path = '{}', features = {features:?} }}",
            path.display()
        ))?;
        println!("| clusterluck-{name} {} | {count} |", features.join(", "));
    }
    for (name, version) in PEERS {
        let count = count(&format!("{name} = '={version}'"))?;
        println!("| {name} {version} | {count} |");
    }
    Ok(())
}

/// The project has no lock file, and does not count itself.
fn count(dependency: &str) -> Result<usize> {
    let project = tempfile::tempdir()?;
    let manifest = format!("[package]\nname = 'new'\nedition = '2024'\n[dependencies]\n{dependency}\n");
    fs::write(project.path().join("Cargo.toml"), manifest)?;
    fs::create_dir(project.path().join("src"))?;
    fs::write(project.path().join("src/lib.rs"), "")?;
    Ok(cargo::count_crates(project.path(), "new")? - 1)
}

/// Each crate, with its features beside the default ones.
const OURS: [(&str, &[&str]); 9] = [
    ("vclock", &[]),
    ("vclock", &["json"]),
    ("hashring", &[]),
    ("hashring", &["nginx"]),
    ("netcore", &[]),
    ("genserver", &[]),
    ("gossip", &[]),
    ("gossip", &["mesh"]),
    ("netkernel", &[]),
];

const PEERS: &[(&str, &str)] = &[
    ("vclock", "0.4.4"),
    ("crdts", "7.3.2"),
    ("hashring", "0.3.6"),
    ("pingora-ketama", "0.9.1"),
    ("kameo", "0.22.2"),
    ("ractor", "0.16.5"),
    ("foca", "2.0.0"),
    ("chitchat", "0.13.0"),
    ("memberlist", "0.8.5"),
];
