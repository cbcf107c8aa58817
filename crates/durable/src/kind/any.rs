//! What a leader does with a kind, without knowing the type of its state.

use std::any::Any;
use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use genserver::{GenServer, Stepped, System, Tagged, Wire};
use values::cbor::{self, Form, Ignored};
use values::stored::unknown::Unknown;
use values::stored::{self, forms};

use super::{Kind, Options};
use crate::collections::{Source, in_state};
use crate::effects::Effects;
use crate::error::Error;
use crate::format::encoding;
use crate::format::encoding::layout::Layout;
use crate::format::rows::collections::Header;
use crate::format::rows::indexes::Fingerprint;
use crate::format::rows::transactions::Values;
use crate::indexes::function::Function;
use crate::server::{Server, contain};
use crate::turns::stored::Unsound;

/// A kind of any type.
pub(crate) trait AnyKind: Send + Sync {
    fn options(&self) -> &Options;

    /// The version of its state's type.
    fn version(&self) -> u16;

    /// The tag of its state's type, unless it reads states with this one.
    fn tag_other_than(&self, tag: &str) -> Option<&'static str>;

    /// The names of its indexes.
    fn indexes(&self) -> Vec<&str>;

    /// `None` if it has no such index.
    fn fingerprint(&self, index: &str) -> Option<Fingerprint>;

    /// The values of a stored state in each of the [`indexes`](Self::indexes) whose function succeeds. `None` if it is unreadable.
    fn index_values(&self, system: &System, stored: &Tagged) -> Option<Vec<Option<BTreeSet<Bytes>>>>;

    /// Prepares the server of a key, with its `init` staged. A first state "lacks fields" if it may be another one next time.
    fn load(
        &self,
        system: &System,
        effects: Effects,
        source: &Arc<Source>,
        stored: Option<&Tagged>,
    ) -> Result<(Box<dyn Server>, Ignored), Error>;

    /// The paths of the collections that this build finds in a stored state. It may have added some.
    fn collections(&self, system: &System, stored: &Tagged) -> Option<Vec<String>>;

    /// Reads a stored state, and returns its values in the indexes. So these never depend on a field that is not stored.
    fn examine(&self, system: &System, stored: &Tagged) -> Result<(Values, Ignored), Unsound>;

    /// The values in the indexes of a state of this kind.
    fn values(&self, state: &dyn Any) -> Result<Values, Unsound>;

    /// Reads a stored state, and encodes it again.
    fn rewrite(&self, system: &System, stored: &Tagged, form: Form) -> Result<(Bytes, Ignored), String>;

    /// The state as its own type writes it. `None` if that would not show all that is stored.
    fn to_json(&self, system: &System, stored: &Tagged) -> Option<String>;
}

impl<S: GenServer + Wire> AnyKind for Kind<S> {
    fn options(&self) -> &Options {
        &self.options
    }

    fn version(&self) -> u16 {
        S::VERSION
    }

    fn tag_other_than(&self, tag: &str) -> Option<&'static str> {
        self.readers.keys().all(|(known, _)| *known != tag).then_some(S::TAG)
    }

    fn indexes(&self) -> Vec<&str> {
        self.indexes.iter().map(|(name, _)| name.as_str()).collect()
    }

    fn fingerprint(&self, index: &str) -> Option<Fingerprint> {
        let (_, function) = self.indexes.iter().find(|(name, _)| name == index)?;
        let types = Vec::from_iter(self.readers.keys().copied().chain([(S::TAG, S::VERSION)]));
        Some(function.fingerprint(self.options.build().as_deref(), &types))
    }

    fn index_values(&self, system: &System, stored: &Tagged) -> Option<Vec<Option<BTreeSet<Bytes>>>> {
        let (state, _) = self.read(system, stored, None).ok()?;
        Some(self.indexes.iter().map(|(_, function)| function.values(&state).ok()).collect())
    }

    fn load(
        &self,
        system: &System,
        effects: Effects,
        source: &Arc<Source>,
        stored: Option<&Tagged>,
    ) -> Result<(Box<dyn Server>, Ignored), Error> {
        let key = &source.key;
        let (state, ignored) = match stored {
            Some(stored) => self.read(system, stored, Some(source)).map_err(|reason| {
                let (tag, version) = (encoding::tag_of(stored).to_owned(), stored.version);
                source.report_unreadable(format!(
                    "the stored `{tag}` version {version} does not fit: {reason}"
                ));
                Error::UnreadableState { tag, version }
            })?,
            None => {
                let (state, varies) = contain(|| self.first_state.of(key.name()))?;
                let mut ignored = Ignored::default();
                ignored.lacks_fields = varies;
                (state, ignored)
            }
        };
        let server = Stepped::new(system, state, key.clone(), effects).map_err(Error::invalid)?;
        Ok((
            Box::new(server.counted_as("durable", key.kind()).resources(self.options.resources.clone())),
            ignored,
        ))
    }

    fn collections(&self, system: &System, stored: &Tagged) -> Option<Vec<String>> {
        let (encoded, _) = self.rewrite(system, stored, Form::Compact).ok()?;
        Some(Header::all_in(&stored::decode(&encoded).ok()?).into_iter().map(|(path, _)| path).collect())
    }

    fn examine(&self, system: &System, stored: &Tagged) -> Result<(Values, Ignored), Unsound> {
        let (state, ignored) = self.read(system, stored, None).map_err(Unsound::Unreadable)?;
        Ok((self.values(&state)?, ignored))
    }

    fn values(&self, state: &dyn Any) -> Result<Values, Unsound> {
        let state = state.downcast_ref().expect("it is a state of this kind");
        let values = |(name, index): &(String, Function<S>)| {
            let values = index.values(state);
            Ok((name.clone(), values.map_err(|reason| Unsound::Index { name: name.clone(), reason })?))
        };
        self.indexes.iter().map(values).collect()
    }

    fn rewrite(&self, system: &System, stored: &Tagged, form: Form) -> Result<(Bytes, Ignored), String> {
        let (state, ignored) = self.read(system, stored, None)?;
        let encoded = contain(|| in_state(None, true, || forms::encode_as(&state, form)).0);
        Ok((encoded.map_err(|error| error.to_string())??, ignored))
    }

    fn to_json(&self, system: &System, stored: &Tagged) -> Option<String> {
        let rewrite = |body: &[u8], form| {
            self.rewrite(system, &Tagged { body: Bytes::copy_from_slice(body), ..stored.clone() }, form)
        };
        let is_whole = |ignored: &Ignored| matches!(Unknown::of(&stored.body, ignored, &rewrite), Ok(None));
        let (state, _) = self.read(system, stored, None).ok().filter(|(_, ignored)| is_whole(ignored))?;
        contain(|| in_state(None, false, || system.encode_json(&state)).0).ok()?.ok()
    }
}

impl<S: GenServer + Wire> Kind<S> {
    /// Without a source, the state's collections cannot read their rows.
    fn read(
        &self,
        system: &System,
        stored: &Tagged,
        source: Option<&Arc<Source>>,
    ) -> Result<(S, Ignored), String> {
        let read = self.readers.get(&(encoding::tag_of(stored), stored.version));
        let read = read.ok_or_else(|| format!("this build has `{}` version {}", S::TAG, S::VERSION))?;
        let state = contain(|| in_state(source, encoding::is_named(stored), || read(system, stored)).0);
        state.unwrap_or_else(|_| Err("decoding it panicked".to_owned()))
    }
}

pub(super) fn decode<T: Wire>(system: &System, stored: &Tagged) -> Result<(T, Ignored), String> {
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
