//! The collections of a loaded server, and the writes that commit their changes.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

use values::cbor::Form;
use values::stored::Tree;

use super::handle::{Handle, Owner};
use crate::error::Error;
use crate::format::encoding::ordered;
use crate::format::rows::collections::{Header, element, elements, garbage};
use crate::format::rows::{self, Write};
use crate::link::Link;

pub(crate) struct Owned {
    pub(crate) link: Arc<Link>,
    /// Those in the state after the last turn.
    handles: Vec<Handle>,
    /// The ids in the stored state, also those in fields that this build does not know.
    ids: BTreeSet<u64>,
}

/// The collections of a changed state. [`Owned::committed`] must follow when the writes are submitted.
pub(crate) struct Planned {
    pub(crate) writes: Vec<Write>,
    /// Whether it stores an element.
    pub(crate) adds: bool,
    /// The size of the elements in the readable form.
    pub(crate) readable_bytes: usize,
    ids: BTreeSet<u64>,
}

impl Owned {
    /// `handles` are in the state as it was loaded. `stored` is the stored state, if that differs.
    pub(crate) fn new(link: Arc<Link>, handles: Vec<Handle>, stored: Option<&Tree>) -> Self {
        let ids =
            handles.iter().filter_map(|handle| handle.core().stored).map(Header::id).chain(ids_in(stored));
        let ids = ids.collect();
        handles.iter().for_each(|handle| handle.core().owner = Owner::Server(Arc::clone(&link)));
        Self { link, handles, ids }
    }

    /// A key is stored from its first change on, whatever its collections began with.
    pub(crate) fn begin_unchanged(&self) {
        self.handles.iter().for_each(|handle| handle.core().is_dirty = false);
    }

    pub(crate) fn handles(&self) -> &[Handle] {
        &self.handles
    }

    pub(crate) fn has_rows(&self) -> bool {
        !self.ids.is_empty()
    }

    /// `full` is the new state with its unknown fields, if it has any.
    pub(crate) fn plan(&self, handles: &[Handle], full: Option<&Tree>) -> Result<Planned, Error> {
        let (key, mut seen) = (&self.link.key, HashSet::new());
        let mut planned =
            Planned { writes: Vec::new(), adds: false, readable_bytes: 0, ids: ids_in(full).collect() };
        for handle in handles {
            if handles.len() > 1 && !seen.insert(handle.address()) {
                return Err(Error::rolled_back("one collection is in the state twice"));
            }
            let core = handle.core();
            let id @ 1.. = core.header.id() else { continue };
            planned.ids.insert(id);
            let row = |suffix: &[u8]| element(key, id, suffix);
            let readable = core.changes.values().flatten().filter(|value| Form::of(value) == Form::Readable);
            planned.readable_bytes += readable.map(bytes::Bytes::len).sum::<usize>();
            planned.adds |= core.changes.values().any(Option::is_some);
            planned.writes.extend(core.changes.iter().map(|(suffix, value)| (row(suffix), value.clone())));
            if let (Some(Header::Log { first: from, next, .. }), Header::Log { first, .. }) =
                (core.stored, core.header)
            {
                let (dropped, entry) = (from..first.min(next), |number| row(&ordered::number(number)));
                match dropped.end.saturating_sub(from) {
                    0..=DELETES_MAX => planned.writes.extend(dropped.map(|number| (entry(number), None))),
                    _ => planned.writes.push(garbage(&entry(from), entry(dropped.end))),
                }
            }
        }
        for prefix in self.ids.difference(&planned.ids).map(|id| elements(key, *id)) {
            planned.writes.push(garbage(&prefix, rows::end_of(&prefix)));
        }
        Ok(planned)
    }

    /// A turn has ended. `planned` is `None` if it has stored no state.
    pub(crate) fn committed(&mut self, handles: Vec<Handle>, planned: Option<Planned>) {
        if handles.iter().map(Handle::address).ne(self.handles.iter().map(Handle::address)) {
            let kept: HashSet<_> = handles.iter().map(Handle::address).collect();
            self.handles.iter().filter(|old| !kept.contains(&old.address())).for_each(disown);
            handles.iter().for_each(|handle| handle.core().owner = Owner::Server(Arc::clone(&self.link)));
        }
        self.handles = handles;
        let Some(planned) = planned else { return };
        self.ids = planned.ids;
        for mut core in self.handles.iter().map(Handle::core) {
            (core.stored, core.is_dirty) = (Some(core.header).filter(|header| header.id() > 0), false);
            core.has_settled_rows = false;
            core.changes.clear();
        }
    }
}

impl Drop for Owned {
    fn drop(&mut self) {
        self.handles.iter().for_each(disown);
    }
}

pub(crate) fn is_dirty(handles: &[Handle]) -> bool {
    handles.iter().any(|handle| handle.core().is_dirty)
}

pub(crate) fn has_settled_rows(handles: &[Handle]) -> bool {
    handles.iter().any(|handle| handle.core().has_settled_rows)
}

/// The keys and values that they have not stored yet.
pub(crate) fn unstored_rows(handles: &[Handle]) -> Vec<bytes::Bytes> {
    let changes = handles.iter().flat_map(|handle| handle.core().changes.clone());
    changes.flat_map(|(key, value)| [key, value.unwrap_or_default()]).collect()
}

/// Whether any has an element, or has had one.
pub(crate) fn is_used(handles: &[Handle]) -> bool {
    handles.iter().any(|handle| handle.core().header.id() > 0)
}

fn disown(handle: &Handle) {
    handle.core().owner = Owner::Gone;
}

fn ids_in(state: Option<&Tree>) -> impl Iterator<Item = u64> + use<> {
    let headers = state.map_or_default(Header::all_in);
    headers.into_iter().map(|(_, header)| header.id()).filter(|id| *id > 0)
}

/// A turn deletes this many entries of a log itself. More are left to the background.
const DELETES_MAX: u64 = 16;
