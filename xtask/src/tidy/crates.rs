//! Crates depend on each other as drawn in `ARCHITECTURE.md`, obey the workspace's lints, and are published with all they need.
//!
//! They pin each other with `=`, because they use each other's hidden items, which any release may change.
//!
//! That vclock and hashring reach no runtime, clock or socket is proved by `cargo xtask no-std`.

use cargo_metadata::{DependencyKind, Package};

use super::repo::{Breach, Repo};

/// The layers, and which of our crates each may depend on. A crate that is not named here stands above them.
const LAYERS: &[(&str, &[&str])] = &[
    ("clusterluck-vclock", &[]),
    ("clusterluck-hashring", &[]),
    ("clusterluck-storage", &[]),
    ("clusterluck-sorted", &["clusterluck-storage"]),
    ("clusterluck-macros", &[]),
    ("clusterluck-testkit", &[]),
    ("clusterluck-tier", &[]),
    ("clusterluck-netcore", &[]),
    ("clusterluck-netkernel", &["clusterluck-storage", "clusterluck-netcore"]),
    (
        "clusterluck-gossip",
        &[
            "clusterluck-vclock",
            "clusterluck-hashring",
            "clusterluck-storage",
            "clusterluck-netcore",
            "clusterluck-netkernel",
            "clusterluck-sim",
        ],
    ),
    ("clusterluck-sim", &["clusterluck-storage", "clusterluck-netcore", "clusterluck-netkernel"]),
    ("clusterluck-consensus", &["clusterluck-netcore"]),
    ("clusterluck-values", &["clusterluck-netcore"]),
    (
        "clusterluck-genserver",
        &["clusterluck-macros", "clusterluck-values", "clusterluck-netcore", "clusterluck-netkernel"],
    ),
    (
        "clusterluck-control",
        &[
            "clusterluck-hashring",
            "clusterluck-netkernel",
            "clusterluck-gossip",
            "clusterluck-genserver",
            "clusterluck-storage",
        ],
    ),
    ("clusterluck-keyed", &["clusterluck-netcore", "clusterluck-genserver", "clusterluck-sim"]),
    (
        "clusterluck-lock",
        &["clusterluck-storage", "clusterluck-netcore", "clusterluck-consensus", "clusterluck-sim"],
    ),
    (
        "clusterluck-shards",
        &[
            "clusterluck-storage",
            "clusterluck-sorted",
            "clusterluck-netkernel",
            "clusterluck-consensus",
            "clusterluck-sim",
        ],
    ),
    (
        "clusterluck-durable",
        &[
            "clusterluck-values",
            "clusterluck-macros",
            "clusterluck-netkernel",
            "clusterluck-genserver",
            "clusterluck-groups",
            "clusterluck-keyed",
            "clusterluck-shards",
        ],
    ),
    (
        "clusterluck-workflow",
        &["clusterluck-values", "clusterluck-netkernel", "clusterluck-genserver", "clusterluck-durable"],
    ),
    (
        "clusterluck-worker",
        &["clusterluck-netkernel", "clusterluck-genserver", "clusterluck-durable", "clusterluck-workflow"],
    ),
    (
        "clusterluck-http",
        &[
            "clusterluck-values",
            "clusterluck-netkernel",
            "clusterluck-genserver",
            "clusterluck-durable",
            "clusterluck-workflow",
        ],
    ),
    ("clusterluck-groups", &["clusterluck-netcore", "clusterluck-genserver"]),
    (
        "clusterluck-routing",
        &["clusterluck-netkernel", "clusterluck-gossip", "clusterluck-keyed", "clusterluck-control"],
    ),
    (
        "clusterluck-layers",
        &[
            "clusterluck-values",
            "clusterluck-hashring",
            "clusterluck-storage",
            "clusterluck-netkernel",
            "clusterluck-gossip",
            "clusterluck-genserver",
            "clusterluck-control",
            "clusterluck-keyed",
            "clusterluck-groups",
            "clusterluck-table",
            "clusterluck-lock",
            "clusterluck-durable",
            "clusterluck-workflow",
        ],
    ),
    (
        "clusterluck-table",
        &[
            "clusterluck-values",
            "clusterluck-vclock",
            "clusterluck-storage",
            "clusterluck-netcore",
            "clusterluck-genserver",
            "clusterluck-sim",
        ],
    ),
];

const PUBLISHED_WITH: &[&str] = &["README.md", "LICENSE-MIT", "LICENSE-APACHE"];

pub(super) fn check(repo: &Repo) -> Vec<Breach> {
    let mut breaches = unpinned(repo);
    let Some(metadata) = &repo.metadata else { return breaches };
    for package in metadata.workspace_packages() {
        let path = package.manifest_path.strip_prefix(&metadata.workspace_root).ok();
        let Some(manifest) = path.and_then(|path| repo.file(path.as_str())) else { continue };
        if !manifest.text.contains("[lints]\nworkspace = true") {
            breaches.push(manifest.breach(1, "add `[lints] workspace = true`"));
        }
        for name in forbidden(package) {
            breaches.push(manifest.breach(
                1,
                format!("`{}` must not depend on `{name}`: meet at a trait of the lower crate", package.name),
            ));
        }
        let is_published = package.publish.as_ref().is_none_or(|registries| !registries.is_empty());
        if is_published && !manifest.text.contains("repository.workspace = true") {
            breaches.push(manifest.breach(1, "add `repository.workspace = true`"));
        }
        let folder = manifest.path.trim_end_matches("Cargo.toml");
        for name in PUBLISHED_WITH.iter().filter(|_| is_published) {
            if !repo.paths.contains(&format!("{folder}{name}")) {
                breaches.push(manifest.breach(1, format!("`{}` is published without {name}", package.name)));
            }
        }
    }
    breaches
}

/// The lines of all manifests that give one of our crates a version other than exactly today's.
fn unpinned(repo: &Repo) -> Vec<Breach> {
    let pin = concat!("version = \"=", env!("CARGO_PKG_VERSION"), "\"");
    let mut breaches = Vec::new();
    for manifest in repo.files.iter().filter(|file| file.path.ends_with("Cargo.toml")) {
        for (number, line) in (1..).zip(manifest.text.lines()) {
            let is_ours = line.contains("clusterluck") && line.contains("path = ");
            if is_ours && line.contains("version = ") && !line.contains(pin) {
                breaches.push(manifest.breach(number, format!("pin our crate with `{pin}`")));
            }
        }
    }
    breaches
}

/// The dependencies that its layer may not have.
fn forbidden(package: &Package) -> Vec<&str> {
    let Some((_, allowed)) = LAYERS.iter().find(|(name, _)| package.name.as_str() == *name) else {
        return Vec::new();
    };
    let arrows = package
        .dependencies
        .iter()
        .filter(|dependency| dependency.kind != DependencyKind::Development && dependency.path.is_some());
    arrows.map(|dependency| dependency.name.as_str()).filter(|name| !allowed.contains(name)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cargo;
    use crate::tidy::repo::places;

    #[test]
    fn a_crate_of_ours_without_an_exact_version_is_caught() {
        let version = env!("CARGO_PKG_VERSION");
        let line = |version: &str| format!("clusterluck = {{ path = \"../a\", version = \"{version}\" }}\n");
        let manifest = [&format!("={version}"), version, "=0.1.0"].map(line).concat();
        let repo = Repo::made_of(&[("a/Cargo.toml", &manifest)]);
        assert_eq!(places(&unpinned(&repo)), ["a/Cargo.toml:2", "a/Cargo.toml:3"]);
    }

    #[tier::slow]
    #[test]
    fn a_layer_that_depends_on_its_neighbour_is_caught() {
        let repo = Repo::load(&cargo::root().unwrap()).unwrap();
        let packages = repo.metadata.unwrap().packages;
        let package = |name: &str| packages.iter().find(|package| package.name.as_str() == name).unwrap();
        let mut genserver = package("clusterluck-genserver").clone();
        assert_eq!(forbidden(&genserver), [""; 0]);
        genserver.dependencies.extend(package("clusterluck").dependencies.clone());
        assert!(forbidden(&genserver).contains(&"clusterluck-gossip"));
    }
}
