//! Fills the tables of an export.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use anyhow::{Result, bail, ensure};
use clusterluck::workflow::KIND_PREFIX;

use super::names::{Names, kind_of};
use super::table::{FileFormat, Style, Table};
use super::typing::{Typed, Typing};
use super::walk::{Content, Row, Visitor, Walk};
use crate::commands::durable::types::{Types, shown_name};
use crate::datafiles::spill::Sorted;
use crate::datafiles::{COLUMNS_MAX, VALUE, columns};
use crate::output::{self, Format};
use crate::progress_bar::ProgressBar;
use crate::render::text::{count, listed};

struct Tables<'a> {
    style: Style,
    survey: Survey,
    tables: BTreeMap<String, Table<'a>>,
    /// Some that keys have, and that are not exported.
    other_collections: BTreeSet<String>,
    /// The first ones, and the number of all.
    keys_with_nul: (Vec<String>, u64),
}

/// The columns of the tables without a type, as their rows have them.
#[derive(Default)]
struct Survey(BTreeMap<String, Vec<String>>);

/// Without `types`, the values are exported as they are stored.
pub(super) fn fill<'a>(
    sorted: &mut Sorted,
    (names, types): (&Names, Option<&'a Types>),
    style: Style,
    format: Format,
) -> Result<BTreeMap<String, Table<'a>>> {
    let (mut survey, mut typing) = (Survey::default(), Typing::new(types));
    if types.is_none() && style.format == FileFormat::Csv {
        let walk = Walk { names, typing: &mut typing, visitor: &mut survey };
        walk.run(sorted, &mut ProgressBar::new(format), "finding the columns")?;
    }
    let (tables, other_collections, keys_with_nul) = Default::default();
    let mut tables = Tables { style, survey, tables, other_collections, keys_with_nul };
    Walk { names, typing: &mut typing, visitor: &mut tables }.run(
        sorted,
        &mut ProgressBar::new(format),
        "writing",
    )?;
    for name in &names.tables {
        if !tables.tables.contains_key(name) {
            tables.add_empty(name, names, &mut typing)?;
        }
    }
    let (keys, all) = tables.keys_with_nul;
    for key in &keys {
        output::warn(&format!("`{key}` has a NUL, which PostgreSQL cannot load"));
    }
    if all > keys.len() as u64 {
        output::warn(&format!("{} more keys have a NUL", count(all - keys.len() as u64)));
    }
    Ok(tables.tables)
}

impl<'a> Tables<'a> {
    /// Adds a table that no key has, unless its name seems to be mistyped.
    fn add_empty(&mut self, name: &str, names: &Names, typing: &mut Typing<'a>) -> Result<()> {
        let kind = kind_of(name);
        let of_kind = if kind.starts_with(KIND_PREFIX) { None } else { typing.of_kind(kind, ANY_KEY)? };
        let of_type = Vec::from_iter(
            of_kind.iter().flat_map(|typed| typed.collections()).map(|field| format!("{kind}/{field}")),
        );
        let Some((_, field)) = name.split_once('/') else {
            ensure!(
                !names.are_unchecked,
                "found no key of `{}`: check the name, and any --prefix",
                shown_name(name)
            );
            // Otherwise the nodes have confirmed the name.
            if of_kind.is_none() {
                output::warn(&format!("`{}` has no rows", shown_name(name)));
            }
            for collection in of_type
                .iter()
                .filter(|collection| names.has(collection) && !names.tables.contains(*collection))
            {
                self.table(
                    collection,
                    typing.of_collection((kind, &collection[kind.len() + 1..]), ANY_KEY, None)?.as_ref(),
                )?;
            }
            return self.table(name, of_kind.as_ref());
        };
        let known = self.tables.keys().chain(&self.other_collections).chain(&of_type).map(String::as_str);
        let others = BTreeSet::from_iter(known.filter(|other| kind_of(other) == kind && other.contains('/')));
        if !others.is_empty() && !others.contains(name) {
            bail!("no key has the collection `{name}`; there are {}", listed(&Vec::from_iter(others)));
        }
        ensure!(!names.are_unchecked, "found no key of `{name}`: check the name, and any --prefix");
        output::warn(&format!("`{name}` has no rows"));
        self.table(name, typing.of_collection((kind, field), ANY_KEY, None)?.as_ref())
    }
}

impl<'a> Visitor<'a> for Tables<'a> {
    fn table(&mut self, name: &str, typed: Option<&Rc<Typed<'a>>>) -> Result<()> {
        if !self.tables.contains_key(name) {
            ensure!(
                self.tables.len() < TABLES_MAX,
                "there are more than {TABLES_MAX} tables: name the collections"
            );
            let found = self.survey.0.remove(name).unwrap_or_default();
            self.tables.insert(name.to_owned(), Table::new(name, typed.cloned(), found, self.style)?);
        }
        Ok(())
    }

    fn other_collection(&mut self, name: String) {
        if self.other_collections.len() < TABLES_MAX {
            self.other_collections.insert(name);
        }
    }

    fn row(&mut self, table: &str, row: Row<'_>) -> Result<()> {
        let key = row.key;
        if self.tables.get_mut(table).expect("a table comes before its rows").add(row)? {
            let ((keys, all), key) =
                (&mut self.keys_with_nul, format!("{}/{key}", shown_name(kind_of(table))));
            if keys.last() != Some(&key) {
                *all += 1;
                keys.extend((keys.len() < NAMED_KEYS_MAX).then_some(key));
            }
        }
        Ok(())
    }
}

impl Visitor<'_> for Survey {
    fn table(&mut self, name: &str, _: Option<&Rc<Typed<'_>>>) -> Result<()> {
        if !self.0.contains_key(name) {
            ensure!(
                self.0.len() < TABLES_MAX,
                "there are more than {TABLES_MAX} tables: name the collections"
            );
            self.0.insert(name.to_owned(), Vec::new());
        }
        Ok(())
    }

    fn other_collection(&mut self, _: String) {}

    /// A new column follows the field before it, so those of a struct keep their order.
    fn row(&mut self, table: &str, row: Row<'_>) -> Result<()> {
        let (Content::State(value, _) | Content::Element(value, _)) = &row.content else { return Ok(()) };
        let (known, mut next) = (self.0.get_mut(table).expect("a table comes before its rows"), 0);
        let names =
            columns::fields(value).map(|fields| Vec::from_iter(fields.iter().map(|(name, _)| name.name())));
        for name in names.unwrap_or_else(|| vec![VALUE.to_owned()]) {
            let found = (next..known.len()).chain(0..next).find(|at| known[*at] == name);
            if found.is_none() {
                known.insert(next, name);
            }
            next = found.unwrap_or(next) + 1;
        }
        ensure!(
            known.len() <= COLUMNS_MAX,
            "its table has more than {COLUMNS_MAX} columns: export JSON Lines"
        );
        Ok(())
    }
}

/// Each is an open file.
const TABLES_MAX: usize = 200;
const NAMED_KEYS_MAX: usize = 1_000;
/// A kind without keys describes the first state of this one.
const ANY_KEY: &str = "0";
