//! Turns the sorted pieces of an export into the rows of its tables.

use std::collections::BTreeSet;

use ::values::stored::Tree;
use anyhow::{Context, Result, ensure};
use clusterluck::durable::export::{Selection, State};
use clusterluck::workflow::{ExportedRun, KIND_PREFIX, Payload};

use crate::clock::rfc_3339;
use crate::datafiles::columns::{self, Columns, Exported};
use crate::datafiles::spill::{Entry, Sorted};
use crate::datafiles::{ENTRY, KEY};
use crate::progress_bar::ProgressBar;

/// The tables that were asked for. The name of one is a kind, or a kind, a slash and a collection's field.
pub(super) struct Names {
    pub(super) tables: BTreeSet<String>,
    /// Each kind has a table for each of its collections too.
    with_rows: bool,
    /// No node has confirmed that the kinds exist, so one without keys may be mistyped.
    pub(super) are_unchecked: bool,
}

/// What [`Names::walk`] finds.
pub(super) enum Found<'a> {
    /// A key of this kind has this collection, which may be empty.
    Collection(&'a str, &'a str),
    /// A row of a table, with the version of its type if it is a state.
    Row(&'a str, Option<u128>, Columns),
}

impl Names {
    pub(super) fn parse(names: &[String], with_rows: bool) -> Result<Self> {
        for name in names {
            let kind = kind_of(name);
            ensure!(
                !kind.starts_with('$'),
                "registers cannot be exported, only the states of durable servers"
            );
            ensure!(
                (1..=KIND_BYTES_MAX).contains(&kind.len()),
                "`{name}` does not begin with the name of a kind"
            );
            ensure!(
                kind == name || !kind.starts_with(KIND_PREFIX),
                "a workflow has only its runs: export `{kind}`"
            );
        }
        Ok(Self { tables: names.iter().cloned().collect(), with_rows, are_unchecked: false })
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

    /// Visits the rows of all tables, in the order of their keys. `doing` is shown beside the bar.
    pub(super) fn walk(
        &self,
        sorted: &mut Sorted,
        (bar, doing): (&mut ProgressBar, &str),
        visit: &mut dyn FnMut(Found<'_>) -> Result<()>,
    ) -> Result<()> {
        let (all, mut owner) = (sorted.entries, None);
        let mut entries = (0..).zip(sorted.read()?).peekable();
        while let Some((done, entry)) = entries.next() {
            let entry = entry?;
            bar.show(done, all, || doing.to_owned());
            let is_same = |next: &Entry| next.key == entry.key && next.part == entry.part;
            let is_replaced = entries.peek().is_some_and(|(_, next)| next.as_ref().is_ok_and(is_same));
            if !is_replaced && !entry.value.is_empty() {
                self.visit(&entry, &mut owner, visit)
                    .with_context(|| format!("cannot export `{}`", entry.key))?;
            }
        }
        Ok(())
    }

    /// `owner` is the last state, with its key.
    fn visit(
        &self,
        entry: &Entry,
        owner: &mut Option<(String, State)>,
        visit: &mut dyn FnMut(Found<'_>) -> Result<()>,
    ) -> Result<()> {
        let (kind, name) = entry.key.split_once('/').context("it has no kind")?;
        let mut row = vec![(KEY.to_owned(), Exported::Text(name.to_owned()))];
        if !entry.part.is_empty() {
            let Some((_, state)) = owner.as_ref().filter(|(key, _)| *key == entry.key) else { return Ok(()) };
            let Some(element) = state.element(&entry.part, &entry.value)? else { return Ok(()) };
            let table = format!("{kind}/{}", element.field);
            row.push((ENTRY.to_owned(), entry_column(&element.key)));
            columns::add(element.value, &[KEY, ENTRY], &mut row);
            return if self.has(&table) { visit(Found::Row(&table, None, row)) } else { Ok(()) };
        }
        let mut state = State::decode(&entry.value)?;
        if kind.starts_with(KIND_PREFIX) {
            let Some(run) = ExportedRun::decode(&state.cbor)? else { return Ok(()) };
            row.extend(run_columns(run)?);
            return visit(Found::Row(kind, None, row));
        }
        state.collections().try_for_each(|field| visit(Found::Collection(kind, field)))?;
        if self.has(kind) {
            let mut tree = std::mem::replace(&mut state.tree, Tree::Null);
            let version = columns::take_version(&mut tree).unwrap_or(state.version.into());
            columns::add(tree, &[KEY], &mut row);
            visit(Found::Row(kind, Some(version), row))?;
        }
        *owner = Some((entry.key.clone(), state));
        Ok(())
    }
}

pub(super) fn kind_of(table: &str) -> &str {
    table.split_once('/').map_or(table, |(kind, _)| kind)
}

fn entry_column(json: &str) -> Exported {
    let time = json.starts_with('{').then(|| serde_json::from_str(json).ok()).flatten();
    time.map_or_else(|| Exported::of_json(json), Exported::of)
}

/// The columns of a workflow's table, after the key.
pub(super) const RUN_COLUMNS: [&str; 7] = ["status", "label", "started", "ended", "result", "error", "view"];

fn run_columns(run: ExportedRun) -> Result<impl Iterator<Item = (String, Exported)>> {
    let text = |text: Option<String>| text.map_or(Exported::Null, Exported::Text);
    let value = |payload: Option<Payload>| match payload {
        Some(payload) => anyhow::Ok(Exported::of(payload.decode()?)),
        None => Ok(Exported::Null),
    };
    let (ended_ms, outcome) = run.ending.unzip();
    let error = outcome.as_ref().and_then(|outcome| outcome.as_ref().err()).map(ToString::to_string);
    let contents = [
        Exported::Text(run.status.name().to_owned()),
        text(run.label),
        Exported::Text(rfc_3339(run.started_ms)),
        text(ended_ms.map(rfc_3339)),
        value(outcome.and_then(Result::ok))?,
        text(error),
        value(run.view)?,
    ];
    Ok(RUN_COLUMNS.into_iter().map(str::to_owned).zip(contents))
}

const KIND_BYTES_MAX: usize = 64;
