//! The places where a program of the latest release must change. Each is a break that the changelog has, with its upgrade step.

use anyhow::{Result, bail, ensure};

use super::LATEST;

/// The upgrade step of one break, for one file of the release. Its program must fail without the step, and pass with it.
pub(super) struct Exception {
    /// Under "Breaking changes" in the changelog.
    pub(super) heading: &'static str,
    pub(super) file: &'static str,
    /// Each text occurs once in the file, and is replaced by the second.
    pub(super) edits: &'static [(&'static str, &'static str)],
}

pub(super) const EXCEPTIONS: &[Exception] = &[
    Exception {
        heading: "Tables and lock voters need a data directory",
        file: "docs/pages/tables.md",
        edits: &[("Cookie::generate()?).start()", "Cookie::generate()?).in_memory().start()")],
    },
    Exception {
        heading: "Tables and lock voters need a data directory",
        file: "docs/pages/locks.md",
        edits: &[("Cookie::generate()?).start()", "Cookie::generate()?).in_memory().start()")],
    },
    Exception {
        heading: "Tables and lock voters need a data directory",
        file: "crates/lock/README.md",
        edits: &[(".start()", ".in_memory().start()")],
    },
    Exception {
        heading: "Tables and lock voters need a data directory",
        file: "crates/table/README.md",
        edits: &[(".start()", ".in_memory().start()")],
    },
    Exception {
        heading: "A step whose name repeats needs an `input`",
        file: "examples/agents/src/jobs.rs",
        edits: &[("step.queue(MODEL)", "step.repeated().queue(MODEL)")],
    },
    Exception {
        heading: "The key of a map or an index implements `SortKey`",
        file: "docs/pages/changed-types.md",
        edits: &[
            ("offers: Map<Decimal, u64>", "offers: Map<durable::AsStored<Decimal>, u64>"),
            ("for (price, count) in", "for (durable::AsStored(price), count) in"),
        ],
    },
    Exception {
        heading: "`Api::server` serves only `pub` methods",
        file: "docs/pages/http.md",
        edits: &[("async fn comment(", "pub async fn comment(")],
    },
    Exception {
        heading: "`Api::server` serves only `pub` methods",
        file: "examples/video/src/project.rs",
        edits: &[("async fn comment(", "pub async fn comment("), ("enum Rejection", "pub enum Rejection")],
    },
];

impl Exception {
    /// Fails unless a release after the latest one has the heading among its breaking changes.
    pub(super) fn check_listed(&self, changelog: &str) -> Result<()> {
        let released = format!("## {}", LATEST.version);
        let mut section = "";
        for line in changelog.lines().take_while(|line| *line != released) {
            if line.starts_with("## ") || line.starts_with("### ") {
                section = line;
            } else if section == BREAKS && line.strip_prefix("#### ") == Some(self.heading) {
                return Ok(());
            }
        }
        bail!("CHANGELOG.md has no `#### {}` under `{BREAKS}`, above `{released}`", self.heading)
    }

    pub(super) fn apply(&self, source: &str) -> Result<String> {
        self.edits.iter().try_fold(source.to_owned(), |source, (before, after)| {
            let count = source.matches(before).count();
            ensure!(count == 1, "{} has `{before}` {count} times, and not once", self.file);
            Ok(source.replace(before, after))
        })
    }
}

/// Fails if the program of an exception passes with all the others alone.
pub(super) fn check_needed(
    exceptions: &[Exception],
    mut passes: impl FnMut(&str, &[&Exception]) -> Result<bool>,
) -> Result<()> {
    for (at, Exception { heading, file, .. }) in exceptions.iter().enumerate() {
        let others = Vec::from_iter(exceptions[..at].iter().chain(&exceptions[at + 1..]));
        ensure!(
            !passes(file, &others)?,
            "{file} works without the step of `{heading}`: remove that exception"
        );
    }
    Ok(())
}

const BREAKS: &str = "### Breaking changes";

#[cfg(test)]
mod tests {
    use super::*;

    const RENAMED: Exception =
        Exception { heading: "`old` is `new`", file: "a.rs", edits: &[("old()", "new()")] };

    #[test]
    fn an_exception_needs_its_heading_among_the_breaks_since_the_latest_release() {
        let is_listed =
            |above: &str| RENAMED.check_listed(&format!("{above}\n\n#### `old` is `new`\n")).is_ok();
        assert!(is_listed("## 9.0.0\n### Breaking changes\n#### Another"));
        assert!(!is_listed("## 9.0.0\n### Breaking changes\n### Added"));
        assert!(!is_listed(&format!("## 9.0.0\n## {}\n### Breaking changes", LATEST.version)));
        assert!(RENAMED.check_listed("### Breaking changes\n#### Another\n").is_err());
    }

    #[test]
    fn an_edit_has_exactly_one_place() {
        assert_eq!(RENAMED.apply("a.old();").unwrap(), "a.new();");
        assert!(RENAMED.apply("a.other();").is_err());
        assert!(RENAMED.apply("a.old().old();").is_err());
    }

    #[test]
    fn an_exception_that_is_not_needed_is_caught() {
        let passes =
            |_: &str, applied: &[&Exception]| Ok(applied.iter().any(|it| it.heading == RENAMED.heading));
        assert!(check_needed(&[RENAMED], passes).is_ok());
        let error = check_needed(&[RENAMED, Exception { heading: "Idle", ..RENAMED }], passes).unwrap_err();
        assert!(error.to_string().contains("without the step of `Idle`"), "{error}");
    }
}
