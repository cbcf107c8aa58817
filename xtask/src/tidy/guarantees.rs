//! Each guarantee of the guide has a test of the fast tier.

use std::collections::BTreeSet;

use super::repo::{Breach, File, Repo};

pub(super) fn check(repo: &Repo) -> Vec<Breach> {
    let Some(page) = repo.file(GUARANTEES) else { return Vec::new() };
    let Some(list) = repo.file(TESTS) else { return vec![page.breach(1, format!("{TESTS} is missing"))] };
    let mut breaches = check_names(repo, list);
    breaches.extend(first_unpaired_row(page, list));
    breaches
}

/// The rows of both files have the same first cells, in the same order.
fn first_unpaired_row(page: &File, list: &File) -> Option<Breach> {
    let mut listed = first_cells(list);
    match first_cells(page).find(|(_, cell)| listed.next().is_none_or(|(_, other)| other != *cell)) {
        Some((line, _)) => Some(page.breach(line, format!("this is not the next row of {TESTS}"))),
        None => listed.next().map(|(line, _)| list.breach(line, format!("{GUARANTEES} lacks this row"))),
    }
}

/// A cell ends at the target of a link, which differs between the two folders.
fn first_cells(file: &File) -> impl Iterator<Item = (usize, &str)> {
    (1..)
        .zip(file.text.lines())
        .filter_map(|(line, row)| Some((line, row.strip_prefix("| ")?.split_once(['|', '('])?.0)))
}

/// Each code span in the last column of a table is the name of a test, and so is each long name in a paragraph.
fn check_names(repo: &Repo, list: &File) -> Vec<Breach> {
    let sources = repo.files.iter().filter(|file| file.path.ends_with(".rs"));
    let named = |attributes: &[&str]| -> BTreeSet<&str> {
        sources.clone().flat_map(|file| functions_with(&file.text, attributes)).collect()
    };
    let (tests, slow_tests) = (named(&["#[test]", "#[tokio::test"]), named(&["#[tier::slow]"]));
    let mut breaches = Vec::new();
    for (at, row) in list.text.lines().enumerate() {
        let last_cell = row.strip_suffix('|').and_then(|row| row.rsplit_once('|')).map(|(_, cell)| cell);
        let spans = last_cell.unwrap_or(row).split('`').skip(1).step_by(2);
        let names =
            Vec::from_iter(spans.filter(|span| last_cell.is_some() || span.matches('_').count() >= 3));
        if !names.is_empty() && names.iter().all(|name| slow_tests.contains(name)) {
            breaches.push(list.breach(at + 1, "only slow tests check this guarantee: name a fast one too"));
        }
        for name in names.iter().filter(|name| !tests.contains(*name)) {
            breaches.push(
                list.breach(at + 1, format!("there is no test `{name}`: name the test of this guarantee")),
            );
        }
    }
    breaches
}

/// The name of the first function after each of these attributes.
fn functions_with<'a>(source: &'a str, attributes: &[&str]) -> Vec<&'a str> {
    let found = attributes.iter().flat_map(|attribute| source.match_indices(*attribute));
    found.filter_map(|(at, _)| Some(source[at..].split_once("fn ")?.1.split_once('(')?.0)).collect()
}

const GUARANTEES: &str = "docs/pages/guarantees.md";
const TESTS: &str = "docs/guarantee-tests.md";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tidy::repo::places;

    const SUITE: &str = "#[test]\nfn one() {}\nfn helper() {}\n#[tokio::test]\nasync fn two() {}\n\
                         #[tier::slow]\n#[test]\nfn slow() {}\n";

    fn breaches(page: &str, list: &str) -> Vec<String> {
        places(&check(&Repo::made_of(&[("suite.rs", SUITE), (GUARANTEES, page), (TESTS, list)])))
    }

    #[test]
    fn a_name_of_no_test_is_caught() {
        let list = "| `Maybe` | `one`, `two` |\n| crash | `one`, `renamed` |\n| pause | `helper` |\n\
                    `call_holder` retries.\n`this_test_is_gone` checks it.\n";
        assert_eq!(breaches(list, list), [2, 3, 5].map(|line| format!("{TESTS}:{line}")));
    }

    #[test]
    fn a_guarantee_with_only_slow_tests_is_caught() {
        let list = "| crash | `one`, `slow` |\n| pause | `slow` |\n";
        assert_eq!(breaches(list, list), [format!("{TESTS}:2")]);
    }

    #[test]
    fn a_row_that_only_one_file_has_is_caught() {
        let (one, two) = ("| crash | `one` |\n", "| crash | `one` |\n| pause | `two` |\n");
        assert_eq!(breaches(two, one), [format!("{GUARANTEES}:2")]);
        assert_eq!(breaches(one, two), [format!("{TESTS}:2")]);
        assert_eq!(breaches(one, "| pause | `one` |\n"), [format!("{GUARANTEES}:1")]);
    }
}
