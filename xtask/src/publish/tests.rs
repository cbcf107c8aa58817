use tempfile::TempDir;

use super::registry::Registry;
use super::*;

const ADDRESS: &str = "https://host.example/luck";

/// A repository, in a folder whose configuration knows only the registry `loopback`.
struct Project {
    home: TempDir,
    registry: Registry,
}

impl Project {
    fn new(allowance: usize) -> Self {
        let project = Self { home: tempfile::tempdir().unwrap(), registry: Registry::start(allowance) };
        let index = project.registry.index();
        let config = format!("[registries.loopback]\nindex = '{index}'\ntoken = 'test'\n");
        fs::create_dir(project.home.path().join(".cargo")).unwrap();
        fs::write(project.home.path().join(".cargo/config.toml"), config).unwrap();
        project
    }

    /// `app` needs `base`, and its tests need `checks`. The tests of `base` need `app`, without a version.
    fn small(allowance: usize, repository: &str) -> Self {
        let project = Self::new(allowance);
        let on = |name: &str| {
            format!("{name} = {{ path = '../{name}', version = '1.0.0', registry = 'loopback' }}")
        };
        let members = [
            ("app", format!("[dependencies]\n{}\n[dev-dependencies]\n{}", on("base"), on("checks"))),
            ("base", "[dev-dependencies]\napp = { path = '../app' }".to_owned()),
            ("checks", String::new()),
        ];
        for (name, dependencies) in members {
            project.write_package(name, &format!("repository.workspace = true\n{dependencies}"));
        }
        project.write_package("opentelemetry", &format!("[workspace]\n[dependencies]\n{}", on("base")));
        let workspace = "[workspace]\nresolver = '3'\nmembers = ['app', 'base', 'checks']\n";
        project
            .write("Cargo.toml", &format!("{workspace}[workspace.package]\nrepository = '{repository}'\n"));
        git(&project.root(), &["init", "--quiet"]).unwrap();
        project.commit();
        project
    }

    fn root(&self) -> PathBuf {
        self.home.path().join("repository")
    }

    fn write(&self, file: &str, text: &str) {
        let path = self.root().join(file);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }

    fn write_package(&self, name: &str, rest: &str) {
        let head = format!("[package]\nname = '{name}'\nversion = '1.0.0'\nedition = '2024'\n");
        self.write(&format!("{name}/Cargo.toml"), &format!("{head}{rest}\n"));
        self.write(&format!("{name}/src/{}.rs", if name == "opentelemetry" { "main" } else { "lib" }), "");
    }

    fn commit(&self) {
        for workspace in [self.root(), self.root().join("opentelemetry")] {
            cargo::run(cargo::cargo(&workspace).args(["update", "--quiet", "--workspace"])).unwrap();
        }
        git(&self.root(), &["add", "."]).unwrap();
        let author =
            ["-c", "user.name=test", "-c", "user.email=test@host.example", "-c", "commit.gpgsign=false"];
        git(&self.root(), &[&author[..], &["commit", "--quiet", "--message", "release"]].concat()).unwrap();
        self.tag();
    }

    fn tag(&self) {
        let tag = format!("v{}", cargo::published(&self.root()).unwrap()[0].version);
        git(&self.root(), &["-c", "tag.gpgsign=false", "tag", "--force", &tag]).unwrap();
    }

    /// Each wait earns one more upload. Returns how often it has waited.
    fn publish(&self) -> Result<usize, String> {
        let (scratch, mut waits) = (tempfile::tempdir_in(self.home.path()).unwrap(), 0);
        let mut wait = |_| {
            waits += 1;
            let mut state = self.registry.state();
            state.allowance += 1;
            state.index_lag = state.index_lag.saturating_sub(1);
        };
        publish(&self.root(), scratch.path(), "loopback", &mut wait).map_err(|error| format!("{error:#}"))?;
        Ok(waits)
    }

    fn uploaded(&self, field: &str) -> Vec<String> {
        self.registry
            .state()
            .uploads
            .iter()
            .map(|upload| upload[field].as_str().unwrap().to_owned())
            .collect()
    }
}

#[test]
fn crates_follow_their_dependencies_and_wait_for_the_rate_limit() {
    let project = Project::small(2, ADDRESS);
    assert_eq!(project.publish(), Ok(2));
    assert_eq!(project.uploaded("name"), ["base", "checks", "app", "opentelemetry"]);
    assert_eq!(project.uploaded("repository"), [ADDRESS; 4]);
    assert_eq!(project.publish(), Ok(0));
    assert_eq!(project.uploaded("name").len(), 4);
}

/// Cargo waits a minute for the index. The second attempt finds that the version is already uploaded.
#[tier::slow]
#[test]
fn an_upload_that_is_late_in_the_index_is_awaited() {
    let project = Project::small(9, ADDRESS);
    project.registry.state().index_lag = 2;
    assert_eq!(project.publish(), Ok(2));
    assert_eq!(project.uploaded("name"), ["base", "checks", "app", "opentelemetry"]);
}

#[test]
fn a_release_resumes_only_from_its_own_commit() {
    let project = Project::small(2, ADDRESS);
    project.registry.state().is_down = true;
    let error = project.publish().unwrap_err();
    assert!(error.starts_with("2 of 4 crates are published") && error.contains("out of order"), "{error}");

    project.registry.state().allowance = 2;
    project.write("base/src/lib.rs", "pub struct Changed;");
    assert_eq!(project.publish().unwrap_err(), "the tree has uncommitted changes");
    project.commit();
    let error = project.publish().unwrap_err();
    assert!(error.contains("check out that commit"), "{error}");

    git(&project.root(), &["reset", "--quiet", "--hard", "HEAD^"]).unwrap();
    assert!(project.publish().unwrap_err().starts_with("the last commit lacks the tag v1.0.0"));
    project.tag();
    assert_eq!(project.publish(), Ok(0));
    assert_eq!(project.uploaded("name"), ["base", "checks", "app", "opentelemetry"]);
}

#[test]
fn nothing_is_published_without_a_public_address() {
    for address in ["", "host.example/luck", "https://token@host.example/luck"] {
        let project = Project::small(9, address);
        assert!(project.publish().unwrap_err().starts_with("set `repository`"), "{address}");
        assert!(project.uploaded("name").is_empty());
    }
}

/// Its last commit, with each dependency on our crates pointed at the test's registry.
#[tier::slow]
#[test]
fn this_workspace_is_published_whole() {
    let project = Project::new(5);
    let root = cargo::root().unwrap();
    cargo::run(Command::new("git").args(["clone", "--quiet"]).arg(&root).arg(project.root())).unwrap();
    let version = format!(", version = \"={}\"", env!("CARGO_PKG_VERSION"));
    for file in git(&project.root(), &["ls-files", "*Cargo.toml"]).unwrap().lines() {
        let text = fs::read_to_string(project.root().join(file)).unwrap();
        let text = text.replace("repository = \"\"", &format!("repository = '{ADDRESS}'"));
        project.write(file, &text.replace(&version, &format!("{version}, registry = 'loopback'")));
    }
    project.commit();
    let crates = cargo::published(&root).unwrap().len() + OTHER_WORKSPACES.len();
    assert_eq!(project.publish(), Ok(crates - 5));
    assert_eq!(project.uploaded("name").len(), crates);
}
