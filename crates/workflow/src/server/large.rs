//! Values that do not fit into one turn. Their parts are stored first, each in a turn of its own, and their entry or their task last.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use durable::Log;
use durable::seams::promises::TrustedLog;
use serde::{Deserialize, Serialize};

use super::operations::Operations;
use crate::execution::report::Report;
use crate::format::journal::Entry;
use crate::format::payload::{PART_BYTES, Payload, STEP_BYTES_MAX};
use crate::format::pending::Pending;

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Large {
    /// By the number of their entries.
    results: BTreeMap<String, Log<Bytes>>,
    /// The parts so far of the next value that the function has reported.
    upload: Option<Log<Bytes>>,
    /// Those of pending tasks, by their ids.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    inputs: BTreeMap<String, Log<Bytes>>,
    /// The parts so far of the results that workers are sending, by ticket. Likewise.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    outputs: BTreeMap<String, Log<Bytes>>,
}

/// The path of a result's parts in the state.
pub(crate) fn parts_field(number: u64) -> String {
    format!("extras.large.results.{number}")
}

impl Large {
    pub(super) fn is_empty(&self) -> bool {
        self.results.is_empty() && self.upload.is_none() && self.inputs.is_empty() && self.outputs.is_empty()
    }

    /// Stores the next part of a report's large value. Returns false if the report itself can be stored now.
    pub(super) fn upload(&mut self, report: &Report) -> bool {
        let value = match report {
            Report::Done(Ok(value)) if value.is_large() => value,
            Report::Task(request) => match &request.large_input {
                Some((id, input)) if self.input(*id).is_none() => input,
                _ => return false,
            },
            _ => return false,
        };
        let parts = self.upload.get_or_insert_default();
        let Some(part) = value.part(usize::try_from(parts.len()).unwrap_or(usize::MAX)) else { return false };
        parts.push(part);
        true
    }

    pub(super) fn abandon_upload(&mut self) {
        self.upload = None;
    }

    /// The upload is the input with this id, unless an earlier attempt has stored that.
    pub(super) fn keep_as_input(&mut self, id: u64) {
        self.inputs.extend(self.upload.take().map(|parts| (id.to_string(), parts)));
    }

    pub(super) fn input(&self, id: u64) -> Option<&Log<Bytes>> {
        self.inputs.get(&id.to_string())
    }

    /// It ignores a repetition, and a part beyond the limits. The checksum of the whole result reveals the latter.
    pub(super) fn add_output_part(&mut self, ticket: u64, number: u64, part: &Bytes) {
        let parts = self.outputs.entry(ticket.to_string()).or_default();
        if number == parts.len() && number < (STEP_BYTES_MAX / PART_BYTES) as u64 && part.len() <= PART_BYTES
        {
            parts.push_trusted(part);
        }
    }

    /// What the worker with this ticket has sent.
    pub(super) async fn output(&self, ticket: u64) -> Payload {
        match self.outputs.get(&ticket.to_string()) {
            Some(parts) => joined(parts).await,
            None => Payload::of_parts(&[]),
        }
    }

    pub(super) fn keep_output_as_result(&mut self, ticket: u64, entry: u64) {
        self.results.extend(self.outputs.remove(&ticket.to_string()).map(|parts| (entry.to_string(), parts)));
    }

    /// Drops the inputs and outputs of all other tasks and attempts.
    pub(super) fn retain_values_of(&mut self, pending: &Operations) {
        if self.inputs.is_empty() && self.outputs.is_empty() {
            return;
        }
        let mut needed = BTreeSet::new();
        for Pending { attempts, .. } in pending.values() {
            needed.extend(attempts.record.as_ref().and_then(|record| record.large_input));
            needed.extend(attempts.ticket.as_ref().map(|ticket| ticket.id));
            needed.extend(attempts.silent().map(|silent| silent.ticket));
        }
        for values in [&mut self.inputs, &mut self.outputs] {
            values.retain(|id, _| id.parse().is_ok_and(|id| needed.contains(&id)));
        }
    }

    /// Appends an entry to the stored journal. A large result has been uploaded.
    pub(super) fn store_entry(&mut self, journal: &mut Log<Entry>, mut entry: Entry) {
        if let Ok(value) = &mut entry.result
            && value.is_large()
            && self.keep_as_result(journal.numbers().end)
        {
            entry.mark.bytes = Some(value.len() as u64);
            *value = Payload::of(&format!("({} bytes)", value.len())).expect("it is a short text");
        }
        journal.push_trusted(&entry);
    }

    /// The journal, with its large results.
    pub(super) async fn entries(&self, journal: &Log<Entry>) -> Vec<Entry> {
        let mut entries = Vec::new();
        for (number, mut entry) in journal.range(..).take(usize::MAX).await {
            if let Some(parts) = entry.mark.bytes.and_then(|_| self.results.get(&number.to_string())) {
                entry.result = Ok(joined(parts).await);
            }
            entries.push(entry);
        }
        entries
    }

    /// Returns whether this entry has parts: those that a worker has sent, or else the upload.
    fn keep_as_result(&mut self, entry: u64) -> bool {
        let entry = entry.to_string();
        if !self.results.contains_key(&entry) {
            self.results.extend(self.upload.take().map(|parts| (entry.clone(), parts)));
        }
        self.results.contains_key(&entry)
    }
}

async fn joined(parts: &Log<Bytes>) -> Payload {
    let parts = parts.range(..).take(usize::MAX).await;
    Payload::of_parts(&Vec::from_iter(parts.into_iter().map(|(_, part)| part)))
}
