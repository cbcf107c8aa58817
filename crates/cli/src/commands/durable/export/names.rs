//! The tables that an export was asked for.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use clusterluck::durable::seams::export::Selection;
use clusterluck::workflow::KIND_PREFIX;

use crate::commands::durable::types::{is_register, stored_name};

/// The name of a table is a kind, or a kind, a slash and a collection's field.
pub(super) struct Names {
    pub(super) tables: BTreeSet<String>,
    /// Each kind has a table for each of its collections too.
    with_rows: bool,
    /// No node has confirmed that the kinds exist, so one without keys may be mistyped.
    pub(super) are_unchecked: bool,
}

impl Names {
    pub(super) fn parse(names: &[String], with_rows: bool) -> Result<Self> {
        let tables = BTreeSet::from_iter(names.iter().map(|name| stored_name(name)));
        for name in &tables {
            let kind = kind_of(name);
            ensure!(
                (1..=KIND_BYTES_MAX).contains(&kind.len()),
                "`{name}` does not begin with the name of a kind"
            );
            ensure!(
                kind == name || !kind.starts_with(KIND_PREFIX),
                "a workflow has only its runs: export `{kind}`"
            );
            ensure!(kind == name || !is_register(kind), "registers have no collections");
        }
        Ok(Self { tables, with_rows, are_unchecked: false })
    }

    pub(super) fn selection(&self, prefix: &str) -> Selection {
        let kinds = |is_wanted: &dyn Fn(&str) -> bool| {
            let wanted =
                self.tables.iter().filter(|name| is_wanted(name)).map(|name| kind_of(name).to_owned());
            Vec::from_iter(BTreeSet::from_iter(wanted))
        };
        let with_rows =
            kinds(&|name| name.contains('/') || (self.with_rows && !name.starts_with(KIND_PREFIX)));
        Selection { kinds: kinds(&|_| true), with_rows, prefix: prefix.to_owned() }
    }

    pub(super) fn has(&self, table: &str) -> bool {
        self.tables.contains(table) || (self.with_rows && self.tables.contains(kind_of(table)))
    }
}

pub(super) fn kind_of(table: &str) -> &str {
    table.split_once('/').map_or(table, |(kind, _)| kind)
}

const KIND_BYTES_MAX: usize = 64;
