//! What a leader does with a kind, without knowing the type of its state.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use genserver::{GenServer, MessageInfo, Stepped, System, Tagged, Wire};
use values::cbor::{self, Form, Ignored};
use values::signature::Structure;
use values::stored::unknown::Unknown;
use values::stored::{self, forms};

use super::declared_keys::DeclaredKeys;
use super::index::Function;
use super::{Kind, Options};
use crate::collections::row_type::{DeclaredCollection, RowType};
use crate::collections::{Handle, in_state};
use crate::effects::Effects;
use crate::error::Error;
use crate::first_state::{self, FirstState};
use crate::format::encoding;
use crate::format::encoding::layout::Layout;
use crate::format::rows::collections::Header;
use crate::format::rows::indexes::Fingerprint;
use crate::format::rows::transactions::Values;
use crate::format::schema::StoredType;
use crate::link::Link;
use crate::server::{Server, contain};
use crate::state::State;

/// A kind of any type. Most of its methods are those of `dyn AnyKind`, and so are compiled once.
pub(crate) trait AnyKind: Send + Sync {
    fn untyped(&self) -> &Untyped;

    /// Reads a stored state with the reader at this position, and shows it to `look`.
    fn lend(&self, system: &System, stored: &Tagged, reader: usize, look: Look<'_>) -> Result<(), String>;

    /// Prepares the server of a key from its stored state, with its `init` staged.
    fn load_stored(&self, start: Start<'_>, stored: &Tagged, reader: usize) -> Result<Loaded, Unloaded>;

    /// The same for a key without one. If it is absent, nothing is staged.
    fn load_first(&self, start: Start<'_>) -> Result<Loaded, Error>;

    /// Of its state.
    fn structure(&self) -> Structure;

    fn messages(&self, system: &System) -> Vec<MessageInfo>;

    fn find_row_type(&self, collection: &'static str) -> Option<RowType>;

    /// The collections that each of its states has.
    fn declared_collections(&self) -> Vec<DeclaredCollection>;
}

type Look<'a> = &'a mut dyn FnMut(&dyn State, Ignored);
type Loaded = (Box<dyn Server>, Ignored);
/// A form, and the encoding in it of a state that was read back.
type Witness = (Form, Vec<u8>);
pub(crate) type TypedHeaders = Vec<(Header, &'static str)>;

/// What a server begins with, besides its state.
pub(crate) struct Start<'a> {
    system: &'a System,
    link: &'a Arc<Link>,
}

pub(crate) enum Unloaded {
    /// Why its state cannot be read.
    Unreadable(String),
    Failed(Error),
}

/// What a kind has that does not depend on the type of its state.
pub(crate) struct Untyped {
    tag: &'static str,
    version: u16,
    pub(super) options: Options,
    /// The position of the reader for each tag and version of a stored state.
    pub(super) readers: BTreeMap<(&'static str, u16), usize>,
    /// The version and the type of each state that it upgrades.
    pub(super) older: Vec<(u16, fn() -> Structure)>,
    pub(super) upgrades: Vec<fn() -> StoredType>,
    pub(super) indexes: Vec<(String, Function)>,
    first_state: FirstState,
}

impl Untyped {
    pub(super) fn new(tag: &'static str, version: u16) -> Self {
        let readers = BTreeMap::from([((tag, version), 0)]);
        Self {
            tag,
            version,
            options: Options::new(),
            readers,
            older: Vec::new(),
            upgrades: Vec::new(),
            indexes: Vec::new(),
            first_state: FirstState::default(),
        }
    }

    fn reader(&self, stored: &Tagged) -> Result<usize, String> {
        let reader = self.readers.get(&(encoding::tag_of(stored), stored.version));
        reader.copied().ok_or_else(|| format!("this build has `{}` version {}", self.tag, self.version))
    }
}

impl<S: GenServer + Wire> AnyKind for Kind<S> {
    fn untyped(&self) -> &Untyped {
        &self.untyped
    }

    fn lend(&self, system: &System, stored: &Tagged, reader: usize, look: Look<'_>) -> Result<(), String> {
        let (state, ignored) = self.read(system, stored, reader, None)?;
        look(&state, ignored);
        Ok(())
    }

    fn load_stored(&self, start: Start<'_>, stored: &Tagged, reader: usize) -> Result<Loaded, Unloaded> {
        match self.read(start.system, stored, reader, Some(start.link)) {
            Ok((state, ignored)) => Ok((self.start(start, Some(state)).map_err(Unloaded::Failed)?, ignored)),
            Err(reason) => Err(Unloaded::Unreadable(reason)),
        }
    }

    fn load_first(&self, start: Start<'_>) -> Result<Loaded, Error> {
        let (key, mut ignored) = (start.link.key.name(), Ignored::default());
        let Some(begin) = &self.begin else { return Ok((self.start(start, None)?, ignored)) };
        let state = contain(|| {
            let state = begin(key);
            let again = || first_state::encoded(&begin(key));
            ignored.lacks_fields = self.untyped.first_state.varies(key, &state, &again);
            state
        })?;
        Ok((self.start(start, Some(state))?, ignored))
    }

    fn structure(&self) -> Structure {
        Structure::of::<S>()
    }

    fn messages(&self, system: &System) -> Vec<MessageInfo> {
        system.messages_of::<S>()
    }

    fn find_row_type(&self, collection: &'static str) -> Option<RowType> {
        RowType::find::<S>(collection)
    }

    fn declared_collections(&self) -> Vec<DeclaredCollection> {
        DeclaredCollection::all_of::<S>()
    }
}

impl<S: GenServer + Wire> Kind<S> {
    /// Without a link, the state's collections cannot read their rows.
    fn read(
        &self,
        system: &System,
        stored: &Tagged,
        reader: usize,
        link: Option<&Arc<Link>>,
    ) -> Result<(S, Ignored), String> {
        let read = || self.readers[reader](system, stored);
        match contain(|| in_state(link, encoding::is_named(stored), read).0) {
            Ok(state) => state,
            Err(_) => Err("decoding it panicked".to_owned()),
        }
    }

    fn start(&self, Start { system, link }: Start<'_>, state: Option<S>) -> Result<Box<dyn Server>, Error> {
        let (key, resources) = (&link.key, self.untyped.options.resources.clone());
        let effects = Effects::new(Arc::clone(link));
        let server = match state {
            Some(state) => Stepped::new(system, state, key.clone(), effects),
            None => Stepped::absent(system, key.clone(), effects),
        };
        match server {
            Ok(server) => Ok(Box::new(server.counted_as("durable", key.kind()).resources(resources))),
            Err(error) => Err(Error::invalid(error)),
        }
    }
}

impl dyn AnyKind + '_ {
    pub(crate) fn options(&self) -> &Options {
        &self.untyped().options
    }

    /// The version of its state's type.
    pub(crate) fn version(&self) -> u16 {
        self.untyped().version
    }

    /// The tag of its state's type.
    pub(crate) fn tag(&self) -> &'static str {
        self.untyped().tag
    }

    /// The version and the type of each state that it upgrades.
    pub(crate) fn older(&self) -> Vec<(u32, Structure)> {
        self.untyped().older.iter().map(|(version, structure)| ((*version).into(), structure())).collect()
    }

    /// The tag of its state's type, unless it reads states with this one.
    pub(crate) fn tag_other_than(&self, tag: &str) -> Option<&'static str> {
        let kind = self.untyped();
        kind.readers.keys().all(|(known, _)| *known != tag).then_some(kind.tag)
    }

    /// The names of its indexes.
    pub(crate) fn indexes(&self) -> Vec<&str> {
        self.untyped().indexes.iter().map(|(name, _)| name.as_str()).collect()
    }

    /// Call it in the scope of a system.
    pub(crate) fn declared_keys(&self) -> DeclaredKeys {
        let typed = |(name, function): &(String, Function)| Some((name.clone(), function.model?));
        let indexes = self.untyped().indexes.iter().filter_map(typed).collect();
        DeclaredKeys { indexes, collections: self.declared_collections() }
    }

    /// `None` if it has no such index.
    pub(crate) fn fingerprint(&self, index: &str) -> Option<Fingerprint> {
        let kind = self.untyped();
        let (_, function) = kind.indexes.iter().find(|(name, _)| name == index)?;
        let types = Vec::from_iter(kind.readers.keys().copied().chain([(kind.tag, kind.version)]));
        Some(function.fingerprint(kind.options.build().as_deref(), &types))
    }

    /// The values of a stored state in each of the [`indexes`](Self::indexes) whose function succeeds. `None` if it is unreadable.
    pub(crate) fn index_values(
        &self,
        system: &System,
        stored: &Tagged,
    ) -> Option<Vec<Option<BTreeSet<Bytes>>>> {
        let indexes = &self.untyped().indexes;
        self.with_state(system, stored, |state, _| {
            indexes.iter().map(|(_, function)| function.values(state).ok()).collect()
        })
        .ok()
    }

    /// Prepares the server of a key, with its `init` staged. A first state "lacks fields" if it may be another one next time.
    pub(crate) fn load(
        &self,
        system: &System,
        link: &Arc<Link>,
        stored: Option<&Tagged>,
    ) -> Result<Loaded, Error> {
        let Some(stored) = stored else { return self.load_first(Start { system, link }) };
        self.try_load(system, link, stored).map_err(|unloaded| match unloaded {
            Unloaded::Failed(error) => error,
            Unloaded::Unreadable(reason) => {
                let (tag, version) = (encoding::tag_of(stored).to_owned(), stored.version);
                link.report_unreadable(format!(
                    "the stored `{tag}` version {version} does not fit: {reason}"
                ));
                Error::UnreadableState { tag, version }
            }
        })
    }

    /// Like [`load`](Self::load), and it only returns why a state is unreadable.
    pub(crate) fn load_stored_state(
        &self,
        system: &System,
        link: &Arc<Link>,
        stored: &Tagged,
    ) -> Result<Loaded, String> {
        self.try_load(system, link, stored).map_err(|unloaded| match unloaded {
            Unloaded::Failed(error) => error.to_string(),
            Unloaded::Unreadable(reason) => reason,
        })
    }

    fn try_load(&self, system: &System, link: &Arc<Link>, stored: &Tagged) -> Result<Loaded, Unloaded> {
        link.later_names
            .iter()
            .try_for_each(|names| names.check_state(stored))
            .map_err(Unloaded::Unreadable)?;
        let reader = self.untyped().reader(stored).map_err(Unloaded::Unreadable)?;
        self.load_stored(Start { system, link }, stored, reader)
    }

    /// The collections that this build finds in a stored state, by their paths. It may have added or renamed some.
    pub(crate) fn collections(&self, system: &System, stored: &Tagged) -> Option<Vec<(String, Header)>> {
        let (encoded, _) = self.rewrite(system, stored, Form::Compact).ok()?;
        Some(Header::all_in(&stored::decode(&encoded).ok()?))
    }

    /// Reads a stored state, and returns its values in the indexes. So these never depend on a field that is not stored.
    pub(crate) fn examine(&self, system: &System, stored: &Tagged) -> Result<(Values, Ignored), Unsound> {
        self.with_state(system, stored, |state, ignored| Ok((self.values(state)?, ignored)))
            .map_err(Unsound::Unreadable)?
    }

    /// Like [`examine`](Self::examine). Unless `newest` is certain to be its form, it also gives the copy in its [witness](forms::witness) form.
    pub(crate) fn examine_with_witness(
        &self,
        system: &System,
        stored: &Tagged,
        newest: Option<Form>,
    ) -> Result<(Values, Ignored, Option<Witness>), Unsound> {
        self.with_state(system, stored, |state, ignored| {
            let uncertain = newest.filter(|newest| !forms::is_certain(&stored.body, *newest, &ignored));
            let form = uncertain.and_then(|newest| forms::witness(&stored.body, newest, &ignored));
            let copy = |form| contain(|| in_state(None, true, || state.to_cbor(form)).0).ok()?.ok();
            Ok((self.values(state)?, ignored, form.and_then(|form| Some((form, copy(form)?)))))
        })
        .map_err(Unsound::Unreadable)?
    }

    /// The values in the indexes of a state of this kind.
    pub(crate) fn values(&self, state: &dyn State) -> Result<Values, Unsound> {
        let values = |(name, index): &(String, Function)| {
            let values = index.values(state);
            Ok((name.clone(), values.map_err(|reason| Unsound::Index { name: name.clone(), reason })?))
        };
        self.untyped().indexes.iter().map(values).collect()
    }

    /// Reads a stored state, and encodes it again.
    pub(crate) fn rewrite(
        &self,
        system: &System,
        stored: &Tagged,
        form: Form,
    ) -> Result<(Bytes, Ignored), String> {
        self.rewrite_with_collections(system, stored, form).map(|(encoded, ignored, _)| (encoded, ignored))
    }

    /// Like [`rewrite`](Self::rewrite), with the header of each collection and the name of its type.
    pub(crate) fn rewrite_with_collections(
        &self,
        system: &System,
        stored: &Tagged,
        form: Form,
    ) -> Result<(Bytes, Ignored, TypedHeaders), String> {
        self.with_state(system, stored, |state, ignored| {
            let encoded = contain(|| in_state(None, true, || state.to_sorted_cbor(form)));
            let (encoded, handles) = encoded.map_err(|error| error.to_string())?;
            let encoded = encoded.map_err(|error| error.to_string())?;
            Ok((encoded.into(), ignored, handles.iter().map(Handle::typed_header).collect()))
        })?
    }

    /// Whether a stored state has field names, and the tag and version of this build.
    pub(crate) fn is_current(&self, stored: &Tagged) -> bool {
        let kind = self.untyped();
        encoding::is_named(stored) && (encoding::tag_of(stored), stored.version) == (kind.tag, kind.version)
    }

    /// A stored state as this build would store it in this form, if that reads back.
    pub(crate) fn to_current(&self, system: &System, stored: &Tagged, form: Form) -> Option<Tagged> {
        let (body, _) = self.rewrite(system, stored, form).ok()?;
        let current = encoding::named(self.untyped().tag, self.version(), body);
        self.with_state(system, &current, |_, _| ()).ok().map(|()| current)
    }

    /// The types of the rows of a collection in its state, by the name of that collection's type.
    pub(crate) fn row_type(&self, collection: &'static str) -> Option<RowType> {
        self.find_row_type(collection)
    }

    /// A value in CBOR as a state of this version, or of the current one.
    pub(crate) fn tagged(&self, version: Option<u32>, body: Bytes) -> Result<Tagged, String> {
        let kind = self.untyped();
        let mut types = [(kind.tag, kind.version)].into_iter().chain(kind.readers.keys().copied());
        match types.find(|(_, known)| version.is_none_or(|version| version == u32::from(*known))) {
            Some((tag, version)) => Ok(encoding::named(tag, version, body)),
            None => {
                Err(format!("`$version`: this build has version {}, and no upgrade from it", kind.version))
            }
        }
    }

    /// The size of a stored state without its field names, if it has such a form.
    pub(crate) fn compact_bytes(&self, system: &System, stored: &Tagged) -> Option<usize> {
        let size = |state: &dyn State, _| contain(|| in_state(None, false, || state.compact_bytes()).0);
        self.with_state(system, stored, size).ok()?.ok()?
    }

    /// The state as its own type writes it. `None` if that would not show all that is stored.
    pub(crate) fn to_json(&self, system: &System, stored: &Tagged) -> Option<String> {
        let rewrite = |body: &[u8], form| {
            self.rewrite(system, &Tagged { body: Bytes::copy_from_slice(body), ..stored.clone() }, form)
        };
        self.with_state(system, stored, |state, ignored| {
            if !matches!(Unknown::of(&stored.body, &ignored, &rewrite), Ok(None)) {
                return None;
            }
            contain(|| in_state(None, false, || state.to_json(system)).0).ok()?.ok()
        })
        .ok()?
    }

    /// Returns what `look` makes of a stored state.
    fn with_state<T>(
        &self,
        system: &System,
        stored: &Tagged,
        look: impl Fn(&dyn State, Ignored) -> T,
    ) -> Result<T, String> {
        let mut seen = None;
        let reader = self.untyped().reader(stored)?;
        self.lend(system, stored, reader, &mut |state, ignored| seen = Some(look(state, ignored)))?;
        Ok(seen.expect("a state that was read is shown"))
    }
}

pub(crate) fn decode<T: Wire>(system: &System, stored: &Tagged) -> Result<(T, Ignored), String> {
    if encoding::is_named(stored) {
        let read = system.scope(|| {
            let (state, ignored) = cbor::decode_grown(&stored.body)?;
            in_state(None, true, || ignored.check_numbers(&state)).0.map(|()| (state, ignored))
        });
        return read.map_err(|error| error.to_string());
    }
    if let Some((layout, plain)) = Layout::detach(stored)? {
        return Ok((layout.read(system, &plain.body)?, Ignored::default()));
    }
    let state =
        system.decode(&stored.body).map_err(|_| "it was stored without field names, in another layout")?;
    Ok((state, Ignored::default()))
}

/// Decodes a state for a conversion, which would lose the fields that its type does not know.
pub(super) fn decode_whole<T: Wire>(system: &System, stored: &Tagged) -> Result<T, String> {
    let (state, ignored) = decode::<T>(system, stored)?;
    let unknown = if ignored.is_partial {
        let unknown = in_state(None, true, || {
            system.scope(|| Unknown::of(&stored.body, &ignored, &forms::rewrite::<T>))
        })
        .0?;
        unknown.and_then(|unknown| unknown.field_with_value())
    } else {
        ignored.with_value
    };
    unknown.map_or(Ok(state), |name| {
        Err(format!("the upgrade would lose the field `{name}`: add it to the old type"))
    })
}

/// Why a stored state cannot be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Unsound {
    #[error("its state cannot be read: {0}")]
    Unreadable(String),
    #[error("the index `{name}` has failed: {reason}")]
    Index { name: String, reason: String },
}
