//! Builds what a new user builds: the example of a README, pasted into a new project.
//!
//! The projects are outside the checkout, so they have neither its lock file nor its Cargo settings. The packaged crates are
//! unpacked where the READMEs expect a clone, so each dependency line is used as it is written.
//!
//! ```text
//! <temporary>/packaged/.cargo/config.toml     lets the packages find each other, as they would in a registry
//!                     /clusterluck/crates/*   the packages
//!                     /<project>
//!            /git/<project>
//!            /new/shop                        what `clusterluck new` writes
//!            /target
//! ```

mod new;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use tempfile::TempDir;

use crate::cargo;
use crate::steps::Scope;

pub(crate) fn run(root: &Path, scope: Scope) -> Result<()> {
    let user = User { root, home: tempfile::Builder::new().prefix("clusterluck-projects-").tempdir()? };
    user.unpack_packages()?;
    let pages = match scope {
        Scope::Gate => GATE_PAGES.map(PathBuf::from).into(),
        Scope::Release => all_pages(root)?,
    };
    let mut outcomes = Vec::new();
    for page in &pages {
        // `cargo package` leaves out another workspace, so its crate comes from the repository.
        let source = if page.starts_with("opentelemetry") { Source::Git } else { Source::Packages };
        outcomes.push(user.follow(page, source).with_context(|| page.display().to_string()));
    }
    outcomes.push(user.follow(Path::new(UMBRELLA), Source::Git).context("the umbrella from a git URL"));
    outcomes.push(user.install_command_line().and_then(|program| {
        new::check(root, &program, user.home.path()).context("the project of `clusterluck new`")
    }));
    let failures: Vec<String> =
        outcomes.into_iter().filter_map(Result::err).map(|error| format!("{error:#}")).collect();
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(())
}

/// The first TOML block of a page, and its first Rust block with a `main`.
pub(crate) struct Example<'a> {
    pub(crate) dependencies: &'a str,
    pub(crate) program: &'a str,
}

impl<'a> Example<'a> {
    /// Fails if the example compiles only as a documentation test.
    pub(crate) fn first_in(page: &'a str) -> Result<Self> {
        let blocks = |fence| {
            page.split(fence).skip(1).filter_map(|rest| Some(rest.split_once('\n')?.1.split_once("\n```")?.0))
        };
        let dependencies = blocks("```toml").next().context("it lists no dependencies")?;
        let program = blocks("```rust").find(|block| block.contains("fn main()"));
        let program = program.context("it has no program with a `main`")?;
        ensure!(
            !program.lines().any(|line| line.starts_with("# ")),
            "its program has lines that only rustdoc hides"
        );
        Ok(Self { dependencies, program })
    }
}

/// The tutorial, and every README that has a program.
fn all_pages(root: &Path) -> Result<Vec<PathBuf>> {
    let mut pages: Vec<PathBuf> =
        ["README.md", "docs/pages/tutorial.md", "opentelemetry/README.md"].map(PathBuf::from).into();
    for package in cargo::published(root)? {
        let readme = package.manifest_path.with_file_name("README.md");
        if fs::read_to_string(&readme)?.contains("```rust") {
            pages.push(readme.strip_prefix(root)?.into());
        }
    }
    Ok(pages)
}

#[derive(Clone, Copy)]
enum Source {
    Packages,
    /// The checkout's last commit.
    Git,
}

struct User<'a> {
    root: &'a Path,
    home: TempDir,
}

impl User<'_> {
    fn unpack_packages(&self) -> Result<()> {
        let packages = cargo::published(self.root)?;
        // The projects verify them. Cargo's own verification caches by version, so it would reuse the sources of an earlier run.
        let words = ["package", "--no-verify", "--allow-dirty", "--locked"];
        cargo::run(self.cargo(self.root).args(words).args(cargo::selecting(&packages)))?;
        let base = self.folder(Source::Packages);
        let mut config = "[patch.crates-io]\n".to_owned();
        for package in packages {
            let archive =
                self.home.path().join(format!("target/package/{}-{}.crate", package.name, package.version));
            let folder = base
                .join("clusterluck")
                .join(package.manifest_path.strip_prefix(self.root)?.with_file_name(""));
            fs::create_dir_all(&folder)?;
            let status = Command::new("tar")
                .current_dir(&folder)
                .arg("--strip-components=1")
                .arg("-xf")
                .arg(&archive)
                .status()?;
            ensure!(status.success(), "unpacking {}: {status}", archive.display());
            config += &format!("{} = {{ path = '{}' }}\n", package.name, folder.display());
        }
        fs::create_dir(base.join(".cargo"))?;
        Ok(fs::write(base.join(".cargo/config.toml"), config)?)
    }

    /// Runs the page's example, or its test if it has one.
    fn follow(&self, page: &Path, source: Source) -> Result<()> {
        let text = fs::read_to_string(self.root.join(page))?;
        let Example { dependencies, program } = Example::first_in(&text)?;
        let dependencies = match source {
            Source::Packages => dependencies.to_owned(),
            Source::Git => from_git(dependencies, &format!("file://{}", self.root.display()))?,
        };
        let name = page.with_extension("").to_string_lossy().replace('/', "-").to_lowercase();
        let project = self.folder(source).join(&name);
        fs::create_dir_all(project.join("src"))?;
        fs::write(
            project.join("Cargo.toml"),
            format!("[package]\nname = '{name}'\nedition = '2024'\n{dependencies}"),
        )?;
        fs::write(project.join("src/main.rs"), program)?;
        println!("in {}:", project.display());
        cargo::run(self.cargo(&project).arg(if program.contains("#[test]") { "test" } else { "run" }))
    }

    /// Without `--locked`, which users forget. `--debug` only saves time.
    fn install_command_line(&self) -> Result<PathBuf> {
        let home = self.home.path();
        let mut install = self.cargo(home);
        install.args(["install", "--debug", "--root", ".", "--path"]).arg(self.root.join("crates/cli"));
        cargo::run(&mut install)?;
        let program = home.join("bin/clusterluck");
        cargo::run(Command::new(&program).arg("--version"))?;
        Ok(program)
    }

    fn folder(&self, source: Source) -> PathBuf {
        self.home.path().join(match source {
            Source::Packages => "packaged",
            Source::Git => "git",
        })
    }

    /// To save time, the projects share a target folder, and write neither debug information nor incremental caches.
    fn cargo(&self, folder: &Path) -> Command {
        let mut command = cargo::cargo(folder);
        command.env("CARGO_TARGET_DIR", self.home.path().join("target"));
        command.env("CARGO_PROFILE_DEV_DEBUG", "false").env("CARGO_PROFILE_DEV_LTO", "off");
        command.env("CARGO_INCREMENTAL", "0").arg("--quiet");
        command
    }
}

/// Replaces the one `path` among the dependencies.
fn from_git(dependencies: &str, url: &str) -> Result<String> {
    let (before, path) = dependencies.split_once("path = \"").context("no dependency has a path")?;
    let (_, after) = path.split_once('"').context("the path does not end")?;
    Ok(format!("{before}git = \"{url}\"{after}"))
}

const UMBRELLA: &str = "crates/clusterluck/README.md";
/// The documentation tests run the other examples too, but with the workspace's dependencies.
const GATE_PAGES: [&str; 6] = [
    "crates/hashring/README.md",
    "crates/vclock/README.md",
    "crates/gossip/README.md",
    "crates/genserver/README.md",
    UMBRELLA,
    "README.md",
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_readme_has_a_whole_example_that_depends_on_a_clone() {
        let root = cargo::root().unwrap();
        for page in all_pages(&root).unwrap() {
            let text = fs::read_to_string(root.join(&page)).unwrap();
            let example = Example::first_in(&text).unwrap_or_else(|error| panic!("{page:?}: {error}"));
            let mut ours = example.dependencies.lines().filter(|line| line.contains("clusterluck"));
            assert!(ours.all(|line| line.contains("path = \"../clusterluck/")), "{page:?}");
        }
    }

    #[test]
    fn an_example_that_cannot_be_pasted_fails() {
        let root = tempfile::tempdir().unwrap();
        let user = User { root: root.path(), home: tempfile::tempdir().unwrap() };
        let passes = |name: &str, dependencies: &str, program: &str| {
            fs::write(root.path().join(name), format!("{dependencies}```rust\n{program}\n```\n")).unwrap();
            user.follow(Path::new(name), Source::Packages).is_ok()
        };
        let empty = "```toml\n[dependencies]\n```\n";
        assert!(passes("whole", empty, "fn main() {}"));
        assert!(!passes("no-dependencies", "", "fn main() {}"));
        assert!(!passes("hidden-line", empty, "# fn main() {}"));
        assert!(!passes("failing", empty, "fn main() { std::process::exit(1) }"));
    }
}
