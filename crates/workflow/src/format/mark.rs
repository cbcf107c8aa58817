//! What a journal keeps about an operation, so that a replay can tell whether it begins the same one.

use std::any::type_name;
use std::collections::BTreeMap;
use std::ops::Not;

use genserver::Tagged;
use genserver::cbor::Form;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::format::error::Error;
use crate::format::failure::shortened;
use crate::format::payload::Payload;
use crate::format::rewind::Rewind;

/// It is empty in what release 0.1.3 has written.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Mark {
    /// The build whose function began the operation. Another build may record the end of a sleep or a child.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) build: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) target: Option<Target>,
    /// For an entry that is no operation. The number is how far before it lies the entry that it refers to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) note: Option<(Note, usize)>,
    /// How many of the journal's failures the function had taken before it, from the first one on and without a gap. It is zero
    /// unless another build has recorded one of them.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) after_failures: usize,
    /// The operation was pending when an operator accepted a divergence.
    #[serde(skip_serializing_if = "Not::not")]
    pub(crate) is_accepted: bool,
    /// How many attempts were lost with their node.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) lost: u32,
    /// The child that it has started, as `kind/key` of the durable store.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) child: Option<String>,
    /// The step has failed, and no attempt has had an effect.
    #[serde(skip_serializing_if = "Not::not")]
    pub(crate) is_refused: bool,
    /// For an operation of an undo action, the operations that it reverses. It is empty if the function has not named them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) undoes: Option<Vec<Uses>>,
    /// The size of a result that is stored in parts. The entry has a text in its place.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) bytes: Option<u64>,
    /// For the note of a resumed run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) rewind: Option<Box<Rewind>>,
}

/// The operations of a name with the numbers `from..until`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Uses {
    pub(crate) name: String,
    pub(crate) from: u64,
    pub(crate) until: u64,
}

pub(crate) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// A decision that later replays must follow.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Note {
    /// The answer of `patched`. It refers to the last result before the question.
    Patch,
    /// No wait gets the signal that it refers to.
    SetAside,
    /// The entries before it are not checked any more.
    Accepted,
    /// A lenient run was cancelled again, after its function had seen a cancellation.
    CancelledAgain,
    /// The run had ended, and goes on without the entries of its [`Rewind`].
    Resumed,
}

/// What an operation acts on: the keys of a call, or the input of a step or child.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Target {
    /// For people.
    pub(crate) text: String,
    whole: u64,
    /// Of the paths of all its fields, or of its kinds.
    shape: u64,
    /// The hashes of some fields or kinds, each with that of its value. A deploy may add and remove those.
    parts: Vec<(u32, u32)>,
    /// Of a transaction's keys in their order.
    order: u64,
    /// Of the bytes of a transaction's messages in any order, because a `HashMap` among them has none.
    arguments: u64,
}

/// How the target of a replay differs from the recorded one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mismatch {
    Target,
    /// The keys are the same.
    Arguments,
}

impl Mark {
    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

impl Target {
    /// Each key is `kind/key`.
    pub(crate) fn calls<'a>(calls: impl IntoIterator<Item = (&'a str, &'a Tagged)>) -> Self {
        let (mut parts, mut text, mut order, mut arguments) = (Parts::default(), String::new(), 0, 0_u64);
        for (key, message) in calls {
            parts.add_key(key);
            order = xxh3_64_with_seed(key.as_bytes(), order);
            let seed = xxh3_64_with_seed(message.tag.as_bytes(), xxh3_64(key.as_bytes()));
            let bytes = message.body.iter().map(|byte| xxh3_64_with_seed(&[*byte], seed));
            arguments = bytes.fold(arguments.wrapping_add(seed), u64::wrapping_add);
            if text.len() <= TEXT_BYTES_MAX {
                text.extend([if text.is_empty() { "" } else { ", " }, &message.tag, " ", key]);
            }
        }
        Self { order, arguments, ..parts.into_target(&text) }
    }

    /// The run that is started or signalled, as `kind/key`.
    pub(crate) fn run(key: &str) -> Self {
        let mut parts = Parts::default();
        parts.add_key(key);
        parts.into_target(key)
    }

    /// The order of elements does not count, because a `HashSet` is written as a list. `kind` is that of a child.
    pub(crate) fn input<T: Serialize + ?Sized>(kind: Option<&str>, input: &T) -> Result<Self, Error> {
        let (mut parts, text) = (Parts::default(), Payload::unlimited(input, Form::Readable)?.to_string());
        let value = serde_json::from_str(&text).unwrap_or_else(|_| Value::String(text.clone()));
        let root = xxh3_64(kind.unwrap_or_default().as_bytes());
        match &value {
            // Only its type tells a tuple from a set.
            Value::Array(fields) if type_name::<T>().trim_start_matches('&').starts_with('(') => {
                (1..)
                    .zip(fields)
                    .for_each(|(position, field)| parts.add_leaves(root.wrapping_add(position), field));
            }
            _ => parts.add_leaves(root, &value),
        }
        Ok(parts.into_target(&kind.map(|kind| format!("{kind} {text}")).unwrap_or(text)))
    }

    /// Whether an operation with the target `new` must not get the `result` of this one.
    pub(crate) fn mismatch(
        &self,
        new: &Self,
        is_same_build: bool,
        result: Option<&Payload>,
    ) -> Option<Mismatch> {
        let is_extended = || {
            let value = |path| new.parts.iter().find(|new| new.0 == path).map(|new| new.1);
            let mut common = self.parts.iter().filter_map(|old| Some(value(old.0)? == old.1)).peekable();
            self.shape != new.shape && common.peek().is_some() && common.all(|is_equal| is_equal)
        };
        let differs = match self.whole == new.whole {
            true => self.order != new.order && result.is_some_and(|replies| has_order(&json(replies))),
            false => is_same_build || !is_extended(),
        };
        match differs {
            true => Some(Mismatch::Target),
            false => (is_same_build && self.arguments != new.arguments).then_some(Mismatch::Arguments),
        }
    }
}

/// For the hash of each field's path, the sum of the hashes of its values.
#[derive(Default)]
struct Parts(BTreeMap<u64, u64>);

impl Parts {
    fn add(&mut self, path: u64, text: &str) {
        let sum = self.0.entry(path).or_default();
        *sum = sum.wrapping_add(xxh3_64_with_seed(text.as_bytes(), path));
    }

    fn add_key(&mut self, key: &str) {
        self.add(xxh3_64(key.split('/').next().unwrap_or_default().as_bytes()), key);
    }

    fn add_leaves(&mut self, path: u64, value: &Value) {
        match value {
            Value::Array(items) => items.iter().for_each(|item| self.add_leaves(path, item)),
            Value::Object(fields) => {
                for (name, field) in fields {
                    self.add_leaves(xxh3_64_with_seed(name.as_bytes(), path), field);
                }
            }
            leaf => self.add(path, &leaf.to_string()),
        }
    }

    fn into_target(self, text: &str) -> Target {
        let cut = if text.len() > TEXT_BYTES_MAX { "…" } else { "" };
        Target {
            text: shortened(text, TEXT_BYTES_MAX) + cut,
            whole: self.0.values().fold(0, |sum, part| sum.wrapping_add(*part)),
            shape: self.0.keys().fold(0, |sum, path| sum.wrapping_add(*path)),
            parts: self.0.iter().take(PARTS_MAX).map(|(path, sum)| (*path as u32, *sum as u32)).collect(),
            order: 0,
            arguments: 0,
        }
    }
}

fn json(payload: &Payload) -> Value {
    serde_json::from_str(&payload.to_string()).unwrap_or_default()
}

/// Whether it matters which call gets which of these replies.
fn has_order(replies: &Value) -> bool {
    match replies {
        Value::Array(items) => items.iter().any(|item| *item != items[0] || has_order(item)),
        Value::Object(fields) => fields.values().any(has_order),
        _ => false,
    }
}

/// A run's state may hold a thousand targets, and one turn writes it.
const PARTS_MAX: usize = 8;
const TEXT_BYTES_MAX: usize = 160;

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn input(value: &Value) -> Target {
        Target::input(None, value).unwrap()
    }

    fn calls(calls: &[(&'static str, &'static [u8])]) -> Target {
        let message = |body: &'static [u8]| Tagged { tag: "add".to_owned(), version: 1, body: body.into() };
        let calls = Vec::from_iter(calls.iter().map(|(key, body)| (*key, message(body))));
        Target::calls(calls.iter().map(|(key, message)| (*key, message)))
    }

    #[test]
    fn a_deploy_may_add_a_field_to_an_input_and_may_not_change_one() {
        let recorded = input(&json!({"to": "ada", "tags": [1, 2]}));
        for (new, within_a_build, across_builds) in [
            (json!({"tags": [2, 1], "to": "ada"}), false, false),
            (json!({"to": "ada", "tags": [1, 2], "urgent": true}), true, false),
            (json!({"to": "bob", "tags": [1, 2]}), true, true),
            (json!({"to": "bob", "tags": [1, 2], "urgent": true}), true, true),
            (json!({"Bank": "ada"}), true, true),
        ] {
            let differs = |is_same_build| recorded.mismatch(&input(&new), is_same_build, None).is_some();
            assert_eq!((differs(true), differs(false)), (within_a_build, across_builds), "{new}");
        }
    }

    #[test]
    fn any_field_of_a_wide_input_and_the_positions_of_a_tuple_count() {
        let wide =
            |changed| input(&Value::from_iter((0..20).map(|field| (field.to_string(), field == changed))));
        assert!((0..20).all(|changed| wide(99).mismatch(&wide(changed), false, None).is_some()));
        let pair = |pair: (&str, &str)| Target::input(None, &pair).unwrap();
        assert!(pair(("ada", "bob")).mismatch(&pair(("bob", "ada")), true, None).is_some());
    }

    #[test]
    fn the_order_of_calls_counts_only_if_their_replies_differ() {
        let (recorded, new) = (calls(&[("a/1", b""), ("a/2", b"")]), calls(&[("a/2", b""), ("a/1", b"")]));
        let mismatch = |replies: [u8; 2]| recorded.mismatch(&new, true, Payload::of(&replies).ok().as_ref());
        assert_eq!((mismatch([7, 7]), mismatch([7, 8])), (None, Some(Mismatch::Target)));
    }

    #[test]
    fn arguments_count_within_a_build_and_in_any_order() {
        let recorded = calls(&[("a/1", b"xy")]);
        let mismatch = |body, is_same_build| recorded.mismatch(&calls(&[("a/1", body)]), is_same_build, None);
        let found = [mismatch(b"yx", true), mismatch(b"xz", true), mismatch(b"xz", false)];
        assert_eq!(found, [None, Some(Mismatch::Arguments), None]);
    }

    #[test]
    fn a_long_input_is_cut_between_two_characters() {
        let text = input(&json!("é".repeat(500))).text;
        assert!(text.ends_with("é…") && text.len() <= TEXT_BYTES_MAX + "…".len(), "{text}");
    }
}
