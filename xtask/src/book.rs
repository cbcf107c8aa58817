//! An mdBook preprocessor. The book contains only the guide, so it shows a link to another file of the repository as a path.

use std::io;

use anyhow::{Context, Result};
use serde_json::Value;

pub(crate) fn preprocess() -> Result<()> {
    let (_context, mut book): (Value, Value) =
        serde_json::from_reader(io::stdin().lock()).context("reading the book")?;
    rewrite(&mut book["items"])?;
    Ok(serde_json::to_writer(io::stdout().lock(), &book)?)
}

fn rewrite(items: &mut Value) -> Result<()> {
    let items = items.as_array_mut().context("the book has no items: it needs mdBook 0.5")?;
    for chapter in items.iter_mut().filter_map(|item| item.get_mut("Chapter")) {
        chapter["content"] = with_paths(chapter["content"].as_str().context("a chapter has no text")?).into();
        rewrite(&mut chapter["sub_items"])?;
    }
    Ok(())
}

fn with_paths(mut page: &str) -> String {
    let mut rewritten = String::new();
    while let Some((before, after)) = page.split_once("](../../")
        && let Some((prose, label)) = before.rsplit_once('[')
        && let Some((path, rest)) = after.split_once(')')
    {
        rewritten += &format!("{prose}{label} (`{path}`)");
        page = rest;
    }
    rewritten + page
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_links_that_leave_the_book_become_paths() {
        let page = "[a](a.md), the [reference](../../crates/b.md) and [c](../../c.rs).";
        assert_eq!(with_paths(page), "[a](a.md), the reference (`crates/b.md`) and c (`c.rs`).");
    }
}
