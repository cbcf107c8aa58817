//! The state with which a key begins. It is stored at once only if it may be another one next time.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use values::cbor::{Form, same_value};
use values::stored::{Tree, defaults};

use crate::collections::{in_state, owned};
use crate::state::State;
use crate::sync::locked;

#[derive(Default)]
pub(crate) struct FirstState {
    /// The last one that did not vary. Most kinds have the same one for all keys, and so examine it once.
    constant: Mutex<Vec<Bytes>>,
    /// One of them has differed from its repetition.
    is_random: AtomicBool,
}

impl FirstState {
    /// Whether the `state` of a new key may vary. `again` makes it once more, and returns that [`encoded`].
    pub(crate) fn varies(&self, key: &str, state: &dyn State, again: &dyn Fn() -> Vec<Bytes>) -> bool {
        let parts = encoded(state);
        let repetitions = match &*locked(&self.constant) {
            constant if constant.is_empty() || self.is_random.load(Ordering::Relaxed) => REPETITIONS_MAX,
            constant if *constant == parts => return false,
            _ => 1,
        };
        let given = Tree::Text(key.to_owned());
        if parts.iter().any(|part| defaults::adds_time(part, &given)) {
            return true;
        }
        let is_same = |again: Vec<Bytes>| {
            again.len() == parts.len() && again.iter().zip(&parts).all(|(one, other)| same_value(one, other))
        };
        let varies = !(0..repetitions).all(|_| is_same(again()));
        self.is_random.fetch_or(varies, Ordering::Relaxed);
        if !varies {
            *locked(&self.constant) = parts;
        }
        varies
    }
}

/// A state and the rows of its collections. One that cannot be encoded fails in its first turn.
pub(crate) fn encoded(state: &dyn State) -> Vec<Bytes> {
    let (body, handles) = in_state(None, true, || state.to_sorted_cbor(Form::Readable));
    let mut parts = owned::unstored_rows(&handles);
    parts.extend(body.map(Bytes::from));
    parts
}

/// A choice among few values, such as the group of an experiment, often repeats itself.
const REPETITIONS_MAX: usize = 128;
