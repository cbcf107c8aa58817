//! The kind's own type reads each row. What it then writes is stored, so an imported value has the bytes that a turn would give it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use genserver::{JsonError, JsonRequest, System, Tagged};
use keyed::Key;
use netkernel::input::quote::shortened;
use values::cbor::Form;
use values::stored::{self, Tree, Value, forms};

use super::describe::idle_server;
use super::{ImportRow, Rejection};
use crate::collections::row_type::{RowType, UNKNOWN_ROWS};
use crate::error::Error;
use crate::foreign::Foreign;
use crate::format::given::nothing_dropped;
use crate::format::rows::collections::Header;
use crate::format::rows::transactions::Values;
use crate::format::wire::{TURN_BYTES_MAX, tagged};
use crate::kind::{AnyKind, TypedHeaders};
use crate::leader::Leader;
use crate::node::Node;
use crate::server::contain;

/// A row as it is stored.
pub(super) struct Imported {
    pub(super) state: Tagged,
    pub(super) indexed: Values,
    pub(super) elements: Vec<Element>,
    /// Whether any of its collections has an id.
    pub(super) has_rows: bool,
}

pub(super) struct Element {
    /// Of its collection.
    pub(super) id: u64,
    /// In its ordered form.
    pub(super) key: Bytes,
    pub(super) value: Bytes,
    pub(super) of: RowType,
}

impl Imported {
    /// Of its state and its values in the indexes.
    pub(super) fn bytes(&self) -> usize {
        let indexed = self.indexed.iter().flat_map(|(_, values)| values);
        self.state.body.len() + indexed.map(|value| value.len() + INDEX_ENTRY_BYTES).sum::<usize>()
    }
}

pub(super) async fn states(
    node: &Node,
    kind: &dyn AnyKind,
    rows: &[ImportRow],
) -> Result<Vec<Result<Imported, Rejection>>, Error> {
    let foreign = Foreign::of(kind);
    let mut reader =
        Reader { system: &node.system, kind, is_foreign: foreign.is_some(), types: BTreeMap::new() };
    let mut states = Vec::with_capacity(rows.len());
    if let Some(foreign) = foreign {
        states.extend(foreign.read(rows).await?.into_iter().map(|row| reader.read(&row?)));
        return Ok(states);
    }
    for row in rows {
        tokio::task::coop::consume_budget().await;
        states.push(reader.read(row));
    }
    Ok(states)
}

/// The state of a row with its tag, what its type writes for it, and its collections.
pub(super) fn given_state(
    system: &System,
    kind: &dyn AnyKind,
    row: &ImportRow,
) -> Result<(Tagged, Bytes, TypedHeaders), String> {
    let given = kind.tagged(row.version, row.value.clone())?;
    let (readable, ignored, collections) = kind.rewrite_with_collections(system, &given, Form::Readable)?;
    let rewrite = |body: &[u8], form| {
        kind.rewrite(system, &Tagged { body: Bytes::copy_from_slice(body), ..given.clone() }, form)
    };
    nothing_dropped(&ignored, &row.value, &rewrite)?;
    Ok((given, readable, collections))
}

struct Reader<'a> {
    system: &'a System,
    kind: &'a dyn AnyKind,
    is_foreign: bool,
    /// By the name of a collection's type.
    types: BTreeMap<&'static str, Option<RowType>>,
}

impl Reader<'_> {
    fn read(&mut self, row: &ImportRow) -> Result<Imported, Rejection> {
        let (system, kind) = (self.system, self.kind);
        let (given, readable, collections) = given_state(system, kind, row)?;
        let mut state = kind.tagged(None, readable)?;
        let mut examined = kind.examine(system, &state);
        if !examined
            .as_ref()
            .is_ok_and(|(_, ignored)| forms::is_certain(&state.body, Form::Readable, ignored))
        {
            let rewrite = |body: &[u8], form| {
                kind.rewrite(system, &Tagged { body: Bytes::copy_from_slice(body), ..state.clone() }, form)
            };
            let compact = kind.rewrite(system, &given, Form::Compact).map(|(body, _)| body);
            let both = forms::Encoded { readable: Ok(state.body.clone()), compact };
            let body = both.choose(Form::Readable, &rewrite)?;
            state.body = body;
            examined = kind.examine(system, &state);
        }
        let (indexed, _) = examined.map_err(|unsound| unsound.to_string())?;
        check_size(state.body.len(), || kind.compact_bytes(system, &state))?;
        if !collections.iter().all(|(header, _)| is_sound(*header, row.ids)) {
            return Err("the header of a collection is malformed".to_owned().into());
        }
        let (mut elements, mut seen) = (Vec::new(), BTreeSet::new());
        for (place, element) in (0..).zip(&row.elements) {
            let rejected = |reason| Rejection { element: Some(place), reason };
            let element = self.element(&collections, element).map_err(rejected)?;
            if !seen.insert((element.id, element.key.clone())) {
                return Err(rejected("another row has the same `entry` in another spelling".to_owned()));
            }
            elements.push(element);
        }
        let has_rows = collections.iter().any(|(header, _)| header.id() > 0);
        Ok(Imported { state, indexed, elements, has_rows })
    }

    fn element(
        &mut self,
        collections: &[(Header, &'static str)],
        (id, key, value): &(u16, Bytes, Bytes),
    ) -> Result<Element, String> {
        let id = u64::from(*id);
        let collection = collections.iter().find(|(header, _)| id > 0 && header.id() == id);
        let &(_, name) = collection.ok_or("the state has no such collection")?;
        let of = match self.is_foreign {
            true => Some(RowType::of::<Value, Value>()),
            false => *self.types.entry(name).or_insert_with(|| self.kind.row_type(name)),
        };
        let of = of.ok_or(UNKNOWN_ROWS)?;
        let read = || -> Result<_, String> {
            let key = (of.key)(key).map_err(|reason| format!("`entry`: {reason}"))?;
            Ok((key, (of.value)(value)?))
        };
        let (key, value) = contain(|| self.system.scope(read)).map_err(|_| "decoding it panicked")??;
        check_size(value.len(), || None)?;
        Ok(Element { id, key, value, of })
    }
}

/// As in a turn, the field names of a state do not count.
fn check_size(bytes: usize, without_names: impl FnOnce() -> Option<usize>) -> Result<(), String> {
    let max = TURN_BYTES_MAX - ROW_BYTES;
    if bytes <= max || (bytes <= ImportRow::BYTES_MAX && without_names().is_some_and(|bytes| bytes <= max)) {
        return Ok(());
    }
    Err(format!("it has {bytes} bytes, and the limit is {max}"))
}

/// A collection without an id has no rows.
fn is_sound(header: Header, ids: u16) -> bool {
    match header {
        Header::Log { id: 0, first, next } => first == next,
        Header::Map { id: 0, len } => len == 0,
        header => header.id() <= ids.into(),
    }
}

/// The message of a call.
pub(super) fn message(method: &str, row: &ImportRow) -> Result<JsonRequest, Rejection> {
    let text = stored::decode::<Tree>(&row.value)?.to_string();
    Ok(JsonRequest { tag: method.to_owned(), version: None, text: text + JsonRequest::STRICT })
}

/// Whether the kind can read these messages. No handler runs.
pub(super) async fn check_calls(
    leader: &Arc<Leader>,
    kind: &dyn AnyKind,
    keys: &[Key],
    messages: Vec<Result<JsonRequest, Rejection>>,
    is_cast: bool,
) -> Result<Vec<Result<(), Rejection>>, Error> {
    let Some(key) = keys.first() else { return Ok(Vec::new()) };
    let (server, _) = idle_server(leader, kind, key)?;
    let mut checked = Vec::with_capacity(messages.len());
    for message in messages {
        tokio::task::coop::consume_budget().await;
        let request = match message {
            Ok(request) => request,
            Err(rejection) => {
                checked.push(Err(rejection));
                continue;
            }
        };
        let message = tagged(&request);
        let result = match kind.options().check_foreign_cast(&message) {
            Some(check) => check.await,
            None => server.check_json(&message, is_cast),
        };
        checked.push(result.map_err(|error| reason(&error).into()));
    }
    Ok(checked)
}

/// Without a position, which is one in the message and not in the file.
fn reason(error: &JsonError) -> String {
    match error {
        JsonError::Unreadable { reason, .. } => {
            shortened(reason.rsplit_once(" at line ").map_or(reason, |(reason, _)| reason))
        }
        other => shortened(&other.to_string()),
    }
}

/// What an entry of an index takes besides its value: it has its key twice.
const INDEX_ENTRY_BYTES: usize = 256;
/// What a turn writes besides a value: the row's key, and a receipt.
const ROW_BYTES: usize = 2 << 10;
