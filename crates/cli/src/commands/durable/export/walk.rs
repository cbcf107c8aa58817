//! Turns the sorted pieces of an export into the rows of its tables. A value that its type would write otherwise is sent to a node.

use std::collections::BTreeMap;
use std::rc::Rc;

use ::values::stored::{self, Tree};
use anyhow::{Context, Result, anyhow};
use clusterluck::durable::seams::export::State;
use clusterluck::workflow::{ExportedRun, KIND_PREFIX, Payload};

use super::names::Names;
use super::typing::{Typed, Typing};
use crate::clock::rfc_3339;
use crate::commands::durable::types::{CHUNK_BYTES, CHUNK_ROWS};
use crate::datafiles::columns::Exported;
use crate::datafiles::shape::is_current;
use crate::datafiles::spill::{Entry, Sorted};
use crate::progress_bar::ProgressBar;

/// Receives what a walk finds.
pub(super) trait Visitor<'a> {
    /// A key has this table, although it may have no row there. It comes before the first row.
    fn table(&mut self, name: &str, typed: Option<&Rc<Typed<'a>>>) -> Result<()>;

    /// A key has this collection, which is not exported.
    fn other_collection(&mut self, name: String);

    fn row(&mut self, table: &str, row: Row<'_>) -> Result<()>;
}

pub(super) struct Row<'a> {
    pub(super) key: &'a str,
    pub(super) content: Content,
}

pub(super) enum Content {
    /// With the version of its type.
    State(Tree, u32),
    /// With its key or number.
    Element(Tree, Exported),
    /// The [`RUN_COLUMNS`].
    Run([Exported; 7]),
}

pub(super) struct Walk<'a, 'b> {
    pub(super) names: &'b Names,
    pub(super) typing: &'b mut Typing<'a>,
    pub(super) visitor: &'b mut dyn Visitor<'a>,
}

/// The values of one table that are not current: the type, and the position, the key and the bytes of each.
type Outdated<'a, 'b> = (Rc<Typed<'a>>, Vec<usize>, Vec<(&'b str, &'b [u8])>);

impl<'a> Walk<'a, '_> {
    /// Visits the rows of all tables, in the order of their keys. `doing` is shown beside the bar.
    pub(super) fn run(mut self, sorted: &mut Sorted, bar: &mut ProgressBar, doing: &str) -> Result<()> {
        let (all, mut owner) = (sorted.entries, None);
        let mut entries = (0..).zip(sorted.read()?).peekable();
        let (mut chunk, mut bytes) = (Vec::new(), 0);
        while let Some((done, entry)) = entries.next() {
            let entry = entry?;
            let is_same = |next: &Entry| next.key == entry.key && next.part == entry.part;
            let is_replaced = entries.peek().is_some_and(|(_, next)| next.as_ref().is_ok_and(is_same));
            if !is_replaced && !entry.value.is_empty() {
                bytes += entry.value.len();
                chunk.push(entry);
            }
            if chunk.len() >= CHUNK_ROWS || bytes >= CHUNK_BYTES || entries.peek().is_none() {
                self.chunk(&chunk, &mut owner)?;
                bar.show(done, all, || doing.to_owned());
                chunk.clear();
                bytes = 0;
            }
        }
        Ok(())
    }

    /// `owner` is the last state that has collections, with its key.
    fn chunk(&mut self, entries: &[Entry], owner: &mut Option<(String, State)>) -> Result<()> {
        let mut states = self.states(entries)?.into_iter();
        let (mut elements, mut outdated) = (Vec::new(), BTreeMap::<String, Outdated<'_, '_>>::new());
        for entry in entries {
            let (kind, key) = split(entry)?;
            if entry.part.is_empty() {
                let state = states.next().expect("each state is decoded");
                self.state((kind, key), state, owner).with_context(|| cannot_export(entry))?;
                continue;
            }
            let Some((_, state)) = owner.as_ref().filter(|(key, _)| *key == entry.key) else { continue };
            let element = state.element(&entry.part, &entry.value).with_context(|| cannot_export(entry))?;
            let Some(element) = element else { continue };
            let table = format!("{kind}/{}", element.field);
            if !self.names.has(&table) {
                continue;
            }
            let typed = self.typing.of_collection((kind, element.field), key, Some(state))?;
            if let Some(typed) = typed.filter(|typed| !is_current(&element.value, &typed.shape.structure)) {
                let (_, places, values) =
                    outdated.entry(table.clone()).or_insert((typed, Vec::new(), Vec::new()));
                places.push(elements.len());
                values.push((key, &entry.value));
            }
            elements.push((entry, table, element.value, entry_column(&element.key)));
        }
        for (typed, places, values) in outdated.into_values() {
            for (place, cbor) in places.into_iter().zip(typed.current(&values)?) {
                elements[place].2 = stored::decode(&cbor).map_err(|reason| anyhow!(reason))?;
            }
        }
        for (entry, table, value, name) in elements {
            let row = Row { key: split(entry)?.1, content: Content::Element(value, name) };
            self.visitor.row(&table, row).with_context(|| cannot_export(entry))?;
        }
        Ok(())
    }

    /// The states among some entries, as their types write them now.
    fn states(&mut self, entries: &[Entry]) -> Result<Vec<State>> {
        let (mut states, mut outdated) = (Vec::new(), BTreeMap::<&str, Outdated<'_, '_>>::new());
        for entry in entries.iter().filter(|entry| entry.part.is_empty()) {
            let ((kind, key), state) = (split(entry)?, State::decode(&entry.value));
            let typed = if kind.starts_with(KIND_PREFIX) { None } else { self.typing.of_kind(kind, key)? };
            let is_outdated = |typed: &Rc<Typed<'_>>| {
                !state.as_ref().is_ok_and(|state| {
                    (&state.tag, state.version) == (&typed.tag, typed.version)
                        && is_current(&state.tree, &typed.shape.structure)
                })
            };
            if let Some(typed) = typed.filter(is_outdated) {
                let (_, places, values) = outdated.entry(kind).or_insert((typed, Vec::new(), Vec::new()));
                places.push(states.len());
                values.push((key, &entry.value));
                states.push(None);
            } else {
                states.push(Some(state.with_context(|| cannot_export(entry))?));
            }
        }
        for (typed, places, values) in outdated.into_values() {
            for (place, cbor) in places.into_iter().zip(typed.current(&values)?) {
                states[place] = Some(State::of(&typed.tag, typed.version, cbor)?);
            }
        }
        Ok(states.into_iter().flatten().collect())
    }

    fn state(
        &mut self,
        (kind, key): (&str, &str),
        mut state: State,
        owner: &mut Option<(String, State)>,
    ) -> Result<()> {
        if kind.starts_with(KIND_PREFIX) {
            let Some(run) = ExportedRun::decode(&state.cbor)? else { return Ok(()) };
            self.visitor.table(kind, None)?;
            return self.visitor.row(kind, Row { key, content: Content::Run(run_columns(run)?) });
        }
        for field in state.collections() {
            match format!("{kind}/{field}") {
                table if self.names.has(&table) => {
                    self.visitor.table(
                        &table,
                        self.typing.of_collection((kind, field), key, Some(&state))?.as_ref(),
                    )?;
                }
                other => self.visitor.other_collection(other),
            }
        }
        if self.names.has(kind) {
            self.visitor.table(kind, self.typing.of_kind(kind, key)?.as_ref())?;
            let content = Content::State(std::mem::replace(&mut state.tree, Tree::Null), state.version);
            self.visitor.row(kind, Row { key, content })?;
        }
        if state.collections().next().is_some() {
            *owner = Some((format!("{kind}/{key}"), state));
        }
        Ok(())
    }
}

/// Its kind, and its key without that.
fn split(entry: &Entry) -> Result<(&str, &str)> {
    entry.key.split_once('/').with_context(|| format!("`{}` has no kind", entry.key))
}

fn cannot_export(entry: &Entry) -> String {
    format!("cannot export `{}`", entry.key)
}

fn entry_column(json: &str) -> Exported {
    let time = json.starts_with('{').then(|| serde_json::from_str(json).ok()).flatten();
    time.map_or_else(|| Exported::of_json(json), Exported::of)
}

/// The columns of a workflow's table, after the key.
pub(super) const RUN_COLUMNS: [&str; 7] = ["status", "label", "started", "ended", "result", "error", "view"];

fn run_columns(run: ExportedRun) -> Result<[Exported; 7]> {
    let text = |text: Option<String>| text.map_or(Exported::Null, Exported::Text);
    let value = |payload: Option<Payload>| match payload {
        Some(payload) => anyhow::Ok(Exported::of(payload.decode()?)),
        None => Ok(Exported::Null),
    };
    let (ended_ms, outcome) = run.ending.unzip();
    let error = outcome.as_ref().and_then(|outcome| outcome.as_ref().err()).map(ToString::to_string);
    Ok([
        Exported::Text(run.status.name().to_owned()),
        text(run.label),
        Exported::Text(rfc_3339(run.started_ms)),
        text(ended_ms.map(rfc_3339)),
        value(outcome.and_then(Result::ok))?,
        text(error),
        value(run.view)?,
    ])
}
