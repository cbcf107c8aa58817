//! The state with which a key begins. It is stored at once only if it may be another one next time.

use std::sync::Mutex;

use bytes::Bytes;
use genserver::cbor::{self, Form, fingerprint};
use serde::Serialize;

use crate::collections::{in_state, owned};
use crate::format::encoding::{Tree, defaults};
use crate::sync::locked;

pub(crate) struct FirstState<S> {
    begin: Box<dyn Fn(&str) -> S + Send + Sync>,
    /// The last one that did not vary. Most kinds have the same one for all keys, and so examine it once.
    constant: Mutex<Vec<Bytes>>,
}

impl<S: Serialize> FirstState<S> {
    pub(crate) fn new(begin: impl Fn(&str) -> S + Send + Sync + 'static) -> Self {
        Self { begin: Box::new(begin), constant: Mutex::default() }
    }

    /// The state of a new key, and whether it may vary.
    pub(crate) fn of(&self, key: &str) -> (S, bool) {
        let state = (self.begin)(key);
        let parts = encoded(&state);
        if parts == *locked(&self.constant) {
            return (state, false);
        }
        let given = Tree::Text(key.to_owned());
        let varies = parts.iter().any(|part| defaults::adds_time(part, &given))
            || fingerprint(&parts.concat()) != fingerprint(&encoded(&(self.begin)(key)).concat());
        if !varies {
            *locked(&self.constant) = parts;
        }
        (state, varies)
    }
}

/// A state and the rows of its collections. One that cannot be encoded fails in its first turn.
fn encoded(state: &impl Serialize) -> Vec<Bytes> {
    let (body, handles) = in_state(None, true, || cbor::encode_sorted(state, Form::Readable));
    let mut parts = owned::unstored_rows(&handles);
    parts.extend(body.map(Bytes::from));
    parts
}
