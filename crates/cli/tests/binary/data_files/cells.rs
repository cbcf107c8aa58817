//! After an import with exit code 0, each cell of the file is in the store, or the report has named it.
//!
//! The files have titles, unknown columns, rows above their header, and keys that exist. `CLUSTERLUCK_SEED` runs one seed.

use std::collections::BTreeSet;

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{select, subsequence};
use serde_json::Value;

use super::Store;
use super::kinds::new_build;
use super::varied_types::{generated, seeds, text};

#[derive(Debug)]
struct File {
    kind: &'static str,
    /// The first is the key.
    header: Vec<&'static str>,
    /// Without their keys.
    rows: Vec<Vec<String>>,
    /// How many rows are above the header.
    above: usize,
    title: bool,
    repeats_header: bool,
    /// The first key has this text in each column before the import.
    existing: Option<String>,
    options: Vec<&'static str>,
    delimiter: &'static str,
    line_end: &'static str,
}

/// A kind, the columns that it needs, and those that it may take.
const KINDS: [(&str, &[&str], &[&str]); 3] = [
    ("members", &["Name"], &["plan", "colour"]),
    ("shops", &["CITY"], &["floor", "Floor", "colour"]),
    ("bags", &["name"], &["colour", "Name", "value"]),
];

fn file() -> impl Strategy<Value = File> {
    let columns = select(KINDS.to_vec()).prop_flat_map(|(kind, needed, optional)| {
        subsequence(optional, 0..=2).prop_map(move |more| (kind, [&["key"], needed, &more].concat()))
    });
    let rare = || prop::bool::weighted(0.25);
    let options = subsequence(vec!["--skip-existing", "--ignore colour", "--fill-nulls"], 0..=2);
    let dialect = (select(vec![",", ";", "\t"]), select(vec!["\n", "\r\n", "\r"]));
    (
        columns,
        vec(vec(text(), 3), 1..4),
        (rare(), rare(), rare()),
        prop::option::weighted(0.3, text()),
        options,
        dialect,
    )
        .prop_map(
            |(
                (kind, header),
                rows,
                (is_sorted, title, repeats_header),
                existing,
                options,
                (delimiter, line_end),
            )| File {
                kind,
                header,
                rows,
                above: is_sorted.into(),
                title,
                repeats_header,
                existing,
                options,
                delimiter,
                line_end,
            },
        )
}

impl File {
    /// Each line's cells.
    fn lines(&self, seed: u64) -> Vec<Vec<String>> {
        let header = Vec::from_iter(self.header.iter().map(|name| (*name).to_owned()));
        let row = |(number, cells): (usize, &Vec<String>)| {
            [&[format!("{seed}/{number}")], &cells[..header.len() - 1]].concat()
        };
        let mut lines = Vec::from_iter(self.rows.iter().enumerate().map(row));
        lines.insert(self.above, header.clone());
        lines.extend(self.repeats_header.then_some(header));
        if self.title {
            lines.insert(0, vec![format!("{seed}/title")]);
        }
        lines
    }

    fn line(&self, cells: &[String]) -> String {
        let written = |cell: &String| match cell.chars().all(|letter| letter.is_alphabetic() || letter == '/')
        {
            true if !cell.is_empty() => cell.clone(),
            _ => format!("\"{}\"", cell.replace('"', "\"\"")),
        };
        Vec::from_iter(cells.iter().map(written)).join(self.delimiter) + self.line_end
    }
}

/// `None` if the import has failed, and otherwise how many lines it has named.
async fn check(store: &Store, seed: u64) -> Option<usize> {
    let file = generated(seed, file());
    let (kind, lines) = (file.kind, file.lines(seed));
    if let Some(text) = &file.existing {
        let row = serde_json::json!({"key": format!("{seed}/0"), file.header[1]: text});
        store.write("existing.jsonl", &row.to_string());
        store.data(&format!("import {kind} existing.jsonl")).await;
    }
    store.write("in.csv", &String::from_iter(lines.iter().map(|cells| file.line(cells))));
    let before = store.exported(&format!("{kind} --prefix {seed}/")).await;
    let words = [&["import", kind, "in.csv", "--verbatim"], &file.options[..]].concat().join(" ");
    let (answer, has_succeeded) = store.answer(&words).await;
    let stored = store.exported(&format!("{kind} --prefix {seed}/")).await;
    let context = format!("seed {seed}: {words}: {answer}\n{}\n{stored:?}", store.read("in.csv"));
    if !has_succeeded {
        assert_eq!(stored, before, "{context}");
        return None;
    }
    let skipped = answer["skipped"].as_array().cloned().unwrap_or_default();
    let columns = BTreeSet::from_iter(skipped.iter().filter_map(|what| what["column"].as_str()));
    let named = BTreeSet::from_iter(
        skipped.iter().filter(|what| what["column"].is_null()).filter_map(|what| what["line"].as_u64()),
    );
    let (mut line, header) = (1, usize::from(file.title) + file.above);
    for (at, cells) in lines.iter().enumerate() {
        let row = stored.iter().find(|row| row["key"] == cells[0]);
        for (name, cell) in file.header.iter().zip(cells).filter(|_| at != header && !named.contains(&line)) {
            let field = row.and_then(|row| row.get(name).or(row.get(name.to_lowercase())));
            // A field that takes any value reads `true` without quotes as JSON.
            let has_cell =
                field.is_some_and(|field| *field == *cell || (*field == Value::Bool(true) && cell == "true"));
            assert!(has_cell || columns.contains(name), "line {line}, column {name} of {context}");
        }
        line += file.line(cells).replace("\r\n", "\n").matches(['\n', '\r']).count() as u64;
    }
    Some(skipped.len())
}

#[tokio::test(flavor = "multi_thread")]
async fn each_cell_of_an_accepted_file_is_stored_or_named() {
    let (store, seeds) = (Store::of(new_build()).await, seeds(tier::pick!(30, 400)));
    let mut outcomes = Vec::new();
    for &seed in &seeds {
        outcomes.push(check(&store, seed).await.map(|named| named.min(1)));
    }
    for outcome in [None, Some(0), Some(1)] {
        assert!(seeds.len() == 1 || outcomes.contains(&outcome), "no seed has ended with {outcome:?}");
    }
}
