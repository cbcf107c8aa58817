//! What a map and a log have in common: their uncommitted changes, their way to the stored rows, and their place in a state.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use serde::de::{DeserializeOwned, Error as _};
use serde::ser::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use shards::rows::Span;
use values::cbor::Ignored;
use values::keys::Class;
use values::stored;

use super::elements;
use super::gaps::Gaps;
use super::pending::Pending;
use crate::budget;
use crate::error::Error;
use crate::format::encoding::{self, ordered};
use crate::format::rows::Page;
use crate::format::rows::collections::Header;
use crate::link::Link;
use crate::sync::locked;

/// A collection of any type. The server's task holds a clone, to take the changes when a turn ends.
#[derive(Clone)]
pub(crate) struct Handle(Arc<Mutex<Core>>);

pub(super) struct Core {
    pub(super) header: Header,
    /// The header that is stored with its rows. `None` if it has no stored rows.
    pub(super) stored: Option<Header>,
    pub(super) changes: Pending,
    /// The rows that this turn has read, and that may have unknown fields. Only those can come back edited.
    pub(super) partly_read: BTreeSet<Bytes>,
    /// A log has none.
    pub(super) gaps: Gaps,
    /// Whether it has changed since its server was loaded, or since the last turn.
    pub(super) is_dirty: bool,
    /// A read has added defaults to a row in `changes`.
    pub(super) has_settled_rows: bool,
    pub(super) owner: Owner,
    are_keys_checked: bool,
    /// It is in a copy of a state, and can be serialised as its header.
    is_copy: bool,
    /// That of the `Map` or `Log`, if it was decoded.
    type_name: &'static str,
    /// A change that was invalid. No state with this collection is stored any more.
    error: Option<String>,
}

/// A [`check`](values::keys::check) of some type.
pub(super) type CheckKey = fn(&[u8]) -> Result<(), String>;

pub(super) enum Owner {
    /// It is new, and lives in memory.
    Nobody,
    Server(Arc<Link>),
    /// A turn has taken it out of its state, or its server has left memory.
    Gone,
}

impl Handle {
    pub(super) fn new(header: Header) -> Self {
        let (changes, owner) = (Pending::default(), Owner::Nobody);
        Self(Arc::new(Mutex::new(Core {
            header,
            stored: None,
            changes,
            partly_read: BTreeSet::new(),
            gaps: Gaps::default(),
            is_dirty: false,
            has_settled_rows: false,
            owner,
            are_keys_checked: true,
            is_copy: false,
            type_name: "",
            error: None,
        })))
    }

    pub(super) fn core(&self) -> MutexGuard<'_, Core> {
        locked(&self.0)
    }

    /// Its header, and the name of its type.
    pub(crate) fn typed_header(&self) -> (Header, &'static str) {
        let core = self.core();
        (core.header, core.type_name)
    }

    pub(crate) fn address(&self) -> usize {
        Arc::as_ptr(&self.0).addr()
    }

    /// The core, for a change. A collection that has left its state would lose that change.
    pub(super) fn change(&self) -> MutexGuard<'_, Core> {
        let mut core = self.core();
        assert!(!matches!(core.owner, Owner::Gone), "{GONE}");
        core.is_dirty = true;
        core
    }

    pub(crate) fn end_turn(&self) {
        self.core().partly_read.clear();
    }

    /// Fails the turn when it ends.
    pub(super) fn reject(&self, reason: &str) {
        self.change()
            .error
            .get_or_insert_with(|| format!("an element of a collection cannot be stored: {reason}"));
    }

    /// The encoded value of a key.
    pub(super) async fn get(&self, key: &Bytes) -> Option<Bytes> {
        self.check_readable().await;
        let (header, link) = {
            let core = self.core();
            if !core.header.may_have(key) || core.gaps.contains(key) {
                return None;
            }
            if let Some(changed) = core.changes.get(key) {
                return changed.clone();
            }
            (core.stored.filter(|stored| stored.may_have(key))?, core.link()?)
        };
        let Some(value) = link.read_element(header, key).await else { return self.lose_leader().await };
        let row = [(key.clone(), value?)];
        self.check_names(&link, header, &row).await;
        let [(_, value)] = row;
        Some(value)
    }

    /// The first rows of a span.
    pub(super) async fn page(&self, span: Span, limit: usize) -> Page {
        let page = self.read(span.clone(), limit).await;
        let core = &mut *self.core();
        if matches!(core.header, Header::Map { .. }) {
            core.gaps.learn(span, &page);
        }
        page
    }

    async fn read(&self, mut span: Span, limit: usize) -> Page {
        self.check_readable().await;
        let (mut changes, mut next) = (Vec::new(), None);
        let stored = {
            let core = self.core();
            core.header.clamp(&mut span);
            core.gaps.skip(&mut span);
            if !span.is_empty() {
                let mut found = span.ordered(core.changes.range::<Bytes, _>(&span.from..&span.until));
                changes.extend(found.by_ref().take(limit).map(|(key, value)| (key.clone(), value.clone())));
                if let Some((further, _)) = found.next() {
                    span.stop_before(further);
                    next = Some(span.end());
                }
            }
            core.stored.zip(core.link())
        };
        let mut rows = BTreeMap::new();
        if let Some((header, link)) = stored {
            let mut within = span.clone();
            header.clamp(&mut within);
            let Some(page) = link.read_collection(header, &within, limit).await else {
                return self.lose_leader().await;
            };
            self.check_names(&link, header, &page.rows).await;
            if changes.is_empty() {
                return Page { rows: page.rows, next: page.next.or(next) };
            }
            if let Some(cut) = &page.next {
                changes.retain(|(key, _)| (key < cut) != span.is_reverse);
            }
            next = page.next.or(next);
            rows.extend(page.rows.into_iter().map(|(key, value)| (key, Some(value))));
        }
        rows.extend(changes);
        Page {
            rows: span.ordered(rows.into_iter()).filter_map(|(key, value)| Some((key, value?))).collect(),
            next,
        }
    }

    /// It does not return if the turn has failed already.
    async fn check_readable(&self) {
        if budget::is_exceeded() {
            // Its turn fails when the handler yields, and rows are missing since.
            return std::future::pending().await;
        }
        let error = {
            let core = self.core();
            assert!(!matches!(core.owner, Owner::Gone), "{GONE}");
            core.error.clone()
        };
        if let Some(reason) = error {
            self.fail::<()>(Error::rolled_back(reason)).await;
        }
    }

    /// Ends the turn if a stored row has a field that this build would take for empty.
    async fn check_names(&self, link: &Link, header: Header, rows: &[(Bytes, Bytes)]) {
        if let Err(reason) = link.check_names(header, rows).await {
            link.report_unreadable(reason);
            self.fail::<()>(Error::UnreadableState { tag: "row".to_owned(), version: 1 }).await;
        }
    }

    async fn lose_leader<R>(&self) -> R {
        self.fail(Error::unavailable("the shard's leader has stopped")).await
    }

    /// Decodes a row, or ends the turn.
    pub(super) async fn decode<T: DeserializeOwned>(&self, value: &[u8]) -> (T, Ignored) {
        let reason = match stored::decode_noting(value) {
            Ok(value) => return value,
            Err(reason) => reason,
        };
        self.unreadable::<T, _>(&reason).await
    }

    /// The value of a key, for the handler.
    pub(super) async fn value<T: Serialize + DeserializeOwned>(&self, key: &Bytes) -> Option<T> {
        let stored = self.get(key).await?;
        Some(self.settled(key, &stored).await)
    }

    /// Like [`value`](Self::value), for a row that has been read.
    pub(super) async fn settled<T: Serialize + DeserializeOwned>(&self, key: &Bytes, stored: &Bytes) -> T {
        let (value, ignored) = self.decode(stored).await;
        elements::settle(self, (key, stored), &value, &ignored, elements::Read::Alone);
        value
    }

    /// Ends the turn if the keys at the ends of a map are from another type. It reads them once while its server is loaded.
    pub(super) async fn check_keys(&self, class: Class, check: CheckKey) {
        if class == Class::Untyped || self.core().are_keys_checked {
            return;
        }
        for is_reverse in [false, true] {
            for (key, _) in self.first_rows(Span { is_reverse, ..ordered::all() }, 1).await {
                if let Err(reason) = check(&key) {
                    return self.refuse_keys(reason).await;
                }
            }
        }
        self.core().are_keys_checked = true;
    }

    /// They are fewer than `limit` only if the span has no more.
    pub(super) async fn first_rows(&self, mut span: Span, limit: usize) -> Vec<(Bytes, Bytes)> {
        let mut rows = Vec::new();
        let mut page_rows = limit.min(PAGE_ROWS_MAX);
        while rows.len() < limit && !span.is_empty() {
            let page = self.page(span.clone(), page_rows).await;
            span.advance(page.next);
            rows.extend(page.rows);
            // Deleted rows count towards a page.
            page_rows = (page_rows * 4).min(PAGE_ROWS_MAX);
        }
        rows.truncate(limit);
        rows
    }

    /// Reports stored keys that do not fit their type, and ends the turn.
    pub(super) async fn refuse_keys<R>(&self, reason: String) -> R {
        let link = self.core().link();
        if let Some(link) = link {
            link.report_unreadable(reason.clone());
        }
        self.fail(Error::rolled_back(reason)).await
    }

    /// Reports a row that is no `T`, and ends the turn.
    pub(super) async fn unreadable<T, R>(&self, reason: &str) -> R {
        let link = self.core().link();
        if let Some(link) = link {
            link.report_unreadable(format!(
                "an element of a collection is no `{}`: {reason}",
                std::any::type_name::<T>()
            ));
        }
        self.fail(encoding::unreadable::<T>()).await
    }

    /// Rolls the turn back. Its handler is dropped at this `await`.
    pub(super) async fn fail<R>(&self, error: Error) -> R {
        assert!(self.abort(&error), "a collection has failed outside a turn: {error}");
        std::future::pending().await
    }

    /// Returns whether a turn is running, which will be rolled back.
    fn abort(&self, error: &Error) -> bool {
        let link = self.core().link();
        link.is_some_and(|link| link.activity.abort(error))
    }

    /// Reads the header of a collection of the same sort as `empty`. A state without the field has an empty one.
    pub(super) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
        empty: Header,
        type_name: &'static str,
    ) -> Result<Self, D::Error> {
        values::signature::note_collection(type_name, matches!(empty, Header::Log { .. }));
        let header = Option::<Header>::deserialize(deserializer)?.unwrap_or(empty);
        if std::mem::discriminant(&header) != std::mem::discriminant(&empty) {
            return Err(D::Error::custom("a `Map` and a `Log` cannot be read as each other"));
        }
        if matches!(header, Header::Log { first, next, .. } if first > next || next > u64::MAX / 2) {
            return Err(D::Error::custom("the numbers of a `Log` are malformed"));
        }
        let handle = Self::new(header);
        STATE.with_borrow_mut(|state| {
            let state = state.as_mut().ok_or_else(|| D::Error::custom(ONLY_IN_STATE))?;
            let mut core = handle.core();
            core.type_name = type_name;
            core.stored = Some(header).filter(|header| header.id() > 0);
            core.are_keys_checked = !matches!(header, Header::Map { len: 1.., .. });
            core.owner = state.link.clone().map_or(Owner::Nobody, Owner::Server);
            state.found.push(handle.clone());
            Ok(())
        })?;
        Ok(handle)
    }

    /// Its header, as the state that is being encoded has it.
    fn enter(&self, state: &mut InState) -> Result<Header, String> {
        let core = &mut *self.core();
        match (&core.error, &core.owner, &state.link) {
            (Some(reason), ..) => return Err(reason.clone()),
            (_, Owner::Gone, _) => return Err(GONE.to_owned()),
            (_, Owner::Server(owner), Some(link)) if !Arc::ptr_eq(owner, link) => {
                return Err("a collection cannot move to another key".to_owned());
            }
            _ => {}
        }
        let (Header::Log { id, .. } | Header::Map { id, .. }) = &mut core.header;
        if let Some(link) = state.link.as_ref().filter(|_| *id == 0 && !core.changes.is_empty()) {
            *id = link.next_number();
            core.owner = Owner::Server(Arc::clone(link));
        }
        state.found.push(self.clone());
        Ok(core.header)
    }
}

impl Serialize for Handle {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Some(entered) = STATE.with_borrow_mut(|state| state.as_mut().map(|state| self.enter(state)))
        else {
            if self.core().is_copy {
                return serializer.serialize_some(&self.core().header);
            }
            // The handler may have taken it out of the state to send it. Its rows must not be deleted for that.
            self.abort(&Error::rolled_back(ONLY_IN_STATE));
            return Err(S::Error::custom(ONLY_IN_STATE));
        };
        serializer.serialize_some(&entered.map_err(S::Error::custom)?)
    }
}

impl Core {
    fn link(&self) -> Option<Arc<Link>> {
        if let Owner::Server(link) = &self.owner { Some(Arc::clone(link)) } else { None }
    }
}

/// A state that this thread is encoding or decoding.
struct InState {
    link: Option<Arc<Link>>,
    is_named: bool,
    found: Vec<Handle>,
}

thread_local! {
    static STATE: RefCell<Option<InState>> = const { RefCell::new(None) };
}

/// Encodes or decodes a state, and returns its collections too. Without a link they are only looked at.
pub(crate) fn in_state<T>(
    link: Option<&Arc<Link>>,
    is_named: bool,
    body: impl FnOnce() -> T,
) -> (T, Vec<Handle>) {
    let outer = Outer::enter(link, is_named);
    let result = body();
    (result, outer.leave())
}

/// Decodes a copy of a state for the user's code. Reading its collections panics, because they would seem empty.
pub(crate) fn without_rows<T>(is_named: bool, decode: impl FnOnce() -> T) -> T {
    let (state, handles) = in_state(None, is_named, decode);
    for handle in handles {
        let mut core = handle.core();
        core.owner = Owner::Gone;
        core.is_copy = true;
    }
    state
}

/// Becomes the thread's state again when it is dropped.
struct Outer(Option<InState>);

impl Outer {
    fn enter(link: Option<&Arc<Link>>, is_named: bool) -> Self {
        Self(STATE.replace(Some(InState { link: link.cloned(), is_named, found: Vec::new() })))
    }

    /// Returns the collections that were found.
    fn leave(self) -> Vec<Handle> {
        STATE.take().map_or_else(Vec::new, |state| state.found)
    }
}

impl Drop for Outer {
    fn drop(&mut self) {
        STATE.set(self.0.take());
    }
}

/// Whether a state is being encoded or decoded with its field names. It is for servers in other languages.
#[must_use]
pub fn is_named_form() -> bool {
    STATE.with_borrow(|state| state.as_ref().is_some_and(|state| state.is_named))
}

pub(super) const PAGE_ROWS_MAX: usize = 1_024;
const ONLY_IN_STATE: &str =
    "a `Map` or `Log` can only be in the state of a durable server, not in a reply, message or element";
const GONE: &str = "this collection is no longer in the state of its durable server";
