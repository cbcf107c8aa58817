//! Results that do not fit into one turn. Their parts are stored first, each in a turn of its own, and their entry last.

use std::collections::BTreeMap;

use bytes::Bytes;
use durable::Log;
use serde::{Deserialize, Serialize};

use super::Server;
use crate::format::journal::Entry;
use crate::format::payload::{BYTES_MAX, Payload};

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Large {
    /// By the number of their entries.
    results: BTreeMap<String, Log<Bytes>>,
    /// The parts of the next one so far.
    upload: Option<Log<Bytes>>,
}

/// The path of a result's parts in the state.
pub(crate) fn parts_field(number: u64) -> String {
    format!("extras.large.results.{number}")
}

impl Large {
    pub(super) fn is_empty(&self) -> bool {
        self.results.is_empty() && self.upload.is_none()
    }

    /// Stores the next part of a value that needs some. Returns false if its entry can be recorded now.
    pub(super) fn upload(&mut self, value: &Payload) -> bool {
        if value.len() <= BYTES_MAX {
            return false;
        }
        let parts = self.upload.get_or_insert_default();
        let Some(part) = value.part(usize::try_from(parts.len()).unwrap_or(usize::MAX)) else { return false };
        parts.push(part);
        true
    }

    pub(super) fn abandon_upload(&mut self) {
        self.upload = None;
    }
}

impl Server {
    /// Appends an entry to the stored journal. A large result has been uploaded.
    pub(super) fn store_entry(&mut self, mut entry: Entry) {
        if let Ok(value) = &mut entry.result
            && value.len() > BYTES_MAX
            && let Some(parts) = self.extras.large.upload.take()
        {
            self.extras.large.results.insert(self.journal.numbers().end.to_string(), parts);
            entry.mark.bytes = Some(value.len() as u64);
            *value = Payload::of(&format!("({} bytes)", value.len())).expect("it is a short text");
        }
        self.journal.push_trusted(&entry);
    }

    /// The journal, with its large results.
    pub(super) async fn entries(&self) -> Vec<Entry> {
        let mut entries = Vec::new();
        for (number, mut entry) in self.journal.range(..).take(usize::MAX).await {
            if let Some(parts) =
                entry.mark.bytes.and_then(|_| self.extras.large.results.get(&number.to_string()))
            {
                let parts = parts.range(..).take(usize::MAX).await;
                entry.result =
                    Ok(Payload::of_parts(&Vec::from_iter(parts.into_iter().map(|(_, part)| part))));
            }
            entries.push(entry);
        }
        entries
    }
}
