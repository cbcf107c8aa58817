//! Where a new project gets Clusterluck from, and how its files say so.

use std::path::{Component, Path, PathBuf};
use std::{env, fmt, fs};

use anyhow::{Context, Result, bail, ensure};

use super::shell_word;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Source {
    /// The root of a checkout.
    Checkout(PathBuf),
    Git {
        url: String,
        rev: Option<String>,
    },
    /// This version in the registry with that index, or else on crates.io.
    Registry(Option<String>),
}

impl Source {
    /// `folder` is the root of the checkout, or one of its crates.
    pub(super) fn checkout(folder: &Path) -> Result<Self> {
        let shown = folder.display();
        let folder = fs::canonicalize(folder).with_context(|| format!("cannot open the checkout {shown}"))?;
        let root = folder.ancestors().take(3).find(|root| root.join(LIBRARY).join("Cargo.toml").is_file());
        let root =
            root.with_context(|| format!("{shown} is not a checkout of Clusterluck: it has no {LIBRARY}"))?;
        Ok(Self::Checkout(root.to_owned()))
    }

    pub(super) fn git(url: String, rev: Option<String>) -> Result<Self> {
        let Some((scheme, rest)) = url.split_once("://").filter(|(_, rest)| !rest.is_empty()) else {
            bail!("a git URL begins with a scheme, as https://HOST/PATH or ssh://git@HOST/PATH do");
        };
        ensure!(!scheme.starts_with("git+"), "cargo takes a git URL without `git+`");
        ensure!(rev.as_deref() != Some(""), "--rev is empty");
        // Over HTTP, a user's name is often a token.
        let user = rest.split('/').next().and_then(|authority| authority.rsplit_once('@'));
        ensure!(
            user.is_none_or(|(user, _)| scheme == "ssh" && !user.contains(':')),
            "the git URL has credentials, which would be written into the project: give --git without them"
        );
        Ok(Self::Git { url, rev })
    }

    /// `cargo install` records the source beside its `bin` folder. Without that record, it is the checkout of this build.
    pub(super) fn of_this_program() -> Result<Self> {
        let program = env::current_exe().and_then(fs::canonicalize).ok();
        let record =
            program.and_then(|path| fs::read_to_string(path.parent()?.parent()?.join(".crates.toml")).ok());
        if let Some(source) = record.as_deref().and_then(Self::installed) {
            return source;
        }
        let built_in = Path::new(env!("CARGO_MANIFEST_DIR"));
        // Cargo marks the sources in its cache, which it may delete at any time.
        let is_cached = built_in.ancestors().any(|folder| folder.join(".cargo-ok").exists());
        let checkout = Self::checkout(built_in).ok().filter(|_| !is_cached);
        checkout.context(
            "cannot find the sources that this command line came from: give --path <checkout> or --git <url>",
        )
    }

    /// Reads a line such as `"clusterluck-cli 0.1.6 (git+URL?branch=main#COMMIT)" = ["clusterluck"]`.
    fn installed(record: &str) -> Option<Result<Self>> {
        let (_, rest) = record.split_once(&format!("\"{} {VERSION} (", env!("CARGO_PKG_NAME")))?;
        let (id, _) = rest.split_once(")\"")?;
        match id.split_once('+')? {
            ("git", reference) => {
                let (url, commit) = reference.rsplit_once('#')?;
                let url = url.split_once('?').map_or(url, |(url, _branch)| url);
                Some(Self::git(url.to_owned(), Some(commit.to_owned())))
            }
            ("registry" | "sparse", index) if CRATES_IO.contains(&index) => Some(Ok(Self::Registry(None))),
            ("registry", index) => Some(Ok(Self::Registry(Some(index.to_owned())))),
            ("sparse", _) => Some(Ok(Self::Registry(Some(id.to_owned())))),
            _ => None,
        }
    }

    /// With a relative path to a checkout, so that both folders can move together.
    pub(super) fn seen_from(&self, project: &Path) -> Self {
        let Self::Checkout(root) = self else { return self.clone() };
        let shared = root.components().zip(project.components()).take_while(|(a, b)| a == b).count();
        if shared == 0 {
            return self.clone();
        }
        let up = project.components().skip(shared).map(|_| Component::ParentDir);
        Self::Checkout(up.chain(root.components().skip(shared)).collect())
    }

    /// The keys of the dependency in `Cargo.toml`.
    pub(super) fn dependency(&self) -> Result<String> {
        Ok(match self {
            Self::Checkout(root) => format!("path = {}", quoted(&slashed(&root.join(LIBRARY))?)?),
            Self::Git { url, rev: None } => format!("git = {}", quoted(url)?),
            Self::Git { url, rev: Some(rev) } => format!("git = {}, rev = {}", quoted(url)?, quoted(rev)?),
            Self::Registry(None) => format!("version = \"{VERSION}\""),
            Self::Registry(Some(index)) => {
                format!("version = \"{VERSION}\", registry-index = {}", quoted(index)?)
            }
        })
    }

    /// The line that keeps a checkout within the project out of the project's workspace.
    pub(super) fn exclusion(&self) -> Result<String> {
        match self {
            Self::Checkout(root) if matches!(root.components().next(), Some(Component::Normal(_))) => {
                Ok(format!("exclude = [{}]\n", quoted(&slashed(root)?)?))
            }
            _ => Ok(String::new()),
        }
    }

    /// The arguments of `cargo install` for the command line.
    pub(super) fn install_arguments(&self) -> Result<String> {
        let package = env!("CARGO_PKG_NAME");
        Ok(match self {
            Self::Checkout(root) => format!("--path {}", shell_word(&slashed(&root.join("crates/cli"))?)?),
            Self::Git { url, rev: None } => format!("--git {} {package}", shell_word(url)?),
            Self::Git { url, rev: Some(rev) } => {
                format!("--git {} --rev {} {package}", shell_word(url)?, shell_word(rev)?)
            }
            Self::Registry(None) => format!("{package}@{VERSION}"),
            Self::Registry(Some(index)) => format!("--index {} {package}@{VERSION}", shell_word(index)?),
        })
    }

    pub(super) fn docker_build(&self) -> Result<String> {
        let options = match self {
            Self::Checkout(root) => format!("--build-context checkout={} ", shell_word(&slashed(root)?)?),
            Self::Git { url, .. } if url.starts_with("ssh://") => {
                "--ssh default --secret id=known_hosts,src=$HOME/.ssh/known_hosts ".to_owned()
            }
            Self::Git { .. } | Self::Registry(_) => String::new(),
        };
        Ok(format!("docker build {options}-t app ."))
    }

    /// The line that copies a checkout to the place where `Cargo.toml` expects it.
    pub(super) fn docker_checkout(&self) -> Result<String> {
        let Self::Checkout(root) = self else { return Ok(String::new()) };
        // Docker expands variables and removes quotes in these words, although they are JSON.
        let escaped =
            "\\$'\"".chars().fold(slashed(root)?, |path, sign| path.replace(sign, &format!("\\{sign}")));
        Ok(format!("COPY --from=checkout [\".\", {}]\n", quoted(&escaped)?))
    }
}

impl fmt::Display for Source {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Checkout(root) => write!(formatter, "{}", root.display()),
            Self::Git { url, rev: None } => formatter.write_str(url),
            Self::Git { url, rev: Some(rev) } => write!(formatter, "{url}#{rev}"),
            Self::Registry(index) => formatter.write_str(index.as_deref().unwrap_or("crates.io")),
        }
    }
}

/// Cargo and Docker read slashes on every system.
fn slashed(path: &Path) -> Result<String> {
    let text = path.to_str().with_context(|| format!("the path {} is not UTF-8", path.display()))?;
    Ok(text.replace(std::path::MAIN_SEPARATOR, "/"))
}

/// A string of TOML or JSON. A Dockerfile has no way to quote the end of a line.
fn quoted(text: &str) -> Result<String> {
    ensure!(!text.contains(char::is_control), "{text:?} has a control character");
    Ok(serde_json::to_string(text)?)
}

const LIBRARY: &str = "crates/clusterluck";
const VERSION: &str = env!("CARGO_PKG_VERSION");
/// Its index by git, and by HTTP.
const CRATES_IO: [&str; 2] = ["https://github.com/rust-lang/crates.io-index", "https://index.crates.io/"];

#[cfg(test)]
mod tests {
    use super::*;

    fn dependency_of(version: &str, id: &str) -> Option<String> {
        let record = format!(
            "[v1]\n\"other 1.0.0 (git+https://other.example/x#1)\" = [\"other\"]\n\
             \"clusterluck-cli {version} ({id})\" = [\"clusterluck\"]\n"
        );
        Source::installed(&record).map(|source| source.unwrap().dependency().unwrap())
    }

    #[test]
    fn the_record_of_an_installation_names_the_source() {
        assert_eq!(
            dependency_of(VERSION, "git+ssh://git@host.example/luck?branch=next#1a2b").unwrap(),
            r#"git = "ssh://git@host.example/luck", rev = "1a2b""#
        );
        let public = dependency_of(VERSION, &format!("registry+{}", CRATES_IO[0]));
        assert_eq!(public.unwrap(), format!("version = \"{VERSION}\""));
        let private = dependency_of(VERSION, "sparse+https://host.example/index/").unwrap();
        assert!(private.ends_with(r#"registry-index = "sparse+https://host.example/index/""#), "{private}");
        assert_eq!(dependency_of(VERSION, "path+file:///src/crates/cli"), None);
        assert_eq!(dependency_of("0.0.1", "git+https://host.example/luck#1a2b"), None);
    }

    #[test]
    fn only_a_checkout_within_the_project_is_excluded_from_its_workspace() {
        let exclusion =
            |project| Source::Checkout("/src/a/luck".into()).seen_from(Path::new(project)).exclusion();
        assert_eq!(exclusion("/src/a").unwrap(), "exclude = [\"luck\"]\n");
        assert_eq!(exclusion("/src/a/b").unwrap(), "");
    }

    #[test]
    fn a_git_source_that_cargo_would_reject_is_refused() {
        for (url, rev) in
            [("https://", None), ("git+ssh://git@host.example/x", None), ("ssh://host.example/x", Some(""))]
        {
            assert!(Source::git(url.to_owned(), rev.map(str::to_owned)).is_err(), "{url}");
        }
    }

    #[test]
    fn a_path_stays_text_in_each_file() {
        let checkout = Source::Checkout(r#"/src/it's "$HOME""#.into()).seen_from(Path::new("/src/a/b"));
        assert_eq!(checkout.dependency().unwrap(), r#"path = "../../it's \"$HOME\"/crates/clusterluck""#);
        let words = shlex::split(&checkout.install_arguments().unwrap()).unwrap();
        assert_eq!(words, ["--path", r#"../../it's "$HOME"/crates/cli"#]);
        assert!(checkout.docker_checkout().unwrap().contains(r#""../../it\\'s \\\"\\$HOME\\\"""#));
        assert!(Source::Checkout("a\nRUN b".into()).dependency().is_err());
    }
}
