//! Code that a page quotes from a file is in the page itself, so that it shows in any viewer of Markdown.
//!
//! A comment `<!-- from PATH -->` precedes such a block. `PATH:NAME` takes the lines between `ANCHOR: NAME` and `ANCHOR_END: NAME`.

use std::path::Path;

use anyhow::{Context, Result};

use super::repo::{Breach, File, Repo};

pub(super) fn check(repo: &Repo) -> Vec<Breach> {
    let check_page = |page: &File| match refreshed(repo, page) {
        Ok(text) if text == page.text => None,
        Ok(text) => {
            let equal = text.lines().zip(page.text.lines()).take_while(|(new, old)| new == old).count();
            Some(page.breach(equal + 1, "the quoted file has changed: run `cargo xtask excerpts`"))
        }
        Err(error) => Some(page.breach(1, error.to_string())),
    };
    pages(repo).filter_map(check_page).collect()
}

/// Copies the quoted code into the pages again.
pub(crate) fn update(root: &Path) -> Result<()> {
    let repo = Repo::load(root)?;
    for page in pages(&repo) {
        let text = refreshed(&repo, page).with_context(|| page.path.clone())?;
        if text != page.text {
            std::fs::write(root.join(&page.path), text)?;
            println!("{} is updated", page.path);
        }
    }
    Ok(())
}

fn pages(repo: &Repo) -> impl Iterator<Item = &File> {
    repo.files.iter().filter(|file| file.path.ends_with(".md"))
}

fn refreshed(repo: &Repo, page: &File) -> Result<String> {
    let mut text = String::new();
    let mut lines = page.text.split_inclusive('\n');
    while let Some(line) = lines.next() {
        text += line;
        let Some(source) = line.strip_prefix("<!-- from ").and_then(|rest| rest.strip_suffix(" -->\n"))
        else {
            continue;
        };
        let no_block = || format!("no block of code follows the comment for `{source}`");
        text += lines.next().filter(|fence| fence.starts_with("```")).with_context(no_block)?;
        text += &quoted(repo, source).with_context(|| format!("`{source}` is not there"))?;
        text += lines.find(|fence| fence.starts_with("```")).with_context(no_block)?;
    }
    Ok(text)
}

/// Without the file's own documentation, the anchors and the common indentation.
fn quoted(repo: &Repo, source: &str) -> Option<String> {
    let (path, anchor) = source.split_once(':').unwrap_or((source, ""));
    let mut code = repo.file(path)?.text.as_str();
    if !anchor.is_empty() {
        code = code.split_once(&format!("ANCHOR: {anchor}\n"))?.1;
        code = code.split_once(&format!("// ANCHOR_END: {anchor}\n"))?.0.trim_end();
    }
    let lines = code.lines().skip_while(|line| line.starts_with("//!") || line.is_empty());
    let lines: Vec<&str> = lines.filter(|line| !line.contains("// ANCHOR")).collect();
    let indent = lines.first().map_or(0, |line| line.len() - line.trim_start().len());
    Some(lines.iter().flat_map(|line| [line.get(indent..).unwrap_or(""), "\n"]).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tidy::repo::places;

    const CODE: &str = "//! A title.\n\nfn a() {\n    // ANCHOR: b\n    b();\n    // ANCHOR_END: b\n}\n";

    fn breaches(page: &str) -> Vec<String> {
        places(&check(&Repo::made_of(&[("a.rs", CODE), ("a.md", page)])))
    }

    #[test]
    fn a_whole_file_and_a_part_pass() {
        let page =
            "<!-- from a.rs -->\n```rs\nfn a() {\n    b();\n}\n```\n<!-- from a.rs:b -->\n```rs\nb();\n```\n";
        assert_eq!(breaches(page), [""; 0]);
    }

    #[test]
    fn a_stale_block_and_a_missing_file_anchor_or_block_are_caught() {
        assert_eq!(breaches("<!-- from a.rs:b -->\n```rs\nc();\n```\n"), ["a.md:3"]);
        for page in [
            "<!-- from b.rs -->\n```\n```\n",
            "<!-- from a.rs:c -->\n```\n```\n",
            "<!-- from a.rs -->\ntext\n",
        ] {
            assert_eq!(breaches(page), ["a.md:1"]);
        }
    }
}
