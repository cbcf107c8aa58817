//! The function of an index, and the fingerprint by which a later leader recognises it.

use std::any::{Any, TypeId};
use std::collections::BTreeSet;
use std::hash::{Hash, Hasher};
use std::sync::OnceLock;

use bytes::Bytes;
use netkernel::host;
use serde::Serialize;
use values::keys::KeyModel;
use xxhash_rust::xxh3::{Xxh3, xxh3_64};

use crate::format::encoding::ordered;
use crate::format::rows::indexes::Fingerprint;
use crate::server::contain;

pub(crate) struct Function {
    values: Box<Encoder>,
    /// Tells it from the other functions of its program. `None` for a closure that captures values, such as settings.
    code: Option<u64>,
    /// A higher layer's promise that all functions with this revision are equal.
    revision: Option<String>,
    fingerprint: OnceLock<Fingerprint>,
    /// The type of its values, if that is known.
    pub(crate) model: Option<KeyModel>,
}

/// The values of one state in an index, for a layer that handles a failing function itself.
#[derive(Debug, Default)]
pub struct IndexValues(Vec<Bytes>);

impl IndexValues {
    /// `None` if the function fails or panics, or its values are over a limit.
    pub fn of<K: Serialize>(values: impl FnOnce() -> Option<Vec<K>>) -> Option<Self> {
        let encode = || {
            let values = values().filter(|values| values.len() <= VALUES_MAX)?;
            values.iter().map(|value| ordered::encode(value).ok()).collect::<Option<_>>()
        };
        contain(encode).ok()?.map(Self)
    }
}

type Encoder = dyn Fn(&dyn Any) -> Result<Vec<Bytes>, String> + Send + Sync;

impl Function {
    pub(crate) fn new<S: 'static, F, I>(values: F, revision: Option<&str>) -> Self
    where
        F: Fn(&S) -> I + Send + Sync + 'static,
        I: IntoIterator<Item: Serialize>,
    {
        let encoded = move |state: &dyn Any| {
            let mut encoded = Vec::new();
            for value in values(typed(state)).into_iter().take(VALUES_MAX + 1) {
                encoded.push(ordered::encode(&value)?);
            }
            Ok(encoded)
        };
        Self {
            values: Box::new(encoded),
            code: (size_of::<F>() == 0).then(|| hash(TypeId::of::<(S, F)>(), 0)),
            revision: revision.map(str::to_owned),
            fingerprint: OnceLock::new(),
            model: None,
        }
    }

    pub(crate) fn of_values<S: 'static>(
        values: impl Fn(&S) -> IndexValues + Send + Sync + 'static,
        revision: &str,
    ) -> Self {
        Self {
            values: Box::new(move |state| Ok(values(typed(state)).0)),
            code: None,
            revision: Some(revision.to_owned()),
            fingerprint: OnceLock::new(),
            model: None,
        }
    }

    pub(crate) fn of_pointer<S: 'static, K: Serialize + 'static>(values: fn(&S) -> Vec<K>) -> Self {
        // Each process has the program at another address, but its functions keep their distances.
        let offset = (values as *const ()).addr().wrapping_sub((hash as *const ()).addr());
        Self { code: Some(hash(TypeId::of::<(S, K)>(), offset)), ..Self::new(values, None) }
    }

    pub(crate) fn with_model(self, model: Option<KeyModel>) -> Self {
        Self { model, ..self }
    }

    /// The ordered values that a state has in the index.
    pub(crate) fn values(&self, state: &dyn Any) -> Result<BTreeSet<Bytes>, String> {
        let values = contain(|| (self.values)(state)).map_err(|_| "its function panicked")??;
        if values.len() > VALUES_MAX {
            return Err(format!("a state has more than {VALUES_MAX} values"));
        }
        Ok(values.into_iter().collect())
    }

    /// `types` has the tags and versions of the states that its kind reads.
    pub(crate) fn fingerprint(&self, build: Option<&str>, types: &[(&str, u16)]) -> Fingerprint {
        *self.fingerprint.get_or_init(|| {
            let code = build.zip(self.code).filter(|_| self.revision.is_none());
            match (&self.revision, code) {
                // Only this process knows that the function is still the same.
                (None, None) => Fingerprint(host::random()),
                identity => Fingerprint(xxh3_64(&shards::encode(&(identity, types)))),
            }
        })
    }
}

fn typed<S: 'static>(state: &dyn Any) -> &S {
    state.downcast_ref().expect("it is a state of the index's kind")
}

fn hash(types: TypeId, offset: usize) -> u64 {
    let mut hasher = Xxh3::new();
    (types, offset).hash(&mut hasher);
    hasher.finish()
}

/// How many values one state may have in one index.
const VALUES_MAX: usize = 64;

#[cfg(test)]
mod tests {
    use super::*;

    fn in_build(build: &str, function: &Function) -> Fingerprint {
        function.fingerprint(Some(build), &[])
    }

    #[test]
    fn a_function_is_recognised_only_in_its_own_build() {
        let functions: [fn() -> Function; 4] = [
            || Function::new(|state: &u8| Some(*state), None),
            || Function::new(|state: &u8| Some(*state / 2), None),
            || Function::of_pointer(|state: &u8| vec![*state]),
            || Function::of_pointer(|state: &u8| vec![*state / 2]),
        ];
        let mut seen = Vec::new();
        for function in functions {
            let fingerprint = in_build("a", &function());
            assert_eq!(fingerprint, in_build("a", &function()));
            assert_ne!(fingerprint, in_build("b", &function()));
            assert_ne!(function().fingerprint(None, &[]), function().fingerprint(None, &[]));
            assert!(!seen.contains(&fingerprint));
            seen.push(fingerprint);
        }
    }

    #[test]
    fn a_closure_with_a_setting_is_recognised_only_by_its_revision() {
        let above = |limit: u8, revision| Function::new(move |state: &u8| Some(*state > limit), revision);
        assert_ne!(in_build("a", &above(1, None)), in_build("a", &above(2, None)));
        assert_eq!(in_build("a", &above(1, Some("1"))), in_build("b", &above(1, Some("1"))));
        assert_ne!(in_build("a", &above(1, Some("1"))), in_build("a", &above(2, Some("2"))));
    }
}
