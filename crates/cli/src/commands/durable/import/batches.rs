//! Packs the sorted rows of an import into batches. Each state gets the rows of its collections, and the headers that count them.

use std::collections::{BTreeMap, HashMap};

use ::values::stored::{self, Tree};
use anyhow::Result;
use bytes::Bytes;
use clusterluck::durable::seams::import::{Action, ImportRow, Outcome};
use xxhash_rust::xxh3::xxh3_128;

use super::Plan;
use super::headers::{Count, place_of, take_headers};
use super::reading::Converted;
use super::repeats::Done;
use crate::datafiles::columns::header;
use crate::datafiles::spill::{Entry, Sorted};
use crate::datafiles::{ENTRY, Fault, KEY};
use crate::render::text::counted;

#[derive(Default)]
pub(super) struct Packed {
    pub(super) rows: Vec<ImportRow>,
    /// Of each row.
    pub(super) origins: Vec<Origin>,
    /// What does not fit together, each with the position of its file.
    pub(super) faults: Vec<(u16, Fault)>,
    /// Its first row has the key of the last row before it, so it must wait for that.
    pub(super) continues_key: bool,
    /// How many entries it and the earlier batches have.
    pub(super) entries_done: u64,
    bytes: usize,
    /// How many of its rows have the key of the last one.
    rows_of_key: usize,
}

/// Where the files have a row.
pub(super) struct Origin {
    pub(super) line: u64,
    /// The position of each element's file, and its line.
    pub(super) elements: Vec<(u16, u64)>,
    /// Of a state, among all states.
    pub(super) number: usize,
    /// Further parts of its state follow.
    pub(super) is_partial: bool,
}

impl Packed {
    /// Its first row is a further part of a state, whose previous part had this outcome.
    pub(super) fn continue_after(&mut self, previous: Option<&Outcome>) {
        match previous {
            Some(Outcome::Staged(staging)) => self.rows[0].staging = Some(*staging),
            // The key stays as it is, and has been counted.
            _ => drop((self.rows.remove(0), self.origins.remove(0))),
        }
    }
}

/// It leaves out the states that are done, and ends early if `emit` returns false.
pub(super) fn pack(
    sorted: &mut Sorted,
    (plan, done): (&Plan, &Done),
    emit: &mut dyn FnMut(Packed) -> bool,
) -> Result<()> {
    let mut packer = Packer {
        plan,
        done,
        states: 0,
        emit,
        batch: Packed::default(),
        last_key: String::new(),
        is_wanted: true,
    };
    let (mut state, mut calls) = (None::<State>, Calls::default());
    let mut missing_key = None;
    for entry in sorted.read()? {
        let Entry { key, part, value } = entry?;
        let row: Converted = postcard::from_bytes(&value)?;
        packer.batch.entries_done += 1;
        if let Some(finished) = state.take_if(|state| state.key != key) {
            packer.finish(finished);
        }
        match (&plan.action, &mut state) {
            (Action::Call { method, .. }, _) => packer.call(&mut calls, method, key, row),
            (_, Some(state)) if row.file == 0 => {
                let reason = format!("line {} has the same key", state.row.line);
                packer.batch.faults.push((0, Fault::new(row.line, reason).in_column(KEY)));
            }
            (_, Some(state)) => packer.element(state, part, row),
            (_, None) if row.file == 0 => state = Some(State::new(key, row)),
            // The other rows of this key would bury all other problems.
            (_, None) if missing_key.as_ref() == Some(&key) => {}
            (_, None) => {
                missing_key = Some(key);
                let fault = Fault::new(row.line, "no valid state has this key").in_column(KEY);
                packer.batch.faults.push((row.file, fault));
            }
        }
        if packer.batch.faults.len() >= STATES_MAX {
            packer.flush();
        }
        if !packer.is_wanted {
            return Ok(());
        }
    }
    if let Some(last) = state {
        packer.finish(last);
    }
    packer.flush();
    Ok(())
}

struct Packer<'a> {
    plan: &'a Plan,
    done: &'a Done,
    /// How many it has finished.
    states: usize,
    emit: &'a mut dyn FnMut(Packed) -> bool,
    batch: Packed,
    /// Of the last row.
    last_key: String,
    is_wanted: bool,
}

/// A state, with the rows of its collections that have been read.
struct State {
    key: String,
    row: Converted,
    /// By the id of a collection.
    counts: BTreeMap<u16, Count>,
    /// Those of its next part.
    elements: Vec<(u16, Bytes, Bytes)>,
    lines: Vec<(u16, u64)>,
    bytes: usize,
    /// The part and the line of the last element.
    last: (Vec<u8>, u64),
    /// The sum of its elements' hashes, which does not depend on the order of the files.
    hash: u128,
}

/// How often the current key has had each call. An equal row is another call, and needs another idempotency key.
#[derive(Default)]
struct Calls(HashMap<u128, u32>);

impl State {
    fn new(key: String, row: Converted) -> Self {
        let (counts, elements, lines, last) = Default::default();
        Self { key, row, counts, elements, lines, bytes: 0, last, hash: 0 }
    }
}

impl Packer<'_> {
    fn call(&mut self, Calls(seen): &mut Calls, method: &str, key: String, row: Converted) {
        if key != self.last_key {
            *seen = HashMap::new();
        }
        if seen.len() >= CALLS_OF_KEY_MAX {
            let reason =
                format!("this key has more than {CALLS_OF_KEY_MAX} different calls: divide the file");
            return self.batch.faults.push((0, Fault::new(row.line, reason).in_column(KEY)));
        }
        let content = hash(&(&self.plan.id, method, row.content));
        let repeats = seen.entry(content).and_modify(|repeats| *repeats += 1).or_default();
        let id = format!("import:{content:032x}:{repeats}");
        if key == self.last_key && self.batch.rows_of_key >= CALLS_IN_SEQUENCE_MAX {
            self.flush();
        }
        let call = ImportRow { key, id, value: row.value, ..ImportRow::default() };
        self.push(call, Origin { line: row.line, elements: Vec::new(), number: 0, is_partial: false });
    }

    fn element(&mut self, state: &mut State, part: Vec<u8>, mut row: Converted) {
        let is_repeated = !row.entry.is_empty() && part == state.last.0;
        let counted = match is_repeated {
            true => Err(format!("line {} has the same key and entry", state.last.1)),
            false => self.count(state, &mut row),
        };
        if let Err(reason) = counted {
            return self.batch.faults.push((row.file, Fault::new(row.line, reason).in_column(ENTRY)));
        }
        let bytes = row.entry.len() + row.value.len();
        self.make_room(state, bytes);
        state.hash = state.hash.wrapping_add(hash(&(self.field(row.file), &row.entry[..], row.content)));
        state.bytes += bytes;
        state.last = (part, row.line);
        state.lines.push((row.file, row.line));
        state.elements.push((row.file, row.entry, row.value));
    }

    /// Counts the row of a collection. One of a log that has no number gets the next one.
    fn count(&self, state: &mut State, row: &mut Converted) -> Result<(), String> {
        let number = match stored::decode(&row.entry) {
            Ok(Tree::Unsigned(number)) => Some(number),
            _ => None,
        };
        let count = match state.counts.get(&row.file) {
            Some(count) => *count,
            None => Count { is_log: self.is_log(state, row.file)?, first: number.unwrap_or(0), rows: 0 },
        };
        let next = count.first.saturating_add(count.rows);
        match (count.is_log, row.entry.is_empty()) {
            (true, true) => row.entry = Tree::Unsigned(next).encode(),
            (true, false) if number != Some(next) => {
                return Err(format!(
                    "expected {next}, because a log has no gaps: `--ignore {ENTRY}` numbers the rows in their order"
                ));
            }
            (false, true) => return Err("a row of a map needs its key in this column".to_owned()),
            _ => {}
        }
        state.counts.insert(row.file, Count { rows: count.rows + 1, ..count });
        Ok(())
    }

    fn is_log(&self, state: &State, file: u16) -> Result<bool, String> {
        let (field, collections) = (self.field(file), &self.plan.target.collections);
        if let Some(collection) = collections.iter().find(|collection| collection.field == field) {
            return Ok(collection.is_log);
        }
        let mut tree = stored::decode(&state.row.value)?;
        let is_log = place_of(&mut tree, field).and_then(header).map(|(is_log, _)| is_log);
        is_log.ok_or_else(|| {
            let names =
                Vec::from_iter(collections.iter().map(|collection| format!("`{}`", collection.field)));
            format!("the state has no collection `{field}`; a new one has: {}", names.join(", "))
        })
    }

    fn field(&self, file: u16) -> &str {
        self.plan.files[usize::from(file)].field.as_deref().unwrap_or_default()
    }

    /// Sends the elements so far as a part of their own, unless these bytes fit beside them.
    fn make_room(&mut self, state: &mut State, bytes: usize) {
        let is_full = state.elements.len() >= ImportRow::ELEMENTS_MAX || state.bytes + bytes > PART_BYTES;
        if is_full && !state.elements.is_empty() {
            self.part(state, true);
            self.flush();
        }
    }

    fn finish(&mut self, mut state: State) {
        let bytes = state.row.value.len();
        self.make_room(&mut state, bytes);
        self.part(&mut state, false);
        self.states += 1;
    }

    fn part(&mut self, state: &mut State, is_partial: bool) {
        let (lines, elements) = (std::mem::take(&mut state.lines), std::mem::take(&mut state.elements));
        state.bytes = 0;
        if self.done.contains(self.states) {
            return;
        }
        let value = match self.with_headers(state, is_partial) {
            Ok(value) => value,
            Err(fault) => return self.batch.faults.push((0, fault)),
        };
        let content = hash(&(&self.plan.id, state.row.version, state.row.content, state.hash));
        let id = match self.plan.action {
            Action::Replace | Action::SetRegister { replaces: true, .. } => format!("import:{content:032x}"),
            _ => format!("insert:{:016x}", content >> 64),
        };
        let ids = u16::try_from(self.plan.files.len() - 1).expect("the files are limited");
        let (key, version) = (state.key.clone(), state.row.version);
        let row = ImportRow { key, id, version, value, ids, elements, is_partial, staging: None };
        self.push(row, Origin { line: state.row.line, elements: lines, number: self.states, is_partial });
    }

    /// The state with a header for each collection that has rows. A header of the file must agree with its rows.
    fn with_headers(&self, state: &State, is_partial: bool) -> Result<Bytes, Fault> {
        let Converted { line, value, .. } = &state.row;
        if state.counts.is_empty() && !value.windows(4).any(|name| name == b"$log" || name == b"$map") {
            return Ok(value.clone());
        }
        let mut tree = stored::decode(value).map_err(|reason| Fault::new(*line, reason))?;
        let mut declared = Vec::new();
        take_headers(&mut tree, "", &mut declared);
        for (field, rows) in declared.into_iter().filter(|_| !is_partial) {
            let given = state
                .counts
                .iter()
                .find(|(file, _)| self.field(**file) == field)
                .map_or(0, |(_, count)| count.rows);
            if given != rows {
                let [rows, given] =
                    [rows, given].map(|rows| counted(rows.try_into().unwrap_or(u64::MAX), "row"));
                let reason = format!(
                    "it has {rows}, and the files have {given}: export with --with-rows and import that folder, or give all its rows with `--rows {field}=FILE`"
                );
                return Err(Fault::new(*line, reason).in_column(&field));
            }
        }
        for (file, count) in &state.counts {
            let field = self.field(*file);
            let place = place_of(&mut tree, field)
                .ok_or_else(|| Fault::new(*line, "the state has no place for it").in_column(field))?;
            *place = count.header(*file);
        }
        Ok(tree.encode())
    }

    fn push(&mut self, row: ImportRow, origin: Origin) {
        if self.batch.rows.is_empty() {
            self.batch.continues_key = row.key == self.last_key;
        }
        self.batch.rows_of_key = if row.key == self.last_key { self.batch.rows_of_key + 1 } else { 1 };
        self.last_key.clone_from(&row.key);
        let elements = row.elements.iter().map(|(_, key, value)| key.len() + value.len() + ELEMENT_BYTES);
        self.batch.bytes += row.key.len() + row.value.len() + elements.sum::<usize>();
        self.batch.rows.push(row);
        self.batch.origins.push(origin);
        let rows_max = if matches!(self.plan.action, Action::Call { .. }) { CALLS_MAX } else { STATES_MAX };
        if self.batch.rows.len() >= rows_max || self.batch.bytes >= BATCH_BYTES {
            self.flush();
        }
    }

    fn flush(&mut self) {
        if self.is_wanted && (!self.batch.rows.is_empty() || !self.batch.faults.is_empty()) {
            let next = Packed { entries_done: self.batch.entries_done, ..Packed::default() };
            self.is_wanted = (self.emit)(std::mem::replace(&mut self.batch, next));
        }
    }
}

/// It is part of idempotency keys, so a change would apply the rows of an interrupted import again.
pub(super) fn hash(value: &impl serde::Serialize) -> u128 {
    xxh3_128(&postcard::to_vec(value).expect("it has only texts, numbers and bytes"))
}

/// Each of sixteen shards then gets enough for a full entry of its log.
const STATES_MAX: usize = 4_096;
/// All must end within the timeout.
const CALLS_MAX: usize = 512;
/// The calls of one key in a batch. They wait for each other, so each may take about a second.
const CALLS_IN_SEQUENCE_MAX: usize = 32;
/// A batch ends with the row that reaches this size, so it fits into a message.
const BATCH_BYTES: usize = 512 << 10;
/// The elements of one part. Other calls to the shard wait behind it.
const PART_BYTES: usize = 256 << 10;
/// What an element takes in a batch besides its key and value.
const ELEMENT_BYTES: usize = 8;
/// Their hashes take about 50 MiB.
const CALLS_OF_KEY_MAX: usize = 1_000_000;

#[cfg(test)]
mod tests {
    use ::values::signature::Structure;
    use clusterluck::durable::seams::import::Target;

    use super::*;
    use crate::datafiles::spill::Spill;

    /// The batches of rows with these keys, which are all from one file.
    fn packed(action: Action, file: u16, keys: &[&str]) -> Vec<Packed> {
        let target = Target {
            structure: Structure::Any,
            version: 1,
            collections: Vec::new(),
            is_cast: false,
            written: None,
        };
        let plan = Plan {
            kind: "accounts".to_owned(),
            action,
            id: String::new(),
            may_repeat: true,
            target,
            files: Vec::new(),
        };
        let mut spill = Spill::default();
        for (line, key) in (1..).zip(keys) {
            let row =
                Converted { file, line, version: None, entry: Bytes::new(), value: Bytes::new(), content: 0 };
            let value = postcard::to_vec(&row).unwrap();
            spill.push(Entry { key: (*key).to_owned(), part: Vec::new(), value }).unwrap();
        }
        let mut batches = Vec::new();
        let mut emit = |batch| {
            batches.push(batch);
            true
        };
        pack(&mut spill.finish().unwrap(), (&plan, &Done::default()), &mut emit).unwrap();
        batches
    }

    #[test]
    fn many_calls_of_one_key_are_several_batches_that_wait_for_each_other() {
        let action = Action::Call { method: "add".to_owned(), is_cast: false };
        let batches = packed(action, 0, &[vec!["a"; 70], vec!["b"; 32]].concat());
        let sizes = Vec::from_iter(batches.iter().map(|batch| (batch.rows.len(), batch.continues_key)));
        assert_eq!(sizes, [(32, false), (32, true), (38, true)]);
    }

    #[test]
    fn the_rows_of_a_key_without_a_state_are_one_problem() {
        let batches = packed(Action::Insert, 1, &["a", "a", "a", "b"]);
        assert_eq!(Vec::from_iter(batches[0].faults.iter().map(|(_, fault)| fault.line)), [1, 4]);
    }
}
