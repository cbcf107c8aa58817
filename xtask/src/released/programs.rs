//! The guide and the examples of the latest release, on today's crates. They stand for the programs that users have written.
//!
//! The guide's code and the tests of the packages in `examples` are run, and the [`servers`] are started. The examples of the crates are
//! type-checked. A program may change only by an upgrade step in [`breaks`].
//!
//! The compiler is called directly, with the libraries that the workspace's tests have built. A package of its own would
//! build all our crates a second time, because cargo does not share path dependencies between workspaces.

use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use cargo_metadata::{Message, MetadataCommand};

use super::breaks::{self, EXCEPTIONS, Exception};
use super::{LATEST, servers};
use crate::cargo::{self, cargo};
use crate::steps::Outcome;

pub(crate) fn run(root: &Path) -> Result<Outcome> {
    if !LATEST.is_here(root) {
        return Ok(Outcome::Skipped("the released commit is not in this clone (`git fetch --unshallow`)"));
    }
    let changelog = fs::read_to_string(root.join("CHANGELOG.md"))?;
    EXCEPTIONS.iter().try_for_each(|exception| exception.check_listed(&changelog))?;
    let workshop = Workshop::new(root)?;
    let programs = programs(&workshop.released)?;

    workshop.apply(&Vec::from_iter(EXCEPTIONS))?;
    let mut failed = Vec::new();
    for program in &programs {
        println!("{}: {}", LATEST.version, program.path());
        if let Err(output) = workshop.check(program)? {
            println!("{output}");
            failed.push(program.path());
        }
    }
    ensure!(
        failed.is_empty(),
        "these no longer work with today's crates: {}. If users gain by that, add the break to the changelog, and its step to \
         xtask/src/released/breaks.rs",
        failed.join(", ")
    );

    breaks::check_needed(EXCEPTIONS, |file, others| {
        println!("{}: {file} without one of its upgrade steps", LATEST.version);
        let page = file.ends_with(".md").then(|| Program::Page(file.to_owned()));
        let owner = programs.iter().find(|program| Path::new(file).starts_with(program.path()));
        let program = page.as_ref().or(owner).with_context(|| format!("{file} is no part of a program"))?;
        workshop.apply(others)?;
        Ok(workshop.check(program)?.is_ok())
    })?;
    Ok(Outcome::Passed)
}

/// Each has its path in the release.
enum Program {
    Guide,
    /// One page of the guide, or a README that it includes.
    Page(String),
    /// A file, or a folder with a `main.rs`.
    Example(String),
    Package(String),
}

impl Program {
    fn path(&self) -> &str {
        match self {
            Self::Guide => "docs",
            Self::Page(path) | Self::Example(path) | Self::Package(path) => path,
        }
    }
}

/// The error is what the failed command has printed.
type Checked = Result<(), String>;

struct Workshop {
    released: PathBuf,
    /// A copy of the released tree, with upgrade steps applied.
    tree: PathBuf,
    out: PathBuf,
    libraries: Vec<OsString>,
}

impl Workshop {
    fn new(root: &Path) -> Result<Self> {
        let released = LATEST.tree(root)?;
        let folder = LATEST.folder(root).join("programs");
        if folder.exists() {
            fs::remove_dir_all(&folder)?;
        }
        let (tree, out) = (folder.join("tree"), folder.join("out"));
        fs::create_dir_all(&out)?;
        LATEST.unpack(root, &tree)?;
        Ok(Self { released, tree, out, libraries: libraries(root)? })
    }

    /// Leaves the tree with exactly these steps.
    fn apply(&self, steps: &[&Exception]) -> Result<()> {
        for Exception { file, .. } in EXCEPTIONS {
            let released = fs::read_to_string(self.released.join(file)).context(*file)?;
            let mut own = steps.iter().filter(|step| step.file == *file);
            fs::write(self.tree.join(file), own.try_fold(released, |source, step| step.apply(&source))?)?;
        }
        Ok(())
    }

    fn check(&self, program: &Program) -> Result<Checked> {
        let path = self.tree.join(program.path());
        let commands = match program {
            Program::Guide => self.doctests(&path.join("src/lib.rs"))?,
            Program::Page(page) => {
                let text =
                    page.strip_prefix("docs/pages/").map_or(path, |page| self.out.join("pages").join(page));
                let source = self.out.join("page.rs");
                fs::write(&source, format!("#![doc = include_str!(r\"{}\")]", text.display()))?;
                self.doctests(&source)?
            }
            Program::Example(_) => {
                let main = if path.is_dir() { path.join("main.rs") } else { path };
                vec![self.compiler("rustc", &main, &["--crate-name=example", "--emit=metadata"])]
            }
            Program::Package(_) => self.package(&path)?,
        };
        match execute(commands)? {
            Ok(()) => self.serve(program),
            failed => Ok(failed),
        }
    }

    /// Starts the server of a program that has one, and has just been built.
    fn serve(&self, program: &Program) -> Result<Checked> {
        let [port] = testkit::free_ports()?;
        let address = format!("127.0.0.1:{port}");
        if program.path() == servers::PACKAGE {
            let name = Path::new(servers::PACKAGE).file_name().context("a package has a name")?;
            return servers::answers(Command::new(self.out.join(name)).args(["node", &address]), &address);
        }
        if !Path::new(servers::PAGE).starts_with(program.path()) {
            return Ok(Ok(()));
        }
        let page = fs::read_to_string(self.tree.join(servers::PAGE))?;
        let example = page.split("```").find_map(|block| block.strip_prefix("rust,no_run"));
        let example =
            example.filter(|it| it.contains(servers::PAGE_ADDRESS)).context("the page has no server")?;
        let source = self.out.join("server.rs");
        fs::write(&source, example.replace(servers::PAGE_ADDRESS, &address))?;
        match execute(vec![self.compiler("rustc", &source, &[])])? {
            Ok(()) => servers::answers(&mut Command::new(self.out.join("server")), &address),
            failed => Ok(failed),
        }
    }

    /// First runs the guide's build script, which writes the pages with their tests.
    fn doctests(&self, source: &Path) -> Result<Vec<Command>> {
        let (guide, script) = (self.tree.join("docs"), self.out.join("build"));
        if !script.exists() {
            cargo::run(
                Command::new("rustc")
                    .current_dir(&guide)
                    .args(["--edition=2024", "build.rs", "-o"])
                    .arg(&script),
            )?;
        }
        cargo::run(Command::new(script).current_dir(guide).env("OUT_DIR", &self.out).stdout(Stdio::null()))?;
        Ok(vec![self.compiler("rustdoc", source, &["--test", "--test-args", "--quiet"])])
    }

    /// Builds its library and its program, and runs the fast tier of its tests.
    fn package(&self, folder: &Path) -> Result<Vec<Command>> {
        let name = folder.file_name().and_then(|name| name.to_str()).context("a package has a name")?;
        let (library, main) = (folder.join("src/lib.rs"), folder.join("src/main.rs"));
        let (crate_name, own) = (format!("--crate-name={name}"), format!("--extern={name}=lib{name}.rlib"));
        let mut commands = Vec::new();
        let mut externs = Vec::new();
        if library.exists() {
            commands.push(self.compiler("rustc", &library, &[&crate_name, "--crate-type=rlib"]));
            externs.push(own.as_str());
        }
        commands.push(self.compiler("rustc", &main, &[&externs[..], &[&crate_name]].concat()));
        // A package without a library has its tests in the program.
        for source in if library.exists() { entries(&folder.join("tests"))? } else { vec![main] } {
            let mut build =
                self.compiler("rustc", &source, &[&externs[..], &["--test", "-o", "tests"]].concat());
            build.env("CARGO_TARGET_TMPDIR", self.out.join("tmp"));
            build.env(format!("CARGO_BIN_EXE_{name}"), self.out.join(name));
            let mut tests = Command::new(self.out.join("tests"));
            tests.current_dir(folder);
            commands.extend([build, tests]);
        }
        Ok(commands)
    }

    fn compiler(&self, tool: &str, source: &Path, arguments: &[&str]) -> Command {
        let mut command = Command::new(tool);
        command.current_dir(&self.out).arg(source).args(arguments).args(&self.libraries);
        command.args(["--edition", "2024", "--cap-lints", "allow"]);
        command.env("OUT_DIR", &self.out).env_remove("SLOW_TESTS");
        command
    }
}

/// Stops at the first command that fails.
fn execute(commands: Vec<Command>) -> Result<Checked> {
    for mut command in commands {
        let output =
            command.output().with_context(|| format!("starting {}", command.get_program().display()))?;
        if !output.status.success() {
            return Ok(Err(String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()));
        }
    }
    Ok(Ok(()))
}

/// Builds the libraries that a released program may name, and returns the compiler arguments that provide them.
///
/// These are our own crates and the dependencies of `xtask`. The example `traffic` depends on all of them.
pub(crate) fn libraries(root: &Path) -> Result<Vec<OsString>> {
    let metadata = MetadataCommand::new().current_dir(root).exec().context("asking cargo")?;
    let mut nodes = metadata.resolve.iter().flat_map(|resolved| &resolved.nodes);
    // By their ids, because the workspace may have other versions of them too.
    let xtask = nodes.find(|node| metadata[&node.id].name.as_str() == "xtask");
    let foreign = &xtask.context("xtask is in the workspace")?.dependencies;

    // The features and the profile are those of the tests, so that nothing is built twice.
    let mut build = cargo(root);
    build.args([
        "build",
        "--profile=test",
        "--workspace",
        "--example",
        "traffic",
        "--message-format",
        "json-render-diagnostics",
    ]);
    println!("$ {}", cargo::show(&build));
    let output = build.stderr(Stdio::inherit()).output().context("starting cargo")?;
    ensure!(output.status.success(), "today's crates do not build");

    let mut arguments = testkit::Artifacts(metadata.target_directory.join("debug").into()).search_paths();
    for message in Message::parse_stream(&output.stdout[..]) {
        match message? {
            Message::CompilerArtifact(artifact) => {
                let name = &artifact.target.name;
                let is_wanted = metadata.workspace_members.contains(&artifact.package_id)
                    || foreign.contains(&artifact.package_id);
                let is_macro = artifact.target.is_proc_macro();
                let library =
                    artifact.filenames.iter().find(|file| is_macro || file.extension() == Some("rlib"));
                if let Some(library) = library.filter(|_| is_wanted) {
                    arguments.extend(["--extern".into(), format!("{name}={library}").into()]);
                }
            }
            Message::BuildScriptExecuted(script) => {
                arguments.extend(script.linked_paths.into_iter().flat_map(|path| ["-L".into(), path.into()]));
            }
            _ => {}
        }
    }
    Ok(arguments)
}

/// A package of another workspace is left out, because today's workspace has not built its dependencies.
fn programs(tree: &Path) -> Result<Vec<Program>> {
    let relative = |path: &Path| Ok::<_, anyhow::Error>(path.strip_prefix(tree)?.display().to_string());
    let mut programs = Vec::new();
    for folder in entries(&tree.join("crates"))? {
        for example in entries(&folder.join("examples"))? {
            if example.join("main.rs").is_file() || example.extension().is_some_and(|it| it == "rs") {
                programs.push(Program::Example(relative(&example)?));
            }
        }
    }
    ensure!(!programs.is_empty(), "the release has no examples below {}", tree.display());
    for package in entries(&tree.join("examples"))? {
        let Ok(manifest) = fs::read_to_string(package.join("Cargo.toml")) else { continue };
        if !package.join("Cargo.lock").exists() && !manifest.contains("\nworkspace = \"") {
            programs.push(Program::Package(relative(&package)?));
        }
    }
    programs.push(Program::Guide);
    Ok(programs)
}

/// In order. A folder that does not exist has none.
fn entries(folder: &Path) -> Result<Vec<PathBuf>> {
    if !folder.is_dir() {
        return Ok(Vec::new());
    }
    let mut paths: Vec<_> = fs::read_dir(folder)?.map(|entry| Ok(entry?.path())).collect::<Result<_>>()?;
    paths.sort();
    Ok(paths)
}
