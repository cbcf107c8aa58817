//! Links in Markdown resolve, and the guide is complete.

use super::markdown;
use super::repo::{Breach, File, Repo};

pub(super) fn check(repo: &Repo) -> Vec<Breach> {
    let mut breaches = Vec::new();
    for file in repo.files.iter().filter(|file| file.path.ends_with(".md")) {
        for (line, target) in markdown::links(&file.text) {
            if let Some(fault) = fault(repo, file, &target) {
                breaches.push(file.breach(line, format!("`{target}` {fault}")));
            }
        }
        if is_page(&file.path) {
            breaches.extend(check_page(repo, file));
        }
    }
    breaches
}

/// What is wrong with a link. Other sites, and names that rustdoc resolves, have a colon.
fn fault(repo: &Repo, file: &File, target: &str) -> Option<&'static str> {
    if target.starts_with("https://docs.rs/") && target.contains("/clusterluck") {
        return Some("does not exist while the crates are unpublished: link to a file");
    }
    if target.is_empty() || target.contains(':') {
        return None;
    }
    let (place, heading) = target.split_once('#').unwrap_or((target, ""));
    let path = if place.is_empty() { Some(file.path.clone()) } else { resolve(&file.path, place) };
    let Some(path) = path.filter(|path| exists(repo, path)) else { return Some("leads nowhere") };
    let has_heading =
        || repo.file(&path).is_some_and(|file| headings(&file.text).any(|known| known == heading));
    (!heading.is_empty() && !has_heading()).then_some("names no heading of that page")
}

/// A page is in the guide's summary and its Rust is compiled. It reads well as plain Markdown.
fn check_page(repo: &Repo, file: &File) -> Vec<Breach> {
    let name = file.path.trim_start_matches(PAGES);
    let mut breaches = Vec::new();
    let names = |place: &str, mention: &str| repo.file(place).is_some_and(|file| file.text.contains(mention));
    if !names(SUMMARY, &format!("({name})")) {
        breaches.push(file.breach(1, format!("{SUMMARY} does not name this page")));
    }
    if !TESTS.iter().any(|tests| names(tests, &format!("/pages/{name}\")"))) {
        breaches.push(file.breach(1, format!("no test includes this page, as {} does", TESTS[0])));
    }
    let mut is_rust = false;
    for (at, line) in file.text.lines().enumerate() {
        if line.starts_with("```") {
            is_rust = line.starts_with("```rust");
        } else if line.starts_with("{{#include") {
            breaches.push(
                file.breach(at + 1, "only mdBook shows this: quote the file with `<!-- from PATH -->`"),
            );
        } else if is_rust && (line == "#" || line.starts_with("# ")) {
            breaches.push(
                file.breach(at + 1, "only rustdoc hides this: move it into `<!-- test` after the block"),
            );
        }
    }
    breaches
}

fn is_page(path: &str) -> bool {
    path.starts_with(PAGES) && path != SUMMARY
}

fn exists(repo: &Repo, path: &str) -> bool {
    repo.paths.contains(path) || repo.paths.iter().any(|known| known.starts_with(&format!("{path}/")))
}

/// The path from the repository's root that a file means by `target`. Nothing if it leaves the repository.
fn resolve(file: &str, target: &str) -> Option<String> {
    let mut names: Vec<&str> = file.split('/').collect();
    names.pop();
    for name in target.trim_end_matches('/').split('/') {
        match name {
            "" => return None,
            "." => {}
            ".." => drop(names.pop()?),
            name => names.push(name),
        }
    }
    Some(names.join("/"))
}

/// The headings of a page, as links name them.
fn headings(text: &str) -> impl Iterator<Item = String> {
    markdown::headings(text).map(|heading| {
        let title = heading.trim_start_matches('#').trim().to_lowercase();
        let kept = title.chars().filter(|letter| letter.is_alphanumeric() || " -_".contains(*letter));
        kept.map(|letter| if letter == ' ' { '-' } else { letter }).collect()
    })
}

const PAGES: &str = "docs/pages/";
const SUMMARY: &str = "docs/pages/SUMMARY.md";
/// What compiles the Rust of pages. The second has the page that needs OpenTelemetry.
const TESTS: [&str; 2] = ["docs/src/lib.rs", "opentelemetry/tests/collector.rs"];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tidy::repo::places;

    const GUIDE: [(&str, &str); 4] = [
        (SUMMARY, "- [One](one.md)\n"),
        (TESTS[0], "include_str!(\"../pages/one.md\")"),
        ("docs/pages/one.md", "# A: `b`, c?\n[a](#a-b-c) [b](https://example.org)\n"),
        ("docs/unit", ""),
    ];

    fn with(path: &str, text: &str) -> Vec<String> {
        let mut files = GUIDE.to_vec();
        files.push((path, text));
        places(&check(&Repo::made_of(&files)))
    }

    #[test]
    fn links_that_lead_somewhere_pass() {
        let text = "[a](../pages/one.md#a-b-c) [b](../unit) [c](https://x.y/z) [d](#e) [f](crate::f)\n# E\n";
        assert_eq!(with("docs/deep/a.md", text), [""; 0]);
    }

    #[test]
    fn links_that_lead_nowhere_are_caught() {
        let text = "fine\n[a](gone.md)\n[b](../a.md)\n[c](/a.md)\n[d](docs/pages/one.md#no)\n";
        assert_eq!(with("a.md", text), ["a.md:2", "a.md:3", "a.md:4", "a.md:5"]);
    }

    #[test]
    fn a_page_outside_the_book_and_one_that_needs_a_tool_to_be_read_are_caught() {
        let text =
            "[a](https://docs.rs/clusterluck)\n{{#include ../unit}}\n```rust\n# use a;\n```\n# Title\n";
        let page = "docs/pages/two.md";
        assert_eq!(with(page, text), [1, 1, 1, 2, 4].map(|line| format!("{page}:{line}")));
    }
}
