//! The hashes by which a replay recognises what an operation acts on. They are stored, so none may change.
//!
//! Each hash walks a tree. In a journal without [`Policy::hashes_trees`], its leaves are the texts that `serde_json` prints.

use std::any::type_name;
use std::collections::BTreeMap;
use std::fmt::{self, Write as _};

use genserver::Tagged;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use values::cbor::Form;
use values::stored::Tree;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::format::error::Error;
use crate::format::failure::shortened;
use crate::format::outline::Outline;
use crate::format::payload::Payload;
use crate::format::policy::Policy;
use crate::format::tree::{self, has_order};

/// What an operation acts on: the keys of a call, or the input of a step or child.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Target {
    /// For people.
    pub(crate) text: String,
    whole: u64,
    /// Of the paths of all its fields, or of its kinds.
    shape: u64,
    /// The hashes of some fields or kinds, each with that of its value. A deploy may add and remove those.
    parts: Vec<Part>,
    /// Of a transaction's keys in their order.
    order: u64,
    /// Of the bytes of a transaction's messages in any order. Older journals have only this hash of them.
    arguments: u64,
    /// Of its messages or its value. Only the order of maps and hash sets does not count.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    exact: Option<u32>,
    /// Of a transaction's keys, each with its method. Journals from below version 6 of the store lack it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    methods: Option<u32>,
    /// Of an input: which of its values belong to one element, and the position of each value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    layout: Option<(u32, u32)>,
    /// It is that of the [outline](Outline) of a large input.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_outline: bool,
    /// The parts that are too many to store.
    #[serde(skip)]
    further_parts: Vec<Part>,
}

/// The hashes of a field's path and of its values, or the sums of several.
type Part = (u32, u32);

/// How the target of a replay differs from the recorded one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mismatch {
    Target,
    /// The keys are the same.
    Arguments,
    /// A list or an inner tuple has its elements in another order. It may stand for a set.
    Order,
    /// A deploy has changed the fields of a wide input, so that some of the others cannot be compared.
    Unverified,
}

impl Target {
    /// Each key is `kind/key`. `json_text` returns the text of a message that is JSON.
    pub(crate) fn calls<'a>(
        policy: Policy,
        calls: impl IntoIterator<Item = (&'a str, &'a Tagged)>,
        json_text: impl Fn(&Tagged) -> Option<String>,
    ) -> Self {
        let (mut parts, mut text, mut order, mut arguments) = (Parts::default(), String::new(), 0, 0_u64);
        let (mut exact, mut methods) = (0_u64, 0_u64);
        for (key, message) in calls {
            parts.add_key(key);
            order = xxh3_64_with_seed(key.as_bytes(), order);
            let seed = xxh3_64_with_seed(message.tag.as_bytes(), xxh3_64(key.as_bytes()));
            methods = methods.wrapping_add(seed);
            let bytes = message.body.iter().map(|byte| xxh3_64_with_seed(&[*byte], seed));
            arguments = bytes.fold(arguments.wrapping_add(seed), u64::wrapping_add);
            // A JSON text may have a hash set in any order.
            let json = json_text(message).and_then(|text| tree_of_json(policy, &text));
            let digest = json.map_or_else(|| digest_of_message(policy, message), |json| grouping(0, &json));
            exact = exact.wrapping_add(xxh3_64_with_seed(&digest.to_le_bytes(), seed));
            if text.len() <= TEXT_BYTES_MAX {
                text.extend([if text.is_empty() { "" } else { ", " }, &message.tag, " ", key]);
            }
        }
        let methods = policy.identifies_items.then_some(methods as u32);
        Self { order, arguments, exact: Some(exact as u32), methods, ..parts.into_target(&text) }
    }

    /// The run that is started or signalled, as `kind/key`, and its input or signal.
    pub(crate) fn run<T: Serialize>(policy: Policy, key: &str, value: &T) -> Self {
        let mut parts = Parts::default();
        parts.add_key(key);
        // A value that cannot be encoded fails the operation.
        let exact = Payload::unlimited(value, Form::Readable).ok().map(|value| digest(policy, &value) as u32);
        Self { exact, ..parts.into_target(key) }
    }

    /// `kind` is that of a child.
    pub(crate) fn input<T: Serialize + ?Sized>(
        policy: Policy,
        kind: Option<&str>,
        input: &T,
    ) -> Result<Self, Error> {
        Ok(Self::of_input(policy, kind, &Payload::unlimited(input, Form::Readable)?, is_tuple::<T>()))
    }

    /// Like [`input`](Self::input), for the input of a task, which is `encoded` already.
    pub(crate) fn task_input<T: Serialize>(
        policy: Policy,
        task: &str,
        input: &T,
        encoded: &Payload,
    ) -> Result<Self, Error> {
        match encoded.form() {
            _ if encoded.is_large() => Self::large_input(policy, task, encoded),
            Form::Readable => Ok(Self::of_input(policy, Some(task), encoded, is_tuple::<T>())),
            // It may have a readable form that does not read back, or is too large.
            Form::Compact => Self::input(policy, Some(task), input),
        }
    }

    /// Like [`input`](Self::input), for the input of a task that is stored in parts.
    fn large_input(policy: Policy, task: &str, input: &Payload) -> Result<Self, Error> {
        let outline: Outline = input.decode()?;
        let target = match policy.hashes_trees {
            true => Self::input(policy, Some(task), &outline.0)?,
            false => Self::input(policy, Some(task), &outline.to_json())?,
        };
        Ok(Self { is_outline: true, ..target })
    }

    fn of_input(policy: Policy, kind: Option<&str>, input: &Payload, is_tuple: bool) -> Self {
        let (tree, exact, text) = if policy.hashes_trees {
            let tree = input.tree();
            let (exact, text) = (tree::hash(&tree, 0), beginning(&tree));
            (tree, exact, text)
        } else {
            let text = input.lossy_json();
            let json = sorted_json(&text).unwrap_or_else(|| Json::String(text.clone()));
            (tree::printed(&json), xxh3_64(json.to_string().as_bytes()), text)
        };
        let mut parts = Parts::default();
        let root = xxh3_64(kind.unwrap_or_default().as_bytes());
        match &tree {
            Tree::List(fields) if is_tuple => {
                for (position, field) in (1..).zip(fields) {
                    parts.add_leaves(root.wrapping_add(position), field);
                }
            }
            _ => parts.add_leaves(root, &tree),
        }
        Self {
            exact: Some(exact as u32),
            layout: Some((grouping(0, &tree) as u32, positions(0, &tree) as u32)),
            ..parts.into_target(&kind.map(|kind| format!("{kind} {text}")).unwrap_or(text))
        }
    }

    /// Without the hashes that release 0.1.4 lacks.
    pub(crate) fn for_older_journal(self) -> Self {
        Self { exact: None, layout: None, ..self }
    }

    /// Whether an operation with the target `new` must not get the `result` of this one.
    pub(crate) fn mismatch(
        &self,
        new: &Self,
        is_same_build: bool,
        result: Option<&Payload>,
    ) -> Option<Mismatch> {
        // A deploy has moved the input across the limit, or an earlier version of the store has refused it.
        if self.is_outline != new.is_outline && (!is_same_build || (new.is_outline && result.is_none())) {
            return None;
        }
        if self.whole != new.whole {
            let has_other_fields = !is_same_build && self.shape != new.shape;
            return if has_other_fields {
                self.mismatch_of_common_fields(new)
            } else {
                Some(Mismatch::Target)
            };
        }
        let ((old_grouping, old_positions), (grouping, positions)) =
            self.layout.zip(new.layout).unwrap_or_default();
        let is_reordered = self.order != new.order || old_positions != positions;
        if old_grouping != grouping
            || self.methods.zip(new.methods).is_some_and(|(old, new)| old != new)
            || (is_reordered && result.is_some_and(|result| has_order(&result.tree())))
        {
            Some(Mismatch::Target)
        } else if old_positions != positions {
            Some(Mismatch::Order)
        } else {
            (is_same_build && self.has_other_arguments(new)).then_some(Mismatch::Arguments)
        }
    }

    pub(crate) fn has_same_keys(&self, new: &Self) -> bool {
        self.whole == new.whole
    }

    /// Whether `new` has lost a field and gained another. So does another variant of an enum, or another key of a map.
    pub(crate) fn has_replaced_field(&self, new: &Self) -> bool {
        let new_parts = || new.parts.iter().chain(&new.further_parts);
        let has_all_parts = self.sums_without(&self.parts) == (0, 0) && self.is_outline == new.is_outline;
        has_all_parts
            && self.parts.iter().any(|old| new_parts().all(|new| new.0 != old.0))
            && new_parts().any(|new| self.parts.iter().all(|old| old.0 != new.0))
    }

    /// The hash of its messages or its value. Journals of release 0.1.4 lack it.
    pub(crate) fn arguments_digest(&self) -> Option<u32> {
        self.exact
    }

    /// Whether its messages or its value differ in any way.
    pub(crate) fn has_other_arguments(&self, new: &Self) -> bool {
        self.arguments != new.arguments || self.exact.zip(new.exact).is_some_and(|(old, new)| old != new)
    }

    fn mismatch_of_common_fields(&self, new: &Self) -> Option<Mismatch> {
        let new_parts = [&new.parts[..], &new.further_parts].concat();
        let (common, others): (Vec<Part>, Vec<Part>) =
            new_parts.iter().partition(|new| self.parts.iter().any(|old| old.0 == new.0));
        if common.is_empty() || common.iter().any(|part| !self.parts.contains(part)) {
            return Some(Mismatch::Target);
        }
        let unlisted = self.sums_without(&self.parts);
        if unlisted == (0, 0) && new.sums_without(&new_parts) == (0, 0) {
            return None;
        }
        // The unlisted fields are known only by their sums. The added fields must account for the difference.
        match add_up_to(minus(new.sums_without(&common), unlisted), &others, ADDED_PARTS_MAX) {
            Some(true) => None,
            Some(false) => Some(Mismatch::Target),
            None => Some(Mismatch::Unverified),
        }
    }

    fn sums_without(&self, parts: &[Part]) -> Part {
        parts.iter().copied().fold((self.shape as u32, self.whole as u32), minus)
    }
}

/// For the hash of each field's path, the sum of the hashes of its values.
#[derive(Default)]
struct Parts(BTreeMap<u64, u64>);

impl Parts {
    fn add(&mut self, path: u64, hash: u64) {
        let sum = self.0.entry(path).or_default();
        *sum = sum.wrapping_add(hash);
    }

    fn add_key(&mut self, key: &str) {
        let path = xxh3_64(key.split('/').next().unwrap_or_default().as_bytes());
        self.add(path, xxh3_64_with_seed(key.as_bytes(), path));
    }

    fn add_leaves(&mut self, path: u64, value: &Tree) {
        match value {
            Tree::List(items) => items.iter().for_each(|item| self.add_leaves(path, item)),
            Tree::Map(fields) => {
                for (name, field) in fields {
                    self.add_leaves(tree::hash(name, path), field);
                }
            }
            leaf => self.add(path, tree::hash(leaf, path)),
        }
    }

    fn into_target(self, text: &str) -> Target {
        let cut = if text.len() > TEXT_BYTES_MAX { "…" } else { "" };
        let mut parts = self.0.iter().map(|(path, sum)| (*path as u32, *sum as u32)).take(COMPARED_PARTS_MAX);
        Target {
            text: shortened(text, TEXT_BYTES_MAX) + cut,
            whole: self.0.values().fold(0, |sum, part| sum.wrapping_add(*part)),
            shape: self.0.keys().fold(0, |sum, path| sum.wrapping_add(*path)),
            parts: parts.by_ref().take(PARTS_MAX).collect(),
            order: 0,
            arguments: 0,
            exact: None,
            methods: None,
            layout: None,
            is_outline: false,
            further_parts: parts.collect(),
        }
    }
}

/// Only its type tells a tuple from a set.
fn is_tuple<T: ?Sized>() -> bool {
    type_name::<T>().trim_start_matches('&').starts_with('(')
}

/// The encoder has sorted the message's hash maps and hash sets, but for flattened ones, which only a body with field names can have.
fn digest_of_message(policy: Policy, message: &Tagged) -> u64 {
    match values::body::in_body(&message.body) {
        Some(named) => digest(policy, &Payload::of_parts(&[message.body.slice_ref(named)])),
        None => xxh3_64(&message.body),
    }
}

fn digest(policy: Policy, value: &Payload) -> u64 {
    if policy.hashes_trees {
        return value.digest();
    }
    let text = value.lossy_json();
    xxh3_64(sorted_json(&text).map_or(text, |json| json.to_string()).as_bytes())
}

fn tree_of_json(policy: Policy, text: &str) -> Option<Tree> {
    if policy.hashes_trees { tree::of_json(text) } else { sorted_json(text).as_ref().map(tree::printed) }
}

fn sorted_json(text: &str) -> Option<Json> {
    let mut json: Json = serde_json::from_str(text).ok()?;
    json.sort_all_objects();
    Some(json)
}

/// Its JSON, as far as a target shows it.
fn beginning(value: &Tree) -> String {
    struct Bounded(String);
    impl fmt::Write for Bounded {
        fn write_str(&mut self, text: &str) -> fmt::Result {
            self.0.push_str(text);
            if self.0.len() > TEXT_BYTES_MAX { Err(fmt::Error) } else { Ok(()) }
        }
    }
    let mut text = Bounded(String::new());
    let _is_cut = write!(text, "{value}");
    text.0
}

/// It changes if a value moves to another element, and not if elements move. An empty list counts as absent, as it does in [`Parts`].
fn grouping(path: u64, value: &Tree) -> u64 {
    let add =
        |(count, sum): (usize, u64), hash: u64| (count + usize::from(hash != 0), sum.wrapping_add(hash));
    let (count, sum) = match value {
        Tree::List(items) => items.iter().map(|item| grouping(path, item)).fold((0, 0), add),
        Tree::Map(fields) => {
            fields.iter().map(|(name, field)| grouping(tree::hash(name, path), field)).fold((0, 0), add)
        }
        leaf => return tree::hash(leaf, path),
    };
    if count > 1 { xxh3_64(&sum.to_le_bytes()) } else { sum }
}

/// It changes if any value moves.
fn positions(path: u64, value: &Tree) -> u64 {
    match value {
        Tree::List(items) => (0_u64..)
            .zip(items)
            .map(|(index, item)| positions(xxh3_64_with_seed(&index.to_le_bytes(), path), item))
            .fold(0, u64::wrapping_add),
        Tree::Map(fields) => fields
            .iter()
            .map(|(name, field)| positions(tree::hash(name, path), field))
            .fold(0, u64::wrapping_add),
        leaf => tree::hash(leaf, path),
    }
}

fn minus(sums: Part, part: Part) -> Part {
    (sums.0.wrapping_sub(part.0), sums.1.wrapping_sub(part.1))
}

/// Looks for at most `count` parts whose paths add up to those of `sums`. Returns whether their values do so too.
fn add_up_to(sums: Part, parts: &[Part], count: usize) -> Option<bool> {
    if sums.0 == 0 {
        return Some(sums.1 == 0);
    }
    let count = count.checked_sub(1)?;
    (0..parts.len()).find_map(|first| add_up_to(minus(sums, parts[first]), &parts[first + 1..], count))
}

/// A run's state may hold a thousand targets, and one turn writes it.
const PARTS_MAX: usize = 8;
/// With these two, a search for the added fields tries at most 44,000 sets.
const COMPARED_PARTS_MAX: usize = 64;
const ADDED_PARTS_MAX: usize = 3;
const TEXT_BYTES_MAX: usize = 160;

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn trees() -> Policy {
        Policy { hashes_trees: true, ..Policy::default() }
    }

    fn input(value: &Value) -> Target {
        Target::input(trees(), None, value).unwrap()
    }

    fn calls(calls: &[(&'static str, &'static [u8])]) -> Target {
        let message = |body: &'static [u8]| Tagged { tag: "add".to_owned(), version: 1, body: body.into() };
        let calls = Vec::from_iter(calls.iter().map(|(key, body)| (*key, message(body))));
        Target::calls(trees(), calls.iter().map(|(key, message)| (*key, message)), |_| None)
    }

    #[test]
    fn a_deploy_may_add_a_field_to_an_input_and_may_not_change_one() {
        let recorded = input(&json!({"to": "ada", "tags": [1, 2]}));
        for (new, within_a_build, across_builds) in [
            (json!({"tags": [1, 2], "to": "ada"}), false, false),
            (json!({"to": "ada", "tags": [1, 2], "copies": []}), true, false),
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
        let pair = |pair: (&str, &str)| Target::input(trees(), None, &pair).unwrap();
        assert!(pair(("ada", "bob")).mismatch(&pair(("bob", "ada")), true, None).is_some());
    }

    #[test]
    fn the_order_of_calls_counts_only_if_their_replies_differ() {
        let (recorded, new) = (calls(&[("a/1", b""), ("a/2", b"")]), calls(&[("a/2", b""), ("a/1", b"")]));
        let mismatch = |replies: [u8; 2]| recorded.mismatch(&new, true, Payload::of(&replies).ok().as_ref());
        assert_eq!((mismatch([7, 7]), mismatch([7, 8])), (None, Some(Mismatch::Target)));
    }

    #[test]
    fn arguments_count_within_a_build() {
        let recorded = calls(&[("a/1", b"12.50")]);
        let differs = |recorded: &Target, body, is_same_build| {
            recorded.mismatch(&calls(&[("a/1", body)]), is_same_build, None) == Some(Mismatch::Arguments)
        };
        assert!(differs(&recorded, b"21.50", true) && !differs(&recorded, b"21.50", false));
        let older = recorded.for_older_journal();
        assert!(differs(&older, b"13.50", true) && !differs(&older, b"12.50", true));
    }

    #[test]
    fn another_order_of_a_list_is_another_target_if_the_result_has_an_order() {
        let recorded = input(&json!([["ada", 1], ["bob", 2]]));
        let mismatch =
            |new, result: [u8; 2]| recorded.mismatch(&input(&new), false, Payload::of(&result).ok().as_ref());
        assert_eq!(mismatch(json!([["bob", 2], ["ada", 1]]), [7, 7]), Some(Mismatch::Order));
        assert_eq!(mismatch(json!([["bob", 2], ["ada", 1]]), [7, 8]), Some(Mismatch::Target));
        assert_eq!(mismatch(json!([["ada", 2], ["bob", 1]]), [7, 7]), Some(Mismatch::Target));
    }

    #[test]
    fn a_changed_field_of_a_wide_input_never_passes_in_silence() {
        let wide = |fields, changed| {
            input(&Value::from_iter((0..fields).map(|field| (format!("{field}"), field == changed))))
        };
        let mismatch = |fields, changed| wide(20, -1).mismatch(&wide(fields, changed), false, None);
        for fields in [15, 19, 21, 23, 30, 100] {
            assert!((0..15).all(|changed| mismatch(fields, changed).is_some()), "{fields}");
            assert_ne!(mismatch(fields, -1), Some(Mismatch::Target), "{fields}");
        }
    }

    #[test]
    fn the_target_of_a_task_does_not_depend_on_the_encoding_that_is_sent() {
        fn check<T: Serialize>(input: &T) {
            for form in [Form::Readable, Form::Compact] {
                let plain = Payload::of_parts(&[values::cbor::encode_sorted(input, form).unwrap().into()]);
                for encoded in [plain, Payload::unlimited(input, form).unwrap()] {
                    for policy in [trees(), Policy::default()] {
                        let expected = Target::input(policy, Some("task"), input).unwrap();
                        assert_eq!(Target::task_input(policy, "task", input, &encoded).unwrap(), expected);
                    }
                }
            }
        }
        #[derive(Serialize)]
        #[serde(untagged)]
        enum Host {
            Address(std::net::IpAddr),
            Name(String),
        }
        let address = std::net::IpAddr::from([10, 0, 0, 1]);
        check(&address);
        check(&(address, [1, 2], "ada"));
        check(&[Host::Address(address), Host::Name("db".to_owned())]);
        check(&json!({"to": "ada", "tags": [1, 2]}));
    }

    #[test]
    fn a_long_input_is_cut_between_two_characters() {
        let text = input(&json!("é".repeat(500))).text;
        assert!(text.ends_with("é…") && text.len() <= TEXT_BYTES_MAX + "…".len(), "{text}");
    }
}
